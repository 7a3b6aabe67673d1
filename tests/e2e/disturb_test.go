//go:build e2e

package e2e

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
)

// fragile returns the options of a cluster with one volume whose disks lose half of the unflushed writes at a kill.
func fragile(dataNodes int, volume string) lab.Options {
	return lab.Options{Binary: *checked, Env: []string{"TWINSAN_VOLATILE=50"}, DeviceSize: "4G", DataNodes: dataNodes,
		Volumes: []string{volume}}
}

// meanwhile is the work that goes on while a test disturbs its clusters.
type meanwhile struct {
	r    *rig
	calm atomic.Bool
	all  sync.WaitGroup
}

// repeat calls f again and again, until rest is called or the test has failed.
func (m *meanwhile) repeat(f func()) {
	m.all.Go(func() {
		for !m.calm.Load() && !m.r.Failed() {
			f()
		}
	})
}

// rest waits for the calls that are under way.
func (m *meanwhile) rest() {
	m.calm.Store(true)
	m.all.Wait()
}

// say logs an event with its time, by which it is found in the logs of the nodes.
func (r *rig) say(format string, args ...any) {
	r.Helper()
	r.Logf("%s %s", time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

// disturb moves volume demo or renews a copy of it, freezes node a or b, or kills one of them or both.
// It returns when the node serves the volume again.
func (r *rig) disturb() {
	node := r.c.Nodes[r.rand.IntN(2)].Name
	switch r.rand.IntN(5) {
	case 0:
		r.say("move to %s", node)
		_, _ = r.c.CLI(r.ctx, "volume", "move", "demo", "--to", node) // it may be refused
	case 1:
		r.say("kill %s", node)
		r.demo("kill", node)
		r.demo("start", node)
	case 2:
		r.say("a new copy on %s", node)
		if _, err := r.c.CLI(r.ctx, "volume", "replica", "remove", "demo", node, "--yes"); err != nil {
			break // the owner's copy stays
		}
		r.must(lab.Until(r.ctx, 2*time.Minute, func() error {
			_, err := r.c.CLI(r.ctx, "volume", "replica", "add", "demo", node)
			return err
		}), "replica add")
	case 3:
		r.say("kill a and b")
		r.killAtOnce(r.c.Nodes[:2])
		r.demo("start", "a")
		r.demo("start", "b")
	default:
		r.say("freeze %s", node)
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
