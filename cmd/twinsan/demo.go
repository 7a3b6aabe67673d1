package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/setup"
)

// demoHooks are the functions with which a demo makes and runs nodes; tests replace them.
type demoHooks struct {
	exe  string   // this program
	env  []string // added to the environment of nodes
	init func(context.Context, *config.Config, setup.InitOptions) (*setup.Tokens, error)
	join func(context.Context, *config.Config, setup.JoinOptions) error
}

// demo is one demonstration cluster while a command works on it.
type demo struct {
	app   *app
	dir   string
	file  *demoFile
	hooks *demoHooks
	reap  sync.WaitGroup // nodes that this program started
	began []member       // the nodes to stop if "up" fails
}

// open locks and loads an existing demo.
func (a demoCommands) open(dir string) (*demo, func(), error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, nil, err
	}
	if _, err := os.Stat(filepath.Join(dir, demoFileName)); errors.Is(err, fs.ErrNotExist) {
		return nil, nil, fmt.Errorf("no demo in %s\n  start one: twinsan demo up", dir)
	}
	unlock, err := lockDemo(dir)
	if err != nil {
		return nil, nil, err
	}
	d, err := a.newDemo(dir)
	if err == nil {
		d.file, err = loadDemo(dir)
	}
	if err != nil {
		unlock()
		return nil, nil, err
	}
	return d, unlock, nil
}

func (a demoCommands) newDemo(dir string) (*demo, error) {
	d := &demo{app: a.app, dir: dir, hooks: a.demoHook}
	if d.hooks == nil {
		exe, err := os.Executable()
		if err != nil {
			return nil, err
		}
		d.hooks = &demoHooks{exe: exe, init: setup.Init, join: setup.Join}
	}
	return d, nil
}

// flag returns the flag that names the demo's directory in commands to type next; empty: the default directory.
func (d *demo) flag() string {
	if standard, err := filepath.Abs(defaultDemoDir); err == nil && standard == d.dir {
		return ""
	}
	return " --dir " + d.dir
}

func (d *demo) say(format string, args ...any) {
	fmt.Fprintf(d.app.err, format+"\n", args...)
}

// watch keeps the demo's file up to date until ctx ends, then stops the nodes.
func (d *demo) watch(ctx context.Context) error {
	tick := time.NewTicker(500 * time.Millisecond)
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
		if err := d.reload(func() error {
			if d.file.refresh() {
				return d.file.save(d.dir)
			}
			return nil
		}); err != nil {
			if errors.Is(err, fs.ErrNotExist) {
				d.say("The demo was removed.")
				d.reap.Wait()
				return nil
			}
			return err
		}
	}
	d.say("Taking the nodes down.")
	return d.reload(func() error {
		err := d.down(context.WithoutCancel(ctx))
		d.app.next("twinsan demo up%s   (or: twinsan demo clean%s)", d.flag(), d.flag())
		return err
	})
}

// reload reads the file again, because other commands may have changed it, and runs f under the lock.
func (d *demo) reload(f func() error) error {
	unlock, err := lockDemo(d.dir)
	if err != nil {
		return err
	}
	defer unlock()
	text, err := os.ReadFile(filepath.Join(d.dir, demoFileName))
	if err != nil {
		return err
	}
	fresh, err := loadDemo(d.dir)
	if err != nil {
		return err
	}
	d.file = fresh
	// loadDemo forgets dead processes: write the file if there were any.
	if now, err := fileText(fresh); err == nil && now != string(text) {
		if err := fresh.save(d.dir); err != nil {
			return err
		}
	}
	return f()
}

func (d *demo) kill(ctx context.Context, m member) error {
	if m.proc.state() == processGone {
		return fmt.Errorf("node %s is not running\n  start it: twinsan demo start %s%s", m.name, m.name, d.flag())
	}
	if err := killNow(ctx, m); err != nil {
		return err
	}
	d.app.next("twinsan demo status%s; twinsan demo start %s%s", d.flag(), m.name, d.flag())
	return nil
}

// killNow returns when the process is gone.
func killNow(ctx context.Context, m member) error {
	if err := m.proc.signal(syscall.SIGKILL); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	if err := m.proc.awaitGone(ctx); err != nil {
		return err
	}
	*m.proc = process{}
	return nil
}

// stopMax is how long a node may take to stop by itself.
const stopMax = 60 * time.Second

func (d *demo) stop(ctx context.Context, m member) error {
	killed, err := m.proc.end(ctx, stopMax)
	if err != nil {
		return err
	}
	*m.proc = process{}
	if killed {
		return fmt.Errorf("node %s did not stop within %s and was killed; its log: %s", m.name, stopMax, m.log())
	}
	d.app.next("twinsan demo start %s%s", m.name, d.flag())
	return nil
}

func (d *demo) start(ctx context.Context, m member) error {
	err := d.startNode(ctx, m)
	if err == nil {
		d.app.next("twinsan demo status%s", d.flag())
	}
	return err
}

// startNode returns when the node's API answers.
func (d *demo) startNode(ctx context.Context, m member) error {
	if err := m.proc.awaitEnding(ctx); err != nil {
		return err
	}
	switch m.proc.state() {
	case processRunning:
		return nil
	case processPaused:
		return fmt.Errorf("node %s is paused\n  let it go on: twinsan demo resume %s%s", m.name, m.name, d.flag())
	}
	file, err := config.Load(m.config())
	if err != nil {
		return err
	}
	if err := d.launch(m, file); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	if err := d.answer(ctx, m); err != nil {
		d.reapIfDown()
		return err
	}
	return nil
}

func (d *demo) signal(m member, sig os.Signal, undo string) error {
	if err := m.proc.signal(sig); err != nil {
		if errors.Is(err, os.ErrProcessDone) {
			return fmt.Errorf("node %s is not running\n  start it: twinsan demo start %s%s", m.name, m.name, d.flag())
		}
		return err
	}
	if undo != "" {
		d.app.next("twinsan demo status%s; twinsan demo %s %s%s", d.flag(), undo, m.name, d.flag())
	}
	return nil
}

// down stops all nodes at the same time.
func (d *demo) down(ctx context.Context) error {
	var wg sync.WaitGroup
	members := d.file.members()
	failed := make([]error, len(members))
	for i, m := range members {
		wg.Go(func() {
			killed, err := m.proc.end(ctx, stopMax)
			if killed && err == nil {
				err = fmt.Errorf("node %s did not stop within %s and was killed; its log: %s", m.name, stopMax, m.log())
			}
			failed[i] = err
		})
	}
	wg.Wait()
	d.file.refresh()
	return errors.Join(append(failed, d.file.save(d.dir))...)
}

// logTail returns the end of a node's log, for a message.
func logTail(path string) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && info.Size() > 2048 {
		if _, err := f.Seek(-2048, io.SeekEnd); err != nil {
			return ""
		}
	}
	text, err := io.ReadAll(io.LimitReader(f, 2048))
	if err != nil {
		return ""
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	var b strings.Builder
	for _, l := range lines[max(0, len(lines)-5):] {
		b.WriteString("    " + l + "\n")
	}
	return b.String()
}

// running returns the members whose processes run.
func (d *demo) running() []member {
	return slices.DeleteFunc(d.file.members(), func(m member) bool { return m.proc.state() != processRunning })
}
