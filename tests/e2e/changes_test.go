//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
)

// estate has the volumes of TestChanges, with their expected content.
type estate struct {
	*rig
	units []*unit
	names int
	down  string          // a node that does not run
	away  map[string]bool // nodes in maintenance, drained or evacuated
	disks map[string]int  // devices made so far, by node
}

// unit is a volume of an estate.
type unit struct {
	name  string
	lun   int
	size  int64
	load  *verified            // the newest writes, with their generator
	runs  bool                 // the load is running
	snaps map[string]*verified // contents of snapshots; nil: none was written
}

// name returns a name that was not used before.
func (e *estate) name(of string) string {
	e.names++
	return fmt.Sprintf("%s-%d", of, e.names)
}

func (e *estate) pick[T any](from []T) T { return from[e.rand.IntN(len(from))] }

// paths are those through all nodes: copies move from node to node.
func (e *estate) paths(u *unit) []string {
	var urls []string
	for _, i := range e.rand.Perm(len(e.c.Nodes)) {
		urls = append(urls, e.c.URL(e.c.Nodes[i].Name, u.lun))
	}
	return urls
}

// path is one that serves the unit now.
func (e *estate) path(u *unit) (url string) {
	e.Helper()
	e.must(lab.Until(e.ctx, time.Minute, func() error {
		v, err := e.c.Volume(e.ctx, u.name)
		if err != nil {
			return err
		}
		up := slices.DeleteFunc(v.ServedBy, func(n string) bool { return n == e.down })
		if len(up) == 0 {
			return fmt.Errorf("volume %s is %s, owned by %s", v.Name, v.State, v.Owner)
		}
		url = e.c.URL(e.pick(up), u.lun)
		return nil
	}), "a path to %s", u.name)
	return url
}

// copies returns the nodes with a copy of a unit, and the others.
func (e *estate) copies(u *unit) (with, without []string) {
	v, err := e.c.Volume(e.ctx, u.name)
	if err != nil {
		return nil, nil
	}
	for _, n := range e.c.Nodes {
		if slices.ContainsFunc(v.Replicas, func(r lab.Replica) bool { return r.Node == n.Name }) {
			with = append(with, n.Name)
		} else {
			without = append(without, n.Name)
		}
	}
	return with, without
}

// start has a load write to a unit, unless two do so elsewhere.
func (e *estate) start(u *unit) {
	running := 0
	for _, x := range e.units {
		if x.runs {
			running++
		}
	}
	if !u.runs && running < 2 {
		u.load = e.verify(e.paths(u), 0, min(u.size, 48*mib), "--failover", "--io-timeout", "20", "--iodepth", "4",
			"--initiator", "iqn.2024-01.org.iscsiload:"+u.name)
		// a path may be lost while it is read back, too
		u.load.args = append(u.load.args, "--failover", "--io-timeout", "20")
		u.runs = true
	}
}

// stop ends the load of a unit and reads its writes back.
func (e *estate) stop(u *unit) {
	if u.runs {
		u.runs = false
		u.load.stop()
	}
	if u.load != nil {
		u.load.check(e.path(u))
	}
}

// outcome is the result of a command.
type outcome int

const (
	done outcome = iota
	refused
	unknown // it failed while a node was down: it may have happened
)

// try runs a command that may be refused. It repeats one that fails while all nodes are up, as an
// administrator would do; that must not fail again.
func (e *estate) try(args ...string) outcome {
	e.Helper()
	for again := false; ; again = true {
		start := time.Now()
		_, err := e.c.CLI(e.ctx, args...)
		result, said := done, ""
		if err != nil {
			result, said = unknown, err.Error()
		}
		if exit, ok := errors.AsType[*lab.ExitError](err); ok {
			said = fmt.Sprintf("exit code %d: %s", exit.Code, strings.ReplaceAll(strings.TrimSpace(exit.Stderr), "\n",
				" | "))
			switch exit.Code {
			case lab.ExitRefused:
				result = refused
			case lab.ExitDegraded: // done, with a problem somewhere
				result = done
			}
		}
		e.Logf("%s twinsan %s (%.1f s) %s", start.Format("15:04:05.000"), strings.Join(args, " "),
			time.Since(start).Seconds(), said)
		if result != unknown || e.down != "" {
			return result
		}
		if again {
			e.Errorf("twinsan %s: %v", strings.Join(args, " "), err)
			return unknown
		}
		time.Sleep(5 * time.Second)
	}
}

// did is try for commands whose effect needs no record.
func (e *estate) did(args ...string) bool {
	e.Helper()
	e.try(args...)
	return true
}

// victim returns a node whose loss leaves each volume a good copy, "" if there is none now.
func (e *estate) victim() string {
	name := e.pick(e.c.Nodes).Name
	s, err := e.c.Status(e.ctx)
	if e.down != "" || err != nil {
		return ""
	}
	for _, v := range s.Volumes {
		if !slices.ContainsFunc(v.Replicas, func(r lab.Replica) bool {
			return r.Node != name && r.State == "in_sync"
		}) {
			return ""
		}
	}
	return name
}

// strike kills a node a moment later, in the middle of the next command, and returns a function
// that waits for it.
func (e *estate) strike() (struck func()) {
	if e.rand.IntN(5) != 0 {
		return func() {}
	}
	name := e.victim()
	if name == "" {
		return func() {}
	}
	e.down = name
	after := time.Duration(e.rand.IntN(700)) * time.Millisecond
	killed := make(chan error, 1)
	go func() {
		time.Sleep(after)
		_, err := e.c.Demo(e.ctx, "kill", name)
		killed <- err
	}()
	return func() {
		e.must(<-killed, "kill %s", name)
		e.Logf("killed %s meanwhile", name)
	}
}

// change is one kind of change; it returns false when there was nothing to change.
type change struct {
	name   string
	weight int
	do     func(e *estate, u *unit) bool
}

var changes = []change{
	{"create", 3, func(e *estate, _ *unit) bool {
		if len(e.units) >= 6 {
			return false
		}
		u := &unit{name: e.name("v"), size: 64 * mib, snaps: map[string]*verified{}}
		args := []string{"volume", "create", u.name, fmt.Sprint(u.size), "--any-host", "--copies",
			fmt.Sprint(2 + e.rand.IntN(len(e.c.Nodes)-1))}
		if e.rand.IntN(4) == 0 {
			args = append(args, "--strict-reads")
		}
		if e.try(args...) == done {
			e.adopt(u)
		}
		return true
	}},
	{"delete", 1, func(e *estate, u *unit) bool {
		if len(e.units) < 3 {
			return false
		}
		e.stop(u)
		if e.try("volume", "delete", u.name, "--with-snapshots", "--in-use", "--yes") != refused {
			e.units = slices.DeleteFunc(e.units, func(x *unit) bool { return x == u })
		}
		return true
	}},
	{"grow", 1, func(e *estate, u *unit) bool {
		if e.try("volume", "resize", u.name, fmt.Sprint(u.size+8*mib)) != refused {
			u.size += 8 * mib
		}
		return true
	}},
	{"snapshot", 4, func(e *estate, u *unit) bool {
		name := e.name("s")
		if u.load == nil {
			if e.try("snapshot", "create", name, "--volume", u.name) == done {
				u.snaps[name] = nil
			}
			return true
		}
		ok := false
		held := u.load.at(func() { ok = e.try("snapshot", "create", name, "--volume", u.name) == done })
		if ok {
			u.snaps[name] = held
		}
		return true
	}},
	{"snapshot delete", 2, func(e *estate, u *unit) bool {
		if len(u.snaps) == 0 {
			return false
		}
		name := e.pick(slices.Sorted(maps.Keys(u.snaps)))
		if e.try("snapshot", "delete", u.name+"@"+name, "--yes") != refused {
			delete(u.snaps, name)
		}
		return true
	}},
	{"clone", 2, func(e *estate, u *unit) bool {
		if len(u.snaps) == 0 || len(e.units) >= 6 {
			return false
		}
		name := e.pick(slices.Sorted(maps.Keys(u.snaps)))
		c := &unit{name: e.name("c"), snaps: map[string]*verified{}}
		if e.try("volume", "clone", u.name+"@"+name, c.name, "--any-host") == done {
			if held := u.snaps[name]; held != nil {
				c.load = held
			}
			e.adopt(c)
			if c.load != nil {
				c.load.again(e.path(c))
			}
		}
		return true
	}},
	{"rollback", 3, func(e *estate, u *unit) bool {
		if len(u.snaps) == 0 {
			return false
		}
		e.stop(u)
		name := e.pick(slices.Sorted(maps.Keys(u.snaps)))
		switch e.try("volume", "rollback", u.name, "--snapshot", name, "--in-use", "--yes") {
		case refused:
			return true
		case unknown:
			u.load = nil
			return true
		}
		if u.load = u.snaps[name]; u.load != nil {
			u.load.again(e.path(u))
		}
		return true
	}},
	{"write", 6, func(e *estate, u *unit) bool {
		if u.runs {
			e.stop(u)
		}
		e.start(u)
		return u.runs
	}},
	{"owner", 2, func(e *estate, u *unit) bool {
		with, _ := e.copies(u)
		return len(with) > 0 && e.did("volume", "move", u.name, "--to", e.pick(with))
	}},
	{"replica add", 2, func(e *estate, u *unit) bool {
		_, without := e.copies(u)
		return len(without) > 0 && e.did("volume", "replica", "add", u.name, e.pick(without))
	}},
	{"replica remove", 2, func(e *estate, u *unit) bool {
		with, _ := e.copies(u)
		return len(with) > 0 && e.did("volume", "replica", "remove", u.name, e.pick(with), "--yes")
	}},
	{"replica move", 3, func(e *estate, u *unit) bool {
		with, without := e.copies(u)
		return len(with) > 0 && len(without) > 0 && e.did("volume", "replica", "move", u.name, e.pick(with),
			e.pick(without))
	}},
	{"kill", 5, func(e *estate, _ *unit) bool {
		name := e.victim()
		if name == "" {
			return false
		}
		e.Logf("kill %s", name)
		e.demo("kill", name)
		e.down = name
		return true
	}},
	{"start", 8, func(e *estate, _ *unit) bool {
		if e.down == "" {
			return false
		}
		e.Logf("start %s", e.down)
		e.demo("start", e.down)
		e.down = ""
		return true
	}},
	{"kill all", 1, func(e *estate, _ *unit) bool {
		if e.down != "" {
			return false
		}
		e.Logf("kill all")
		e.killAll()
		for _, i := range e.rand.Perm(len(e.c.Nodes)) {
			e.demo("start", e.c.Nodes[i].Name)
		}
		return true
	}},
	{"power cut", 3, func(e *estate, _ *unit) bool {
		if e.down != "" || e.systems == nil {
			return false
		}
		e.Logf("power cut")
		e.cutPower()
		return true
	}},
	{"freeze", 2, func(e *estate, _ *unit) bool {
		if e.down != "" {
			return false
		}
		n, length := e.pick(e.c.Nodes).Name, time.Duration(e.rand.IntN(8000))*time.Millisecond
		e.Logf("freeze %s for %s", n, length)
		e.demo("pause", n)
		time.Sleep(length)
		e.demo("resume", n)
		return true
	}},
	{"scrub", 1, func(e *estate, _ *unit) bool {
		return e.did("scrub", "start", e.pick(e.c.Nodes).Name, "--full-speed")
	}},
	{"maintenance", 2, func(e *estate, _ *unit) bool {
		n := e.pick(e.c.Nodes).Name
		if e.try("node", "maintenance", n, "enter", "--limit", "20s") != refused {
			e.away[n] = true
		}
		return true
	}},
	{"evacuate", 1, func(e *estate, _ *unit) bool {
		n := e.pick(e.c.Nodes).Name
		if e.try("node", "evacuate", n) != refused {
			e.away[n] = true
		}
		return true
	}},
	{"back", 5, func(e *estate, _ *unit) bool {
		if len(e.away) == 0 {
			return false
		}
		e.back()
		return true
	}},
	{"device", 2, func(e *estate, _ *unit) bool {
		n := e.pick(e.c.Nodes)
		list, err := e.devices(n.Name)
		if err != nil || len(list) == 0 {
			return false
		}
		fresh := filepath.Join(filepath.Dir(list[0].Path), fmt.Sprintf("more-%d.img", e.disks[n.Name]))
		e.disks[n.Name]++
		switch {
		case len(list) == 1 && e.rand.IntN(2) == 0:
			e.try("device", "replace", n.Name, list[0].Path, fresh, "--size", "2G", "--no-wait")
		case len(list) < 3:
			e.try("device", "add", n.Name, fresh, "--size", "2G")
		default:
			e.try("device", "drain", n.Name, e.pick(list).Path, "--no-wait")
		}
		return true
	}},
}

// adopt waits until a new volume is served.
func (e *estate) adopt(u *unit) {
	e.Helper()
	e.must(lab.Until(e.ctx, time.Minute, func() error {
		v, err := e.c.Volume(e.ctx, u.name)
		if err != nil {
			return err
		}
		if len(v.ServedBy) == 0 || v.Owner == "" {
			return fmt.Errorf("volume %s is %s, served by %v", v.Name, v.State, v.ServedBy)
		}
		u.lun, u.size = v.LUN, v.Size
		return nil
	}), "volume %s", u.name)
	e.units = append(e.units, u)
}

// back makes all nodes serve again.
func (e *estate) back() {
	for _, n := range slices.Sorted(maps.Keys(e.away)) {
		if e.down == "" {
			e.try("node", "maintenance", n, "leave")
			e.try("node", "evacuate", n, "--stop")
			delete(e.away, n)
		}
	}
}

// checkAll brings all nodes back, and checks their health and the content of all volumes.
func (e *estate) checkAll() {
	if e.down != "" {
		e.demo("start", e.down)
		e.down = ""
	}
	e.back()
	e.must(e.c.WaitHealthy(e.ctx, 3*time.Minute), "all is well")
	for _, u := range e.units {
		e.stop(u)
		e.must(lab.Until(e.ctx, time.Minute, func() error {
			return e.c.CheckEqual(e.ctx, u.name)
		}), "volume check %s", u.name)
		for name, held := range u.snaps {
			if held == nil || e.rand.IntN(4) != 0 {
				continue
			}
			c := e.name("look")
			e.cli("volume", "clone", u.name+"@"+name, c, "--any-host")
			x := &unit{name: c}
			e.adopt(x)
			held.again(e.path(x))
			e.cli("volume", "delete", c, "--in-use", "--yes")
			e.units = e.units[:len(e.units)-1]
		}
	}
}

// checkEvery is the number of changes between two calls of checkAll.
const checkEvery = 20

// TestChanges takes two or three nodes through -changes random commands of an administrator, while
// nodes die, freeze, are emptied and come back; as root, the power fails too. It verifies the writes of
// hosts, and the content of snapshots and clones.
func TestChanges(t *testing.T) {
	if *changeCount == 0 {
		t.Skip("a long run of its own: make e2e RUN=TestChanges CHANGES=1000")
	}
	scenario(t)
	nodes := 2 + int(*seedFlag%2)
	start := up
	if os.Geteuid() == 0 {
		start = upOnFileSystems
	}
	r := start(t, lab.Options{DataNodes: nodes, DeviceSize: "4G", Volumes: []string{"demo:64M"}})
	r.cli("cluster", "set", "balance", "on", "--after", "5s")
	e := &estate{rig: r, away: map[string]bool{}, disks: map[string]int{}}
	v := r.volume("demo")
	e.units = []*unit{{name: "demo", lun: v.LUN, size: v.Size, snaps: map[string]*verified{}}}
	sum := 0
	for _, c := range changes {
		sum += c.weight
	}
	made := map[string]int{}
	for n := 1; n <= *changeCount && !t.Failed(); n++ {
		draw, c := e.rand.IntN(sum), 0
		for draw >= changes[c].weight {
			draw -= changes[c].weight
			c++
		}
		struck := func() {}
		if !slices.Contains([]string{"kill", "kill all", "power cut", "start"}, changes[c].name) {
			struck = e.strike()
		}
		ok := changes[c].do(e, e.pick(e.units))
		struck()
		if !ok {
			n--
			continue
		}
		made[changes[c].name]++
		time.Sleep(time.Duration(e.rand.IntN(1500)) * time.Millisecond)
		if n%checkEvery == 0 || n == *changeCount {
			e.checkAll()
			t.Logf("%d changes: %v", n, made)
		}
	}
}
