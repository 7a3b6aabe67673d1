package lsfs

import (
	"sync/atomic"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
)

// recompressor compresses cold blocks anew: blocks that survived one cleaning and meet another, and blocks that go to
// devices of class capacity. It takes more time than the compression of writes. Blocks that follow each other become a
// group (dedup.ZstdGroup) if that saves space. Otherwise, and where there are too few for a group, each block gets its
// best form by itself. While room is short or hosts are busy, the mover stores blocks as they are.
//
// A group whose members are all alive moves unchanged. If some have died, a part of the group is garbage wherever it
// goes: so the group is taken apart and the living members are packed again, even while room is short. A member by
// itself takes more room than its share of the group. In new groups, the members of a segment take about as much as in
// the old ones, and never more than the segment holds.
//
// CHECKED: stored bytes are verified before they are packed, and the new form is decoded and compared before it is
// written. The checksum in the entry covers the new form.
type recompressor struct {
	put      func(moves []move, data []byte, fresh bool) error // stages blocks in their new form
	news     news
	grouping bool // blocks may be stored in groups
	eager    bool // make groups even if they save nothing; for tests

	packer *dedup.Packer
	buf    []byte // data of packed blocks that are staged
	group  gathering
	opened opened         // the group that is being taken apart
	from   *atomic.Uint64 // see checkpointer.groups

	*packingCounts
}

// packingCounts count the work of all recompressors of a store.
type packingCounts struct {
	blocks atomic.Int64 // blocks stored in a shorter form
	won    atomic.Int64 // bytes saved by that
	groups atomic.Int64 // groups made
	kept   atomic.Int64 // groups moved unchanged
	ended  atomic.Int64 // groups taken apart
}

// gathering holds blocks until there are enough for a group.
type gathering struct {
	plain []byte // the contents of the blocks, dedup.PackedBytes
	alone []byte // room for newly compressed single blocks
	list  [dedup.PackedBlocks]gathered
	moves [dedup.PackedBlocks]move
	n     int
	bytes int // sum of the blocks' best forms by themselves
}

type gathered struct {
	move
	was   uint32 // stored bytes before
	fresh bool   // move.data is a new form
}

func (g *gathering) reset() { g.n, g.bytes, g.alone = 0, 0, g.alone[:0] }

// init makes the buffers at first use.
func (p *recompressor) init() {
	if p.packer == nil {
		p.packer = dedup.NewPacker()
		p.buf = make([]byte, 0, cleanStage)
		p.group.plain, p.group.alone = make([]byte, dedup.PackedBytes), make([]byte, 0, dedup.PackedBytes)
	}
}

// groupGain estimates the size of a group's member by itself: its share and a quarter of that. In truth it takes about
// a fifth more; the higher estimate lets the remains of groups form new ones.
const groupGain = 4

// best compresses a block by itself as well as possible. The block's content must be at its place in g.plain.
func (g *gathering) best(p *dedup.Packer, x *gathered) {
	i := 0
	for &g.list[i] != x {
		i++
	}
	enc, data := p.Alone(g.alone, x.enc, x.data, g.plain[i*dedup.BlockSize:][:dedup.BlockSize])
	if enc != x.enc {
		g.alone = g.alone[:len(g.alone)+len(data)]
		x.fresh = true
	}
	x.enc, x.data = enc, data
}

// gather adds a block to those that wait for a group. stored is its form in the segment's buffer, or its content if it
// comes from a group that is taken apart. The error is a *dedup.CorruptError if the block cannot be decoded, or an
// error of staging.
func (p *recompressor) gather(bid BID, e *format.Entry, stored []byte) error {
	g := &p.group
	p.init()
	plain := g.plain[g.n*dedup.BlockSize:][:dedup.BlockSize]
	x := &g.list[g.n]
	*x = gathered{move: move{bid: bid, old: e.Addr, sum: e.Sum, enc: e.Encoding, data: stored}, was: e.Share()}
	if e.Encoding == dedup.ZstdGroup {
		// Compress the block by itself only when that is needed: where blocks die often, groups are taken apart often.
		copy(plain, stored)
		x.enc, x.data, x.fresh = dedup.Raw, plain, true
		g.bytes += int(x.was + x.was/groupGain)
	} else if err := dedup.Decode(plain, e.Encoding, stored); err != nil {
		return err
	} else {
		g.best(p.packer, x)
		g.bytes += len(x.data)
	}
	g.n++
	switch {
	case !p.grouping:
		return p.stageAlone()
	case g.n == dedup.PackedBlocks:
		return p.stageGroup()
	}
	return nil
}

// stageGroup stages the gathered blocks as one group if that saves space, else each by itself.
func (p *recompressor) stageGroup() error {
	g := &p.group
	if p.eager {
		g.bytes = dedup.PackedBytes
	}
	frame, ok := p.packer.Group(g.plain, g.bytes)
	if !ok {
		return p.stageAlone()
	}
	sum, was := dedup.Sum(frame), 0
	for i := range g.list {
		x := &g.list[i]
		g.moves[i] = move{bid: x.bid, old: x.old, sum: sum, enc: dedup.ZstdGroup, index: uint8(i)}
		was += int(x.was)
	}
	g.reset()
	p.groups.Add(1)
	if len(frame) < was {
		p.blocks.Add(dedup.PackedBlocks)
		p.won.Add(int64(was - len(frame)))
	}
	return p.put(g.moves[:], frame, true)
}

// stageAlone stages each gathered block by itself.
func (p *recompressor) stageAlone() error {
	g := &p.group
	defer g.reset()
	for i := range g.n {
		x := &g.list[i]
		if x.fresh {
			if x.enc == dedup.Raw {
				g.best(p.packer, x)
			}
			if err := p.packer.Survives(x.enc, x.data, g.plain[i*dedup.BlockSize:][:dedup.BlockSize]); err != nil {
				p.news.Error("a block is left where it is", "bid", x.bid, "err", err)
				continue
			}
			if x.sum = dedup.Sum(x.data); len(x.data) < int(x.was) {
				p.blocks.Add(1)
				p.won.Add(int64(x.was) - int64(len(x.data)))
			}
		}
		g.moves[0] = x.move
		if err := p.put(g.moves[:1], x.data, x.fresh); err != nil {
			return err
		}
	}
	return nil
}
