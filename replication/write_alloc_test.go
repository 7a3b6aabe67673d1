package replication

import (
	"bytes"
	"encoding/binary"
	"runtime"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/tests/lab"
)

// TestWriteAllocates: no node allocates for a mirrored write of one block, whichever node gets it.
func TestWriteAllocates(t *testing.T) {
	const volume = 1 << 20
	owner, other := newBench(t).pair(volume)
	done := make(chan struct{}, 1)
	data, n := make([]byte, blockSize), uint64(0)
	r, answer := &Request{}, func(*Request) { done <- struct{}{} }
	for _, through := range []*testNode{owner, other} {
		write := func() {
			n++
			binary.LittleEndian.PutUint64(data, n)
			*r = Request{Op: OpWrite, Off: n * blockSize % volume, Len: blockSize, Data: data, Borrowed: true,
				Done: answer}
			through.Volume(1).Submit(r)
			through.Kick()
			if <-done; r.Err != nil {
				t.Fatal(r.Err)
			}
		}
		// Ticks allocate too. On a busy machine many batches meet some, so the better quarter counts.
		counts := make([]float64, 50)
		for i := range counts {
			counts[i] = testing.AllocsPerRun(10, write)
		}
		slices.Sort(counts)
		if got := counts[len(counts)/4]; got > 0 && !lab.Race { // the detector empties pools at random
			t.Errorf("%v allocations for each write through node %d", got, through.self)
		}
	}
}

// TestForwardedWriteAllocates: a write with borrowed data that is forwarded, and divided at the owner, is copied on
// both nodes. These copies are used again, and each write stores its own bytes.
func TestForwardedWriteAllocates(t *testing.T) {
	const size, atOnce, rounds = 2 * partBytes, 4, 32
	owner, other := newBench(t).pair(atOnce * size)
	done := make(chan error, atOnce)
	data, got := make([]byte, size), make([]byte, size)
	content := func(round, i int) []byte {
		for at := 0; at < size; at += blockSize {
			binary.LittleEndian.PutUint64(data[at:], uint64((round*atOnce+i)*size+at+1))
		}
		return data
	}
	var before, after runtime.MemStats
	for round := range 2 * rounds {
		if round == rounds {
			runtime.ReadMemStats(&before)
		}
		for i := range atOnce {
			other.Volume(1).Submit(&Request{Op: OpWrite, Off: uint64(i * size), Len: size, Data: content(round, i),
				Borrowed: true, Done: func(r *Request) { done <- r.Err }})
		}
		other.Kick()
		for range atOnce {
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
	}
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / (rounds * atOnce); each > size/2 && !lab.Race {
		t.Errorf("%d bytes are allocated for each write of %d", each, size)
	}
	for i := range atOnce {
		err := owner.Volume(1).copy.replica.Load().Read(t.Context(), uint64(i*size), got)
		if err != nil || !bytes.Equal(got, content(2*rounds-1, i)) {
			t.Errorf("write %d has stored other bytes: %v", i, err)
		}
	}
}
