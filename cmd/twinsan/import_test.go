package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/api"
	"github.com/twinsan/twinsan/image"
	"github.com/twinsan/twinsan/server"
	"github.com/twinsan/twinsan/tests/lab"
)

// exports is a cluster with volume csv1, two snapshots of it with some content, and a folder for files.
func exports(t *testing.T) (c *cli, old, now []byte, file func(string) string) {
	c = newCLI(t)
	b := c.backend
	v := &b.State.Volumes[0]
	v.Size = 16 << 20
	old = make([]byte, v.Size)
	lab.Fill(rand.New(rand.NewPCG(1, 1)), old[:5<<20])
	copy(old[9<<20:], old[:1<<20])
	now = bytes.Clone(old)
	copy(now[1<<20:], "changed since")
	clear(now[9<<20 : 10<<20])
	for name, content := range map[string][]byte{"old": old, "now": now} {
		b.SnapshotList = append(b.SnapshotList, server.Snapshot{Name: name, Volume: v.Name, Size: v.Size})
		b.Content[v.Name+"@"+name] = content
	}
	dir := t.TempDir()
	return c, old, now, func(name string) string { return filepath.Join(dir, name) }
}

func (c *cli) must(t *testing.T, code int, args ...string) string {
	t.Helper()
	out, errs, got := c.run(t.Context(), args...)
	if got != code {
		t.Fatalf("twinsan %s: exit %d\n%s", strings.Join(args, " "), got, errs)
	}
	return out + errs
}

// An import restores what an export has saved, whole and from differences.
func TestExportImport(t *testing.T) {
	c, old, now, file := exports(t)
	name := c.backend.State.Volumes[0].Name
	c.must(t, exitDone, "volume", "export", name+"@old", file("old.tws"))
	c.must(t, exitDone, "volume", "export", name+"@now", "--since", "old", file("now.tws"))
	c.must(t, exitDone, "volume", "export", name+"@now", file("now.qcow2"))
	c.must(t, exitDone, "volume", "export", name+"@now", file("now.img"))
	small, err := os.Stat(file("now.tws"))
	if err != nil || small.Size() > 100<<10 {
		t.Errorf("the differences take %d bytes, %v", small.Size(), err)
	}
	for volume, c2 := range map[string]struct {
		files []string
		want  []byte
	}{
		"whole": {[]string{"old.tws"}, old}, "chain": {[]string{"old.tws", "now.tws"}, now},
		"qcow2": {[]string{"now.qcow2"}, now}, "raw": {[]string{"now.img"}, now},
	} {
		args := []string{"volume", "import", volume}
		for _, f := range c2.files {
			args = append(args, file(f))
		}
		c.must(t, exitDone, args...)
		got := c.backend.Content[volume]
		got = append(got, make([]byte, len(c2.want)-len(got))...)
		if !bytes.Equal(got, c2.want) {
			t.Errorf("%s: another content", volume)
		}
	}
	if raw, _, code := c.run(t.Context(), "volume", "export", name+"@now", "--format", "raw"); code != exitDone ||
		raw != string(now) {
		t.Errorf("exit %d, %d bytes", code, len(raw))
	}
	tws, _, _ := c.run(t.Context(), "volume", "export", name+"@old")
	c.stdin = tws
	c.must(t, exitDone, "volume", "import", "piped")
	if !bytes.HasPrefix(old, c.backend.Content["piped"]) {
		t.Error("from a pipe came another content")
	}
}

// A volume may have grown between two exports. --continue writes several files again, and only the same ones.
func TestImportChain(t *testing.T) {
	c, _, now, file := exports(t)
	b := c.backend
	v := &b.State.Volumes[0]
	name := v.Name
	c.must(t, exitDone, "volume", "export", name+"@now", file("now.tws"))
	v.Size += 4 << 20
	b.SnapshotList = append(b.SnapshotList, server.Snapshot{Name: "grown", Volume: name, Size: v.Size})
	grown := append(bytes.Clone(now), bytes.Repeat([]byte("new room"), 512<<10)...)
	b.Content[name+"@grown"] = grown
	c.must(t, exitDone, "volume", "export", name+"@grown", "--since", "now", file("grown.tws"))
	c.must(t, exitDone, "volume", "import", "chain", file("now.tws"), file("grown.tws"))
	made := b.State.Volumes[len(b.State.Volumes)-1]
	if made.Size != uint64(len(grown)) || !bytes.Equal(b.Content["chain"], grown) {
		t.Errorf("%d bytes instead of %d, or another content", made.Size, len(grown))
	}
	text := c.must(t, exitRefused, "volume", "import", "chain", "--continue", file("now.tws"), file("grown.tws"))
	if made.Filling != "" || !strings.Contains(text, "filled with") || strings.Contains(text, "delete it") {
		t.Errorf("filled with %q: %s", made.Filling, text)
	}

	whole, err := os.ReadFile(file("grown.tws"))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file("cut.tws"), whole[:len(whole)*2/3], 0o600); err != nil {
		t.Fatal(err)
	}
	text = c.must(t, exitFailed, "volume", "import", "cut", file("now.tws"), file("cut.tws"))
	if list := c.must(t, exitDone, "volume", "list"); !strings.Contains(text, "go on with --continue") ||
		!strings.Contains(list, "online, incomplete") {
		t.Error(text, list)
	}
	if text := c.must(t, exitFailed, "volume", "import", "cut", file("now.tws")); !strings.Contains(text, "with --continue") {
		t.Errorf("the next attempt does not say how to go on: %s", text)
	}
	for _, files := range [][]string{{"now.tws"}, {"grown.tws"}, {"now.tws", "now.tws"}} {
		args := []string{"volume", "import", "cut", "--continue"}
		for _, f := range files {
			args = append(args, file(f))
		}
		if _, text, code := c.run(t.Context(), args...); code == exitDone || strings.Contains(text, "delete it") {
			t.Errorf("it goes on with %v: %s", files, text)
		}
	}
	b.Calls = nil
	c.must(t, exitDone, "volume", "import", "cut", "--continue", file("now.tws"), file("grown.tws"))
	if calls := strings.Join(b.Calls, "\n"); strings.Contains(calls, "WriteVolume cut true") ||
		!bytes.Equal(b.Content["cut"], grown) {
		t.Errorf("another content, or it did not begin anew: %s", calls)
	}
}

// An interrupted export goes on where it was; no file is replaced unasked.
func TestExportGoesOn(t *testing.T) {
	c, _, _, file := exports(t)
	name := c.backend.State.Volumes[0].Name
	c.must(t, exitDone, "volume", "export", name+"@old", file("whole.tws"))
	whole, err := os.ReadFile(file("whole.tws"))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file("part.tws"), whole[:len(whole)/2], 0o600); err != nil {
		t.Fatal(err)
	}
	if text := c.must(t, exitRefused, "volume", "export", name+"@now", file("part.tws")); !strings.Contains(text, "interrupted export of") {
		t.Error(text)
	}
	c.backend.Calls = nil
	c.must(t, exitDone, "volume", "export", name+"@old", file("part.tws"))
	if calls := strings.Join(c.backend.Calls, "\n"); strings.Contains(calls, "Offset:0 ") {
		t.Errorf("it began anew: %s", calls)
	}
	c.must(t, exitDone, "volume", "import", "again", file("part.tws"))
	if !bytes.Equal(c.backend.Content["again"], c.backend.Content[name+"@old"][:len(c.backend.Content["again"])]) {
		t.Error("another content")
	}
	for _, f := range []string{"part.tws", "whole.tws"} {
		c.must(t, exitRefused, "volume", "export", name+"@old", file(f))
	}
	if err := os.WriteFile(file("letter.txt"), []byte("dear friend"), 0o600); err != nil {
		t.Fatal(err)
	}
	c.must(t, exitRefused, "volume", "export", name+"@old", file("letter.txt"))
	c.must(t, exitRefused, "volume", "export", name+"@old", "--format", "raw", file("letter.txt"))
	if b, err := os.ReadFile(file("letter.txt")); err != nil || string(b) != "dear friend" {
		t.Errorf("%q, %v", b, err)
	}
	c.must(t, exitDone, "volume", "export", name+"@old", "--force", file("letter.txt"))
}

// An export leaves an existing file alone until content arrives that continues it.
func TestExportKeepsFile(t *testing.T) {
	c, _, _, file := exports(t)
	name := c.backend.State.Volumes[0].Name
	c.must(t, exitDone, "volume", "export", name+"@old", file("old.tws"))
	b, err := os.ReadFile(file("old.tws"))
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)/2]++ // a disk has lost a bit
	for _, x := range [][]string{{name + "@now"}, {name}, {name + "@none", "--force"},
		{name + "@none", "--force", "--format", "raw"}, {name + "@none", "--force", "--format", "qcow2"}} {
		if err := os.WriteFile(file("old.tws"), b, 0o600); err != nil {
			t.Fatal(err)
		}
		_, text, code := c.run(t.Context(), append([]string{"volume", "export", x[0], file("old.tws")}, x[1:]...)...)
		got, err := os.ReadFile(file("old.tws"))
		if code == exitDone || err != nil || !bytes.Equal(got, b) || strings.Contains(text, "to go on") {
			t.Errorf("%v: exit %d, %d bytes of %d stay, %v\n%s", x, code, len(got), len(b), err, text)
		}
	}
	if _, _, code := c.run(t.Context(), "volume", "export", name+"@none", file("none.tws")); code == exitDone {
		t.Error("there is no such snapshot")
	}
	if _, err := os.Stat(file("none.tws")); err == nil {
		t.Error("an empty file stays")
	}
	c.must(t, exitDone, "volume", "export", name+"@old", file("old.tws")) // goes on before the damage
	c.must(t, exitDone, "volume", "import", "mended", file("old.tws"))
}

// A file that cannot be imported makes no volume, or says that it is incomplete.
func TestImportRefuses(t *testing.T) {
	c, _, _, file := exports(t)
	name := c.backend.State.Volumes[0].Name
	c.must(t, exitDone, "volume", "export", name+"@old", file("old.tws"))
	c.must(t, exitDone, "volume", "export", name+"@now", "--since", "old", file("now.tws"))
	whole, err := os.ReadFile(file("old.tws"))
	if err != nil {
		t.Fatal(err)
	}
	for f, b := range map[string][]byte{"cut.tws": whole[:len(whole)/2], "letter.txt": []byte("dear friend")} {
		if err := os.WriteFile(file(f), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, x := range []struct {
		files []string
		want  string
		made  bool
	}{
		{[]string{"now.tws"}, "only the differences", false},
		{[]string{"old.tws", "old.tws"}, "not differences", true},
		{[]string{"old.tws", "none"}, "no such file", false},
		{[]string{"cut.tws"}, "incomplete: go on with --continue", true},
		{[]string{"letter.txt"}, "sectors", false},
		{[]string{"none"}, "no such file", false},
	} {
		args := []string{"volume", "import", "new"}
		for _, f := range x.files {
			args = append(args, file(f))
		}
		before := len(c.backend.State.Volumes)
		_, text, code := c.run(t.Context(), args...)
		if code == exitDone || !strings.Contains(text, x.want) || (len(c.backend.State.Volumes) > before) != x.made {
			t.Errorf("%v: exit %d, %d volumes\n%s", x.files, code, len(c.backend.State.Volumes)-before, text)
		}
		c.backend.State.Volumes = c.backend.State.Volumes[:before]
	}
	c.stdin = "dear friend"
	for _, format := range []string{"", "tws", "raw"} {
		text := c.must(t, exitUsage, "volume", "import", "new", "--format", format)
		if !strings.Contains(text, "from a pipe only") {
			t.Error(text)
		}
	}
	if _, err := image.Open(t.Context(), file("old.tws"), ""); err == nil {
		t.Error("an export is taken for a raw image")
	}
}

// breaking ends the first read of a snapshot after 2 MiB. Later reads get the snapshot named in its field then.
type breaking struct {
	api.Backend
	then  string
	calls atomic.Int32
}

func (b *breaking) ReadSnapshot(ctx context.Context, spec server.ChangesSpec, head func(*server.ContentHead) error,
	send func(server.ContentPart) error) error {
	first := b.calls.Add(1) == 1
	if !first {
		spec.To = b.then
	}
	return b.Backend.ReadSnapshot(ctx, spec, head, func(p server.ContentPart) error {
		if first && p.Offset >= 2<<20 {
			return server.ErrNotReady
		}
		return send(p)
	})
}

// An image goes on after a break, but not with a snapshot that has got the name of the first one meanwhile.
func TestExportOfReplacedSnapshot(t *testing.T) {
	c, old, _, file := exports(t)
	c.address = serveBackend(t, &breaking{Backend: c.backend, then: "old"})
	c.must(t, exitDone, "volume", "export", "csv1@old", file("same.raw"), "--format", "raw")
	if got, err := os.ReadFile(file("same.raw")); err != nil || !bytes.Equal(got, old) {
		t.Errorf("the image differs after a break: %v", err)
	}
	c.address = serveBackend(t, &breaking{Backend: c.backend, then: "now"})
	said := c.must(t, exitRefused, "volume", "export", "csv1@old", file("mixed.raw"), "--format", "raw")
	if _, err := os.Stat(file("mixed.raw")); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(said, "was replaced") {
		t.Errorf("the image of two snapshots: %v; %s", err, said)
	}
}

// begunAnew ends the first write after its first part. Meanwhile the volume is deleted, and made again for the same file.
type begunAnew struct {
	api.Backend
	calls atomic.Int32
}

func (b *begunAnew) WriteVolume(ctx context.Context, spec server.FillSpec, next func() (server.ContentPart, error),
	done func(uint64) error) error {
	if b.calls.Add(1) > 1 {
		return b.Backend.WriteVolume(ctx, spec, next, done)
	}
	if err := errors.Join(done(0), done(1<<20)); err != nil {
		return err
	}
	old, _, err := b.DeleteVolume(ctx, server.Deletion{Name: spec.Volume})
	if err == nil {
		_, err = b.CreateVolume(ctx, server.VolumeSpec{Name: old.Name, Size: old.Size, Filling: spec.Filling})
	}
	return cmp.Or(err, server.ErrNotReady)
}

// After a break an import does not go on in another volume of the same name, which lacks the first parts.
func TestImportIntoReplacedVolume(t *testing.T) {
	c, old, _, file := exports(t)
	if err := os.WriteFile(file("disk.raw"), old, 0o600); err != nil {
		t.Fatal(err)
	}
	c.address = serveBackend(t, &begunAnew{Backend: c.backend})
	_, errs, code := c.run(t.Context(), "volume", "import", "web", file("disk.raw"))
	if code == exitDone || !strings.Contains(errs, "not found") || len(c.backend.Content["web"]) > 0 {
		t.Errorf("exit %d, %d bytes in the other volume: %s", code, len(c.backend.Content["web"]), errs)
	}
}
