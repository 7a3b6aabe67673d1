package server

import (
	"context"
	"fmt"
	"time"
	"uuid"

	"golang.org/x/sync/errgroup"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/server/arrival"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/transfer"
	"github.com/twinsan/twinsan/vol"
)

// savedVolumes gives backups the volumes of this node.
type savedVolumes struct{ t *Transfers }

// Take takes snapshots that go by themselves if no backup begins.
func (s savedVolumes) Take(ctx context.Context, name string, volumes []vol.ID) (vol.ID, error) {
	return s.t.snapshots.taker.take(ctx, uuid.New().String(), cluster.SnapshotSpec{Name: name, Volumes: volumes,
		Until: time.Now().Add(time.Hour)})
}

// silentAfter is how long the owner of a volume may take to answer before a backup.
const silentAfter = 5 * time.Second

// Silent asks the owners for a snapshot that no volume has.
func (s savedVolumes) Silent(ctx context.Context, volumes []vol.ID) map[vol.ID]error {
	ctx, cancel := context.WithTimeout(ctx, silentAfter)
	defer cancel()
	state := s.t.route.known.Known()
	errs := make([]error, len(volumes))
	var group errgroup.Group // without a context: each volume has its own error
	for i, id := range volumes {
		group.Go(func() error {
			_, errs[i] = s.t.snapshots.taker.owners.stepAt(ctx, state,
				SnapshotStep{Act: ActFind, Volume: id, Snapshot: id})
			return nil
		})
	}
	_ = group.Wait()
	silent := map[vol.ID]error{}
	for i, id := range volumes {
		if v := state.Volume(id); errs[i] != nil && v != nil {
			silent[id] = fmt.Errorf("volume %s has no owner that answers: %w", v.Name, errs[i])
		}
	}
	return silent
}

// Has returns whether the snapshot is in the store of this node.
func (s savedVolumes) Has(snapshot vol.ID) bool {
	store := s.t.snapshots.store
	return store != nil && snapshot != 0 && store.Snapshot(snapshot) != nil
}

func (s savedVolumes) Read(ctx context.Context, snapshot, since vol.ID, to backup.Taker) error {
	state := s.t.route.known.Known()
	x, base, parts := state.Snapshot(snapshot), state.Snapshot(since), s.t.route.serving()
	if x == nil || base == nil && since != 0 || parts == nil {
		return fmt.Errorf("snapshot %d: %w", snapshot, ErrNotReady)
	}
	source := s.t.sourceOf(parts, snapshot)
	return s.t.snapshots.changesHere(ctx, base, x, 0, func(ranges []ChangedRange, _ uint64) error {
		return source.Read(ctx, ranges, func(p transfer.Piece) error {
			if p.Hole {
				return to.Zeros(p.Offset, p.Length)
			}
			return to.Data(p.Offset, p.Data)
		})
	})
}

// GiveWay implements backups.Volumes.
func (s savedVolumes) GiveWay(ctx context.Context, took time.Duration) {
	_ = transfer.Hosts(s.t.demand.hosts).Rest(ctx, took)
}

// Fill implements backups.Volumes. It leaves out zeros: the volume was made for this content.
func (s savedVolumes) Fill(ctx context.Context, id vol.ID, from func(begin uint64, to backup.Taker) error) error {
	parts := s.t.route.serving()
	if parts == nil || parts.replication.Volume(id) == nil {
		return fmt.Errorf("volume %d: %w", id, ErrNotReady)
	}
	v := parts.replication.Volume(id)
	alone, err := fence(ctx, v, parts.replication.Kick, 0)
	if err != nil {
		return err
	}
	w := transfer.NewWriter(ctx, alone, parts.replication.Kick, s.t.demand.hosts)
	defer w.Close()
	begin, err := w.Resume(v.SizeBytes())
	if err == nil {
		err = from(begin, filler{w})
	}
	if err != nil {
		return err
	}
	return w.Flush()
}

// arrivalOf returns what fills a volume beside the requests of hosts.
func (s savedVolumes) arrivalOf(id vol.ID, backup string) (*arrival.Filler, error) {
	parts, v := s.t.route.serving(), s.t.route.known.Known().Volume(id)
	if parts == nil || v == nil || parts.replication.Volume(id) == nil {
		return nil, fmt.Errorf("volume %d: %w", id, ErrNotReady)
	}
	return &arrival.Filler{Volume: parts.replication.Volume(id), Kick: parts.replication.Kick,
		Mark: arrival.NewMark(v.UUID, backup)}, nil
}

func (s savedVolumes) Prepare(ctx context.Context, id vol.ID, name string, c *backup.Content,
	confirm func() error) error {
	return s.prepare(ctx, id, name, c.Ranges(), confirm)
}

func (s savedVolumes) prepare(ctx context.Context, id vol.ID, name string, ranges []backup.Range,
	confirm func() error) error {
	f, err := s.arrivalOf(id, name)
	if err != nil {
		return err
	}
	v := f.Volume
	alone, err := fence(ctx, v, f.Kick, 0)
	if err != nil {
		return err
	}
	if err := confirm(); err != nil {
		return err
	}
	f.Volume = alone
	if err := f.Prepare(ctx, id, ranges); err != nil {
		return err
	}
	_, err = fence(ctx, v, f.Kick, 0) // no mark that is under way can reach a volume that hosts use
	return err
}

func (s savedVolumes) Arrive(ctx context.Context, id vol.ID, name string, c *backup.Content, from uint64, skip bool,
	done func(end uint64, read int)) ([]backup.Range, error) {
	f, err := s.arrivalOf(id, name)
	if err != nil {
		return nil, err
	}
	return f.Fill(ctx, c, from, skip, done)
}

// filler writes a backup into a volume.
type filler struct{ w *transfer.Writer }

// Data keeps a copy: the writer holds data until it is written.
func (f filler) Data(offset uint64, data []byte) error {
	return f.w.Data(offset, append([]byte(nil), data...))
}

func (f filler) Zeros(uint64, uint64) error { return nil }
