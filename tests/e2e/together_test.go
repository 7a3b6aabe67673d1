//go:build e2e

package e2e

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
)

// TestTogether has a host write to a volume that grows, is rolled back and moves, while nodes die and freeze. Meanwhile
// administrators export, clone, save and replicate it, all at once. A command may fail. What it delivers must be the
// volume as it was at one moment after the command began. In the end, without faults, no command may fail.
func TestTogether(t *testing.T) {
	scenario(t)
	r := up(t, lab.Options{DeviceSize: "4G", Volumes: []string{"demo:4M"}, DataNodes: 3})
	far := r.other(lab.Options{DeviceSize: "4G", Volumes: []string{"own:4M"}})
	r.knows(far, "site2")
	r.cli("replicate", "add", "demo", "--to", "site2", "--every", "1h")
	r.cli("backup", "target", "add", "nas", t.TempDir())
	past, slow := newMoments(4*mib), *r.c.Node("c")
	newAdmin := func(name string, more ...string) *admin {
		return &admin{r: r, rand: rand.New(rand.NewPCG(r.rand.Uint64(), 0)), past: past, name: name,
			here: append(more, r.c.Nodes[0].API, r.c.Nodes[1].API), far: []string{far.c.Nodes[0].API}}
	}

	var calm atomic.Bool
	var all sync.WaitGroup
	rest := func() {
		calm.Store(true)
		all.Wait()
	}
	defer rest()
	repeat := func(f func()) {
		all.Go(func() {
			for !calm.Load() && !t.Failed() {
				f()
			}
		})
	}
	user, h := newAdmin("user"), r.host("user", r.volume("demo").LUN, "a", "b")
	repeat(func() { user.use(h) })
	// Node c has no copy, and stands still most of the time: much happens between two steps of a command there.
	repeat(func() {
		_ = syscall.Kill(slow.PID, syscall.SIGSTOP) // the end of the test finds out if it is gone
		time.Sleep(100 * time.Millisecond)
		_ = syscall.Kill(slow.PID, syscall.SIGCONT)
		time.Sleep(3 * time.Millisecond)
	})
	var admins []*admin
	var looks atomic.Int64
	for name, chore := range chores {
		a := newAdmin(name, slow.API)
		admins = append(admins, a)
		repeat(func() {
			if err := chore(a, past.now()); err != nil {
				t.Logf("%s %v", time.Now().Format("15:04:05.000"), err)
				time.Sleep(500 * time.Millisecond)
				return
			}
			looks.Add(1)
		})
	}

	for round := 0; round < *rounds && !t.Failed(); round++ {
		time.Sleep(time.Duration(r.rand.IntN(3000)) * time.Millisecond)
		r.disturb(far)
	}
	rest()
	r.must(r.c.WaitServed(r.ctx, 2*time.Minute), "all is served")
	r.must(lab.Until(r.ctx, 2*time.Minute, func() error { // a backup goes on when its command has failed
		_, err := r.c.CLI(r.ctx, "backup", "run", "demo")
		return err
	}), "no backup is under way")
	for _, a := range admins {
		r.must(chores[a.name](a, past.now()), "%s without faults", a.name)
	}
	r.must(r.c.CheckEqual(r.ctx, "demo"), "volume check")
	t.Logf("%d steps of the host, %d contents compared", past.now(), looks.Load())
}

// disturb moves volume demo or renews a copy of it, or kills or freezes a node.
// It returns when that node serves the volume again.
func (r *rig) disturb(far *rig) {
	node := r.c.Nodes[r.rand.IntN(2)].Name
	say := func(what string) { r.Logf("%s %s", time.Now().Format("15:04:05.000"), what) }
	switch r.rand.IntN(5) {
	case 0:
		say("move to " + node)
		_, _ = r.c.CLI(r.ctx, "volume", "move", "demo", "--to", node) // it may be refused
	case 1:
		say("kill the second site")
		far.demo("kill", "a")
		far.demo("start", "a")
	case 2:
		say("kill " + node)
		r.demo("kill", node)
		r.demo("start", node)
	case 3:
		say("a new copy on " + node)
		if _, err := r.c.CLI(r.ctx, "volume", "replica", "remove", "demo", node, "--yes"); err != nil {
			break // the owner's copy stays
		}
		r.must(lab.Until(r.ctx, 2*time.Minute, func() error {
			_, err := r.c.CLI(r.ctx, "volume", "replica", "add", "demo", node)
			return err
		}), "replica add")
	default:
		say("freeze " + node)
		r.demo("pause", node)
		time.Sleep(time.Duration(r.rand.IntN(3000)) * time.Millisecond)
		r.demo("resume", node)
	}
	r.must(lab.Until(r.ctx, 2*time.Minute, func() error {
		v, err := r.c.Volume(r.ctx, "demo")
		if err == nil && !slices.Contains(v.ServedBy, node) {
			err = fmt.Errorf("it is served by %v", v.ServedBy)
		}
		return err
	}), "volume demo")
}
