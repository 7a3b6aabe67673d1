package lsfs

import (
	"bytes"
	"errors"
	"sync"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

const aheadSegment, aheadBlocks = 2 << 20, 3072

// longLog returns a pool that has crashed with six segments of log, made by writes of so many blocks. middle is the
// place on its disk of a block in the middle of the log, which a later write has replaced.
func longLog(t *testing.T, blocks int) (_ *rig, middle int64) {
	r := newRig(t, 1, 1<<30)
	r.format(aheadSegment)
	s := r.start()
	v, c, seq := mustCreate(t, s, 1, aheadBlocks), newClient(t, s), vol.Seq(1)
	for at := 0; at < aheadBlocks; at, seq = at+blocks, seq+1 {
		var data []byte
		for i := range blocks {
			data = append(data, noise(uint64(at+i))...)
		}
		c.must(c.write(1, seq, vol.BlockNo(at), data))
	}
	l, err := v.locate(aheadBlocks/2, nil)
	if err != nil {
		t.Fatal(err)
	}
	_, middle = s.segs.Locate(l.e.Addr)
	c.must(c.write(1, seq, aheadBlocks/2, noise(aheadBlocks)))
	crashed := r.crash(devicetest.CrashOptions{})
	_ = s.Close() // its disks are no longer the pool's
	return crashed, middle
}

// TestReplayReadsAhead: a start reads whole segments only where it needs most of them.
func TestReplayReadsAhead(t *testing.T) {
	for blocks, want := range map[int]bool{8: true, 128: false} {
		r, middle := longLog(t, blocks)
		var mu sync.Mutex
		whole := false
		r.disks["disk0"].Observe(func(op devicetest.Op) {
			mu.Lock()
			defer mu.Unlock()
			whole = whole || op.Kind == devicetest.Read && op.Off == middle&^(readOn-1) && op.Len == readOn
		})
		mustClose(t, r.start())
		if whole != want {
			t.Errorf("writes of %d blocks: the middle of the log was read ahead: %v", blocks, whole)
		}
	}
}

// TestReplayAroundUnreadablePage: a page that fails the reading ahead of its segment costs no commit.
func TestReplayAroundUnreadablePage(t *testing.T) {
	r, middle := longLog(t, 8)
	r.disks["disk0"].FailRange(devicetest.Read, middle, middle+format.PageSize, errors.New("bad sector"))
	s := r.start()
	defer mustClose(t, s)
	got := make([]byte, dedup.BlockSize)
	for i := range uint64(aheadBlocks) {
		want := noise(i)
		if i == aheadBlocks/2 {
			want = noise(aheadBlocks)
		}
		if err := s.Volume(1).Read(t.Context(), i*dedup.BlockSize, got); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("block %d is not what was written: %v", i, err)
		}
	}
}
