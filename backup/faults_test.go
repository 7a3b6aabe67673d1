package backup

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/tests/lab"
)

// packOf returns the name of the first pack of a backup.
func packOf(t *testing.T, m *memory, b Backup) string {
	t.Helper()
	names := []string{}
	for name := range m.objects {
		if strings.HasPrefix(name, packFolder+b.ID) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		t.Fatal("the backup has no pack")
	}
	return slices.Min(names)
}

// inSegment returns the offset of a byte of a segment in its pack. Segments are stored in any order.
func inSegment(t *testing.T, r *Repository, name string, segment int) int64 {
	t.Helper()
	id, ok := parsePackName(name)
	if !ok {
		t.Fatalf("%s is no pack", name)
	}
	table, err := r.table(t.Context(), r.packs.number(id))
	if err != nil {
		t.Fatal(err)
	}
	s := table.segments[segment]
	return table.start + int64(s.offset) + int64(s.length)/2
}

// Verify of one backup does not forget what another one suffers from, though both have content in the same pack.
func TestVerifyOneOfTwo(t *testing.T) {
	m := newMemory()
	r := create(t, m)
	data := make([]byte, 4<<20)
	lab.Fill(rand.New(rand.NewPCG(11, 1)), data)
	a := save(t, r, "a", data, nil, nil)
	b := save(t, r, "b", data[:1<<20], nil, nil)
	name := packOf(t, m, a)
	pack := m.objects[name].data
	first, last := inSegment(t, r, name, 0), inSegment(t, r, name, 3) // b needs only the first one
	verify := func(of Backup, damaged int) {
		t.Helper()
		report, err := r.Verify(t.Context(), of.ID, nil)
		if err != nil || len(report.Damaged) != damaged {
			t.Fatalf("%+v %v", report, err)
		}
	}
	refused := func(since Backup, content []byte) {
		t.Helper()
		if _, err := trySave(t, r, since.Volume, content, content, &since); !errors.Is(err, ErrDamaged) {
			t.Errorf("a backup since a damaged one: %v", err)
		}
	}
	pack[last] ^= 1
	verify(a, 1)
	verify(b, 0)
	refused(a, data)
	pack[first] ^= 1 // both suffer from this one, and only a from the other
	verify(b, 1)
	pack[first] ^= 1
	verify(b, 0)
	refused(a, data)
	other := save(t, r, "c", data, nil, nil)
	verifyContent(t, r, other, data)

	pack[last] ^= 1 // the target reads well again
	verify(a, 0)
	verifyContent(t, r, save(t, r, "a", data, data, &a), data)
}

// A fault in reading does not become one of the target when Prune rewrites a pack.
func TestPruneReadsBadly(t *testing.T) {
	m := newMemory()
	r := create(t, m)
	r.limits.settle = 0
	random := rand.New(rand.NewPCG(11, 2))
	data := make([]byte, 8<<20)
	lab.Fill(random, data)
	first := save(t, r, "data", data, nil, nil)
	next := bytes.Clone(data)
	lab.Fill(random, next[:5<<20])
	second := save(t, r, "data", next, data, &first)
	if err := r.Delete(t.Context(), first.ID); err != nil {
		t.Fatal(err)
	}
	name := packOf(t, m, first)
	pack, flipped := m.objects[name].data, false
	kept := inSegment(t, r, name, 7) // of the first 5 MiB nothing is left
	m.before = func(op, object string) error {
		if bad := op == "get" && object == name; bad != flipped {
			pack[kept] ^= 1
			flipped = bad
		}
		return nil
	}
	if freed, err := r.Prune(t.Context()); err != nil || freed != 0 {
		t.Errorf("%d freed, %v", freed, err)
	}
	m.before = func(string, string) error { return nil }
	if flipped {
		pack[kept] ^= 1
	}
	verifyContent(t, r, second, next)
	if freed, err := r.Prune(t.Context()); err != nil || freed < 5<<20 {
		t.Errorf("%d freed, %v", freed, err)
	}
	verifyContent(t, r, second, next)
}

// The newest backup is lost: no other knows it. It is reported, can be deleted, and its space comes back.
func TestNewestLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		r := create(t, m)
		data := make([]byte, 1<<20)
		lab.Fill(rand.New(rand.NewPCG(11, 3)), data)
		b := save(t, r, "data", data, nil, nil)
		time.Sleep(time.Hour)
		if lost, err := r.Lost(t.Context()); err != nil || len(lost) != 0 {
			t.Fatalf("lost: %v %v", lost, err)
		}
		delete(m.objects, manifestFolder+b.ID)
		if lost, err := r.Lost(t.Context()); err != nil || !slices.Equal(lost, []string{b.ID}) {
			t.Fatalf("lost: %v %v, want %s", lost, err, b.ID)
		}
		if _, err := r.Prune(t.Context()); err == nil || !strings.Contains(err.Error(), b.ID) {
			t.Fatalf("Prune beside a lost backup: %v", err)
		}
		if err := r.Delete(t.Context(), b.ID); err != nil {
			t.Fatal(err)
		}
		if freed, err := r.Prune(t.Context()); err != nil || freed < 1<<20 {
			t.Errorf("%d freed, %v", freed, err)
		}
		if err := r.Delete(t.Context(), strings.Repeat("00", 16)); !errors.Is(err, ErrNoBackup) {
			t.Errorf("a backup that never was: %v", err)
		}
	})
}

// A process is halted while Prune runs, and looks dead by the time packs are removed. Prune keeps the packs that the
// process uses.
func TestHaltedDuringPrune(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		r := create(t, m)
		data := make([]byte, 2<<20)
		lab.Fill(rand.New(rand.NewPCG(11, 4)), data)
		old := save(t, r, "old", data, nil, nil)
		time.Sleep(time.Hour)
		w, err := r0(m).Begin(t.Context(), Head{Volume: "new", VolumeID: "new", Size: uint64(len(data))}, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer w.Close()
		if err := w.Data(0, data); err != nil { // the blocks of the old backup are used again
			t.Fatal(err)
		}
		if err := r.Delete(t.Context(), old.ID); err != nil {
			t.Fatal(err)
		}
		m.mu.Lock()
		m.before = func(op, name string) error {
			if op == "put" && name == w.presence.name {
				return errors.New("halted")
			}
			return nil
		}
		m.mu.Unlock()
		time.Sleep(r.limits.lease - time.Minute)
		if _, err := r.Prune(t.Context()); err != nil {
			t.Fatal(err)
		}
		b, err := w.Commit()
		if err != nil {
			t.Fatal(err)
		}
		verifyContent(t, r, b, data)
	})
}

// deleting is a store that calls first before it deletes a pack.
type deleting struct {
	*memory
	first func()
}

func (d deleting) Delete(ctx context.Context, name string) error {
	if strings.HasPrefix(name, packFolder) {
		d.first()
	}
	return d.memory.Delete(ctx, name)
}

// The object that lists the packs which Prune is removing is damaged. A backup that begins then uses none of these packs
// again.
func TestDamagedAvoidListDuringPrune(t *testing.T) {
	m := newMemory()
	data := make([]byte, 2<<20)
	lab.Fill(rand.New(rand.NewPCG(11, 6)), data)
	old := save(t, create(t, m), "old", data, nil, nil)
	if err := r0(m).Delete(t.Context(), old.ID); err != nil {
		t.Fatal(err)
	}
	var w *Writer
	var beginErr error
	r := r0(deleting{m, func() {
		for name, o := range m.objects {
			if strings.HasPrefix(name, avoidFolder) {
				o.data[0] ^= 1
			}
		}
		head := Head{Volume: "new", VolumeID: "new", Size: uint64(len(data))}
		if w, beginErr = r0(m).Begin(t.Context(), head, nil); beginErr == nil {
			beginErr = w.Data(0, data)
		}
	}})
	r.limits.settle = 0
	if _, err := r.Prune(t.Context()); err != nil || beginErr != nil {
		t.Fatal(err, beginErr)
	}
	b, err := w.Commit()
	if err != nil {
		t.Fatal(err)
	}
	verifyContent(t, r0(m), b, data)
}

// Two lists of packs to avoid cannot be read, and the Prunes that wrote them have died. The next Prune removes them, and
// then all packs are used again. A file that somebody else has put there changes nothing.
func TestDamagedAvoidListGoes(t *testing.T) {
	m := newMemory()
	r := create(t, m)
	r.limits.settle = 0
	data := make([]byte, 2<<20)
	lab.Fill(rand.New(rand.NewPCG(11, 7)), data)
	first := save(t, r, "first", data, nil, nil)
	foreign, damaged, broken := avoidFolder+".nfs0001", avoidFolder+first.ID, avoidFolder+strings.Repeat("00", 16)
	m.objects[foreign] = memoryObject{[]byte("foreign"), m.clock()}
	sent := func(volume string) int {
		before := m.total()
		verifyContent(t, r, save(t, r0(m), volume, data, nil, nil), data)
		return m.total() - before
	}
	if n := sent("second"); n > 1<<20 {
		t.Errorf("%d bytes sent beside a foreign file", n)
	}
	m.objects[damaged] = memoryObject{nil, m.clock()}
	m.objects[broken] = memoryObject{nil, m.clock()}
	m.before = func(op, name string) error {
		if op == "get" && name == broken {
			return unix.EIO
		}
		return nil
	}
	if n := sent("third"); n < len(data) {
		t.Errorf("%d bytes sent: packs were used that may go", n)
	}
	if _, err := r.Prune(t.Context()); err != nil {
		t.Fatal(err)
	}
	for name := range m.objects {
		if strings.HasPrefix(name, avoidFolder) && name != foreign {
			t.Errorf("%s is still there", name)
		}
	}
	if n := sent("fourth"); n > 1<<20 {
		t.Errorf("%d bytes sent after Prune", n)
	}
	verifyContent(t, r, first, data)
}

// hung is a store that does not answer from some moment on.
type hung struct {
	Store
	since chan struct{}
}

func (h *hung) wait(ctx context.Context) error {
	select {
	case <-h.since:
		<-ctx.Done()
		return ctx.Err()
	default:
		return nil
	}
}

func (h *hung) Put(ctx context.Context, name string, data []byte) error {
	return errors.Join(h.wait(ctx), h.Store.Put(ctx, name, data))
}

func (h *hung) Delete(ctx context.Context, name string) error {
	return errors.Join(h.wait(ctx), h.Store.Delete(ctx, name))
}

// A process that ends does not wait long for a target that does not answer.
func TestStopBesideHungTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &hung{newMemory(), make(chan struct{})}
		r := create(t, h)
		ctx, stop := context.WithCancel(t.Context())
		w, err := r.Begin(ctx, Head{Volume: "data", VolumeID: "data", Size: 1 << 20}, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := w.Data(0, bytes.Repeat([]byte{1}, 1<<20)); err != nil {
			t.Fatal(err)
		}
		close(h.since)
		time.AfterFunc(time.Second, stop)
		began := time.Now()
		if _, err := w.Commit(); !errors.Is(err, context.Canceled) {
			t.Errorf("Commit: %v", err)
		}
		w.Close()
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("the end took %v", took)
		}
	})
}

// discard is a store that forgets packs.
type discard struct{ *memory }

func (d discard) Put(ctx context.Context, name string, data []byte) error {
	if strings.HasPrefix(name, packFolder) {
		return ctx.Err()
	}
	return d.memory.Put(ctx, name, data)
}

// A run reuses its buffers, so its memory does not grow with the content.
func TestBuffersUsedAgain(t *testing.T) {
	r := create(t, discard{newMemory()})
	size := uint64(256 << 20)
	if lab.Race {
		size /= 4 // still more than all buffers; the run without the detector has the full size
	}
	w, err := r.Begin(t.Context(), Head{Volume: "data", VolumeID: "data", Size: size}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	random := rand.New(rand.NewPCG(11, 5))
	data := make([]byte, 1<<20)
	lab.Fill(random, data)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for at := uint64(0); at < size; at += uint64(len(data)) {
		for i := 0; i < len(data); i += blockBytes {
			binary.LittleEndian.PutUint64(data[i:], random.Uint64()) // it allocates nothing
		}
		if err := w.Data(at, data); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := w.Commit(); err != nil {
		t.Fatal(err)
	}
	runtime.ReadMemStats(&after)
	if n := after.TotalAlloc - before.TotalAlloc; n > 200<<20 {
		t.Errorf("%d MiB allocated for %d MiB of content", n>>20, size>>20)
	} else {
		t.Logf("%d MiB allocated", n>>20)
	}
}

// Backups are made, found and freed at a target that lists late.
func TestListsLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := hiding{newMemory(), func(o Object) bool { return time.Since(o.Modified) < 20*time.Second }}
		r := create(t, m)
		data := make([]byte, 2<<20)
		lab.Fill(rand.New(rand.NewPCG(11, 6)), data)
		first := save(t, r, "data", data, nil, nil)
		next := bytes.Clone(data)
		next[0]++
		b := save(t, r, "data", next, data, &first)
		time.Sleep(time.Hour)
		if err := r.Delete(t.Context(), first.ID); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if _, err := r.Prune(t.Context()); err != nil {
			t.Fatal(err)
		}
		verifyContent(t, r, b, next)
		if list, err := r.List(t.Context()); err != nil || len(list) != 1 {
			t.Errorf("%v, %+v", err, list)
		}
	})
}

// cached is a store that gives out the old content of an object for a minute after a change, like an NFS client.
type cached struct {
	*memory
	old map[string]memoryObject
}

func (c *cached) Get(ctx context.Context, name string, offset, length int64) ([]byte, error) {
	c.mu.Lock()
	now, there := c.objects[name]
	c.mu.Unlock()
	if o, ok := c.old[name]; ok && there && time.Since(now.modified) < time.Minute {
		size := int64(len(o.data))
		return bytes.Clone(o.data[min(offset, size):min(offset+length, size)]), nil
	}
	return c.memory.Get(ctx, name, offset, length)
}

// A run beside a Prune or right after it may still see old packs. It uses nothing that the Prune has removed from them.
func TestOldPacksAfterPrune(t *testing.T) {
	data := make([]byte, 2<<20)
	lab.Fill(rand.New(rand.NewPCG(3, 12)), data)
	kept := data[:512<<10]
	for _, later := range []time.Duration{1, 149, 151, 180, 299, 301, 330, 359} {
		synctest.Test(t, func(t *testing.T) {
			m := newMemory()
			r := create(t, m)
			first, second := save(t, r, "data", data, nil, nil), save(t, r, "kept", kept, nil, nil)
			time.Sleep(time.Hour)
			if err := r.Delete(t.Context(), first.ID); err != nil {
				t.Fatal(err)
			}
			c := &cached{memory: m, old: maps.Clone(m.objects)}
			maps.DeleteFunc(c.old, func(name string, _ memoryObject) bool { return !strings.HasPrefix(name, packFolder) })
			go func() {
				if freed, err := r.Prune(t.Context()); err != nil || freed == 0 {
					t.Errorf("%d freed: %v", freed, err)
				}
			}()
			time.Sleep(later * time.Second)
			other, err := Open(t.Context(), c, Key{1})
			if err != nil {
				t.Fatal(err)
			}
			again := save(t, other, "again", data, nil, nil)
			time.Sleep(time.Hour)
			verifyContent(t, r, second, kept)
			verifyContent(t, r, again, data)
		})
	}
}

// A manifest that one answer brings with a fault is no damage: nobody is told to delete a whole backup.
func TestDamagedOnTheWay(t *testing.T) {
	m := newMemory()
	r := create(t, m)
	data := make([]byte, 2<<20)
	lab.Fill(rand.New(rand.NewPCG(11, 7)), data)
	b := save(t, r, "data", data, nil, nil)
	for name, use := range map[string]func(r *Repository) error{
		"read": func(r *Repository) error { return r.Read(t.Context(), b.ID, 0, &image{data: make([]byte, len(data))}) },
		"list": func(r *Repository) error {
			list, err := r.List(t.Context())
			if len(list) != 1 {
				return errors.Join(err, errors.New("the backup is not in the list"))
			}
			return err
		},
		"prune": func(r *Repository) error {
			r.limits.settle = 0
			_, err := r.Prune(t.Context())
			return err
		},
	} {
		r, err := Open(t.Context(), &faulty{memory: m, name: manifestFolder + b.ID}, Key{1})
		if err == nil {
			err = use(r)
		}
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// faulty is a store whose first answer about an object has a fault.
type faulty struct {
	*memory
	name string
	done atomic.Bool
}

func (c *faulty) Get(ctx context.Context, name string, offset, length int64) ([]byte, error) {
	b, err := c.memory.Get(ctx, name, offset, length)
	if name == c.name && !c.done.Swap(true) {
		b[min(len(b)-1, 20)] ^= 1
	}
	return b, err
}
