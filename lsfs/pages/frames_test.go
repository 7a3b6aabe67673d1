package pages

import (
	"sync"
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
)

// TestFramesStayBounded reads more pages than fit, in a pager with more frames than one search looks at. It takes no
// RAM beyond its bound: neither when all pages were used lately, nor when a long run of frames has dirty ones.
func TestFramesStayBounded(t *testing.T) {
	const frames = 3 * searchSteps
	for name, dirty := range map[string]uint32{"used": 0, "dirty": frames * 5 / 8} {
		t.Run(name, func(t *testing.T) {
			var mu sync.RWMutex
			at, content := format.MakeAddr(1, 0), make([]byte, format.PageSize)
			pg := New(&mu, &memory{pages: map[format.Addr][]byte{at: content}}, frames*format.PageSize)
			defer pg.Close()
			pg.Load(&format.Root{Pages: 2 * frames})
			for id := uint32(1); id < pg.End(); id++ {
				*pg.entry(id) = format.DirEntry{Addr: at, Sum: format.Checksum(content), Kind: format.WordPage, Refs: 1}
			}
			if err := pg.LoadPages(nil, func(format.Addr) bool { return true }); err != nil {
				t.Fatal(err)
			}
			for id := uint32(1); id < pg.End(); id++ {
				if err := pg.Fault(id, false); err != nil {
					t.Fatal(err)
				}
				if id <= dirty {
					pg.Touch(id)
				}
			}
			if have := pg.FrameBytes() / format.PageSize; have != frames {
				t.Errorf("%d frames, the bound is %d", have, frames)
			}
			for id := uint32(1); id <= dirty; id++ {
				if !pg.Resident(id) {
					t.Fatalf("dirty page %d was evicted", id)
				}
			}
		})
	}
}
