package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// One page of metadata leads to some hundred blocks. When the owner cannot read a page, hosts get these
// blocks from another copy that counts (read). The owner then stores the blocks anew, so that its own
// copy has them again.
//
// The stored blocks are what the copy is supposed to have there, so no other node needs to know. The
// range is locked, and the node has confirmed that no other one owned the volume when the blocks were
// read (R1, R3). A failed operation leaves the copy as it was.

const (
	leafBlocks = 512 // blocks of one page of a map: an unreadable page can only be replaced as a whole
	mendMost   = 256 // places that may wait; BOUNDED: reads by hosts bring back any others
	fetchMost  = 32  // blocks that are fetched at a time

	mendPause = 500 * time.Millisecond // after a place that could not be repaired
)

// mender repairs blocks of an owner's copy, and metadata that leads to them.
type mender struct {
	site
	of       mended
	aside    aside
	policy   *policy
	reducers *reducers
	givenUp  givenUp

	mu    sync.Mutex
	list  []vol.BlockNo // first blocks of the places that wait
	under bool          // a goroutine is at work
}

// mended is what mender needs of the volume.
type mended interface {
	localCopy() Copy
	lock(h *hold, r *Request, done <-chan struct{}) error
	unlockRange(h *hold)
	// vouched returns nil if data read in the given term is current (R1, R3).
	vouched(term uint64) error
}

// mend queues a range whose metadata this node cannot read, so that all blocks of its map pages are
// stored anew.
func (m *mender) mend(start, end vol.BlockNo) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for start &^= leafBlocks - 1; start < end && len(m.list) < mendMost; start += leafBlocks {
		if !slices.Contains(m.list, start) {
			m.list = append(m.list, start)
		}
	}
	if !m.under && len(m.list) > 0 {
		m.under = true
		m.spawn(m.mendAll)
	}
}

func (m *mender) mendAll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for len(m.list) > 0 && m.ctx.Err() == nil {
		start := m.list[0]
		m.mu.Unlock()
		from, err := m.refill(start)
		if err == nil && from != 0 {
			m.tell(levelWarn, "metadata-repaired",
				"this node's metadata did not lead to all blocks from %d to %d any more; "+
					"they were taken from node %d", start, start+leafBlocks-1, from)
		} else if err != nil {
			m.log.Warn("blocks that the metadata does not lead to cannot be stored anew", "block", start, "err", err)
			pause(m.ctx, mendPause)
		}
		m.mu.Lock()
		m.list = m.list[1:]
	}
	m.under = false
}

// refill stores the blocks of one map page anew, as another node has them. from is 0 if the page is
// readable.
func (m *mender) refill(start vol.BlockNo) (from NodeID, err error) {
	ctx, cancel := context.WithTimeout(m.ctx, m.timing.Stall) // hosts wait for the range
	defer cancel()
	c := m.of.localCopy()
	if c == nil {
		return 0, link.ErrAbsent
	}
	h := &hold{start: start, end: start + leafBlocks}
	if err := m.of.lock(h, nil, nil); err != nil {
		return 0, err
	}
	defer m.of.unlockRange(h)
	count := blocksWithin(start, leafBlocks, c.Blocks()) // under the lock, where no rollback makes the copy smaller
	if err := c.Fingerprints(ctx, start, make([]dedup.Fingerprint, count)); !damaged(err) {
		return 0, err
	}
	blocks := make([]dedup.Block, count)
	if from, err = m.blocksElsewhere(ctx, start, blocks, make([]byte, len(blocks)*blockSize)); err != nil {
		return 0, err
	}
	if err := m.of.vouched(h.term); err != nil {
		return 0, err
	}
	version, err := m.versionOf(ctx, c, h)
	if err != nil {
		return 0, err
	}
	// In one operation if possible: then the old map page is not needed.
	if err = m.replace(ctx, h, version, blocks, len(blocks)); err != nil {
		err = m.replace(ctx, h, version, blocks, partBytes/blockSize)
	}
	return from, err
}

// versionOf returns a version that is not below that of any chunk in the range. A version that is too
// high only costs a comparison (Y1).
func (m *mender) versionOf(ctx context.Context, c Copy, h *hold) (vol.Seq, error) {
	versions := make([]vol.Seq, (h.end-h.start+wire.ChunkBlocks-1)/wire.ChunkBlocks)
	err := c.ChunkVersions(ctx, uint32(h.start/wire.ChunkBlocks), versions)
	return slices.Max(versions), err
}

// replace stores blocks over a locked range; each is the number of blocks per operation.
func (m *mender) replace(ctx context.Context, h *hold, version vol.Seq, blocks []dedup.Block, each int) error {
	var works []*work
	start := h.start
	for part := range slices.Chunk(blocks, each) {
		w := m.aside.work(m.id, version, start, len(part))
		w.op.Blocks, w.op.Pinned = slices.Clone(part), make([]lsfs.BID, len(part))
		for i := range part {
			if b := &w.op.Blocks[i]; b.Encoding != dedup.Zero {
				if id, held := m.pool.Recall(ctx, &b.Fingerprint); held {
					w.op.Pinned[i], *b = id, dedup.Block{Fingerprint: b.Fingerprint, Encoding: dedup.Raw}
				}
			}
		}
		works = append(works, w)
		start += vol.BlockNo(len(part))
	}
	return m.aside.storeOwned(ctx, works, h.term)
}

// blocksElsewhere calls blocksFrom for one after the other of the copies that count, until a call succeeds.
func (m *mender) blocksElsewhere(ctx context.Context, start vol.BlockNo, dst []dedup.Block,
	plain []byte) (from NodeID, err error) {
	err = errors.New("no other copy that counts is in reach")
	for _, id := range *m.policy.members.Load() {
		if l := m.linkTo(id); l != nil && id != m.self {
			if err = m.blocksFrom(ctx, l, start, dst, plain); err == nil {
				return id, nil
			}
		}
	}
	return 0, err
}

// read reads blocks from another copy that counts, because this node's metadata no longer leads to
// them. The range is locked, so the other copy has everything that was committed there.
func (m *mender) read(off uint64, dst []byte) error {
	first := off / blockSize
	blocks := make([]dedup.Block, (off+uint64(len(dst))+blockSize-1)/blockSize-first)
	plain := make([]byte, len(blocks)*blockSize)
	if _, err := m.blocksElsewhere(m.ctx, vol.BlockNo(first), blocks, plain); err != nil {
		m.log.Error("blocks cannot be read from another copy", "block", first, "err", err)
		return ErrMedium
	}
	m.mend(vol.BlockNo(first), vol.BlockNo(first)+vol.BlockNo(len(blocks)))
	copy(dst, plain[off%blockSize:])
	return nil
}

// blocksFrom fetches consecutive blocks by their place from another node's copy, and decodes them into plain.
func (m *mender) blocksFrom(ctx context.Context, l *link.Link, start vol.BlockNo, dst []dedup.Block,
	plain []byte) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(fetchMost)
	for i := range dst {
		g.Go(func() error {
			plain := plain[i*blockSize:][:blockSize]
			b, err := fetchFrom(l, placeHeader(m.id, start+vol.BlockNo(i)), anyContent, ctx.Done())
			if err != nil || b.Encoding == dedup.Zero {
				dst[i] = dedup.Block{}
				clear(plain)
				return err
			}
			if err := dedup.Decode(plain, b.Encoding, b.Data); err != nil {
				return err
			}
			if m.reducers.fingerprint(plain) != b.Fingerprint { // CHECKED
				return fmt.Errorf("%w: block %d is not what its fingerprint says", wire.ErrFrame, int(start)+i)
			}
			dst[i] = b
			return nil
		})
	}
	return g.Wait()
}
