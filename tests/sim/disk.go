package sim

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// disk is the content of a node's pool on stable storage: it survives the process.
type disk struct {
	mu       sync.Mutex // guards the fields below, and those of the store that has the disk
	volumes  map[vol.ID]*diskVolume
	snaps    map[vol.ID]*diskSnapshot
	contents map[dedup.Fingerprint]*content
	byID     map[lsfs.BID]*content
	last     lsfs.BID
	texts    *texts       // set by the store that opens it
	loose    []relaxed    // written and not flushed, in order (W6)
	flushes  int          // how many have been
	lies     atomic.Int32 // blocks of resyncs that the disk will lose
}

// content is one stored block.
type content struct {
	fp     dedup.Fingerprint
	id     lsfs.BID
	sum    uint32
	*text       // never nil
	refs   int  // blocks of volumes that name it
	pins   int  // of the running process
	rotten bool // damaged, or lost
}

// text is the stored form of a block. Nodes whose copies are equal to the byte share one.
type text struct {
	enc  dedup.Encoding
	data []byte

	decoding sync.Once
	plain    []byte
	plainSum uint64
	err      error
}

// lost reports whether only the fingerprint is known. Checks still know the content.
func (t *text) lost() bool { return dedup.IsLost(t.enc, len(t.data)) }

// decode is the plain content and its sum.
func (t *text) decode() ([]byte, uint64, error) {
	t.decoding.Do(func() {
		t.plain = make([]byte, dedup.BlockSize)
		t.err = dedup.Decode(t.plain, t.enc, t.data)
		t.plainSum = sum(t.plain)
	})
	return t.plain, t.plainSum, t.err
}

// texts are those of all nodes.
type texts struct {
	mu    sync.Mutex
	known map[dedup.Fingerprint]*text
}

// of returns the text of a block; the caller keeps the block's bytes.
func (t *texts) of(b *dedup.Block) *text {
	t.mu.Lock()
	defer t.mu.Unlock()
	x := t.known[b.Fingerprint]
	if x == nil || x.enc != b.Encoding || !bytes.Equal(x.data, b.Data) {
		was := x
		x = &text{enc: b.Encoding, data: bytes.Clone(b.Data)}
		if x.lost() {
			x.decoding.Do(func() { x.plain, x.plainSum, x.err = was.decode() })
		}
		t.known[b.Fingerprint] = x
	}
	return x
}

type diskVolume struct {
	blocks   uint64
	at       map[vol.BlockNo]*content
	versions map[uint32]vol.Seq
	meta     lsfs.Meta
	highest  vol.Epoch // newest promise ever, for I4
}

func newDisk() *disk {
	return &disk{volumes: map[vol.ID]*diskVolume{}, snaps: map[vol.ID]*diskSnapshot{},
		contents: map[dedup.Fingerprint]*content{}, byID: map[lsfs.BID]*content{}}
}

// clone is an image of the disk as it is.
func (d *disk) clone() *disk {
	c := newDisk()
	c.last = d.last
	image := func(v *diskVolume) *diskVolume {
		w := &diskVolume{blocks: v.blocks, at: map[vol.BlockNo]*content{}, versions: map[uint32]vol.Seq{}, meta: v.meta}
		for no, x := range v.at {
			y := c.contents[x.fp]
			if y == nil {
				y = &content{fp: x.fp, id: x.id, sum: x.sum, text: x.text, rotten: x.lost()}
				c.contents[x.fp], c.byID[x.id] = y, y
			}
			y.refs++
			w.at[no] = y
		}
		maps.Copy(w.versions, v.versions)
		return w
	}
	for id, v := range d.volumes {
		c.volumes[id] = image(v)
	}
	for id, x := range d.snaps {
		c.snaps[id] = &diskSnapshot{diskVolume: image(x.diskVolume), id: x.id, of: x.of, point: x.point,
			forged: x.forged}
	}
	return c
}

// sum is that of the plain content of a block, for checks.
func (d *disk) sum(v vol.ID, no vol.BlockNo) uint64 {
	if dv := d.volumes[v]; dv != nil {
		return dv.sum(no)
	}
	return holeSum
}

func (v *diskVolume) sum(no vol.BlockNo) uint64 {
	c := v.at[no]
	if c == nil {
		return holeSum
	}
	_, h, err := c.decode()
	if err != nil {
		return 0
	}
	return h
}

// holdsLock reports whether a content is a lock's.
func (d *disk) holdsLock(c *content) bool {
	for _, v := range d.volumes {
		if v.at[lockBlock] == c {
			return true
		}
	}
	return false
}

func (d *disk) set(v *diskVolume, no vol.BlockNo, c *content) {
	old := v.at[no]
	if c != nil {
		c.refs++
		v.at[no] = c
	} else {
		delete(v.at, no)
	}
	if old != nil {
		old.refs--
		d.drop(old)
	}
}

func (d *disk) drop(c *content) {
	if c.refs == 0 && c.pins == 0 {
		if d.contents[c.fp] == c {
			delete(d.contents, c.fp)
		}
		delete(d.byID, c.id)
	}
}

func (d *disk) add(b *dedup.Block) *content {
	if c := d.contents[b.Fingerprint]; c != nil {
		if !c.rotten {
			return c
		}
		delete(d.contents, c.fp) // new copies do not refer to a damaged one
	}
	d.last++
	c := &content{fp: b.Fingerprint, id: d.last, sum: b.Sum, text: d.texts.of(b)}
	c.rotten = c.lost()
	d.contents[c.fp], d.byID[c.id] = c, c
	return c
}

// apply makes one operation part of the disk.
func (d *disk) apply(op *lsfs.Op) error {
	v := d.target(op.Volume)
	if v == nil {
		return lsfs.ErrNoVolume
	}
	if !op.Kind.Aside() && op.ID.Seq != v.meta.Durable.Seq+1 {
		return fmt.Errorf("volume %d: seq %d after %d: %w", op.Volume, op.ID.Seq, v.meta.Durable.Seq, lsfs.ErrGap)
	}
	start, end := op.Start, op.Start+vol.BlockNo(op.Count)
	if start < lsfs.AnnexStart && uint64(end) > v.blocks {
		return fmt.Errorf("volume %d block %d+%d of %d: %w", op.Volume, op.Start, op.Count, v.blocks, lsfs.ErrRange)
	}
	switch op.Kind {
	case lsfs.OpWrite, lsfs.OpCopy:
		for i := range op.Blocks {
			b := &op.Blocks[i]
			var c *content
			if n := d.lies.Load(); op.Kind == lsfs.OpCopy && n > 0 && b.Encoding != dedup.Zero {
				d.lies.Store(n - 1)
				continue
			}
			switch {
			case b.Encoding == dedup.Zero:
			case b.Data != nil:
				c = d.add(b)
			default:
				if c = d.byID[op.Pinned[i]]; c == nil || c.fp != b.Fingerprint {
					panic("REFS: an operation names a block that is not pinned")
				}
			}
			d.set(v, start+vol.BlockNo(i), c)
		}
	case lsfs.OpUnmap, lsfs.OpClear:
		for no := start; no < end; no++ {
			d.set(v, no, nil)
		}
	case lsfs.OpClone, lsfs.OpReclone:
		src := d.volumes[op.Source]
		if x := d.snaps[op.Source]; x != nil && !x.forged {
			src = x.diskVolume
		}
		if src == nil {
			return lsfs.ErrNoVolume
		}
		from := make([]*content, op.Count)
		for i := range from {
			if from[i] = src.at[op.SourceStart+vol.BlockNo(i)]; from[i] != nil {
				from[i].refs++ // REFS: where the ranges overlap, a block is replaced before it is copied
			}
		}
		for i, c := range from {
			if d.set(v, start+vol.BlockNo(i), c); c != nil {
				c.refs--
			}
		}
	case lsfs.OpEpoch:
		v.meta.EpochLog = append(slices.Clip(v.meta.EpochLog), op.ID)
		start, end = 0, 0
	case lsfs.OpSnapshot:
		if op.Snapshot != 0 { // else it only takes its number
			d.snap(op.Snapshot, op.Volume, v).point = op.ID
		}
	case lsfs.OpRollback:
		if err := d.rollTo(v, op); err != nil {
			return err
		}
		start, end = 0, 0
	case lsfs.OpState:
		v.meta.State = append([]byte(nil), op.State...)
		start, end = 0, 0
	}
	if start < end {
		for c := start / wire.ChunkBlocks; c <= (end-1)/wire.ChunkBlocks; c++ {
			v.versions[uint32(c)] = op.ID.Seq
		}
	}
	if !op.Kind.Aside() {
		v.meta.Durable = op.ID
	}
	return nil
}
