package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/server/transfer"
	"github.com/twinsan/twinsan/vol"
)

// ContentHead describes what ReadSnapshot sends.
type ContentHead struct {
	Volume   *status.Volume
	Snapshot string
	Since    string // empty: the whole content
	Taken    time.Time
	Size     uint64
	// Content and SinceContent name the contents of the two snapshots, in all clusters.
	Content, SinceContent string
}

// ContentPart is a range of a volume: data or zeros.
type ContentPart struct {
	Offset uint64
	Data   []byte
	Zeros  uint64
	// Copy: the content is that of the range From to From+Copy, which was written before. Only WriteVolume takes it.
	From, Copy uint64
}

// Transfers moves the content of volumes to and from programs that are no initiators.
type Transfers struct {
	find      finder
	route     *router
	snapshots *Snapshots
	cluster   *cluster.Cluster
	demand    *demand
}

// ReadSnapshot sends the content of a snapshot, or with spec.From only where it differs from an older one, in the order
// of offsets. Ranges of the whole content that are left out are zeros. Data is valid until send returns.
func (t *Transfers) ReadSnapshot(ctx context.Context, spec ChangesSpec, head func(*ContentHead) error,
	send func(ContentPart) error) error {
	state, v, to, err := t.snapshots.snapshotNamed(ctx, SnapshotRef{Volume: spec.Volume, Name: spec.To})
	if err != nil {
		return err
	}
	described, err := t.find.described(ctx, v.ID)
	if err != nil {
		return err
	}
	h := &ContentHead{Volume: described, Snapshot: to.Name, Since: spec.From, Taken: to.Created, Size: to.SizeBytes,
		Content: state.ContentOf(to)}
	if from := state.SnapshotNamed(v.ID, spec.From); from != nil {
		h.SinceContent = state.ContentOf(from)
	}
	renew := t.renewal(to)
	var source *transfer.Source
	return t.snapshots.changesIn(ctx, state, v, to, spec, func(ranges []ChangedRange, _ uint64) error {
		if source == nil { // this node has the snapshots
			parts := t.route.serving()
			if parts == nil || parts.replication.Volume(v.ID) == nil {
				return fmt.Errorf("volume %s: %w", v.Name, ErrNotReady)
			}
			source = t.sourceOf(parts, to.ID)
			if err := head(h); err != nil {
				return err
			}
		}
		if err := source.Read(ctx, ranges, func(p transfer.Piece) error {
			renew(ctx)
			if p.Hole {
				return send(ContentPart{Offset: p.Offset, Zeros: p.Length})
			}
			return send(ContentPart{Offset: p.Offset, Data: p.Data})
		}); err != nil {
			return fmt.Errorf("snapshot %s@%s: %w", v.Name, to.Name, err)
		}
		return nil
	})
}

// sourceOf reads a snapshot on this node. It gives way to hosts.
func (t *Transfers) sourceOf(parts *serving, snapshot vol.ID) *transfer.Source {
	return &transfer.Source{Hosts: t.demand.hosts,
		Fill: func(ctx context.Context, start vol.BlockNo, dst []byte) error {
			return parts.replication.ReadSnapshot(ctx, snapshot, start, dst)
		}}
}

// renewal returns a function that lets a temporary snapshot stay while it is read. It does nothing most of the time.
func (t *Transfers) renewal(s *cluster.Snapshot) func(context.Context) {
	until, tried := s.Until, time.Time{}
	return func(ctx context.Context) {
		now := time.Now()
		if until.IsZero() || until.Sub(now) > temporaryFor-renewAfter || now.Sub(tried) < time.Minute {
			return
		}
		tried = now
		if t.cluster.KeepSnapshots(ctx, []vol.ID{s.ID}, now.Add(temporaryFor)) == nil {
			until = now.Add(temporaryFor)
		}
	}
}

// renewAfter is how long a temporary snapshot is read before that is recorded once more.
const renewAfter = time.Hour

// acknowledgeEvery and acknowledgeAfter are how much is written, and how long, between two calls of done. After a
// failure a slow client would repeat 64 MiB again and again.
const (
	acknowledgeEvery = 64 << 20
	acknowledgeAfter = 10 * time.Second
)

// ownerMax is how long a call waits for the owner of its volume.
const ownerMax = time.Minute

// FillSpec says what WriteVolume writes.
type FillSpec struct {
	Volume string
	Resume bool // go on where an earlier call with the same content has stopped
	// Filling names the content, as the volume was made with it; empty: the volume is whole, and the caller knows what
	// it does.
	Filling string
	Last    bool // the volume is whole afterwards
}

// WriteVolume fills a volume that no host sees with the parts that next returns, in the order of offsets, until next
// returns io.EOF. done gets the offset before which everything is on stable storage. Its first call says where next
// should begin.
func (t *Transfers) WriteVolume(ctx context.Context, spec FillSpec, next func() (ContentPart, error),
	done func(offset uint64) error) error {
	state, v, err := t.find.volumeNamed(ctx, spec.Volume)
	if err != nil {
		return err
	}
	if state.Cluster.FeatureLevel < cluster.LevelFilling {
		spec.Filling = ""
	}
	parts := t.route.serving()
	if parts == nil || parts.replication.Volume(v.ID) == nil {
		return fmt.Errorf("volume %s: %w", v.Name, ErrNotReady)
	}
	volume := parts.replication.Volume(v.ID)
	size := volume.SizeBytes()
	if size < v.Record.SizeBytes { // it has grown a moment ago
		return fmt.Errorf("volume %s: %w", v.Name, ErrNotReady)
	}
	if err := mayFill(state, v.ID, spec.Filling); err != nil {
		return err
	}
	alone, err := fence(ctx, volume, parts.replication.Kick, ownerMax)
	if err != nil {
		return notWritten(v, err)
	}
	// Another import may have completed the volume just before the fence.
	if state, err = t.find.newest(ctx); err != nil {
		return err
	}
	if err := mayFill(state, v.ID, spec.Filling); err != nil {
		return err
	}
	w := transfer.NewWriter(ctx, alone, parts.replication.Kick, t.demand.hosts)
	defer w.Close()
	begin := uint64(0)
	if spec.Resume {
		if begin, err = w.Resume(size); err != nil {
			return fmt.Errorf("volume %s: %w", v.Name, err)
		}
	}
	if err := done(begin); err != nil {
		return err
	}
	for pending, last := uint64(0), time.Now(); ; {
		p, err := next()
		if err != nil && err != io.EOF {
			return err
		}
		if err == io.EOF || pending >= acknowledgeEvery || pending > 0 && time.Since(last) > acknowledgeAfter {
			if err := w.Flush(); err != nil {
				return notWritten(v, err)
			}
			if err := done(w.Done()); err != nil {
				return err
			}
			pending, last = 0, time.Now()
		}
		// next may have waited for a long time.
		if refused := mayFill(t.route.known.Known(), v.ID, spec.Filling); refused != nil {
			return refused
		}
		if err == io.EOF && spec.Last && spec.Filling != "" {
			return t.cluster.FillVolume(ctx, v.ID, spec.Filling, true)
		}
		if err == io.EOF {
			return nil
		}
		if err := p.check(size); err != nil {
			return fmt.Errorf("%w: volume %s: %w", ErrInvalid, v.Name, err)
		}
		if err := p.writeTo(w); err != nil {
			return notWritten(v, err)
		}
		pending += uint64(len(p.Data)) + p.Copy
	}
}

func (p *ContentPart) writeTo(w *transfer.Writer) error {
	switch {
	case p.Copy > 0:
		return w.Copy(p.Offset, p.From, p.Copy)
	case p.Zeros > 0:
		return w.Zeros(p.Offset, p.Zeros)
	}
	return w.Data(p.Offset, p.Data)
}

// check refuses a part that a volume of size bytes cannot take: replication would take it for a bug of this node.
func (p *ContentPart) check(size uint64) error {
	length := max(uint64(len(p.Data)), p.Zeros, p.Copy)
	switch {
	case uint64(len(p.Data))+p.Zeros+p.Copy != length:
		return fmt.Errorf("the part at %d has more than one of data, zeros and a copy", p.Offset)
	case (p.Offset|length|p.From)%512 != 0:
		return fmt.Errorf("the part at %d does not consist of whole sectors of 512 bytes", p.Offset)
	case size < p.Offset || size-p.Offset < length:
		return fmt.Errorf("it has %d bytes and no place for %d bytes at %d", size, length, p.Offset)
	}
	return nil
}

func notWritten(v *cluster.Volume, err error) error {
	if errors.Is(err, replication.ErrNoSpace) {
		return fmt.Errorf("%w: volume %s: %w\n  see: twinsan pool explain", ErrRefused, v.Name, err)
	}
	return fmt.Errorf("volume %s: %w", v.Name, err)
}

// mayFill returns an error if a volume is not being filled with a content, or if hosts can see it: they would read half
// of a disk, and write into it.
func mayFill(state *cluster.State, id vol.ID, filling string) error {
	v := state.Volume(id)
	switch {
	case v == nil || v.Record.Deleted:
		return fmt.Errorf("volume %d: %w", id, ErrNotFound)
	case state.RelationOf(id) != nil && !state.RelationOf(id).Open():
		return fmt.Errorf("%w: volume %s is a read-only copy of a volume in another cluster\n  see: twinsan replicate "+
			"list", ErrRefused, v.Name)
	case v.Marking() || v.Arriving():
		return fmt.Errorf("%w: volume %s is being restored from a backup\n  see: twinsan op list", ErrRefused, v.Name)
	case v.Filling == "" && filling != "":
		return fmt.Errorf("%w: volume %s is complete: no import of it was interrupted\n  leave out --continue, and "+
			"name a new volume", ErrRefused, v.Name)
	case v.Filling != filling:
		return fmt.Errorf("%w: volume %s is being filled with another content\n  go on with the same files, or delete "+
			"the volume: twinsan volume delete %s", ErrRefused, v.Name, v.Name)
	case v.AnyHost || len(v.Hosts) > 0:
		return fmt.Errorf(
			"%w: hosts see volume %s, and would use it half filled\n  take it away from them until the import "+
				"is complete: twinsan volume unmap %s", ErrRefused, v.Name, v.Name)
	}
	return nil
}
