package tour

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/vol"
)

func locator(at func(vol.BlockNo) Spot) Locator {
	return func(blocks []vol.BlockNo) (spots []Spot) {
		for _, b := range blocks {
			spots = append(spots, at(b))
		}
		return spots
	}
}

func firstBlocks(n int) []vol.BlockNo {
	blocks := make([]vol.BlockNo, n)
	for i := range blocks {
		blocks[i] = vol.BlockNo(i)
	}
	return blocks
}

// TestOrder: the disks take turns, and each one is passed once.
func TestOrder(t *testing.T) {
	const disks, each = 3, 2 * zonePages
	pages := rand.New(rand.NewPCG(1, 1)).Perm(disks * each)
	locate := locator(func(b vol.BlockNo) Spot { return At(uint16(1+pages[b]/each), uint64(pages[b]%each)) })
	x := New(locate, 1)
	if others := x.AddScattered(firstBlocks(len(pages))); len(others) > 0 || !x.Full() {
		t.Fatalf("%d blocks are left; full: %v", len(others), x.Full())
	}
	parts := slices.Collect(x.Take(64))
	for i, part := range parts {
		spots, want := locate(part), At(uint16(1+i%disks), uint64(i/disks*64))
		if slices.Min(spots) != want || slices.Max(spots) != want+63 || !slices.IsSorted(part) {
			t.Fatalf("part %d has blocks %v at %x", i, part, spots)
		}
	}
	if len(parts) != len(pages)/64 || x.Full() || len(slices.Collect(x.Take(64))) > 0 {
		t.Errorf("after %d parts the tour has %d bytes", len(parts), x.bytes)
	}
}

// TestEachBlockOnce: runs of any length, in any order and far apart, come out as they went in, although all blocks have
// moved. One zone has more blocks than are sorted at a time.
func TestEachBlockOnce(t *testing.T) {
	rng := rand.New(rand.NewPCG(2, 2))
	x := New(locator(func(vol.BlockNo) Spot { return Spot(rng.Uint64()) }), 1)
	var want []vol.BlockNo
	for i, run := range rng.Perm(2000) {
		blocks := firstBlocks(1 + i%800)
		for k := range blocks {
			blocks[k] += vol.BlockNo(run) << 30
		}
		x.Add(blocks, slices.Repeat([]Spot{At(uint16(i%7/6), 0)}, len(blocks)))
		want = append(want, blocks...)
	}
	got := slices.Concat(slices.Collect(x.Take(100))...)
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Errorf("%d blocks come out for %d, or other ones", len(got), len(want))
	}
}

// TestTourBytes: blocks anywhere in a TiB take less than three bytes each, and pieces of 64 KiB less than six.
func TestTourBytes(t *testing.T) {
	const pieces = 1 << 21
	for _, c := range []struct{ blocks, most int }{{1, 3}, {16, 6}} {
		rng, x := rand.New(rand.NewPCG(3, 3)), New(nil, c.most*pieces)
		blocks, spots := make([]vol.BlockNo, c.blocks), make([]Spot, c.blocks)
		for n := range pieces {
			spot := At(1, rng.Uint64N(1<<28))
			for i := range blocks {
				blocks[i], spots[i] = vol.BlockNo(n*c.blocks+i), spot
			}
			x.Add(blocks, spots)
		}
		if x.Full() || x.bytes < 2*pieces {
			t.Errorf("%d blocks take %.2f bytes", c.blocks, float64(x.bytes)/pieces)
		}
	}
}

func TestFragmented(t *testing.T) {
	for _, c := range []struct {
		name string
		at   func(b uint64) Spot
		want bool
	}{
		{"anywhere on flash", func(b uint64) Spot { return At(0, b<<20) }, false},
		{"with headers between", func(b uint64) Spot { return At(1, b+b/250*3) }, false},
		{"some on flash", func(b uint64) Spot { return At(uint16(b%2), b) }, false},
		{"pieces in reverse order", func(b uint64) Spot { return At(1, b^64) }, false},
		{"a segment on each disk", func(b uint64) Spot { return At(uint16(1+b/3000), b) }, false},
		{"among three other streams", func(b uint64) Spot { return At(1, b+b/256*768) }, true},
	} {
		x := New(locator(func(b vol.BlockNo) Spot { return c.at(uint64(b)) }), 1)
		if x.AddFragmented(firstBlocks(StretchBlocks)); x.Empty() == c.want {
			t.Errorf("%s: fragmented is %t", c.name, !c.want)
		}
	}
}

func TestScattered(t *testing.T) {
	for _, c := range []struct {
		name string
		at   func(b uint64) Spot
		want bool
	}{
		{"holes", func(uint64) Spot { return 0 }, false},
		{"anywhere on flash", func(b uint64) Spot { return At(0, b<<20) }, false},
		{"in reverse order", func(b uint64) Spot { return At(1, 1000-b) }, false},
		{"four pieces", func(b uint64) Spot { return At(1, b/64<<20+b) }, false},
		{"sixteen pieces", func(b uint64) Spot { return At(1, b/16<<20+b) }, true},
		{"among twenty other streams", func(b uint64) Spot { return At(1, 21*b) }, true},
	} {
		x := New(locator(func(b vol.BlockNo) Spot { return c.at(uint64(b)) }), 1)
		others := x.AddScattered(firstBlocks(LocateMax))
		if x.Full() != c.want || slices.Equal(others, firstBlocks(LocateMax)) == c.want {
			t.Errorf("%s: %d blocks are left", c.name, len(others))
		}
	}
}
