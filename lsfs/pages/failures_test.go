package pages

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs/format"
)

// refusing is a device that takes its time to refuse each read, until it is healed.
type refusing struct {
	*memory
	takes  time.Duration
	healed bool
	reads  int
}

func (d *refusing) ReadPage(buf []byte, e format.DirEntry) (moved bool, err error) {
	if d.reads++; d.healed {
		return d.memory.ReadPage(buf, e)
	}
	time.Sleep(d.takes)
	return false, errNoPage
}

// TestSlowFailures: a caller asks for each block of an unreadable leaf. A slow disk is asked twice, and again after a
// pause, which is short for the committing role.
func TestSlowFailures(t *testing.T) {
	for _, c := range []struct {
		takes, pause time.Duration
		reads        int
		hold         bool
	}{
		{takes: time.Millisecond, reads: format.WordsPerPage},
		{takes: 30 * time.Millisecond, reads: 2, pause: 600 * time.Millisecond},
		{takes: 7 * time.Second, reads: 2, pause: time.Minute},
		{takes: 7 * time.Second, reads: 2, pause: 7 * time.Second, hold: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := &refusing{memory: &memory{pages: map[format.Addr][]byte{}, next: format.MakeAddr(1, 0)}, takes: c.takes}
			pg := New(&sync.RWMutex{}, d, 0)
			defer pg.Close()
			var tree Tree
			pg.SetWord(&tree, 3, 7)
			checkpoint(d.memory, pg.Cut(), func() {})
			pg.NextRound()
			pg.Evict(tree.Top)
			for range format.WordsPerPage {
				if err := pg.Fault(tree.Top, c.hold); err != errNoPage {
					t.Fatalf("%+v: %v", c, err)
				}
			}
			if d.reads != c.reads {
				t.Errorf("%+v: %d reads", c, d.reads)
			}
			d.healed = true
			time.Sleep(c.pause)
			if err := pg.Fault(tree.Top, c.hold); err != nil {
				t.Errorf("%+v: after the pause: %v", c, err)
			}
		})
	}
}
