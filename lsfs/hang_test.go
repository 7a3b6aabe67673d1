package lsfs

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// TestCheckpointHangs: a disk that the log does not use hangs, so no checkpoint ends. When operations have to wait for
// one, Pending names the disk.
func TestCheckpointHangs(t *testing.T) {
	t.Parallel()
	r := newTiers(t, 48<<20, 16<<20)
	r.cfg.MetadataBytes = 8 << 20
	s := r.start()
	mustCreate(t, s, 1, 1<<30)
	release := r.disks["capacity"].Hold(devicetest.Write)
	written := make(chan error, 1)
	go func() {
		c := newClient(t, s)
		var err error
		for i := vol.Seq(0); i < 2200 && err == nil; i++ { // each one changes a page of the map
			err = c.do(c.write(1, i+1, vol.BlockNo(i)<<9, small(uint64(i)+1)))
		}
		written <- err
	}()
	path, last := "", uint64(0)
	for deadline := time.Now().Add(4 * time.Minute); path != "capacity" && time.Now().Before(deadline); {
		<-time.After(time.Millisecond)
		path, last = s.Pending()
	}
	if again, number := s.Pending(); again != "capacity" || number != last {
		t.Errorf("operations wait for %q, %d and then %d", again, last, number)
	}
	release()
	if err := <-written; err != nil {
		t.Fatal(err)
	}
	if path, _ := s.Pending(); path != "" {
		t.Errorf("nothing is under way, and %s is waited for", path)
	}
	mustClose(t, s)
}

// TestDiscardHangs: a disk hangs while it discards a free segment. When operations have to wait for a
// checkpoint, Pending names the disk.
func TestDiscardHangs(t *testing.T) {
	t.Parallel()
	r := newRig(t, 1, 64<<20)
	r.cfg.Discard, r.cfg.CheckpointInterval = true, 50*time.Millisecond
	discards, gate := make(chan bool, 1000), make(chan struct{})
	r.cfg.OpenDevice = func(path string) (device.Device, error) {
		d, err := r.open(path)
		return discarding{d, func() {
			discards <- true
			<-gate
		}}, err
	}
	s := r.start()
	mustCreate(t, s, 1, 1<<30)
	c := newClient(t, s)
	var seq vol.Seq
	for seq < 1024 {
		seq++
		c.must(c.write(1, seq, vol.BlockNo(seq)-1, noise(uint64(seq))))
	}
	seq++
	c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Count: 1024})
	done := make(chan error, 2)
	go func() { done <- errors.Join(s.checkpoint(), s.checkpoint(), s.checkpoint()) }()
	<-discards
	go func() {
		var err error
		for i := uint64(0); i < 2200 && err == nil; i++ { // each one changes a page of the map
			seq++
			err = c.do(c.write(1, seq, vol.BlockNo(i)<<9, small(i+1)))
		}
		done <- err
	}()
	eventually(t, "the disk is named again and again", func() bool { return named(s, "disk0", 50) })
	close(gate)
	if err := errors.Join(<-done, <-done); err != nil {
		t.Fatal(err)
	}
	mustClose(t, s)
}

// TestMetadataHangs: a disk hangs while the next commit needs a page of metadata from it. All operations wait, and
// Pending names the disk.
func TestMetadataHangs(t *testing.T) {
	t.Parallel()
	for name, blocks := range map[string]int{"one page": 1, "several pages": 1200} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, 1, 24<<20)
			s := r.start()
			mustCreate(t, s, 1, 4096)
			c := newClient(t, s)
			c.must(c.write(1, 1, 0, many(1, 1200)))
			<-s.filled
			if err := s.checkpoint(); err != nil {
				t.Fatal(err)
			}
			op := c.write(1, 2, 0, many(5000, blocks))
			s.enter()
			s.nextRound() // or the pages of the last commit would stay in RAM
			s.leave()
			evict(s)
			release := r.disks["disk0"].Hold(devicetest.Read)
			written := make(chan error, 1)
			go func() { written <- c.do(op) }()
			var number uint64
			eventually(t, "a disk is named", func() bool {
				var path string
				path, number = s.Pending()
				return path == "disk0"
			})
			time.Sleep(5 * time.Millisecond)
			if path, again := s.Pending(); path != "disk0" || again != number {
				t.Errorf("operations wait for %q, %d and then %d", path, number, again)
			}
			release()
			if err := <-written; err != nil {
				t.Fatal(err)
			}
			if path, _ := s.Pending(); path != "" {
				t.Errorf("nothing is under way, and %s is waited for", path)
			}
			mustClose(t, s)
		})
	}
}

// sparse is a disk that is a file with holes. Writes into the holes ahead of the log can hang.
type sparse struct {
	*devicetest.Disk
	gate chan struct{}
}

func (sparse) Holes(int64, int64) bool { return true }

func (d sparse) WriteAt(p []byte, off int64) error {
	if len(p) == format.SegmentMin {
		<-d.gate
	}
	return d.Disk.WriteAt(p, off)
}

// TestFillingHangs: the log comes to a segment that is still being filled with zeros, on a disk that hangs.
func TestFillingHangs(t *testing.T) {
	t.Parallel()
	r := newRig(t, 1, 24<<20)
	gate := make(chan struct{})
	r.cfg.OpenDevice = func(path string) (device.Device, error) {
		d, err := r.open(path)
		return sparse{d.(*devicetest.Disk), gate}, err
	}
	s := r.start()
	mustCreate(t, s, 1, 4096)
	written := make(chan error, 1)
	var enough atomic.Bool
	go func() {
		c := newClient(t, s)
		var err error
		for i := vol.Seq(0); err == nil && !enough.Load(); i++ { // until the log comes to that segment
			err = c.do(c.write(1, i+1, vol.BlockNo(i%1000), noise(uint64(i))))
		}
		written <- err
	}()
	eventually(t, "the disk is named again and again", func() bool { return named(s, "disk0", 50) })
	enough.Store(true)
	close(gate)
	if err := <-written; err != nil {
		t.Fatal(err)
	}
	mustClose(t, s)
}

// TestCleanerHangs: a disk answers no read any more, so the cleaner frees nothing. When operations have to wait for
// room, Pending names the disk.
func TestCleanerHangs(t *testing.T) {
	t.Parallel()
	r := newRig(t, 1, 16<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	mustCreate(t, s, 1, 2000)
	c := newClient(t, s)
	seq, n := vol.Seq(0), uint64(0)
	write := func() error {
		seq++
		n++
		return c.do(c.write(1, seq, vol.BlockNo(n*7%1500), noise(n)))
	}
	for n < 1500 {
		if err := write(); err != nil {
			t.Fatal(err)
		}
	}
	release := r.disks["disk0"].Hold(devicetest.Read)
	written := make(chan error, 1)
	go func() {
		var err error
		for n < 6000 && err == nil {
			err = write()
		}
		written <- err
	}()
	eventually(t, "the disk is named again and again", func() bool { return named(s, "disk0", 50) })
	release()
	if err := <-written; err != nil {
		t.Fatal(err)
	}
	mustCheck(t, s)
	mustClose(t, s)
}

// named returns whether successive calls of Pending return the disk and the same number.
func named(s *Store, disk string, calls int) bool {
	path, last := s.Pending()
	for range calls {
		time.Sleep(time.Millisecond)
		again, number := s.Pending()
		if again != path || number != last {
			return false
		}
	}
	return path == disk
}

// TestReadHangs: a disk answers no read, while hosts read from another one all the time. Pending names the disk as soon
// as a host waits for it.
func TestReadHangs(t *testing.T) {
	t.Parallel()
	const blocks = 1500
	r := newRig(t, 1, 24<<20, 24<<20)
	r.cfg.ReadAhead, r.cfg.ScrubInterval = -1, -1
	s := r.start()
	v := mustCreate(t, s, 1, blocks)
	c := newClient(t, s)
	on := map[string][]uint64{}
	for i := range uint64(blocks) {
		c.must(c.write(1, vol.Seq(i)+1, vol.BlockNo(i), noise(i)))
		l, err := v.locate(vol.BlockNo(i), nil)
		if err != nil {
			t.Fatal(err)
		}
		on[s.segs.Path(l.e.Addr.Segment())] = append(on[s.segs.Path(l.e.Addr.Segment())], i)
	}
	read := func(block uint64) error {
		return v.Read(context.Background(), block*dedup.BlockSize, make([]byte, dedup.BlockSize))
	}
	if err := s.checkpoint(); err != nil { // or one could begin, and Pending would name its flush
		t.Fatal(err)
	}
	release := r.disks["disk1"].Hold(devicetest.Read)
	var enough atomic.Bool
	var reads atomic.Int64
	done := make(chan error, 3)
	go func() {
		var err error
		for i := 0; err == nil && !enough.Load(); i++ {
			err = read(on["disk0"][i%len(on["disk0"])])
			reads.Add(1)
		}
		done <- err
	}()
	segment := format.MakeAddr(s.segs.Disks()[1].First, 0)
	buf := device.AlignedBuffer(format.PageSize)
	defer device.FreeAligned(buf)
	go func() { done <- s.segs.Read(buf, segment) }() // as a scrub does
	for range 100 {
		if path, _ := s.Pending(); path != "" {
			t.Fatalf("%s is named, and no host waits for it", path)
		}
		last := reads.Load()
		eventually(t, "a read of the other disk ends", func() bool { return reads.Load() != last })
	}
	go func() { done <- read(on["disk1"][0]) }()
	eventually(t, "the disk is named again and again", func() bool { return named(s, "disk1", 50) })
	enough.Store(true)
	release()
	for range 3 {
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
	if path, _ := s.Pending(); path != "" {
		t.Errorf("nothing is under way, and %s is waited for", path)
	}
	mustClose(t, s)
}

// TestMapReadHangs: a disk does not answer a host's read that needs a page of metadata first.
func TestMapReadHangs(t *testing.T) {
	t.Parallel()
	r := newRig(t, 1, 24<<20)
	s := r.start()
	v := mustCreate(t, s, 1, 4096)
	c := newClient(t, s)
	c.must(c.write(1, 1, 0, many(1, 1200)))
	<-s.filled
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	s.enter()
	s.nextRound() // or the pages of the last commit would stay in RAM
	s.leave()
	evict(s)
	release := r.disks["disk0"].Hold(devicetest.Read)
	done := make(chan error, 1)
	go func() { done <- v.Read(context.Background(), 0, make([]byte, dedup.BlockSize)) }()
	eventually(t, "the disk is named again and again", func() bool { return named(s, "disk0", 50) })
	release()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	mustClose(t, s)
}
