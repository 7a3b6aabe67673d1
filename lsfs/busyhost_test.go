package lsfs

import (
	"bytes"
	"encoding/hex"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/vol"
)

// busyHost uses one volume of a busyPool, in bursts of operations, and keeps its model: a number for each block.
type busyHost struct {
	pool *busyPool
	rng  *rand.Rand
	id   vol.ID

	content, frozen []uint64 // of the volume, and of the snapshot
	snapshot        vol.ID   // 0: there is none
	seq             vol.Seq  // last operation in the model
	burst           []func() // each adds a further operation to the model
	acked           atomic.Uint64
	cursor          int // where writes in order go on
}

// A replica leaves the in-sync set if it completes no operation for busyStill. Hosts give a command busyPatience.
const busyStill, busyPatience = 5 * time.Second, 30 * time.Second

// busyBlock is the content of a number. A third of them compresses, and once more when it is cold.
func busyBlock(n uint64) []byte {
	switch {
	case n == 0:
		return make([]byte, dedup.BlockSize)
	case n%3 == 0:
		return hex.AppendEncode(make([]byte, dedup.BlockSize/2), noise(n)[:dedup.BlockSize/4])
	}
	return noise(n)
}

// work runs until the pool is halted or the store stops. The last burst is not in the model then.
func (h *busyHost) work(s *Store) {
	p := h.pool
	for c := newClient(p.t, s); !p.t.Failed(); {
		if h.send(c); p.halted.Load() || s.Failure() != nil {
			return
		}
		h.applyUpTo(h.seq + vol.Seq(len(h.burst)))
		start := h.rng.IntN(len(h.content)) * h.rng.IntN(2) // the first blocks are hot
		h.verify(s, start, min(start+1+h.rng.IntN(8), len(h.content)))
		if h.snapshot != 0 && h.rng.IntN(10) == 0 {
			h.snapshot = 0
			h.deleteOldSnapshots(s)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// send appends a burst, and waits for it.
func (h *busyHost) send(c *client) {
	var ops sync.WaitGroup
	p, longest := h.pool, 1<<h.rng.IntN(6)
	for range 1 + h.rng.IntN(128/longest) {
		op, change := h.choose(c, 1+h.rng.IntN(longest*int(*busyScale)))
		if op == nil {
			break
		}
		h.burst = append(h.burst, change)
		op.Volume, op.ID = h.id, vol.OpID{Epoch: 1, Seq: h.seq + vol.Seq(len(h.burst))}
		op.Done = func(_ *Op, err error) {
			if err != nil && !p.failing.Load() {
				p.t.Errorf("an admitted operation fails: %v", err)
			} else if err == nil && !p.halted.Load() {
				h.acked.Store(uint64(op.ID.Seq))
			}
			ops.Done()
		}
		ops.Add(1)
		c.s.Append(op)
	}
	done := make(chan struct{})
	defer close(done)
	go h.watch(c.s, done)
	c.s.Kick()
	ops.Wait()
}

// watch fails the test if the store stands still before a burst is done, or if the burst takes too long.
func (h *busyHost) watch(s *Store, done <-chan struct{}) {
	for began := time.Now(); ; {
		before := s.stats.ops.Load()
		select {
		case <-done:
			return
		case <-time.After(busyStill):
		}
		if ops, took := s.stats.ops.Load()-before, time.Since(began); ops == 0 || busyPatience <= took {
			h.pool.t.Errorf("a burst stalls after %v, with %d operations in the last %v: %+v", took, ops, busyStill,
				s.Devices())
			return
		}
	}
}

// choose returns an operation on n blocks and its change of the model, or nil if the pool does not admit it.
func (h *busyHost) choose(c *client, n int) (*Op, func()) {
	start, v := h.rng.IntN(len(h.content)-n), c.s.Volume(h.id)
	switch k := h.rng.IntN(40); {
	case k == 0 && len(h.burst) == 0 && h.snapshot == 0:
		id := vol.ID(h.seq+1)<<8 | h.id
		return &Op{Kind: OpSnapshot, Snapshot: id}, func() { h.snapshot, h.frozen = id, slices.Clone(h.content) }
	case k == 1 && v.AdmitUnmap(vol.BlockNo(start), uint32(n)):
		return &Op{Kind: OpUnmap, Start: vol.BlockNo(start), Count: uint32(n)}, func() { clear(h.content[start:][:n]) }
	case k < 20:
		start = h.cursor % (len(h.content) - n)
		h.cursor = start + n
	}
	numbers, data := make([]uint64, n), make([]byte, 0, n*dedup.BlockSize)
	for i := range numbers {
		if numbers[i] = h.rng.Uint64(); h.rng.IntN(16) == 0 {
			numbers[i] = h.content[h.rng.IntN(len(h.content))]
		}
		data = append(data, busyBlock(numbers[i])...)
	}
	op := c.write(h.id, 0, vol.BlockNo(start), data)
	if op.Admitted = v.Admit(op.Start, op.Blocks); !op.Admitted {
		c.unpin(op)
		return nil, nil
	}
	for i := range numbers {
		h.pool.numbers.Store(op.Blocks[i].Fingerprint, numbers[i])
	}
	return op, func() { copy(h.content[start:], numbers) }
}

// applyUpTo adds the burst to the model up to an operation, and drops its rest.
func (h *busyHost) applyUpTo(last vol.Seq) {
	for _, change := range h.burst[:last-h.seq] {
		change()
	}
	h.seq, h.burst = last, nil
}

// catchUp finds out how much of the last burst a store has (DURABLE).
func (h *busyHost) catchUp(s *Store) {
	has, acked, sent := s.Volume(h.id).Meta().Durable.Seq, vol.Seq(h.acked.Load()), h.seq+vol.Seq(len(h.burst))
	if has < max(acked, h.seq) || sent < has {
		h.pool.t.Fatalf("volume %d has operation %d; %d was acknowledged, %d sent", h.id, has, acked, sent)
	}
	h.applyUpTo(has)
	h.deleteOldSnapshots(s)
}

func (h *busyHost) deleteOldSnapshots(s *Store) {
	for _, n := range s.Snapshots(h.id) {
		if n.ID() != h.snapshot {
			h.pool.allow(s.DeleteSnapshot(h.pool.t.Context(), n.ID()))
		}
	}
}

// verify reads a range of the volume and of its snapshot.
func (h *busyHost) verify(s *Store, start, end int) {
	h.compare(s.Volume(h.id), start, h.content[start:end])
	if h.snapshot != 0 {
		h.compare(&s.Snapshot(h.snapshot).content, start, h.frozen[start:end])
	}
}

func (h *busyHost) compare(v *Volume, start int, want []uint64) {
	t, got := h.pool.t, make([]byte, len(want)*dedup.BlockSize)
	damaged := hasLostDisk(v.s) || h.pool.rotten.Load()
	err := v.Read(t.Context(), uint64(start)*dedup.BlockSize, got)
	damaged = damaged || h.pool.rotten.Load()
	if damaged && errors.As(err, new(*CorruptError)) || err != nil && h.pool.failing.Load() {
		return
	}
	for i, n := range want {
		if err != nil || !bytes.Equal(got[i*dedup.BlockSize:][:dedup.BlockSize], busyBlock(n)) {
			t.Errorf("block %d of %d is wrong: %v", start+i, v.id, err)
			return
		}
	}
}
