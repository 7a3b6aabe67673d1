package lsfs

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// TestSeekRoom: a full pool packs young segments for a caller that waits for room, and for nobody else. The wait ends
// when nothing is left to pack.
func TestSeekRoom(t *testing.T) {
	oneClient(t)
	for name, c := range map[string]struct {
		content   func(uint64) []byte
		coldAfter time.Duration
		gains     bool
	}{
		"text":           {content: prose, gains: true},
		"noise":          {content: func(i uint64) []byte { return noise(i + 1) }},
		"packing is off": {content: prose, coldAfter: -1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, 32<<20)
				r.opts = func(cfg *Config) { cfg.ScrubInterval, cfg.ColdAfter = -1, c.coldAfter }
				r.configure()
				s := r.start()
				defer mustClose(t, s)
				mustCreate(t, s, 1, 1<<20)
				if s.SeekRoom() {
					t.Error("an empty pool seeks room")
				}
				client := newClient(t, s)
				plain := fillUp(t, client, 0, c.content)
				time.Sleep(time.Minute)
				if n := s.Stats().ColdSegments; n != 0 {
					t.Fatalf("%d young segments were packed, and nobody has asked", n)
				}

				for began := time.Now(); s.SeekRoom(); time.Sleep(cleanTick / 2) {
					if time.Since(began) > pressurePatience/2 {
						t.Fatal("the search for room does not end")
					}
				}
				packed := fillUp(t, client, plain, c.content)
				if gained := packed > plain*6/5; gained != c.gains {
					t.Errorf("the pool took %d blocks, and %d after it has sought room", plain, packed)
				}
				mustRead(t, s.Volume(1), int(packed), c.content)
				mustCheck(t, s)
			})
		})
	}
}

// fillUp writes the blocks of volume 1 from at on, until the pool is full. It returns the first that did not fit.
func fillUp(t *testing.T, c *client, at uint64, content func(uint64) []byte) uint64 {
	t.Helper()
	const run = 32
	for ; ; at += run {
		var data []byte
		for i := range uint64(run) {
			data = append(data, content(at+i)...)
		}
		err := c.do(c.write(1, vol.Seq(1+at/run), vol.BlockNo(at), data))
		if errors.Is(err, ErrNoSpace) {
			return at
		} else if err != nil {
			t.Fatal(err)
		}
	}
}

// TestPressurePatience: a caller does not wait for ever for a cleaner that packs nothing. A later one waits anew.
func TestPressurePatience(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var p pressure
		for range 2 {
			began := time.Now()
			for p.ask() && time.Since(began) < 2*pressurePatience {
				time.Sleep(time.Second)
			}
			if waited := time.Since(began); waited != pressurePatience {
				t.Errorf("the wait took %v", waited)
			}
			time.Sleep(time.Hour)
			if p.on() {
				t.Error("packing goes on, and nobody asks")
			}
		}
	})
}
