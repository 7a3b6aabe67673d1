package server

import (
	"bufio"
	"errors"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
)

// login is a login manager: it notes who wants a lock, and knows when it is given back.
type login struct {
	asked chan []string
	lock  dbus.UnixFD // the writing end of a pipe: its reader sees when all of them are closed
}

func (l *login) Inhibit(what, who, why, mode string) (dbus.UnixFD, *dbus.Error) {
	l.asked <- []string{what, who, why, mode}
	return l.lock, nil
}

// The lock is taken from a login manager on a bus, and given back.
func TestShutdownLock(t *testing.T) {
	daemon, err := exec.LookPath("dbus-daemon")
	if err != nil {
		t.Skip("no dbus-daemon on this machine: apt-get install dbus-daemon")
	}
	bus := exec.Command(daemon, "--session", "--nofork", "--print-address=1", "--address=unix:dir="+t.TempDir())
	out, err := bus.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := bus.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = bus.Process.Kill()
		_ = bus.Wait()
	}()
	address, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	address = strings.TrimSpace(address)
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", address)

	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	l := &login{asked: make(chan []string, 1), lock: dbus.UnixFD(writer.Fd())}
	c, err := dbus.Connect(address)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.Export(l, "/org/freedesktop/login1", "org.freedesktop.login1.Manager"); err != nil {
		t.Fatal(err)
	}
	if _, err := c.RequestName("org.freedesktop.login1", 0); err != nil {
		t.Fatal(err)
	}

	lock := &shutdownLock{take: takeShutdownLock}
	if err := lock.hold("this machine has the last good copy of data"); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(<-l.asked,
		"|"); got != "shutdown|twinsan|this machine has the last good copy of data|block" {
		t.Errorf("asked for %s", got)
	}
	writer.Close()
	given := make(chan error, 1)
	go func() {
		_, err := reader.Read(make([]byte, 1))
		given <- err
	}()
	select {
	case <-given:
		t.Fatal("the lock was not held")
	case <-time.After(50 * time.Millisecond):
	}
	if err := lock.hold(""); err != nil {
		t.Error(err)
	}
	if err := <-given; !errors.Is(err, io.EOF) {
		t.Error(err)
	}
}

// counted is a lock that says how many there are.
type counted struct{ held *int }

func (c counted) Close() error { *c.held--; return nil }

func TestShutdownLockHolds(t *testing.T) {
	held, taken := 0, 0
	fails := false
	l := &shutdownLock{take: func(string) (io.Closer, error) {
		if taken++; fails {
			return nil, errors.New("no bus")
		}
		held++
		return counted{&held}, nil
	}}
	step := func(why string, wantHeld, wantTaken int, wantErr bool) {
		t.Helper()
		if err := l.hold(why); held != wantHeld || taken != wantTaken || (err != nil) != wantErr {
			t.Errorf("%q: %d held, %d taken, %v", why, held, taken, err)
		}
	}
	step("", 0, 0, false)
	step("one", 1, 1, false)
	step("one", 1, 1, false)
	step("two", 1, 2, false)
	fails = true
	step("three", 0, 3, true)
	step("three", 0, 3, false)
	step("", 0, 3, false)
}

func TestLastCopies(t *testing.T) {
	both := []replication.Replica{{Node: 1}, {Node: 2}}
	volume := func(name string, replicas []replication.Replica, inSync ...replication.NodeID) *cluster.Volume {
		return &cluster.Volume{Name: name, Record: replication.Record{Owner: inSync[0], InSync: inSync,
			Replicas: replicas}}
	}
	state := &cluster.State{
		Nodes: []*cluster.Node{{ID: 1, Name: "a"}, {ID: 2, Name: "b"}},
		Volumes: []*cluster.Volume{volume("whole", both, 1, 2), volume("single", both[:1], 1),
			volume("theirs", both, 2)},
	}
	if got := lastCopies(state, 1); got != "" {
		t.Error(got)
	}
	state.Volumes = append(state.Volumes, volume("data", both, 1))
	if got := lastCopies(state, 1); got != "this machine has the last good copy of data: see twinsan status" {
		t.Error(got)
	}
	entered := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)
	state.Nodes[0].Mode, state.Nodes[0].ModeSince = cluster.ModeMaintenance, entered
	data := state.Volumes[len(state.Volumes)-1]
	data.Left = []cluster.Left{{Node: 2, Time: entered.Add(-time.Hour)}}
	if got := lastCopies(state, 1); got != "" {
		t.Error(got)
	}
	// The other copy fell out of sync after that: nobody has meant this.
	data.Left[0].Time = entered.Add(time.Minute)
	if got := lastCopies(state, 1); got == "" {
		t.Error("the machine may be shut down with the last good copy")
	}
}

// A copy that is in sync does not count while its node fetches the blocks of a lost device.
func TestLastCopiesBesideLostDevice(t *testing.T) {
	started := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)
	of := func(node replication.NodeID, code string, after time.Duration) cluster.Event {
		return cluster.Event{Node: node, Code: code, Time: started.Add(after)}
	}
	lost, repaired := of(2, "device-lost", 1), of(2, "device-repaired", 2)
	for name, x := range map[string]struct {
		events []cluster.Event
		last   bool
	}{
		"lost":                {[]cluster.Event{lost}, true},
		"repaired":            {[]cluster.Event{lost, repaired}, false},
		"one of two repaired": {[]cluster.Event{lost, lost, repaired}, true},
		"back at a start":     {[]cluster.Event{of(2, "device-lost", -1)}, false},
		"lost here":           {[]cluster.Event{of(1, "device-lost", 1)}, false},
	} {
		state := &cluster.State{Nodes: []*cluster.Node{{ID: 1}, {ID: 2, Started: started}}, Events: x.events,
			Volumes: []*cluster.Volume{{Name: "data", Record: replication.Record{InSync: []replication.NodeID{1, 2},
				Replicas: []replication.Replica{{Node: 1}, {Node: 2}}}}}}
		if got := lastCopies(state, 1); (got != "") != x.last {
			t.Errorf("%s: %q", name, got)
		}
		state.Volumes[0].Record.InSync = []replication.NodeID{2}
		if got := lastCopies(state, 1); (got != "") != x.last {
			t.Errorf("%s, and the copy here is stale: %q", name, got)
		}
	}
}
