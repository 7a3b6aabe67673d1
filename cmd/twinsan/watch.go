package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/twinsan/twinsan/server"
)

// watchCommand is the watcher of a node's process, which starts this command. It is not for people.
func watchCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "watch DIRECTORY PARENT", Short: "Tell the other nodes when the parent process has ended",
		Hidden: true, Args: arguments("DIRECTORY", "PARENT"),
		RunE: func(_ *cobra.Command, args []string) error {
			signal.Ignore(syscall.SIGINT, syscall.SIGTERM) // it ends when its parent has ended
			parent, err := strconv.Atoi(args[1])
			if err != nil {
				return err
			}
			return server.Watch(parent, args[0], a.in, a.openLog(slog.LevelInfo))
		},
	}
}

// watchAgain is the pause after a watcher has ended, before the next one starts.
const watchAgain = 10 * time.Second

// watched runs a watcher for this process until end is called.
func (a daemon) watched(node *server.Node, dir string, logger *slog.Logger) (end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for line, changed := node.Watched(); line == ""; line, changed = node.Watched() {
			select { // the node serves nothing yet, or is a witness
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
		for {
			err := a.runWatcher(ctx, node, dir)
			if ctx.Err() != nil {
				return
			}
			logger.Warn("the watcher of this process has ended and is started again; a kill -9 before that costs "+
				"hosts 2 s more",
				"err", err)
			select {
			case <-time.After(watchAgain):
			case <-ctx.Done():
				return
			}
		}
	}()
	return func() { cancel(); <-done }
}

func (a daemon) runWatcher(ctx context.Context, node *server.Node, dir string) error {
	// This very program, even if an upgrade has replaced its file.
	c := exec.CommandContext(ctx, "/proc/self/exe", "watch", dir, strconv.Itoa(os.Getpid()))
	c.Args[0], c.Stderr = "twinsan", a.stderr
	c.Env = append(os.Environ(), "GOMAXPROCS=1")
	in, err := c.StdinPipe()
	if err != nil {
		return err
	}
	if err := c.Start(); err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- c.Wait() }()
	for told := ""; ; {
		now, changed := node.Watched()
		if now != told {
			if _, err := io.WriteString(in, now); err != nil {
				return errors.Join(err, <-ended)
			}
			told = now
		}
		select {
		case <-changed:
		case err := <-ended:
			return err
		}
	}
}
