package backup

import (
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/twinsan/twinsan/tests/lab"
)

// target is a store that several clients use. Like an NFS mount, it shows a client what others have changed up to a
// minute later.
type target struct {
	mu      sync.Mutex
	objects map[string][]version
}

type version struct {
	at     time.Time
	by     *client
	data   []byte
	exists bool
}

// client is what one process sees of the target. It may fail, be cut off, or die between any two operations. The fields
// below name are guarded by the target's lock.
type client struct {
	*target
	name string
	// failing operations; left until the process dies; -1: it lives on.
	fail, left int
	// back is when the network is there again.
	back time.Time
}

var errFault = errors.New("injected")

// set changes how the client fares from now on.
func (c *client) set(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func (c *client) dead() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.left == 0
}

func (c *client) step() (done bool, err error) {
	switch {
	case c.left == 0, time.Now().Before(c.back):
		return false, errFault
	case c.fail > 0:
		c.fail--
		return c.fail%2 == 0, errFault
	case c.left > 0:
		if c.left--; c.left == 0 {
			return true, errFault // it dies before it hears of the result
		}
	}
	return true, nil
}

// see returns the newest version that the client sees.
func (c *client) see(name string) (v version) {
	h := fnv.New32()
	h.Write([]byte(c.name + name))
	late := time.Duration(h.Sum32()%60) * time.Second
	for _, one := range c.objects[name] {
		if one.by == c || time.Since(one.at) >= late {
			v = one
		}
	}
	return v
}

func (c *client) change(ctx context.Context, name string, v version) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	done, err := c.step()
	if done {
		v.at, v.by = time.Now(), c
		c.objects[name] = append(c.objects[name], v)
	}
	return err
}

func (c *client) Put(ctx context.Context, name string, data []byte) error {
	return c.change(ctx, name, version{data: slices.Clone(data), exists: true})
}

func (c *client) Delete(ctx context.Context, name string) error {
	return c.change(ctx, name, version{})
}

func (c *client) Get(ctx context.Context, name string, offset, length int64) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, err := c.step(); err != nil || ctx.Err() != nil {
		return nil, errors.Join(err, ctx.Err())
	}
	v := c.see(name)
	if !v.exists {
		return nil, ErrNoObject
	}
	size := int64(len(v.data))
	return slices.Clone(v.data[min(offset, size):min(offset+length, size)]), nil
}

func (c *client) List(ctx context.Context, folder string, each func(Object) error) error {
	c.mu.Lock()
	var list []Object
	_, err := c.step()
	for name := range c.objects {
		if v := c.see(name); v.exists && strings.HasPrefix(name, folder) {
			list = append(list, Object{name, int64(len(v.data)), v.at})
		}
	}
	c.mu.Unlock()
	slices.SortFunc(list, func(a, b Object) int { return strings.Compare(a.Name, b.Name) })
	if err != nil {
		list = list[:len(list)/2] // a list that breaks off
	}
	for _, o := range list {
		if err := each(o); err != nil {
			return err
		}
	}
	return errors.Join(err, ctx.Err())
}

// contents is a volume: a number for each block; 0 is a block of zeros.
type contents []uint16

func blockOf(n uint16) []byte {
	b := make([]byte, blockBytes)
	if n != 0 {
		for i := 0; i < blockBytes; i += 64 {
			binary.LittleEndian.PutUint64(b[i:], uint64(n)*0x9e3779b97f4a7c15+uint64(i))
		}
	}
	return b
}

func (c contents) Data(offset uint64, data []byte) error {
	for at := 0; at < len(data); at += blockBytes {
		if n := c[(int(offset)+at)/blockBytes]; string(data[at:at+blockBytes]) != string(blockOf(n)) {
			return fmt.Errorf("block %d is not %d", (int(offset)+at)/blockBytes, n)
		}
	}
	return nil
}

func (c contents) Zeros(offset, length uint64) error {
	for at := offset; at < offset+length; at += blockBytes {
		if n := c[at/blockBytes]; n != 0 {
			return fmt.Errorf("block %d is zero and not %d", at/blockBytes, n)
		}
	}
	return nil
}

// world is a target, processes that use it, and what the backups there must hold.
type world struct {
	t       *rapid.T
	target  *target
	clients []*Repository
	volumes []contents
	// last is the newest backup of each volume and its content.
	last []saved
	// want are committed backups that nobody has deleted, tried those whose Commit has failed.
	want, tried map[string]contents
	open        []*openRun
	born        int
	// pruning are the processes that prune beside the others.
	pruning sync.WaitGroup
}

type saved struct {
	backup  *Backup
	content contents
}

type openRun struct {
	w              *Writer
	client, volume int
	content        contents
	changed        []int
}

func (w *world) client(i int) *client { return w.clients[i].store.(*client) }

// start starts a process in the place of another.
func (w *world) start(i int) {
	for _, run := range w.open {
		if run.client == i {
			run.w.Close()
		}
	}
	w.open = slices.DeleteFunc(w.open, func(r *openRun) bool { return r.client == i })
	w.clients[i] = w.connect(w.newClient())
}

func (w *world) newClient() *client {
	w.born++
	return &client{target: w.target, name: fmt.Sprint(w.born), left: -1}
}

// connect opens the repository with limits that a small target reaches.
func (w *world) connect(s Store) *Repository {
	r := r0(s)
	r.limits.rewrite, r.limits.counted, r.limits.prints = 0, 3, 500
	return r
}

func (w *world) begin() {
	volume := rapid.IntRange(0, 1).Draw(w.t, "volume")
	if i := slices.IndexFunc(w.open, func(r *openRun) bool { return r.volume == volume }); i >= 0 &&
		rapid.IntRange(0, 9).Draw(w.t, "twice") > 0 {
		w.commit(i)
		return
	}
	r := w.process()
	run := &openRun{client: slices.Index(w.clients, r), volume: volume}
	run.content = slices.Clone(w.volumes[run.volume])
	since := w.last[run.volume]
	if rapid.IntRange(0, 3).Draw(w.t, "whole") == 0 {
		since = saved{}
	}
	for i, n := range run.content {
		if since.backup == nil && n != 0 || since.backup != nil && since.content[i] != n {
			run.changed = append(run.changed, i)
		}
	}
	var err error
	if rapid.IntRange(0, 3).Draw(w.t, "take over") == 0 {
		// The node that had the volume is believed to be dead, and may live.
		r.TakeOver(context.Background(), fmt.Sprint(volume))
	}
	if run.w, err = r.Begin(context.Background(), Head{Volume: "v", VolumeID: fmt.Sprint(run.volume),
		Size: uint64(len(run.content)) * blockBytes, Taken: time.Now()}, since.backup); err != nil {
		return
	}
	w.open = append(w.open, run)
	w.feed(run, len(run.changed)/2)
}

// feed gives a Writer some changes.
func (w *world) feed(run *openRun, count int) (err error) {
	for _, i := range run.changed[:count] {
		if at := uint64(i) * blockBytes; run.content[i] == 0 {
			err = errors.Join(err, run.w.Zeros(at, blockBytes))
		} else {
			err = errors.Join(err, run.w.Data(at, blockOf(run.content[i])))
		}
	}
	run.changed = run.changed[count:]
	return err
}

func (w *world) commit(i int) {
	run := w.open[i]
	w.open = slices.Delete(w.open, i, i+1)
	err := w.feed(run, len(run.changed))
	w.tried[run.w.backup.ID] = run.content
	b, err2 := run.w.Commit()
	if err == nil && err2 == nil {
		w.want[b.ID] = run.content
		w.last[run.volume] = saved{&b, run.content}
	}
	run.w.Close()
}

func (w *world) delete() {
	for range rapid.IntRange(1, 4).Draw(w.t, "backups") {
		if len(w.want) > 0 {
			id := rapid.SampledFrom(slices.Sorted(maps.Keys(w.want))).Draw(w.t, "backup")
			w.process().Delete(context.Background(), id)
			delete(w.want, id)
			delete(w.tried, id)
		}
	}
}

// prune mostly runs when the writers are done.
func (w *world) prune() {
	for rapid.IntRange(0, 3).Draw(w.t, "beside") > 0 && len(w.open) > 0 {
		w.commit(0)
	}
	w.process().Prune(context.Background())
}

// pruneBeside has a new process prune while the others go on. It may stand still for a while.
func (w *world) pruneBeside() {
	h := newHalting(w.newClient(), rapid.IntRange(0, 80).Draw(w.t, "reads"), rapid.Bool().Draw(w.t, "slow"))
	halt := time.Duration(rapid.SampledFrom([]int{0, 200, 700, 2000, 20000}).Draw(w.t, "halt")) * time.Second
	r := w.connect(h)
	w.pruning.Go(func() { r.Prune(context.Background()) })
	w.pruning.Go(func() {
		time.Sleep(halt)
		close(h.resumed)
	})
	synctest.Wait()
}

func (w *world) write() {
	v := w.volumes[rapid.IntRange(0, 1).Draw(w.t, "volume")]
	for range rapid.IntRange(1, 4).Draw(w.t, "writes") {
		at, n := rapid.IntRange(0, len(v)-1).Draw(w.t, "at"), rapid.IntRange(1, 300).Draw(w.t, "blocks")
		first := uint16(rapid.IntRange(0, 5).Draw(w.t, "content")) * 100
		for i := at; i < min(len(v), at+n); i++ {
			if v[i] = first; first != 0 {
				v[i] += uint16(i - at)
			}
		}
	}
}

// check reads every backup that must be there, with a process that sees everything.
func (w *world) check() {
	time.Sleep(time.Minute)
	r, err := Open(context.Background(), &client{target: w.target, name: "check", left: -1}, Key{1})
	if err != nil {
		w.t.Fatal(err)
	}
	list, err := r.List(context.Background())
	if err != nil {
		w.t.Fatal(err)
	}
	found := 0
	for _, b := range list {
		content, committed := w.want[b.ID]
		if committed {
			found++
		} else if content = w.tried[b.ID]; content == nil {
			continue // its Delete has failed
		}
		if err := r.Read(context.Background(), b.ID, 0, content); err != nil {
			w.t.Fatalf("backup %s, committed %v: %v", b.ID, committed, err)
		}
	}
	if found != len(w.want) {
		w.t.Fatalf("%d backups of %d are there", found, len(w.want))
	}
	if lost, err := r.Lost(context.Background()); err != nil || len(lost) != 0 {
		w.t.Fatalf("lost: %v %v", lost, err)
	}
}

// Whatever processes do at one target, and whenever they die, fail, halt or see old lists: every backup that was
// committed and not deleted reads back exactly.
func TestAnyOrder(t *testing.T) {
	if checks := flag.Lookup("rapid.checks"); lab.Race && checks.Value.String() == checks.DefValue {
		defer checks.Value.Set(checks.DefValue)
		checks.Value.Set("20") // the rest runs without the detector
	}
	rapid.Check(t, func(r *rapid.T) {
		var failure any
		synctest.Test(t, func(*testing.T) {
			defer func() { failure = recover() }()
			anyOrder(r)
		})
		if failure != nil {
			panic(failure)
		}
	})
}

func anyOrder(t *rapid.T) {
	w := &world{t: t, target: &target{objects: map[string][]version{}}, clients: make([]*Repository, 2),
		volumes: []contents{make(contents, 5000), make(contents, 700)}, last: make([]saved, 2),
		want: map[string]contents{}, tried: map[string]contents{}}
	if _, err := Create(context.Background(), &client{target: w.target, left: -1}, Key{1}); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Minute)
	w.start(0)
	w.start(1)
	defer func() {
		for i := range w.clients {
			c := w.client(i)
			c.set(func() { c.left = 0 })
		}
		for _, run := range w.open {
			run.w.Close()
		}
		w.pruning.Wait()
	}()
	actions := []func(){
		w.write, w.write, w.begin, w.begin, w.begin, w.begin, w.begin, w.begin, w.delete, w.check, w.prune, w.prune,
		w.pruneBeside, w.pruneBeside, w.damage,
		func() { w.wait([]int{1, 30, 90}) },
		func() { w.wait([]int{200, 700, 90000, 900000}) },
		func() { // it fails, is cut off for a while, or dies
			c := w.process().store.(*client)
			switch rapid.IntRange(0, 2).Draw(t, "fault") {
			case 0:
				n := rapid.IntRange(1, 6).Draw(t, "operations")
				c.set(func() { c.fail = n })
			case 1:
				back := time.Now().Add(time.Duration(rapid.IntRange(1, 30).Draw(t, "minutes")) * time.Minute)
				c.set(func() { c.back = back })
			case 2:
				n := rapid.IntRange(1, 40).Draw(t, "operations")
				c.set(func() { c.left = n })
			}
		},
	}
	for range rapid.IntRange(1, 80).Draw(t, "actions") {
		rapid.SampledFrom(actions).Draw(t, "action")()
	}
	w.pruning.Wait()
	w.check()
	for len(w.open) > 0 {
		w.commit(0)
		w.check()
	}
	w.empty()
}

// empty deletes all backups. Whatever happened before, Prune then frees their space.
func (w *world) empty() {
	ctx := context.Background()
	time.Sleep(time.Hour)
	r := w.connect(w.newClient())
	list, err := r.List(ctx)
	for _, b := range list {
		err = errors.Join(err, r.Delete(ctx, b.ID))
	}
	for range 3 {
		time.Sleep(resumeAge + time.Hour)
		_, failed := r.Prune(ctx)
		err = errors.Join(err, failed)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	for _, folder := range []string{packFolder, manifestFolder, avoidFolder} {
		if err := r.store.List(ctx, folder, func(o Object) error { return errors.New(o.Name + " stays") }); err != nil {
			w.t.Fatal(err)
		}
	}
}

// damage makes a list of packs to avoid unreadable.
func (w *world) damage() {
	w.target.mu.Lock()
	defer w.target.mu.Unlock()
	for name, versions := range w.target.objects {
		if v := &versions[len(versions)-1]; strings.HasPrefix(name, avoidFolder) && v.exists {
			v.data = slices.Clone(v.data[:len(v.data)-1])
		}
	}
}

func (w *world) wait(seconds []int) {
	time.Sleep(time.Duration(rapid.SampledFrom(seconds).Draw(w.t, "seconds")) * time.Second)
}

// process returns one of the processes, and restarts it if it has died.
func (w *world) process() *Repository {
	i := rapid.IntRange(0, 1).Draw(w.t, "process")
	if w.client(i).dead() {
		w.start(i)
	}
	return w.clients[i]
}
