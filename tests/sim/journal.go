package sim

import (
	"bytes"
	"math/bits"
	"slices"
	"sync"

	"github.com/twinsan/twinsan/replication"
)

// journalBlocks are written by journalWrites commands at once.
const journalBlocks, journalWrites = 3, 4

// journal writes neighbouring sectors with several commands at once, as databases write their journals (W7). Any subset
// of the commands may take effect, so each block gets a version for each subset, the smaller ones first.
func (c *client) journal(v int) {
	regs := c.half(v, c)[c.r.n(runBlocks-journalBlocks+1):][:journalBlocks]
	old, ok := c.known(regs)
	if !ok {
		return
	}
	cuts := []int{c.r.n(5) * 512} // command i writes the bytes from cuts[i] to cuts[i+1]
	for i := range journalWrites {
		cuts = append(cuts, cuts[i]+(1+c.r.n(5))*512)
	}
	before := slices.Concat(old...)
	_, data := c.contents(regs)
	after := func(subset uint) []byte {
		b := bytes.Clone(before)
		for i := range journalWrites {
			if subset&(1<<i) != 0 {
				copy(b[cuts[i]:], data[cuts[i]:cuts[i+1]])
			}
		}
		return b
	}
	const all = 1<<journalWrites - 1
	var versions [all + 1][]target
	for size := 1; size <= journalWrites; size++ {
		for subset := uint(1); subset <= all; subset++ {
			if bits.OnesCount(subset) == size {
				versions[subset] = sentTo(regs, after(subset))
			}
		}
	}
	if c.writeAtOnce(regs[0], data, cuts, versions[:]) == all {
		return
	}
	last := after(all)
	c.change(regs, slices.Collect(slices.Chunk(last, blockBytes)), func() *replication.Request {
		return &replication.Request{Op: replication.OpWrite, Off: off(regs[0]), Len: uint64(len(last)), Data: last}
	})
}

// sentTo notes the blocks of data as new versions of regs.
func sentTo(regs []*register, data []byte) (versions []target) {
	for i, r := range regs {
		versions = append(versions, target{r, r.sent(data[i*blockBytes:][:blockBytes])})
	}
	return versions
}

// writeAtOnce sends the commands of journal through one session, once each. It returns the subset that ended well.
func (c *client) writeAtOnce(first *register, data []byte, cuts []int, versions [][]target) (good uint) {
	s := c.session(first.vol)
	if s == nil {
		return 0
	}
	c.current.Store(&command{regs: versions[1]})
	defer c.current.Store(nil)
	var mu sync.Mutex
	var commands sync.WaitGroup
	for i := range journalWrites {
		commands.Go(func() {
			part := data[cuts[i]:cuts[i+1]]
			r := &replication.Request{Op: replication.OpWrite, Off: off(first) + uint64(cuts[i]),
				Len: uint64(len(part)), Data: part}
			if c.ask(s, first.vol, r) != nil || r.Err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			good |= 1 << i
			for _, t := range versions[good] {
				t.reg.good(t.version)
			}
		})
	}
	commands.Wait()
	c.w.note("journal", uint64(c.id), uint64(first.vol), uint64(first.no), uint64(good))
	return good
}
