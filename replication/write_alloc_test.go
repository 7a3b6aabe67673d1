package replication

import (
	"encoding/binary"
	"testing"

	"github.com/twinsan/twinsan/tests/lab"
)

// TestWriteAllocates counts the allocations of both nodes for a mirrored write of one block: the function that
// redirects it, and the list of the operations that an acknowledgement completes.
func TestWriteAllocates(t *testing.T) {
	const volume, most = 1 << 20, 2
	a, _ := newBench(t).pair(volume)
	done := make(chan struct{}, 1)
	data, n := make([]byte, blockSize), uint64(0)
	r, answer := &Request{}, func(*Request) { done <- struct{}{} }
	write := func() {
		n++
		binary.LittleEndian.PutUint64(data, n)
		*r = Request{Op: OpWrite, Off: n * blockSize % volume, Len: blockSize, Data: data, Done: answer}
		a.Volume(1).Submit(r)
		a.Kick()
		if <-done; r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	if got := testing.AllocsPerRun(500, write); got > most && !lab.Race { // the detector empties pools at random
		t.Errorf("%v allocations for each write, want %d at most", got, most)
	}
}
