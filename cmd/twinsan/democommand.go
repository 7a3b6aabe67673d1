package main

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/vol"
)

const defaultDemoDir = "./twinsan-demo"

// demoCommands makes the commands of "twinsan demo".
type demoCommands struct{ *app }

func demoCommand(a *app) *cobra.Command {
	demos := demoCommands{a}
	var dir string
	verb := func(use, short string, args cobra.PositionalArgs,
		run func(ctx context.Context, d *demo, args []string) error) *cobra.Command {
		return &cobra.Command{Use: use, Short: short, Args: args, RunE: func(c *cobra.Command, args []string) error {
			d, unlock, err := demos.open(dir)
			if err != nil {
				return err
			}
			defer unlock()
			return run(c.Context(), d, args)
		}}
	}
	onNode := func(name, short string, run func(ctx context.Context, d *demo, m member) error) *cobra.Command {
		return verb(name+" NODE", short, arguments("NODE"), func(ctx context.Context, d *demo, args []string) error {
			m, err := d.file.member(args[0])
			if err != nil {
				return err
			}
			err = run(ctx, d, m)
			return errors.Join(err, d.file.save(d.dir))
		})
	}
	up := demos.up(&dir)
	down := verb("down", "Stop all nodes; their data stays", arguments(),
		func(ctx context.Context, d *demo, _ []string) error {
			err := d.down(ctx)
			a.next("twinsan demo up%s   (or: twinsan demo clean%s)", d.flag(), d.flag())
			return err
		})
	clean := &cobra.Command{Use: "clean", Short: "Stop all nodes and remove the demo's directory", Args: arguments(),
		RunE: func(c *cobra.Command, _ []string) error { return demos.clean(c.Context(), dir) }}
	show := &cobra.Command{Use: "status", Short: "Show the demo's processes and the cluster's status",
		Args: arguments(),
		RunE: func(c *cobra.Command, _ []string) error {
			d, unlock, err := demos.open(dir)
			if err != nil {
				return err
			}
			err = d.file.save(d.dir)
			unlock() // asking the nodes may take a while
			if err != nil {
				return err
			}
			return d.show(c.Context())
		}}
	c := noun("demo", "A cluster of two nodes and a witness on this machine, without root", nil,
		up, show,
		onNode("kill", "kill -9 a node", func(ctx context.Context, d *demo, m member) error { return d.kill(ctx, m) }),
		onNode("stop", "Stop a node as a service manager does", func(ctx context.Context, d *demo, m member) error {
			return d.stop(ctx, m)
		}),
		onNode("start", "Start a node again", func(ctx context.Context, d *demo, m member) error {
			return d.start(ctx, m)
		}),
		onNode("pause", "Freeze a node (SIGSTOP), like a hung machine",
			func(ctx context.Context, d *demo, m member) error {
				if err := d.signal(m, syscall.SIGSTOP, "resume"); err != nil {
					return err
				}
				return m.proc.wait(ctx, processPaused) // it stops when it is scheduled next
			}),
		onNode("resume", "Let a paused node go on (SIGCONT)", func(_ context.Context, d *demo, m member) error {
			err := d.signal(m, syscall.SIGCONT, "")
			a.next("twinsan demo status%s", d.flag())
			return err
		}),
		down, clean, demos.tour(&dir),
	)
	c.Long = `A cluster on this machine: two nodes and a witness, real processes with sparse
files as disks and iSCSI portals on 127.0.0.1. Without a verb it is "demo up".`
	c.PersistentFlags().StringVar(&dir, "dir", defaultDemoDir, "directory of the demo")
	c.Flags().AddFlagSet(up.Flags())
	c.RunE = up.RunE
	return c
}

func (a demoCommands) up(dir *string) *cobra.Command {
	plan := demoPlan{deviceSize: 32 << 30}
	var volumes []string
	c := &cobra.Command{
		Use: "up", Short: "Start the demo; in the foreground until Ctrl-C, or --detach", Args: arguments(),
		RunE: func(c *cobra.Command, _ []string) error {
			plan.volumes = nil
			for _, text := range volumes {
				name, size, _ := strings.Cut(text, ":")
				bytes, err := vol.ParseSize(size)
				if err != nil || !config.ValidName(name) || bytes == 0 {
					return usage("--volume %q: want NAME:SIZE, like demo:4G", text)
				}
				plan.volumes = append(plan.volumes, volumeSpec{name, bytes})
			}
			if plan.nodes < 1 || 8 < plan.nodes {
				return usage("--nodes %d: want 1 to 8", plan.nodes)
			}
			if plan.basePort < 1024 || 65535-demoAPIPorts-10 < plan.basePort {
				return usage("--base-port %d: want 1024 to %d", plan.basePort, 65535-demoAPIPorts-10)
			}
			var err error
			if plan.dir, err = filepath.Abs(*dir); err != nil {
				return err
			}
			return a.bringUp(c.Context(), &plan)
		},
	}
	f := c.Flags()
	f.IntVar(&plan.nodes, "nodes", 2, "data nodes; two get a witness")
	f.IntVar(&plan.basePort, "base-port", 13260, "iSCSI portals are on this port and the ones after it")
	f.Var(&plan.deviceSize, "device-size", "size of each node's sparse disk")
	f.StringArrayVar(&volumes, "volume", []string{"demo:4G"}, "volume to make, NAME:SIZE; may be repeated")
	f.BoolVar(&plan.detach, "detach", false, "return when everything is in sync, and leave the nodes running")
	f.IntVar(&plan.debugBase, "debug-base-port", 0, "serve profiles on this port and the ones after it")
	if err := f.MarkHidden("debug-base-port"); err != nil {
		panic(err)
	}
	return c
}

func (a demoCommands) clean(ctx context.Context, dir string) error {
	d, unlock, err := a.open(dir)
	if err != nil {
		abs, absErr := filepath.Abs(dir)
		if _, statErr := os.Stat(dir); absErr == nil && errors.Is(statErr, fs.ErrNotExist) {
			return nil
		}
		return refuse("%s holds no demo, so it is not removed: %v", abs, err)
	}
	defer unlock()
	for _, m := range d.file.members() {
		if m.proc.state() != processGone {
			if err := killNow(ctx, m); err != nil {
				return err
			}
		}
	}
	// Remove only what a demo makes: the directory may hold other files.
	var failed []error
	for _, m := range d.file.members() {
		failed = append(failed, os.RemoveAll(m.dir))
		if socket := strings.TrimPrefix(m.api, "unix://"); !strings.HasPrefix(socket, d.dir) {
			failed = append(failed, os.RemoveAll(filepath.Dir(socket)))
		}
	}
	failed = append(failed, os.RemoveAll(filepath.Join(d.dir, tourDir)),
		os.Remove(filepath.Join(d.dir, demoFileName)), os.Remove(filepath.Join(d.dir, ".lock")))
	if err := errors.Join(failed...); err != nil {
		return err
	}
	if rest, err := os.ReadDir(d.dir); err == nil && len(rest) == 0 {
		return os.Remove(d.dir)
	}
	d.say("%s stays: it holds files that are not the demo's", d.dir)
	return nil
}
