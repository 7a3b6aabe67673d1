package lsfs

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// TestGrowth follows a pool of 1000 bytes. A pass begins whenever one is due.
func TestGrowth(t *testing.T) {
	t.Parallel()
	type look struct {
		charged, kept, merged int64
		due                   bool
	}
	for name, looks := range map[string][]look{
		"it fills":           {{}, {charged: 480}, {charged: 500, due: true}, {charged: 740}, {charged: 750, due: true}},
		"it is overwritten":  {{charged: 980}, {charged: 984}, {charged: 980}, {charged: 984}},
		"full at the start":  {{charged: 1000, due: true}, {charged: 991}, {charged: 1000}},
		"after a deletion":   {{charged: 900}, {charged: 200}, {charged: 590}, {charged: 600, due: true}},
		"room is promised":   {{kept: 800}, {charged: 90, kept: 800}, {charged: 100, kept: 800, due: true}},
		"freed room is used": {{charged: 1000, due: true}, {charged: 1000, merged: 300, due: true}},
	} {
		var g growth
		for i, l := range looks {
			u := usage{usable: 1000, charged: l.charged, kept: l.kept}
			if due := g.due(u, l.merged); due != l.due {
				t.Errorf("%s, look %d: due is %v", name, i, due)
			} else if due {
				g.begin(u, l.merged)
			}
		}
	}
}

// TestDuplicatesFillPool: a pool takes several times its size in copies of an image that its index forgets, as from a
// resync. That needs several passes, and none waits for its hour.
func TestDuplicatesFillPool(t *testing.T) {
	oneClient(t)
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		const image, copies, run = 16000, 4, 50
		r := newRig(t, 1, 128<<20)
		r.opts = func(c *Config) { c.IndexBytes, c.Catalogue, c.ScrubInterval, c.ColdAfter = 64<<10, dir, -1, -1 }
		r.configure()
		s := r.start()
		defer mustClose(t, s)
		mustCreate(t, s, 1, image*copies)
		c := newClient(t, s)
		began, refused, seq := time.Now(), 0, vol.Seq(1)
		for at := uint64(0); at < image*copies; {
			var data []byte
			for i := range uint64(run) {
				data = append(data, noise(1+(at+i)%image)...)
			}
			err := c.do(c.write(1, seq, vol.BlockNo(at), data))
			if err == nil {
				at, seq = at+run, seq+1
				continue
			}
			if !errors.Is(err, ErrNoSpace) || time.Since(began) > MergeInterval/10 {
				t.Fatalf("at block %d, after %v: %v", at, time.Since(began), err)
			}
			refused++
			time.Sleep(time.Second)
		}
		if refused == 0 {
			t.Error("the pool was never full")
		}
		time.Sleep(2 * mergeTick)
		if u := (core{s}).usage(); !u.tight(mergeMargin) || s.SeekRoom() {
			t.Errorf("the pool has %d bytes of room and has stopped growing; it seeks room: %v", u.room(),
				s.SeekRoom())
		}
		mustCheck(t, s)
	})
}
