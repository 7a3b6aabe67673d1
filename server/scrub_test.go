package server

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/server/pool"
	"github.com/twinsan/twinsan/server/setup"
	"github.com/twinsan/twinsan/server/status"
)

// TestScrubRepairsFromTheOtherNode rots blocks on the disk of one node of two. Its scrub,
// started through the other one, finds them all and brings them from there.
func TestScrubRepairsFromTheOtherNode(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	ctx := t.Context()
	ca, cb := l.config("a", false), l.config("b", false)
	cb.Store.ScrubDays = 0 // and only when it is asked for
	data := make([]byte, 64*4096)
	_, _ = rand.Read(data)
	a, b := l.join(ca, cb)
	l.fill(a, b, data)

	f, err := os.OpenFile(cb.Store.Devices[0], os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	raw, err := unix.Mmap(int(f.Fd()), 0, int(cb.Store.DeviceSize), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		t.Fatal(err)
	}
	rotten := 0
	for i := 0; i < 64; i += 3 {
		at := bytes.Index(raw, data[i*4096:(i+1)*4096])
		if at < 0 {
			t.Fatalf("block %d is not on the disk as it is", i)
		}
		if _, err := f.WriteAt([]byte{raw[at+700] ^ 4}, int64(at+700)); err != nil {
			t.Fatal(err)
		}
		rotten++
	}
	if err := errors.Join(unix.Munmap(raw), f.Sync()); err != nil {
		t.Fatal(err)
	}
	if s, err := l.scrub(a, "b", ScrubShow, false); err != nil || s.Node != "b" || s.Running ||
		!s.NextPass.IsZero() || !s.Last.Finished.IsZero() {
		t.Fatalf("before: %+v, %v", s, err)
	}
	var s *status.Scrub
	all := uint64(0)
	// a node may be out of reach for a moment, where processes wait for a processor
	for pass := 1; pass == 1 || s.Last.Lost > 0; pass++ {
		before := time.Now()
		if _, err := l.scrub(a, "b", ScrubStart, true); err != nil {
			t.Fatal(err)
		}
		l.await("scrub", func() (err error) {
			s, err = l.scrub(a, "b", ScrubShow, false)
			if err == nil && (s.Running || !s.Last.Finished.After(before)) {
				err = fmt.Errorf("%+v", s)
			}
			return err
		})
		if pass == 1 && s.Last.Damaged != uint64(rotten) || pass == 10 ||
			s.Last.Repaired+s.Last.Lost != s.Last.Damaged || s.Last.Blocks != 64 || !s.Reclaim {
			t.Fatalf("%d rotten, pass %d: %+v", rotten, pass, s)
		}
		all += s.Last.Repaired
	}
	// Blocks that were out of reach may have come with a resync. Without that, the scrub has repaired all.
	if all > uint64(rotten) {
		t.Fatalf("%d rotten, %d repaired", rotten, all)
	}
	l.await("both copies are compared", func() error {
		digests, equal, err := l.check(a, "vm")
		for _, d := range digests {
			if d.Error != "" { // it was out of reach
				return errors.New(d.Error)
			}
		}
		if err == nil && !equal {
			t.Fatalf("the copies differ: %+v", digests)
		}
		return err
	})
	repaired := s.Last.Repaired
	checkMetrics(t, cb.Metrics.Address, "twinsan_scrub_running 0", "twinsan_pool_reclaim 1",
		fmt.Sprintf(`twinsan_scrub_found{kind="repaired"} %d`, repaired))
	l.await("the status says so", func() error {
		st, err := a.Status(ctx)
		if err != nil || st.Nodes[1].Scrub == nil || st.Nodes[1].Scrub.Last.Repaired != repaired {
			return fmt.Errorf("%+v, %v", st, err)
		}
		return nil
	})
	for _, name := range []string{"z", "w"} {
		if _, err := l.scrub(a, name, ScrubStop, false); !errors.Is(err, ErrNotFound) {
			t.Errorf("node %s: %v", name, err)
		}
	}
	if s, err := l.scrub(a, "b", ScrubStop, false); err != nil || !s.Stopped {
		t.Errorf("stop: %+v, %v", s, err)
	}
	l.close(b)
	if state := pool.ReadScrub(cb.DataDir); !state.Stopped || state.Last.Repaired != repaired {
		t.Errorf("%s holds %+v", filepath.Join(cb.DataDir, pool.ScrubFile), state)
	}
	if r, err := setup.CheckStore(ctx, cb, nil, false); err != nil || r.Count != 0 || r.Blocks != 64 {
		t.Errorf("offline: %+v, %v", r, err)
	}
}

func (l *lab) scrub(n *Node, name string, action ScrubAction, fullSpeed bool) (*status.Scrub, error) {
	l.t.Helper()
	return l.follow(n, func(n *Node, here bool) (*status.Scrub, error) {
		return n.ScrubNode(l.t.Context(), name, action, fullSpeed, here)
	})
}
