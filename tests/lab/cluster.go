package lab

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// Options describe a demonstration cluster. Zero values are the demo's defaults.
type Options struct {
	Binary     string   // path of twinsan; required
	Dir        string   // required; made when missing
	BasePort   int      // 0: free ports are looked for
	Env        []string // "NAME=VALUE", added to the environment of the nodes
	DataNodes  int      // 0: two, with a witness
	DeviceSize string   // "32G"
	Devices    []string // a block device for each data node, instead of a sparse file
	Volumes    []string // "demo:4G"
	DebugPort  int      // first port of profiles; 0: none
	Sample     string   // archive of a demo that continues in Dir (tests/sample.sh); it keeps its ports

	Homes map[string]string // by member: where its directory really is; made when missing
}

// Cluster is a running demonstration cluster.
type Cluster struct {
	Options
	File
}

// File has the parts of demo.json that tests read.
type File struct {
	Target  string       `json:"target"`
	Volumes []FileVolume `json:"volumes"`
	Nodes   []FileNode   `json:"nodes"`
	Witness struct {
		PID int    `json:"pid"`
		API string `json:"api"`
		Dir string `json:"dir"`
	} `json:"witness"`
	Console *FileConsole `json:"console"`
}

// FileConsole is how to sign in to the web console.
type FileConsole struct {
	URL      string `json:"url"`
	User     string `json:"user"`
	Password string `json:"password"`
}

// FileVolume is a volume that the demo was started with.
type FileVolume struct {
	Name  string `json:"name"`
	LUN   int    `json:"lun"`
	Bytes int64  `json:"bytes"`
}

// FileNode is a data node of the demo. PID is 0 while it does not run.
type FileNode struct {
	Name    string   `json:"name"`
	PID     int      `json:"pid"`
	Portal  string   `json:"portal"`
	API     string   `json:"api"`
	Metrics string   `json:"metrics"`
	Dir     string   `json:"dir"`
	Devices []string `json:"devices"`
}

// ExitError is a command that ended with another code than 0.
type ExitError struct {
	Command string
	Code    int
	Stdout  string
	Stderr  string
}

// Error shows the command and its output.
func (e *ExitError) Error() string {
	return fmt.Sprintf("%s: exit code %d\n%s%s", e.Command, e.Code, e.Stderr, e.Stdout)
}

// Run runs a command and returns its standard output. A code other than 0 is an
// *ExitError. The command is killed when ctx ends.
func Run(ctx context.Context, name string, args ...string) ([]byte, error) {
	return run(exec.CommandContext(ctx, name, args...))
}

func run(c *exec.Cmd) ([]byte, error) {
	var out, errs bytes.Buffer
	c.Stdout, c.Stderr = &out, &errs
	// A child of the command that outlives it must not delay us by its copy of the pipe.
	c.WaitDelay = 5 * time.Second
	err := c.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return out.Bytes(), &ExitError{strings.Join(c.Args, " "), exit.ExitCode(), out.String(), errs.String()}
	}
	if errors.Is(err, exec.ErrWaitDelay) {
		err = nil
	}
	if err != nil {
		return out.Bytes(), fmt.Errorf("%s: %w\n%s", strings.Join(c.Args, " "), err, &errs)
	}
	return out.Bytes(), nil
}

// Tool finds a program in the path and where administrators' programs are.
func Tool(name string) (string, error) {
	if path, err := exec.LookPath(name); err == nil {
		return path, nil
	}
	path, err := exec.LookPath("/usr/sbin/" + name)
	if err != nil {
		return "", fmt.Errorf("%s is not installed\n  install what tests need: tests/install.sh e2e", name)
	}
	return path, nil
}

// Up starts a cluster and returns when every volume is served by both nodes with
// all replicas in sync. The caller ends it with Clean.
func Up(ctx context.Context, o Options) (*Cluster, error) {
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return nil, err
	}
	if o.Sample != "" {
		if err := unpack(ctx, o.Sample, o.Dir); err != nil {
			return nil, fmt.Errorf("%s: %w", o.Sample, err)
		}
		o.BasePort = samplePort
	}
	if o.BasePort == 0 {
		base, err := freePorts()
		if err != nil {
			return nil, err
		}
		o.BasePort = base
	}
	c := &Cluster{Options: o}
	args := []string{"up", "--detach", "--base-port", strconv.Itoa(o.BasePort)}
	if o.DataNodes != 0 {
		args = append(args, "--nodes", strconv.Itoa(o.DataNodes))
	}
	if o.DeviceSize != "" {
		args = append(args, "--device-size", o.DeviceSize)
	}
	for _, v := range o.Volumes {
		args = append(args, "--volume", v)
	}
	if o.DebugPort != 0 {
		args = append(args, "--debug-base-port", strconv.Itoa(o.DebugPort))
	}
	for member, home := range o.Homes {
		if err := errors.Join(os.MkdirAll(home, 0o700), os.Symlink(home, filepath.Join(o.Dir, member))); err != nil {
			return nil, err
		}
	}
	// The demo takes the disk that it finds.
	for i, device := range o.Devices {
		dir := filepath.Join(o.Dir, string(rune('a'+i)))
		err := os.MkdirAll(dir, 0o700)
		if err == nil {
			err = os.Symlink(device, filepath.Join(dir, "disk0.img"))
		}
		if err != nil {
			return nil, err
		}
	}
	if _, err := c.Demo(ctx, args...); err != nil {
		return nil, errors.Join(err, c.Clean())
	}
	return c, nil
}

// portSpan is how many ports from its base a demo uses.
const portSpan = 320

// searches counts the calls of freePorts: a cluster binds its ports some time after they were found free.
var searches atomic.Int64

// freePorts finds a base port whose ports are all free. Each process and each call begins at another place, so that
// clusters that start side by side get different ones.
func freePorts() (int, error) {
	const first, last = 15000, 32000
	const places = (last - first) / portSpan
	start := os.Getpid() + int(searches.Add(1))
	for i := range places {
		base := first + (start+i)%places*portSpan
		free := true
		for _, offset := range []int{0, 1, 2, 3, 100, 101, 102, 103, 200, 201, 202, 203, 300, 301, 302, 303} {
			l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", base+offset))
			if err != nil {
				free = false
				break
			}
			l.Close()
		}
		if free {
			return base, nil
		}
	}
	return 0, fmt.Errorf("no free ports from %d to %d", first, last)
}

// Demo runs "twinsan demo ARGS" on this cluster and reads demo.json again.
func (c *Cluster) Demo(ctx context.Context, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, c.Binary, append(append([]string{"demo"}, args...), "--dir", c.Dir)...)
	cmd.Env = append(os.Environ(), c.Env...)
	out, err := run(cmd)
	if readErr := c.reload(); readErr != nil && err == nil && !errors.Is(readErr, fs.ErrNotExist) {
		err = readErr
	}
	return out, err
}

func (c *Cluster) reload() error {
	f, err := c.Read()
	if err == nil {
		c.File = f
	}
	return err
}

// Read returns what demo.json says now. It does not change the cluster, so any goroutine may call it.
func (c *Cluster) Read() (f File, err error) {
	text, err := os.ReadFile(filepath.Join(c.Dir, "demo.json"))
	if err != nil {
		return f, err
	}
	if err := json.Unmarshal(text, &f); err != nil {
		return f, fmt.Errorf("demo.json: %w", err)
	}
	return f, nil
}

// Reload reads demo.json again.
func (c *Cluster) Reload() error { return c.reload() }

// CLI runs an administrator's command against the first node that runs.
func (c *Cluster) CLI(ctx context.Context, args ...string) ([]byte, error) {
	api := c.Nodes[0].API
	for _, n := range c.Nodes {
		if n.PID != 0 {
			api = n.API
			break
		}
	}
	return Run(ctx, c.Binary, append([]string{"--api", api}, args...)...)
}

// JSON runs an administrator's command with -o json into v.
func (c *Cluster) JSON(ctx context.Context, v any, args ...string) error {
	out, err := c.CLI(ctx, append(args, "-o", "json")...)
	if err != nil {
		// A degraded cluster answers with an exit code of its own.
		var exit *ExitError
		if !errors.As(err, &exit) || exit.Code != ExitDegraded {
			return err
		}
	}
	if err := json.Unmarshal(out, v); err != nil {
		return fmt.Errorf("twinsan %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}

// The exit codes of the command line.
const (
	ExitFailed   = 1
	ExitUsage    = 2
	ExitDegraded = 3
	ExitRefused  = 4
)

// Node returns the node of that name.
func (f *File) Node(name string) *FileNode {
	i := slices.IndexFunc(f.Nodes, func(n FileNode) bool { return n.Name == name })
	return &f.Nodes[i]
}

// URL is the address of a volume through a node, as libiscsi takes it.
func (c *Cluster) URL(node string, lun int) string {
	if lun > 255 {
		lun |= 0x4000 // flat space addressing
	}
	return fmt.Sprintf("iscsi://%s/%s/%d", c.Node(node).Portal, c.Target, lun)
}

// Repeat is the command line that makes a cluster like this one.
func (c *Cluster) Repeat() string {
	b := fmt.Sprintf("twinsan demo up --detach --base-port %d", c.BasePort)
	if c.DataNodes != 0 {
		b += fmt.Sprintf(" --nodes %d", c.DataNodes)
	}
	if c.DeviceSize != "" {
		b += " --device-size " + c.DeviceSize
	}
	for _, v := range c.Options.Volumes {
		b += " --volume " + v
	}
	return b
}

// Clean kills all processes of the cluster and removes its files.
func (c *Cluster) Clean() error {
	if _, err := os.Stat(filepath.Join(c.Dir, "demo.json")); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	_, err := Run(ctx, c.Binary, "demo", "clean", "--dir", c.Dir)
	return err
}

// Logs returns the end of every node's log.
func (c *Cluster) Logs(lines int) string {
	var b strings.Builder
	dirs := []string{c.Witness.Dir}
	for _, n := range c.Nodes {
		dirs = append(dirs, n.Dir)
	}
	slices.Sort(dirs)
	for _, dir := range dirs {
		text, err := os.ReadFile(filepath.Join(dir, "node.log"))
		if dir == "" || err != nil {
			continue
		}
		all := strings.Split(strings.TrimRight(string(text), "\n"), "\n")
		fmt.Fprintf(&b, "--- %s/node.log, last %d of %d lines\n%s\n", dir, min(lines, len(all)), len(all),
			strings.Join(all[max(0, len(all)-lines):], "\n"))
	}
	return b.String()
}

// Panics returns the lines of the nodes' logs that no test may cause.
func (c *Cluster) Panics() []string {
	var found []string
	for _, n := range c.Nodes {
		found = append(found, grepLog(filepath.Join(n.Dir, "node.log"))...)
	}
	return append(found, grepLog(filepath.Join(c.Witness.Dir, "node.log"))...)
}

func grepLog(path string) []string {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil
	}
	var found []string
	for line := range strings.Lines(string(text)) {
		for _, bad := range []string{"panic:", "fatal error:", "goroutine stack exceeds", "WARNING: DATA RACE",
			"runtime error:"} {
			if strings.Contains(line, bad) {
				found = append(found, path+": "+strings.TrimSpace(line))
			}
		}
	}
	return found
}
