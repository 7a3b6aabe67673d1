package replication

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// Intact fetches blocks from any other nodes. Equal fingerprints mean equal content, so even a stale
// replica is a safe source. Intact is the donor of the store (lsfs.Donor).
func (n *Node) Intact(ctx context.Context, list []lsfs.Wanted) {
	nodes, f := n.donors(), &n.fetches
	missing := fetchByPlace(ctx, nodes, list, &f.asking)
	if len(missing) == 0 || len(nodes) == 0 {
		return
	}
	select {
	case f.singles <- struct{}{}:
		defer func() { <-f.singles }()
	case <-ctx.Done():
		return
	}
	f.asking.pass(ctx, len(missing), func() (bytes int) {
		fetchEach(nodes, missing, ctx.Done())
		for _, w := range missing {
			bytes += len(w.Block.Data)
		}
		return bytes
	})
}

// fetchUrgently is Intact for blocks that a read waits for. It passes no throttle.
func fetchUrgently(ctx context.Context, nodes []*link.Link, list []lsfs.Wanted) {
	fetchEach(nodes, fetchByPlace(ctx, nodes, list, nil), ctx.Done())
}

// donors returns the links to other nodes, always in the same order.
func (n *Node) donors() (links []*link.Link) {
	for _, id := range slices.Sorted(maps.Keys(*n.peers.Load())) {
		if l := n.linkTo(id); l != nil {
			links = append(links, l)
		}
	}
	return links
}

// fetchByPlace calls fetchTogether for one node after the other, and returns the blocks that are still missing.
func fetchByPlace(ctx context.Context, nodes []*link.Link, list []lsfs.Wanted, gate *fetchGate) []*lsfs.Wanted {
	missing := make([]*lsfs.Wanted, len(list))
	for i := range list {
		missing[i], list[i].Err = &list[i], lsfs.ErrNoDonor
	}
	for _, l := range nodes {
		fetchTogether(ctx, l, missing, gate)
		missing = slices.DeleteFunc(missing, func(w *lsfs.Wanted) bool { return w.Err == nil })
	}
	return missing
}

// fetchCalls of one list are under way at a time.
const fetchCalls = 4

// fetchTogether asks a node for the blocks at the first places of a list, with one call for many blocks
// of a volume or snapshot: the node reads neighbours in one I/O. It takes the blocks that have the right
// fingerprints. The order of list changes. Without a gate, the calls are urgent.
func fetchTogether(ctx context.Context, l *link.Link, list []*lsfs.Wanted, gate *fetchGate) {
	callBlocks := lsfs.DonorBlocks
	if gate == nil {
		callBlocks = urgentBlocks
	}
	place := func(w *lsfs.Wanted) (p lsfs.Place) {
		if len(w.Places) > 0 {
			p = w.Places[0]
		}
		return p
	}
	byVolume := func(a, b *lsfs.Wanted) int { return cmp.Compare(place(a).Volume, place(b).Volume) }
	slices.SortStableFunc(list, byVolume) // neighbours in the list may be neighbours on the node's disks
	var calls errgroup.Group
	calls.SetLimit(fetchCalls)
	for len(list) > 0 {
		next := list[:min(len(list), callBlocks)]
		slices.SortFunc(next, func(a, b *lsfs.Wanted) int {
			return cmp.Or(byVolume(a, b), cmp.Compare(place(a).Start, place(b).Start))
		})
		first, index := place(list[0]), []uint32{0}
		for _, w := range next[1:] {
			p := place(w)
			if p.Volume != first.Volume || p.Start-first.Start > math.MaxUint32 {
				break
			}
			index = append(index, uint32(p.Start-first.Start))
		}
		part := list[:len(index)]
		if list = list[len(index):]; first.Blocks == 0 || len(part) == 1 {
			continue
		}
		calls.Go(func() error {
			gate.pass(ctx, len(index), func() int { return fetchPart(l, first, index, part, ctx.Done()) })
			return nil
		})
	}
	_ = calls.Wait() // each block has its own error
}

// fetchPart makes one call of fetchTogether, and returns the bytes that arrived. The blocks of part are at these
// distances from the first place.
func fetchPart(l *link.Link, first lsfs.Place, index []uint32, part []*lsfs.Wanted,
	cancel <-chan struct{}) (bytes int) {
	blocks, err := fetchAt(l, placeHeader(first.Volume, first.Start), part[0].Fingerprint, index, cancel)
	if err != nil {
		return 0 // the blocks are asked for one by one
	}
	for i, b := range blocks {
		if bytes += len(b.Data); b.Fingerprint == part[i].Fingerprint {
			part[i].Block, part[i].Err = b, nil
		}
	}
	return bytes
}

// fetchEach asks for each block of a list by itself, at one node after the other.
func fetchEach(nodes []*link.Link, list []*lsfs.Wanted, cancel <-chan struct{}) {
	var calls errgroup.Group
	calls.SetLimit(fetchMost)
	for _, w := range list {
		calls.Go(func() error {
			for i := 0; i < len(nodes) && w.Err != nil; i++ {
				fetchOne(nodes[i], w, cancel)
			}
			return nil
		})
	}
	_ = calls.Wait() // each block has its own error
}

// fetchOne asks a node for a block, at one place after the other.
func fetchOne(l *link.Link, w *lsfs.Wanted, cancel <-chan struct{}) {
	asks := make([]wire.Header, max(len(w.Places), 1)) // each asks by fingerprint too
	for i, p := range w.Places {
		asks[i] = placeHeader(p.Volume, p.Start)
	}
	for _, h := range asks {
		if w.Block, w.Err = fetchFrom(l, h, w.Fingerprint, cancel); w.Err == nil {
			return
		}
	}
}

// placeHeader names a block of a volume or snapshot in a request of fetchFrom.
func placeHeader(id vol.ID, block vol.BlockNo) wire.Header {
	return wire.Header{Volume: uint64(id), Epoch: uint64(block) + 1}
}

// fetchFrom asks one node for a block. h is zero, or a placeHeader.
func fetchFrom(l *link.Link, h wire.Header, fp dedup.Fingerprint, cancel <-chan struct{}) (dedup.Block, error) {
	blocks, err := fetchAt(l, h, fp, nil, cancel)
	if err != nil {
		return dedup.Block{}, err
	}
	return blocks[0], nil
}

// fetchAt asks one node for the blocks at these distances from the place in h, whatever their content.
// Without an index, or from a node of the first release, it gets one block: that of fp.
func fetchAt(l *link.Link, h wire.Header, fp dedup.Fingerprint, index []uint32,
	cancel <-chan struct{}) ([]dedup.Block, error) {
	var distances []byte
	if index != nil {
		distances = wire.AppendIndex(nil, index)
	}
	rep, err := l.Call(h, wire.Fetch, fp[:], distances, cancel)
	if err != nil {
		return nil, err
	}
	_, blocks, err := wire.DecodeContent(rep.Meta, rep.Data)
	if err == nil && len(blocks) != 1 && (index == nil || len(blocks) != len(index)) {
		err = fmt.Errorf("%w: %d blocks", wire.ErrFrame, len(blocks))
	}
	if err != nil {
		return nil, fmt.Errorf("the blocks of node %d: %w", l.Peer, err)
	}
	return blocks, nil
}

// anyContent is sent instead of a fingerprint to ask for a block by its place alone.
var anyContent dedup.Fingerprint
