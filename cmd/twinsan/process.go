package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// process names a process so that it is never mistaken for a later one with the same number: Start is the id of the
// boot and the clock tick at which the process started.
type process struct {
	PID   int    `json:"pid"` // 0: not running
	Start string `json:"start,omitempty"`
}

// processState is the state of a process, as the kernel reports it.
type processState string

const (
	processGone    processState = "stopped"
	processRunning processState = "running"
	processPaused  processState = "paused"
)

// bootID tells processes of different boots apart when their numbers and ticks are equal.
var bootID = sync.OnceValue(func() string {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "boot"
	}
	return strings.TrimSpace(string(b))
})

// lookUp reads state and start of the process that has the number now.
func lookUp(pid int) (processState, string) {
	if pid <= 0 {
		return processGone, ""
	}
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return processGone, ""
	}
	// The name stands in parentheses and may contain anything.
	_, rest, ok := strings.CutLast(string(stat), ") ")
	fields := strings.Fields(rest)
	if !ok || len(fields) < 20 {
		return processGone, ""
	}
	start := bootID() + ":" + fields[19]
	switch fields[0] {
	case "Z":
		// The first thread has ended. The others may still hold the ports and files of the process.
		if threads, _ := strconv.Atoi(fields[17]); threads > 1 {
			return processRunning, start
		}
		return processGone, ""
	case "X", "x":
		return processGone, ""
	case "T":
		return processPaused, start
	}
	return processRunning, start
}

// state returns the state of the process. If another process has its number by now, the process is gone.
func (p process) state() processState {
	s, start := lookUp(p.PID)
	if start != p.Start {
		return processGone
	}
	return s
}

// signal sends a signal to the process and to no other: the handle is taken
// before its start is compared.
func (p process) signal(sig os.Signal) error {
	h, err := os.FindProcess(p.PID)
	if err != nil {
		return err
	}
	defer h.Release()
	if p.state() == processGone {
		return os.ErrProcessDone
	}
	return h.Signal(sig)
}

// wait returns when the process is in a state, or gone.
func (p process) wait(ctx context.Context, want processState) error {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for now := p.state(); now != want && now != processGone; now = p.state() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("process %d is not %s: %w", p.PID, want, ctx.Err())
		}
	}
	return nil
}

// awaitEnding returns at once unless the process is ending: then it returns when the process is gone. The last threads
// of a killed node may take a while.
func (p process) awaitEnding(ctx context.Context) error {
	if !p.ending() {
		return nil
	}
	return p.awaitGone(ctx)
}

// awaitGone waits for the end of a process that was killed.
func (p process) awaitGone(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return p.wait(ctx, processGone)
}

// ending says whether the first thread of the process has ended, or SIGKILL is on its way (see proc_pid_status(5)).
func (p process) ending() bool {
	status, err := os.ReadFile("/proc/" + strconv.Itoa(p.PID) + "/status")
	if err != nil {
		return false
	}
	_, rest, _ := strings.Cut(string(status), "\nShdPnd:\t")
	mask, _, _ := strings.Cut(rest, "\n")
	pending, _ := strconv.ParseUint(mask, 16, 64)
	return pending&(1<<(syscall.SIGKILL-1)) != 0 || strings.Contains(string(status), "\nState:\tZ")
}

// end stops the process: with SIGTERM, and with SIGKILL when that takes longer than grace. It returns whether it had to
// kill.
func (p process) end(ctx context.Context, grace time.Duration) (killed bool, err error) {
	if err := p.signal(syscall.SIGTERM); err != nil {
		if errors.Is(err, os.ErrProcessDone) {
			return false, nil
		}
		return false, err
	}
	if err := p.signal(syscall.SIGCONT); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return false, err
	}
	patient, cancel := context.WithTimeout(ctx, grace)
	defer cancel()
	if p.wait(patient, processGone) == nil {
		return false, nil
	}
	if err := p.signal(syscall.SIGKILL); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return true, err
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return true, p.wait(last, processGone)
}

// spawn starts a command in a session of its own, with its output appended to a file. The process lives on when this
// program ends; while this program lives, reap collects the process.
func spawn(exe string, args, env []string, log string, reap *sync.WaitGroup) (process, error) {
	f, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return process{}, err
	}
	defer f.Close()
	c := exec.Command(exe, args...)
	c.Stdout, c.Stderr = f, f
	c.Env = append(os.Environ(), env...)
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := c.Start(); err != nil {
		return process{}, err
	}
	_, start := lookUp(c.Process.Pid)
	p := process{PID: c.Process.Pid, Start: start}
	reap.Go(func() { _ = c.Wait() }) // state shows its end
	return p, nil
}
