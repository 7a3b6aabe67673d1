package replication

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/vol"
)

// TestChangesOfEachLength: a request is a rewrite or an edit, by its kind, its length and the node that it came by.
// Its effect is the same either way, and a request that must not be divided is one operation.
func TestChangesOfEachLength(t *testing.T) {
	t.Parallel()
	const volume = 512 << 10
	b := newBench(t)
	b.members = []NodeID{1, 2, 3}
	owner, _ := b.pair(volume)
	door := b.start(3)
	eventually(t, "the owner can ask the door", func() bool { return owner.linkTo(3) != nil })
	want, seed := pattern(0, volume), uint64(0)
	owner.write(t, 0, want)
	for _, n := range []*testNode{owner, door} {
		for _, at := range []struct{ off, len uint64 }{
			{sectorSize, sectorSize}, {blockSize, partBytes}, {sectorSize, partBytes}, {0, partBytes + blockSize},
		} {
			medium := want[at.off:][:at.len]
			do := func(r Request, result error, operations int64) Request {
				t.Helper()
				r.Off, r.Len = at.off, at.len
				what := fmt.Sprintf("node %d, operation %d of %d bytes at %d", n.self, r.Op, r.Len, r.Off)
				before := owner.Volume(1).Status().Sequence
				if err := n.do(&r); !errors.Is(err, result) {
					t.Fatalf("%s: %v", what, err)
				}
				if got := int64(owner.Volume(1).Status().Sequence - before); operations >= 0 && got != operations {
					t.Errorf("%s: %d operations, want %d", what, got, operations)
				}
				if !bytes.Equal(owner.read(t, 0, volume), want) {
					t.Fatalf("%s: the volume has other content", what)
				}
				return r
			}
			next := func() []byte { seed++; return pattern(seed, len(medium)) }

			copy(medium, next())
			do(Request{Op: OpWrite, Data: bytes.Clone(medium)}, nil, -1)
			copy(medium, next())
			do(Request{Op: OpWrite, Atomic: true, Data: bytes.Clone(medium)}, nil, 1)

			bits := next()
			for i := range medium {
				medium[i] |= bits[i]
			}
			do(Request{Op: OpOrWrite, Data: bits}, nil, -1)

			both := slices.Concat(medium, next())
			both[at.len-1]++
			if r := do(Request{Op: OpCompareAndWrite, Data: both}, ErrMiscompare, 0); r.Miscompare != at.len-1 {
				t.Errorf("%d bytes at %d differ at %d", at.len, at.off, r.Miscompare)
			}
			both[at.len-1]--
			copy(medium, both[at.len:])
			do(Request{Op: OpCompareAndWrite, Data: both}, nil, 1)

			sector := next()[:sectorSize]
			copy(medium, bytes.Repeat(sector, len(medium)/sectorSize))
			do(Request{Op: OpWriteSame, Data: sector}, nil, -1)
		}
	}
	b.equal()
}

// TestUnmapSkipsHoles (W8): the operations of an unmap follow the data in its range. Nothing outside of it changes.
func TestUnmapSkipsHoles(t *testing.T) {
	t.Parallel()
	const from, to = chunkBytes + sectorSize, 4000*chunkBytes - sectorSize
	b := newBench(t)
	a, _ := b.pair(4096 * chunkBytes)
	unmap := func(off, end uint64, want vol.Seq) {
		t.Helper()
		before := a.Volume(1).Status().Sequence
		a.unmap(t, off, end-off)
		if got := a.Volume(1).Status().Sequence - before; got != want {
			t.Errorf("[%d, %d) took %d operations, want %d", off, end, got, want)
		}
	}
	unmap(0, 4096*chunkBytes, 1)

	// Both edges, the end of the first operation, the first and the last block of a leaf, and more than one part.
	places := []uint64{from - blockSize, 65 * chunkBytes, 1000 * chunkBytes, 2002*chunkBytes - 2*blockSize,
		3000 * chunkBytes, 3064 * chunkBytes, to - blockSize}
	data := pattern(1, 2*blockSize)
	for _, off := range places {
		a.write(t, off, data)
	}
	unmap(from, to, 9)
	for _, off := range places {
		want := bytes.Clone(data)
		clear(want[max(from, off)-off : min(to-off, 2*blockSize)])
		if !bytes.Equal(a.read(t, off, len(data)), want) {
			t.Errorf("other content at %d", off)
		}
	}
	b.equal()
}
