package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/twinsan/twinsan/api"
	"github.com/twinsan/twinsan/doctor"
	"github.com/twinsan/twinsan/quote"
	"github.com/twinsan/twinsan/server/config"
)

// app is one run of the program: where it reads and writes, and the flags that
// every command has. It connects to the API, prints results and asks questions
// for all commands.
//
// A function makes each command, such as statusCommand. A noun with many verbs has
// a type for them, such as volumeCommands, which embeds the app.
type app struct {
	in       io.Reader
	out, err io.Writer
	getenv   func(string) string
	terminal func() bool // a person can answer questions
	// greet asks a node for its certificate and clock; nil: nobody is asked.
	greet func(ctx context.Context, address string) (*doctor.Greeting, error)
	// journal returns the log of this machine's node.
	journal func(context.Context) ([]byte, error)

	address  string // --api
	config   string // --config
	certs    string // --certs
	output   string // -o
	bytes    bool   // --bytes
	timeout  time.Duration
	demoHook *demoHooks    // replaced by tests
	dated    func() string // of the last connection: why its answers may be old
	// interrupted is closed when the program is asked to end, by Ctrl-C for example.
	interrupted <-chan struct{}
}

func stdinIsTerminal() bool { return term.IsTerminal(int(os.Stdin.Fd())) }

// call connects to the API and runs f with a deadline.
func (a *app) call(c *cobra.Command, f func(ctx context.Context, client *api.Client) error) error {
	ctx, cancel := context.WithTimeout(c.Context(), a.timeout)
	defer cancel()
	return a.stream(ctx, f)
}

// stream connects to the API and runs f until it ends.
func (a *app) stream(ctx context.Context, f func(ctx context.Context, client *api.Client) error) error {
	client, err := a.dial()
	if err != nil {
		return err
	}
	defer client.Close()
	a.dated = client.Dated
	if err := f(ctx, client); err != nil {
		return err
	}
	if why := client.Dated(); why != "" {
		return &failure{exitDegraded, errors.New(why)}
	}
	return a.followed(client)
}

// wait returns false if ctx ends first.
func wait(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

func (a *app) dial() (*api.Client, error) {
	address, err := a.apiAddress()
	if err != nil {
		return nil, err
	}
	return api.Dial(address, a.certificates())
}

// certificates is the directory with the administrator's certificate.
func (a *app) certificates() string {
	if dir := cmp.Or(a.certs, a.getenv("TWINSAN_CERTS")); dir != "" {
		return dir
	}
	return filepath.Join(a.getenv("HOME"), ".config", "twinsan")
}

// authority is the file with the cluster's authority that other programs of this machine can use.
func (a *app) authority() string {
	address, err := a.apiAddress()
	socket, local := strings.CutPrefix(address, "unix://")
	if err == nil && !local {
		return filepath.Join(a.certificates(), api.AdminCA)
	}
	// A node of the demo has its socket beside its files.
	if beside := filepath.Join(filepath.Dir(socket), api.AdminCA); local {
		if _, err := os.Stat(beside); err == nil {
			return beside
		}
	}
	return "/var/lib/twinsan/" + api.AdminCA
}

// apiAddress is the first of: --api, the socket of the file named by --config,
// TWINSAN_API, the socket of the installed node's file, the default socket.
func (a *app) apiAddress() (string, error) {
	if a.address != "" {
		return a.address, nil
	}
	if a.config == "" {
		if env := a.getenv("TWINSAN_API"); env != "" {
			return env, nil
		}
	}
	c, err := config.Load(a.configPath())
	switch {
	case err == nil:
		return "unix://" + c.API.Socket, nil
	case a.config == "":
		return "unix://" + config.DefaultSocket, nil
	}
	return "", err
}

func (a *app) configPath() string {
	if a.config != "" {
		return a.config
	}
	return config.DefaultPath
}

// next prints the command to type next. It goes to standard error so that pipes see results only.
func (a *app) next(format string, args ...any) {
	if a.output == "table" && (a.dated == nil || a.dated() == "") {
		fmt.Fprintln(a.err, "next: "+quote.Lines(fmt.Sprintf(format, args...)))
	}
}
