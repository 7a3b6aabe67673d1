//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
)

const (
	// endMax is the longest time for a node with a failed disk to end, on a busy machine.
	endMax = 15 * time.Second
	// handOverMax is the longest pause of hosts meanwhile.
	handOverMax = 8 * time.Second
	// hangMax is the time after which a hanging disk counts as failed.
	hangMax = 25 * time.Second
)

// storeFault is a fault of a disk, of the owner or the replica.
type storeFault struct {
	words string // of device.FaultEnv
	owner bool
}

// daemon is a node that the test itself runs, as a service manager does.
type daemon struct {
	cmd   *exec.Cmd
	ended chan struct{}
}

// serve starts a node that does not run.
func (r *rig) serve(node string) *daemon {
	r.Helper()
	logs, err := os.OpenFile(filepath.Join(r.c.Node(node).Dir, "node.log"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	r.must(err, "log")
	defer logs.Close()
	return r.serveInto(node, logs)
}

// serveInto is serve with another log than the node's file.
func (r *rig) serveInto(node string, logs *os.File) *daemon {
	r.Helper()
	n := r.c.Node(node)
	d := &daemon{cmd: exec.Command(r.c.Binary, "serve", "--config", filepath.Join(n.Dir, "twinsan.toml")),
		ended: make(chan struct{})}
	d.cmd.Stdout, d.cmd.Stderr = logs, logs
	d.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	r.must(d.cmd.Start(), "start node %s", node)
	n.PID = d.cmd.Process.Pid
	go func() {
		defer close(d.ended)
		_ = d.cmd.Wait() // the code is what counts
	}()
	r.Cleanup(d.kill)
	return d
}

func (d *daemon) kill() {
	_ = d.cmd.Process.Kill() // it may have ended
	<-d.ended
}

// awaitEnd waits until the node has ended by itself, and returns its exit code.
func (r *rig) awaitEnd(node string, d *daemon, limit time.Duration) int {
	r.Helper()
	select {
	case <-d.ended:
	case <-time.After(limit):
		r.Fatalf("node %s still runs after %s", node, limit)
	}
	r.c.Node(node).PID = 0
	return d.cmd.ProcessState.ExitCode()
}

// TestStoreFails makes a disk fail in every way, of the owner and of the replica, with initiators
// at either portal. The other node goes on, the node with the disk ends, names the disk, and comes
// back when the disk works.
func TestStoreFails(t *testing.T) {
	t.Setenv("TWINSAN_FAULT", ".fault")
	scenario(t)
	r := up(t, lab.Options{Binary: *checked, DeviceSize: "1G", Volumes: []string{"demo:128M"}})
	nodes := map[string]*daemon{}
	for _, node := range []string{"a", "b"} {
		r.cli("device", "add", node, filepath.Join(r.c.Node(node).Dir, "second.img"), "--size", "1G")
		r.demo("stop", node)
	}
	for _, node := range []string{"a", "b"} {
		nodes[node] = r.serve(node)
	}
	r.must(r.c.WaitHealthy(r.ctx, time.Minute), "both nodes")
	all := []storeFault{{"write", true}, {"flush", false}, {"read write flush", true}, {"full", true}, {"flush", true},
		{"write", false}, {"hang", true}}
	if *rounds <= 3 {
		all = all[:4]
	}
	for i, x := range all {
		patience, pauseMax := endMax, handOverMax
		if x.words == "hang" { // it counts as good for a while
			patience, pauseMax = patience+hangMax, pauseMax+hangMax
		}
		urls := r.both(r.volume("demo").LUN)
		if i%2 == 1 {
			slices.Reverse(urls)
		}
		load := r.verify(urls, 0, 16*mib, "--failover", "--io-timeout", "40", "--iodepth", "2")
		v := r.volume("demo")
		node, other := v.Owner, v.Other()
		if !x.owner {
			node, other = other, node
		}
		disks := r.mustDevices(node)
		r.must(os.WriteFile(disks[0].Path+".fault", []byte(x.words), 0o600), "fault")
		begun := time.Now()
		code := r.awaitEnd(node, nodes[node], patience)
		took := time.Since(begun)
		if code != lab.ExitFailed {
			r.Errorf("%s of node %s fails: it ends with code %d", x.words, node, code)
		}
		load.progress(300, 30*time.Second)
		r.must(lab.Until(r.ctx, time.Minute, func() error {
			s, err := r.c.Status(r.ctx)
			switch {
			case err != nil:
				return err
			case s.Volumes[0].Owner != other:
				return fmt.Errorf("node %s owns the volume", s.Volumes[0].Owner)
			case !slices.ContainsFunc(s.Problems, func(p lab.Problem) bool {
				return p.Code == "node-failed" && strings.Contains(p.Cause, disks[0].Path) &&
					strings.Contains(p.Do, "replace")
			}):
				return fmt.Errorf("problems: %+v", s.Problems)
			}
			return nil
		}), "status")
		r.must(os.Remove(disks[0].Path+".fault"), "the disk is well")
		nodes[node] = r.serve(node)
		r.must(r.c.WaitHealthy(r.ctx, time.Minute), "node %s is back", node)
		result := load.stop()
		pause := time.Duration(result.Failover.MaxGapMS * float64(time.Millisecond))
		r.Logf("%s of node %s (owner %t) fails: it ended after %.2f s, pause %.2f s", x.words, node, x.owner,
			took.Seconds(), pause.Seconds())
		if pause > pauseMax {
			r.Errorf("the initiator waited %s", pause)
		}
		load.check(r.c.URL(node, v.LUN))
	}
	r.must(r.c.CheckEqual(r.ctx, "demo"), "volume check")
}

// TestReadsFail: the owner's disk still takes writes. While all reads of a host meet bad sectors, the node goes on.
// When nothing can be read any more, it ends. The host gets every block all the time.
func TestReadsFail(t *testing.T) {
	t.Setenv("TWINSAN_FAULT", ".fault")
	scenario(t)
	r := up(t, lab.Options{Binary: *checked, DeviceSize: "2G", Volumes: []string{"demo:64M"}})
	v := r.volume("demo")
	node, url := v.Owner, r.c.URL(v.Other(), v.LUN)
	r.demo("stop", node)
	owner := r.serve(node)
	r.must(r.c.WaitHealthy(r.ctx, time.Minute), "both nodes")
	r.cli("volume", "move", "demo", "--to", node)
	r.load("--rw", "write", "--once", "--bs", "1m", "--size", fmt.Sprint(64*mib), url)
	// readFor reads blocks that are in no cache, and returns whether the owner has ended.
	next := int64(0)
	readFor := func(words string, limit time.Duration) bool {
		r.must(os.WriteFile(r.c.Node(node).Devices[0]+".fault", []byte(words), 0o600), "fault")
		for end := time.Now().Add(limit); time.Now().Before(end); next += 64 << 10 {
			r.load("--rw", "read", "--once", "--bs", "4k", "--offset", fmt.Sprint(next), "--size", "4096", url)
			select {
			case <-owner.ended:
				return true
			case <-time.After(200 * time.Millisecond):
			}
		}
		return false
	}
	if readFor("sectors", 6*time.Second) || r.volume("demo").Owner != node {
		t.Fatal("the node has given up a disk with bad sectors")
	}
	if !readFor("read", 2*endMax) {
		t.Fatal("the node goes on with a disk that reads nothing")
	}
	if code := r.awaitEnd(node, owner, endMax); code != lab.ExitFailed {
		t.Errorf("the node ends with code %d", code)
	}
}

// TestFailsAlone: a node without another one fails while it serves, starts and stops, one part of
// it or two. It ends each time with a code that makes the service manager start it again, and works
// when its disk does.
func TestFailsAlone(t *testing.T) {
	t.Setenv("TWINSAN_FAULT", ".fault")
	t.Setenv("TWINSAN_RAFT_FAULT", "1")
	scenario(t)
	r := up(t, lab.Options{Binary: *checked, DataNodes: 1, DeviceSize: "1G", Volumes: []string{"demo:128M"}})
	disk, raft := r.c.Node("a").Devices[0]+".fault", filepath.Join(r.c.Node("a").Dir, "raft", "fault")
	fault := func(path, words string) { r.must(os.WriteFile(path, []byte(words), 0o600), "fault") }
	well := func() {
		for _, path := range []string{disk, raft} {
			if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
				t.Fatal(err)
			}
		}
	}
	url := r.c.URL("a", r.volume("demo").LUN)
	r.demo("stop", "a")
	node := r.serve("a")
	r.must(r.c.WaitServed(r.ctx, time.Minute), "start")
	load := r.verify([]string{url}, 0, 16*mib, "--failover", "--io-timeout", "30", "--iodepth", "2")
	for _, x := range []struct {
		what string
		hurt func()
		code int // -1: it may have been faster than the fault
	}{
		{"its disk fails", func() { fault(disk, "flush") }, lab.ExitFailed},
		{"its disk and its data directory fail", func() {
			fault(raft, "")
			fault(disk, "write")
			_, _ = r.c.CLI(r.ctx, "--timeout", "2s", "host", "add", "h", "iqn.2026-01.test:h") // so that raft writes
		}, lab.ExitFailed},
		{"its disk fails when it has been told to stop", func() {
			r.must(node.cmd.Process.Signal(syscall.SIGTERM), "stop")
			fault(disk, "write flush")
		}, -1},
	} {
		x.hurt()
		begun := time.Now()
		code := r.awaitEnd("a", node, endMax)
		r.Logf("%s: it ended after %.2f s with code %d", x.what, time.Since(begun).Seconds(), code)
		if x.code >= 0 && code != x.code {
			r.Errorf("%s: it ends with code %d", x.what, code)
		}

		// It cannot start as long as the disk fails.
		fault(disk, "flush")
		if code := r.awaitEnd("a", r.serve("a"), endMax); code != lab.ExitFailed {
			r.Errorf("started with a disk that fails it ends with code %d", code)
		}
		well()
		node = r.serve("a")
		load.progress(100, time.Minute)
	}
	text, err := os.ReadFile(filepath.Join(r.c.Node("a").Dir, "node.log"))
	r.must(err, "log")
	for _, want := range []string{"disk " + r.c.Node("a").Devices[0] + " of its pool has failed", "node a failed: "} {
		if !strings.Contains(string(text), want) {
			r.Errorf("the log does not say %q", want)
		}
	}
	load.stop()
	load.check(url)
}
