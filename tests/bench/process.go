package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/server/cluster"
)

// Roles of the processes that startPart starts.
const (
	echoPart    = "echo"
	bareOwner   = "owner"
	bareReplica = "replica"
)

// part is a process of this program, and the connection to it. The process ends with the connection.
type part struct {
	net.Conn
	pid  int
	wait func() error
}

func (p *part) end() error { return errors.Join(p.Close(), p.wait()) }

// startPart starts this program in a role.
func startPart(ctx context.Context, role string, args ...string) (*part, error) {
	l, err := (&net.ListenConfig{Control: cluster.Unpaced}).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	defer l.Close()
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	other := exec.CommandContext(ctx, self, append([]string{"-part", role, l.Addr().String()}, args...)...)
	other.Stderr = os.Stderr
	if err := startCalm(other); err != nil {
		return nil, err
	}
	_ = l.(*net.TCPListener).SetDeadline(time.Now().Add(10 * time.Second))
	c, err := l.Accept()
	if err != nil {
		return nil, errors.Join(err, other.Process.Kill(), other.Wait())
	}
	return &part{c, other.Process.Pid, other.Wait}, nil
}

// startCalm starts a process whose timers may be 3 ms late. So the monitor of its runtime takes as little processor
// time as that of a node (cmd/twinsan/monitor.go). A process inherits this from the thread that starts it.
func startCalm(c *exec.Cmd) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_TIMERSLACK, 3_000_000, 0, 0, 0); err != nil {
		return err
	}
	return errors.Join(c.Start(), unix.Prctl(unix.PR_SET_TIMERSLACK, 0, 0, 0, 0)) // 0: the thread's default
}

// playPart is what a process does that startPart has started.
func playPart(role string, args []string) error {
	if len(args) == 0 {
		return fmt.Errorf("part %s: no address", role)
	}
	c, err := (&net.Dialer{Control: cluster.Unpaced}).Dial("tcp", args[0])
	if err != nil {
		return err
	}
	defer c.Close()
	switch disks := args[1:]; {
	case role == echoPart:
		return echo(c)
	case role == bareReplica && len(disks) == 1:
		return playReplica(c, disks[0])
	case role == bareOwner && len(disks) == 2:
		return playOwner(c, disks)
	}
	return fmt.Errorf("part %s with %d disks: unknown", role, len(args)-1)
}
