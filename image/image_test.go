package image

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// disk makes the content of a disk: some ranges of text and noise, and nothing between them.
func disk(seed uint64, size int) []byte {
	random := rand.New(rand.NewPCG(seed, 0))
	b := make([]byte, size)
	for range 12 {
		at := random.IntN(size/sector) * sector
		part := b[at:min(size, at+sector*random.IntN(1000))]
		noise := random.IntN(2) == 0
		for i := range part {
			part[i] = "a sparse disk. "[i%15]
			if noise {
				part[i] = byte(random.Uint32())
			}
		}
	}
	return b
}

// content reads an image from an offset on, and checks the order and that no run of zeros is read for nothing.
func content(t *testing.T, path string, from uint64) []byte {
	t.Helper()
	image, err := Open(context.Background(), path, "")
	if err != nil {
		t.Fatal(err)
	}
	defer image.Close()
	out, end := make([]byte, image.Size()), from
	err = image.Each(context.Background(), from, func(offset uint64, data []byte) error {
		if offset < end || len(data) == 0 || step < len(data) {
			t.Fatalf("range %d+%d behind %d", offset, len(data), end)
		}
		if len(data) >= unit && bytes.Equal(data[:unit], nothing[:]) {
			t.Fatalf("zeros at %d", offset)
		}
		end = offset + uint64(len(data))
		copy(out[offset:], data)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func save(t *testing.T, name string, b []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func qemuImg(t *testing.T, args ...string) {
	t.Helper()
	if _, err := exec.LookPath("qemu-img"); err != nil {
		t.Skip("needs qemu-img (Debian: qemu-utils)")
	}
	if out, err := exec.Command("qemu-img", args...).CombinedOutput(); err != nil {
		t.Fatalf("qemu-img %v: %v\n%s", args, err, out)
	}
}

// Each format gives the same content, from any offset on.
func TestFormats(t *testing.T) {
	want := disk(1, 20<<20)
	path := save(t, "disk.img", want)
	check := func(t *testing.T, path string) {
		for _, from := range []uint64{0, 10<<20 + 512} {
			if got := content(t, path, from); !bytes.Equal(got[from:], want[from:]) {
				t.Errorf("another content from %d on", from)
			}
		}
	}
	t.Run("raw", func(t *testing.T) { check(t, path) })
	for _, options := range []string{
		"qcow2", "qcow2 -o compat=0.10", "qcow2 -c", "qcow2 -c -o compression_type=zstd", "qcow2 -o cluster_size=512",
		"qcow2 -o cluster_size=2M", "vmdk", "vmdk -o subformat=streamOptimized",
		"vmdk -o subformat=monolithicFlat", "vhdx", "vpc", "vpc -o subformat=fixed",
	} {
		t.Run(options, func(t *testing.T) {
			to := filepath.Join(t.TempDir(), "image")
			qemuImg(t, append(append([]string{"convert", "-f", "raw", "-O"}, strings.Fields(options)...), path, to)...)
			if strings.HasPrefix(options, "vpc") {
				got := content(t, to, 0) // this format rounds sizes up
				if len(got) < len(want) || !bytes.Equal(got[:len(want)], want) {
					t.Error("another content")
				}
				return
			}
			check(t, to)
		})
	}
}

// A cluster that a guest has zeroed keeps its old bytes in the file, and reads as zeros.
func TestQcow2ZeroedCluster(t *testing.T) {
	want := bytes.Repeat([]byte{1}, 128<<10)
	path := filepath.Join(t.TempDir(), "image")
	qemuImg(t, "convert", "-f", "raw", "-O", "qcow2", save(t, "disk.img", want), path)
	if out, err := exec.Command("qemu-io", "-c", "write -z 0 64k", path).CombinedOutput(); err != nil {
		t.Fatalf("qemu-io: %v\n%s", err, out)
	}
	if clear(want[:64<<10]); !bytes.Equal(content(t, path, 0), want) {
		t.Error("another content")
	}
}

// The images that we write are whole for QEMU and for ourselves.
func TestQcow2Writer(t *testing.T) {
	for _, size := range []int64{sector, outCluster, 40<<20 + sector, 1200 << 20} {
		raw := save(t, "raw", disk(2, int(min(size, 5<<20))))
		source, err := os.OpenFile(raw, os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer source.Close()
		if _, err := source.WriteAt([]byte("the last sector"), size-sector); err != nil {
			t.Fatal(err)
		}
		if err := source.Truncate(size); err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(t.TempDir(), "image.qcow2")
		f, err := os.Create(path)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		q, err := NewQcow2(f, uint64(size))
		if err != nil {
			t.Fatal(err)
		}
		written := each(t, raw, q.Data)
		if q.Data(0, make([]byte, sector)) == nil {
			t.Error("an offset that does not rise was taken")
		}
		if err := q.Close(); err != nil || q.Close() == nil {
			t.Fatal(err)
		}
		read := each(t, path, func(offset uint64, data []byte) error {
			want := make([]byte, len(data))
			if _, err := source.ReadAt(want, int64(offset)); err != nil || !bytes.Equal(data, want) {
				t.Errorf("%d bytes: another content at %d, %v", size, offset, err)
			}
			return nil
		})
		if info, err := f.Stat(); err != nil || read != written || 8<<20 < info.Size() {
			t.Errorf("%d bytes: %d written, %d read, a file of %d, %v", size, written, read, info.Size(), err)
		}
		qemuImg(t, "check", "-f", "qcow2", path)
		qemuImg(t, "compare", "-f", "qcow2", "-F", "raw", path, raw)
	}
}

// each reads an image and counts its bytes.
func each(t *testing.T, path string, f func(uint64, []byte) error) (sum int) {
	t.Helper()
	image, err := Open(context.Background(), path, "")
	if err != nil {
		t.Fatal(err)
	}
	defer image.Close()
	err = image.Each(context.Background(), 0, func(offset uint64, data []byte) error {
		sum += len(data)
		return f(offset, data)
	})
	if err != nil {
		t.Fatal(err)
	}
	return sum
}

// An image that cannot be read whole is refused with a next step.
func TestRefusals(t *testing.T) {
	small := save(t, "disk.img", disk(4, 1<<20))
	made := func(args ...string) string {
		path := filepath.Join(t.TempDir(), "image")
		qemuImg(t, append([]string{"convert", "-f", "raw", "-O", "qcow2"}, append(args, small, path)...)...)
		return path
	}
	edited := func(edit func([]byte) []byte) string {
		b, err := os.ReadFile(made())
		if err != nil {
			t.Fatal(err)
		}
		return save(t, "image", edit(b))
	}
	child := filepath.Join(t.TempDir(), "child")
	qemuImg(t, "create", "-q", "-f", "qcow2", "-F", "raw", "-b", small, child)
	base, changes := filepath.Join(t.TempDir(), "base.vmdk"), filepath.Join(t.TempDir(), "changes.vmdk")
	qemuImg(t, "convert", "-f", "raw", "-O", "vmdk", small, base)
	qemuImg(t, "create", "-q", "-f", "vmdk", "-F", "vmdk", "-b", base, changes)
	vmdkChild := save(t, "far.vmdk", []byte("# Disk DescriptorFile\nversion=1\nCID=fffffffe\nparentCID=ffffffff\n"+
		"createType=\"monolithicFlat\"\nRW 2048 FLAT \""+small+"\" 0\n"))
	// The same in a file with data: its header says that the description begins at sector 200.
	text, err := os.ReadFile(vmdkChild)
	if err != nil {
		t.Fatal(err)
	}
	b := make([]byte, 256<<10)
	copy(b, "KDMV\x01")
	b[28] = 200
	copy(b[200*sector:], bytes.Replace(text, []byte("RW 2048"), []byte("RW +2048"), 1))
	inside := save(t, "inside.vmdk", b)
	for name, c := range map[string]struct{ path, want string }{
		"backing file":     {child, "backing file"},
		"corrupt":          {edited(func(b []byte) []byte { b[79] |= featureCorrupt; return b }), "qemu-img check"},
		"unknown feature":  {edited(func(b []byte) []byte { b[79] |= 16; return b }), "features"},
		"cut":              {edited(func(b []byte) []byte { return b[:300000] }), "incomplete"},
		"clusters":         {edited(func(b []byte) []byte { b[23] = 60; return b }), "damaged"},
		"table":            {edited(func(b []byte) []byte { b[43] = 1; return b }), "incomplete"},
		"version":          {edited(func(b []byte) []byte { b[7] = 4; return b }), "version 4"},
		"encrypted":        {edited(func(b []byte) []byte { b[35] = 2; return b }), "encrypted"},
		"data file":        {edited(func(b []byte) []byte { b[79] |= featureExternal; return b }), "another file"},
		"compression":      {edited(func(b []byte) []byte { b[79] |= featureZstd; return b }), "unknown way"},
		"short table":      {edited(func(b []byte) []byte { b[39] = 0; return b }), "0 entries"},
		"cut in the data":  {edited(func(b []byte) []byte { return b[:len(b)-100_000] }), "behind the end"},
		"VMDK of changes":  {changes, "only the changes"},
		"not sectors":      {save(t, "x", make([]byte, 1000)), "sectors"},
		"empty":            {save(t, "x", nil), "empty"},
		"archive":          {save(t, "x", append(append(make([]byte, 257), "ustar"...), make([]byte, 250)...)), "tar"},
		"gzip":             {save(t, "x", append([]byte("\x1f\x8b"), make([]byte, 510)...)), "compressed"},
		"elsewhere":        {vmdkChild, "outside of its folder"},
		"elsewhere inside": {inside, "outside of its folder"},
		"missing":          {filepath.Join(t.TempDir(), "none"), "no such file"},
	} {
		image, err := Open(context.Background(), c.path, "")
		if err == nil {
			err = image.Each(context.Background(), 0, func(uint64, []byte) error { return nil })
			image.Close()
		}
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestEachStops(t *testing.T) {
	image, err := Open(context.Background(), save(t, "disk.img", disk(5, 4<<20)), Raw)
	if err != nil {
		t.Fatal(err)
	}
	defer image.Close()
	stop := errors.New("enough")
	if err := image.Each(context.Background(), 0, func(uint64, []byte) error { return stop }); err != stop {
		t.Error(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := image.Each(ctx, 0, func(uint64, []byte) error { return nil }); err != context.Canceled {
		t.Error(err)
	}
}

// An image comes from somebody else; no header may cost more memory than the limits say, or end the program.
func FuzzQcow2(f *testing.F) {
	file, err := os.Create(filepath.Join(f.TempDir(), "image"))
	if err != nil {
		f.Fatal(err)
	}
	defer file.Close()
	q, err := NewQcow2(file, 1<<20)
	if err == nil {
		err = errors.Join(q.Data(0, []byte(strings.Repeat("x", sector))), q.Close())
	}
	if err != nil {
		f.Fatal(err)
	}
	b, err := os.ReadFile(file.Name())
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b[:4096], uint16(0), byte(0))
	path := filepath.Join(f.TempDir(), "fuzzed")
	f.Fuzz(func(t *testing.T, begin []byte, at uint16, value byte) {
		c := append(bytes.Clone(begin), b[min(len(b), len(begin)):]...)
		c[int(at)%len(c)] = value
		if err := os.WriteFile(path, c, 0o600); err != nil {
			t.Fatal(err)
		}
		image, err := Open(context.Background(), path, Qcow2)
		if err != nil {
			return
		}
		defer image.Close()
		reads := 0
		_ = image.Each(context.Background(), 0, func(uint64, []byte) error {
			if reads++; reads > 64 {
				return errors.New("enough")
			}
			return nil
		})
	})
}
