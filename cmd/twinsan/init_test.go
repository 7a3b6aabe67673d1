package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/doctor"
	"github.com/twinsan/twinsan/server/config"
)

// newNode is the command line of a node whose files lie in dir; more flags win.
func newNode(dir string, command []string, more ...string) []string {
	return append(append(command, "--config", filepath.Join(dir, "twinsan.toml"), "--name", "b", "--data-dir",
		filepath.Join(dir, "data"), "--socket", filepath.Join(dir, "s"),
		"--sync", "127.0.0.1", "--iscsi", "127.0.0.1", "--devices", filepath.Join(dir, "disk"), "--device-size", "64M"),
		more...)
}

// A failed command is typed again, corrected: nothing of the first attempt is in the way.
func TestSetUpCorrected(t *testing.T) {
	for _, test := range []struct {
		name    string
		command []string
		wrong   []string
		code    int
		want    string
	}{
		{"init with another address", []string{"init", "lab"}, []string{"--sync", "192.0.2.1"}, exitUsage,
			"192.0.2.1 is no address of this machine; it has "},
		{"init with another disk", []string{"init", "lab"}, []string{"--devices", "/nonexistent/disk", "--device-size",
			"0"}, exitFailed, "no such file"},
		{"init with another cache", []string{"init", "lab"}, []string{"--l2", "/nonexistent/flash"}, exitFailed,
			"no such file"},
		{"join with another address", []string{"join", "127.0.0.1:1", "--token", "tw1-x"},
			[]string{"--iscsi", "192.0.2.1"}, exitUsage, "--iscsi: 192.0.2.1 is no address"},
		{"join with another token", []string{"join", "127.0.0.1:1", "--token", "tw1-x"}, nil, exitFailed, "token"},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir, c := t.TempDir(), newCLI(t)
			_, errs, code := c.run(t.Context(), newNode(dir, test.command, test.wrong...)...)
			if code != test.code || !strings.Contains(errs, test.want) {
				t.Errorf("exit %d, %s", code, errs)
			}
			if _, err := os.Stat(filepath.Join(dir, "twinsan.toml")); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("the node's file is there: %v", err)
			}
			if _, errs, code := c.run(t.Context(), newNode(dir, []string{"init", "lab"}, "--l2",
				filepath.Join(dir, "flash"), "--l2-size", "16M")...); code != exitDone {
				t.Errorf("the right command: exit %d, %s", code, errs)
			}
			file, err := config.Load(filepath.Join(dir, "twinsan.toml"))
			if err != nil || file.Store.L2 != filepath.Join(dir, "flash") || file.Store.L2Size != 16<<20 {
				t.Errorf("%+v, %v", file, err)
			}
		})
	}
}

// A file that is there is replaced only when nobody has touched it and no node was made of it.
func TestNodeFileThatIsThere(t *testing.T) {
	dir, c := t.TempDir(), newCLI(t)
	path := filepath.Join(dir, "twinsan.toml")
	left := config.Default()
	left.Name, left.DataDir, left.Sync.Address = "typo", dir, "192.0.2.1:7400"
	text, err := left.TOML()
	if err == nil {
		left, err = config.Parse(path, text)
	}
	if err != nil {
		t.Fatal(err)
	}
	if text, err = left.TOML(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, append([]byte("# mine\n"), text...), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, errs, code := c.run(t.Context(), newNode(dir, []string{"init", "lab"})...); code != exitUsage ||
		!strings.Contains(errs, "exists: leave out --name") {
		t.Errorf("a file with a comment: exit %d, %s", code, errs)
	}
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, errs, code := c.run(t.Context(), newNode(dir, []string{"init", "lab"})...); code != exitDone {
		t.Errorf("a file that an attempt left: exit %d, %s", code, errs)
	}
	if _, errs, code := c.run(t.Context(), newNode(dir, []string{"init", "lab"}, "--metrics",
		"127.0.0.1")...); code != exitUsage {
		t.Errorf("the file of a node: exit %d, %s", code, errs)
	}
	// Its node is there, the file is not: as after a crash between the two.
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if out, errs, code := c.run(t.Context(), newNode(dir, []string{"init", "lab"})...); code != exitDone ||
		!strings.Contains(errs, "wrote "+path) {
		t.Errorf("repeated: exit %d, %s%s", code, out, errs)
	}
}

// RAM for metadata is chosen once. A repeated command does not contradict the file when it would choose otherwise.
func TestInitChoosesRAM(t *testing.T) {
	dir, c := t.TempDir(), newCLI(t)
	for _, step := range []struct {
		flags []string
		code  int
		says  string
	}{
		{[]string{"--metadata-ram", "1M"}, exitUsage, "store.metadata-ram"},
		{[]string{"--metadata-ram", "3G"}, exitDone, "up to 3 GiB of RAM for metadata"},
		{nil, exitRefused, "is node b of cluster lab already"},
		{[]string{"--metadata-ram", "2G"}, exitUsage, "exists"},
	} {
		_, errs, code := c.run(t.Context(), newNode(dir, []string{"init", "lab"}, step.flags...)...)
		if code != step.code || !strings.Contains(errs, step.says) {
			t.Errorf("%q: exit %d, %s", step.flags, code, errs)
		}
	}
	if file, err := config.Load(filepath.Join(dir, "twinsan.toml")); err != nil || file.Store.MetadataRAM != 3<<30 {
		t.Errorf("%+v, %v", file, err)
	}

	flags := nodeFlags{name: "b", sync: "127.0.0.1", portals: []string{"127.0.0.1"},
		devices: []string{filepath.Join(dir, "large")}, deviceSize: 40 << 30}
	file, err := flags.made("", false)
	if err != nil {
		t.Fatal(err)
	}
	if want := (&doctor.Machine{Config: file}).MetadataRAM(); file.Store.MetadataRAM != want {
		t.Errorf("%s for a disk of 40 GiB, want %s", file.Store.MetadataRAM, want)
	}
}

func TestInitSaysWhatIsMissing(t *testing.T) {
	c := newCLI(t)
	file := filepath.Join(t.TempDir(), "t.toml")
	for _, test := range []struct{ flags, want string }{
		{"--sync 127.0.0.1 --capacity-devices /d", "twinsan: --iscsi IP is missing (or write"},
		{"--sync 127.0.0.1", "twinsan: --devices DISK,... and --iscsi IP are missing (or write"},
		{"--iscsi 127.0.0.1 --devices /d", "twinsan: --sync IP is missing (or write"},
	} {
		_, errs, code := c.run(t.Context(), append([]string{"init", "lab", "--config", file},
			strings.Fields(test.flags)...)...)
		if code != exitUsage || !strings.HasPrefix(errs, test.want) {
			t.Errorf("%s: exit %d, %s", test.flags, code, errs)
		}
	}
}
