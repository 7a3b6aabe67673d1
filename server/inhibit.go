package server

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/godbus/dbus/v5"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
)

// While this node has the last good copy of a volume, because another copy is being filled, away or lacks blocks, the
// login manager (systemd-logind) refuses "reboot" and "poweroff" of this machine and shows the reason. Versions before
// 257 let root pass. An administrator can insist: there with -i, or by "twinsan node maintenance NODE enter --force".

// shutdownLock keeps the machine from being shut down while there is a reason.
type shutdownLock struct {
	take func(why string) (io.Closer, error) // takes the lock of the login manager
	held io.Closer                           // nil: not taken
	why  string                              // the reason of the last attempt
}

// hold takes the lock, or with an empty reason gives it back. After a failure it tries again only when the reason
// changes: a machine without a login manager never has the lock.
func (l *shutdownLock) hold(why string) error {
	if why == l.why {
		return nil
	}
	l.why = why
	before := l.held
	l.held = nil
	var err error
	if why != "" {
		l.held, err = l.take(why)
	}
	if before != nil {
		before.Close() // after the new lock was taken, so that there is no gap
	}
	return err
}

// takeShutdownLock takes a lock of logind. Closing the result gives the lock back, and so does the end of this process.
func takeShutdownLock(why string) (io.Closer, error) {
	bus, err := dbus.ConnectSystemBus()
	if err != nil {
		return nil, err
	}
	defer bus.Close()
	var fd dbus.UnixFD
	login := bus.Object("org.freedesktop.login1", "/org/freedesktop/login1")
	if err := login.Call("org.freedesktop.login1.Manager.Inhibit", 0, "shutdown", "twinsan", why,
		"block").Store(&fd); err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), "shutdown lock"), nil
}

// lastCopies says in a sentence of which volumes this node has the last good copy although others are recorded. It
// leaves out volumes for which that was so when the node entered maintenance: the administrator has insisted. Empty:
// there are none.
func lastCopies(state *cluster.State, self replication.NodeID) string {
	node := state.Node(self)
	if node == nil {
		return ""
	}
	meant := func(v *cluster.Volume) bool {
		return node.Mode == cluster.ModeMaintenance && !slices.ContainsFunc(v.Left, func(l cluster.Left) bool {
			return l.Time.After(node.ModeSince)
		})
	}
	var names []string
	for _, v := range state.LastGoodCopies(self) {
		if len(v.Record.Replicas) > 1 && !meant(v) {
			names = append(names, v.Name)
		}
	}
	switch n := len(names); {
	case n == 0:
		return ""
	case n > 4:
		names = append(names[:4], fmt.Sprintf("%d more", n-4))
	}
	return "this machine has the last good copy of " + strings.Join(names, ", ") + ": see twinsan status"
}

// guardShutdown holds the lock as long as lastCopies gives a reason.
func (n *Node) guardShutdown(l *shutdownLock) func(context.Context) {
	return func(context.Context) {
		why := ""
		if !n.retiring.Load() {
			why = lastCopies(n.cluster.State(), n.cluster.Self())
		}
		if err := l.hold(why); err != nil {
			n.log.Warn("this machine can be shut down although it has the last good copy of a volume: no lock of the "+
				"login manager", "err", err)
		}
	}
}
