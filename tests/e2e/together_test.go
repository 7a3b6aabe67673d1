//go:build e2e

package e2e

import (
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
	r := up(t, fragile(3, "demo:4M"))
	far := r.other(fragile(1, "own:4M"))
	r.knows(far, "site2")
	r.cli("replicate", "add", "demo", "--to", "site2", "--every", "1h")
	r.cli("backup", "target", "add", "nas", t.TempDir())
	past, slow := newMoments(4*mib), *r.c.Node("c")
	work := meanwhile{r: r}
	defer work.rest()
	user := r.admin("user", past)
	h := user.r.host("user", r.volume("demo").LUN, "a", "b")
	work.repeat(func() { user.use(h) })
	// Node c has no copy, and stands still most of the time: much happens between two steps of a command there.
	work.repeat(func() {
		_ = syscall.Kill(slow.PID, syscall.SIGSTOP) // the end of the test finds out if it is gone
		time.Sleep(100 * time.Millisecond)
		_ = syscall.Kill(slow.PID, syscall.SIGCONT)
		time.Sleep(3 * time.Millisecond)
	})
	var admins []*admin
	var looks atomic.Int64
	for name, chore := range chores {
		a := r.admin(name, past)
		a.here, a.far = append(a.here, slow.API), []string{far.c.Nodes[0].API}
		admins = append(admins, a)
		work.repeat(func() {
			if err := chore(a, past.now()); err != nil {
				r.say("%v", err)
				time.Sleep(500 * time.Millisecond)
				return
			}
			looks.Add(1)
		})
	}

	for round := 0; round < *rounds && !t.Failed(); round++ {
		time.Sleep(time.Duration(r.rand.IntN(3000)) * time.Millisecond)
		if r.rand.IntN(5) > 0 {
			r.disturb()
			continue
		}
		r.say("kill the second site")
		far.demo("kill", "a")
		far.demo("start", "a")
	}
	work.rest()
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
