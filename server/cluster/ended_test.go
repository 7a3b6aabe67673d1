package cluster

import (
	"encoding/json"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/replication"
)

// The other roles of a process of this test binary: the parent of a watcher, or the watcher.
const (
	roleVariable    = "TWINSAN_TEST_WATCH_ROLE"
	dirVariable     = "TWINSAN_TEST_WATCH_DIR"
	watchedVariable = "TWINSAN_TEST_WATCHED"
)

func watchProcess(role, dir, watched string) *exec.Cmd {
	c := exec.Command("/proc/self/exe", "-test.run=^TestWatchProcess$")
	c.Env = append(os.Environ(), roleVariable+"="+role, dirVariable+"="+dir, watchedVariable+"="+watched)
	return c
}

// TestWatchProcess is no test: the processes of TestWatch run it.
func TestWatchProcess(t *testing.T) {
	dir, watched := os.Getenv(dirVariable), os.Getenv(watchedVariable)
	switch os.Getenv(roleVariable) {
	case "":
		t.Skip("started by TestWatch")
	case "watcher":
		if err := Watch(os.Getppid(), dir, os.Stdin, slog.New(slog.DiscardHandler)); err != nil {
			t.Fatal(err)
		}
	case "parent":
		c := watchProcess("watcher", dir, "")
		in, err := c.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		if _, err := in.Write([]byte(watched + "\n")); err != nil {
			t.Fatal(err)
		}
		in.Close() // that alone says nothing
		time.Sleep(time.Minute)
	}
}

// A watcher whose parent was killed before the watcher had begun does not stay for ever.
func TestWatchOfDeadParent(t *testing.T) {
	l := newLab(t)
	parent := exec.Command("true")
	if err := parent.Run(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() {
		ended <- Watch(parent.Process.Pid, l.members["a"].cfg.Dir, strings.NewReader(""), slog.New(slog.DiscardHandler))
	}()
	select {
	case err := <-ended:
		if err != nil {
			t.Error(err)
		}
	case <-testContext(t).Done():
		t.Error("it still watches")
	}
}

// TestWatch (L5): a node's process is killed, and its watcher tells the other node. As long as the process lives it
// does not, even though the pipe between them has ended.
func TestWatch(t *testing.T) {
	type report struct {
		peer replication.NodeID
		last replication.Incarnation
	}
	reports := make(chan report, 8)
	l := newLab(t)
	l.ready(l.members["a"])
	l.members["a"].cfg.OnEnded = func(p replication.NodeID, i replication.Incarnation) { reports <- report{p, i} }
	l.crash("a")
	a := l.restart("a")
	l.ready(a)
	b := l.join("b", RoleData, l.init.DataToken)
	l.ready(b)
	watched, id, dir := b.Watched(), b.Self(), b.cfg.Dir
	if watched.Incarnation != b.Incarnation() || len(watched.Nodes) != 1 || watched.Nodes[0].ID != a.Self() {
		t.Fatalf("node b describes itself as %+v", watched)
	}
	b.SayEnded()
	if r := <-reports; r != (report{id, watched.Incarnation}) {
		t.Errorf("node b said %+v of itself", r)
	}
	l.crash("b")
	connections := func() (n int) {
		a.lis.mu.Lock()
		defer a.lis.mu.Unlock()
		for _, p := range a.lis.conns {
			if p == id {
				n++
			}
		}
		return n
	}
	eventually(t, "node b is gone", func() bool { return connections() == 0 })
	line := must(json.Marshal(watched))(t)
	parent := watchProcess("parent", dir, string(line))
	if err := parent.Start(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the watcher has a connection", func() bool { return connections() == 1 })
	select {
	case r := <-reports:
		t.Errorf("%+v was reported of a process that lives", r)
	default:
	}
	if err := parent.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = parent.Wait()
	select {
	case r := <-reports:
		if r != (report{id, watched.Incarnation}) {
			t.Errorf("reported: %+v", r)
		}
	case <-time.After(time.Minute):
		t.Error("nobody reported the end of the process")
	}
	eventually(t, "the watcher has gone", func() bool { return connections() == 0 })
}
