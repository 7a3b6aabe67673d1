package server

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/arrival"
	"github.com/twinsan/twinsan/server/backups"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/scsi"
	"github.com/twinsan/twinsan/server/status"
	testlab "github.com/twinsan/twinsan/tests/lab"
)

// seenBy returns a volume as the hosts of a node see it, or nil.
func (l *lab) seenBy(n *Node, name string) scsi.Volume {
	if n == nil || !n.Ready() {
		return nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	v, parts := n.cluster.State().VolumeNamed(name), n.serving.Load()
	if v == nil || parts == nil || n.mu.exports[v.LUN] == nil {
		return nil
	}
	seen, err := n.mu.exports[v.LUN].seen(parts)
	if err != nil {
		return nil
	}
	return seen
}

// labHost uses a part of a volume through all nodes, as a host with multipathing does, and knows what is there.
type labHost struct {
	l      *lab
	volume string
	known  []byte
	offset uint64
	closed *sync.Map // nodes that have closed: what was under way there gets no answer
}

// do repeats a request on other paths until one of them has done it.
func (h *labHost) do(op replication.RequestOp, at int, data []byte) error {
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(5 * time.Millisecond) {
		n := h.l.node(replication.NodeID(1 + rand.IntN(2)))
		v := h.l.seenBy(n, h.volume)
		err, begun := error(replication.ErrUnavailable), time.Now()
		if v != nil {
			done := make(chan struct{})
			r := &replication.Request{Op: op, Off: h.offset + uint64(at), Len: uint64(len(data)), Data: data,
				Done: func(*replication.Request) { close(done) }}
			if op == replication.OpUnmap {
				r.Data = nil
			}
			v.Submit(r)
			n.serving.Load().replication.Kick()
			err = h.answer(n, r, done)
		}
		if errors.Is(err, replication.ErrMedium) && time.Since(begun) > time.Second {
			err = replication.ErrBusy // it has waited for content in vain
		}
		if !errors.Is(err, replication.ErrUnavailable) && !errors.Is(err, replication.ErrBusy) || time.Now().After(end) {
			return err
		}
	}
}

func (h *labHost) answer(n *Node, r *replication.Request, done <-chan struct{}) error {
	for {
		select {
		case <-done:
			return r.Err
		case <-time.After(100 * time.Millisecond):
			if _, closed := h.closed.Load(n); closed {
				return replication.ErrUnavailable
			}
		}
	}
}

// run reads, writes and discards until stop is closed.
func (h *labHost) run(stop <-chan struct{}) error {
	for i := 0; ; i++ {
		select {
		case <-stop:
			return nil
		default:
		}
		at, length := rand.IntN(len(h.known)/512-256)*512, (1+rand.IntN(255))*512
		if i%2 == 0 {
			at, length = at&^4095, (length+4095)&^4095
		}
		data, old, op := make([]byte, length), h.known[at:at+length], replication.OpRead
		switch i % 5 {
		case 0, 3:
			op = replication.OpWrite
			copy(data, bytes.Repeat(fmt.Appendf(nil, "%08x", rand.Uint32()), length/8))
			copy(old, data)
		case 1:
			op = replication.OpUnmap
			clear(old)
		}
		if err := h.do(op, at, data); err != nil || op == replication.OpRead && !bytes.Equal(data, old) {
			return fmt.Errorf("operation %d of %d bytes at %d: %v, or another content", op, length, h.offset+uint64(at), err)
		}
	}
}

// Hosts use a volume on two nodes while it is restored. Its owner changes, each node starts anew, and the target is
// away for a while. A host's writes and discards stay, and all other blocks are those of the backup.
func TestHostsUseWhatIsRestored(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l := newLab(t)
	ca, cb := l.config("a", false), l.config("b", false)
	a, b := l.join(ca, cb)
	const size, part = 40 << 20, 10 << 20
	want := make([]byte, size)
	random := rand.New(rand.NewPCG(15, 1))
	for at := 0; at < size-5<<20; at += 4096 { // it compresses to half
		testlab.Fill(random, want[at:at+2048])
	}
	if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: size, Dedup: true, Compress: true}); err != nil {
		t.Fatal(err)
	}
	id := l.awaitVolume(a, "vm", status.VolumeOnline, "a", "b").ID
	for at := 0; at < size; at += 1 << 20 {
		volumeIO(t, a, id, replication.OpWrite, uint64(at), want[at:at+1<<20])
	}
	folder := filepath.Join(t.TempDir(), "nas")
	if err := os.Mkdir(folder, 0o700); err != nil {
		t.Fatal(err)
	}
	if _, _, err := a.Backups.AddBackupTarget(ctx, backups.Target{Name: "nas", Directory: folder}, backups.Secrets{}); err != nil {
		t.Fatal(err)
	}
	if _, err := a.Backups.RunBackup(ctx, "", []string{"vm"}); err != nil {
		t.Fatal(err)
	}
	volume := func(name string) *cluster.Volume { return a.cluster.State().VolumeNamed(name) }
	l.await("the backup", func() error {
		if len(a.cluster.State().BackupJobs) > 0 {
			return errors.New("it is not complete")
		}
		return nil
	})

	if _, _, err := a.Backups.RestoreForUse(ctx, backups.Filter{Volume: "vm"}, "again", false); err != nil {
		t.Fatal(err)
	}
	l.await("the first use", func() error {
		if v := volume("again"); !v.Arriving() && v.Filling != "" {
			return fmt.Errorf("%q", v.Filling)
		}
		return nil
	})
	stop, group, closed := make(chan struct{}), sync.WaitGroup{}, sync.Map{}
	rest := sync.OnceFunc(func() {
		close(stop)
		group.Wait()
	})
	t.Cleanup(rest) // before the nodes close
	for i := range size / part {
		group.Go(func() {
			h := &labHost{l, "again", want[i*part:][:part], uint64(i * part), &closed}
			if err := h.run(stop); err != nil {
				t.Error(err)
			}
		})
	}
	away := folder + "-away"
	if err := os.Rename(folder, away); err != nil {
		t.Fatal(err)
	}
	move := func(to string) {
		if _, err := l.follow(a, func(n *Node, here bool) (*status.Volume, error) {
			return n.Volumes.MoveVolume(ctx, "again", to, here)
		}); err != nil {
			t.Logf("move to %s: %v", to, err) // a copy may be out of sync at this moment
		}
	}
	move("b")
	if err := os.Rename(away, folder); err != nil {
		t.Fatal(err)
	}
	l.close(b)
	closed.Store(b, true)
	b = l.open(cb)
	move("a")
	l.close(a)
	closed.Store(a, true)
	a = l.open(ca)
	move("b")
	l.await("the rest of the content", func() error {
		if v := volume("again"); v.Filling != "" {
			return fmt.Errorf("%q, %+v", v.Filling, a.cluster.State().BackupJobs)
		}
		return nil
	})
	rest()

	for _, n := range []*Node{a, b} {
		l.await("the plain volume on "+n.id.Name, func() error {
			if _, arriving := l.seenBy(n, "again").(*arrival.Volume); arriving {
				return errors.New("content could still come")
			}
			return nil
		})
	}
	got := make([]byte, size)
	for at := 0; at < size; at += 1 << 20 {
		volumeIO(t, a, volume("again").ID, replication.OpRead, uint64(at), got[at:at+1<<20])
	}
	for at := 0; at < size; at += 4096 {
		if !bytes.Equal(got[at:at+4096], want[at:at+4096]) {
			t.Fatalf("the block at %d is another one: %q", at, got[at:at+32])
		}
	}
	l.awaitVolume(a, "again", status.VolumeOnline, "a", "b")
	if digests, equal, err := l.check(a, "again"); err != nil || !equal {
		t.Errorf("the copies: %+v, %v, %v", digests, equal, err)
	}
}

// A node is suspended while it writes marks. Another one prepares the volume, and a host writes into it. When the first
// node wakes up, none of its marks may reach the volume.
func TestMarksAfterSuspend(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a, b := l.pair()
	const size = 8 << 20
	for _, first := range []*Node{a, b} { // one of them is the owner
		other, name := map[*Node]*Node{a: b, b: a}[first], "restored-"+first.id.Name
		if _, err := a.Volumes.CreateVolume(t.Context(), VolumeSpec{Name: name, Size: size}); err != nil {
			t.Fatal(err)
		}
		id := l.awaitVolume(b, name, status.VolumeOnline, "a", "b").ID
		prepare := func(n *Node, confirm func() error) error {
			return savedVolumes{n.Transfers}.prepare(t.Context(), id, "b1", []backup.Range{{Length: size}}, confirm)
		}
		host, got := bytes.Repeat([]byte("host"), 1<<20/4), make([]byte, 1<<20)
		err := prepare(first, func() error {
			if err := prepare(other, func() error { return nil }); err != nil {
				t.Error(err)
			}
			if volumeIO(t, a, id, replication.OpRead, 5<<20, got); bytes.Equal(got, make([]byte, len(got))) {
				t.Error("there are no marks")
			}
			volumeIO(t, other, id, replication.OpWrite, 0, host)
			return nil
		})
		if volumeIO(t, b, id, replication.OpRead, 0, got); !errors.Is(err, errFenced) || !bytes.Equal(got, host) {
			t.Errorf("%v; the host finds %q", err, got[:8])
		}
	}
}
