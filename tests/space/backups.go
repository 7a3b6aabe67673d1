package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/image"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// systems are the images that backups makes: their size in GiB, and the directories whose files they hold.
const systems = "10=/usr/share,/usr/bin 20=/usr/lib/x86_64-linux-gnu,/usr/include,/usr/local 30=/usr/lib 50=/usr"

// backups measures backups of disks with real files: ext4 images made of directories, and the same after a day: some
// files are replaced by others that share most of their blocks, and a database writes 4 KiB here and there.
func backups(args []string) error {
	f := flag.NewFlagSet("backups", flag.ExitOnError)
	dir := f.String("dir", "bin/space/backups", "directory for images, a pool and backups, on the disk to measure")
	images := f.String("images", systems, "sizes of the images in GiB, and what is in each")
	stored := f.Bool("pool", true, "store them in a pool as well")
	qemu := f.Bool("qemu", true, "copy them with qemu-img as well")
	_ = f.Parse(args)
	if err := os.MkdirAll(*dir, 0o755); err != nil {
		return err
	}
	fmt.Println("| disk | files on it | stored by the pool | first backup | processor time | changed in a day " +
		"| next backup | processor time | memory |")
	fmt.Println("| ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |")
	var rates strings.Builder
	for text := range strings.FieldsSeq(*images) {
		size, trees, _ := strings.Cut(text, "=")
		gib, err := strconv.Atoi(size)
		if err != nil || trees == "" {
			return fmt.Errorf("-images %q: want GIB=DIRECTORY,DIRECTORY for each image", *images)
		}
		if err := backupRow(*dir, strings.Split(trees, ","), gib, *stored, *qemu, &rates); err != nil {
			return err
		}
	}
	fmt.Printf("\n| | time | processor time | MB/s | MB per second of processor time |\n")
	fmt.Printf("| --- | ---: | ---: | ---: | ---: |\n%s", &rates)
	return nil
}

// gather returns a directory with the files of several ones. It makes to, unless there is only one.
func gather(to string, trees []string) (string, error) {
	if len(trees) == 1 {
		return trees[0], nil
	}
	for _, tree := range trees {
		parent := filepath.Join(to, filepath.Dir(tree))
		if err := os.MkdirAll(parent, 0o755); err != nil {
			return "", err
		}
		if out, err := exec.Command("cp", "-a", tree, parent).CombinedOutput(); err != nil {
			return "", fmt.Errorf("cp: %w: %s", err, out)
		}
	}
	return to, nil
}

func backupRow(dir string, trees []string, gib int, stored, qemu bool, rates io.Writer) error {
	path, target, files := filepath.Join(dir, "image"), filepath.Join(dir, "target"), filepath.Join(dir, "files")
	defer os.RemoveAll(files)
	defer os.RemoveAll(target)
	defer os.Remove(path)
	if err := errors.Join(os.RemoveAll(files), os.RemoveAll(path), os.RemoveAll(target),
		os.Mkdir(target, 0o755)); err != nil {
		return err
	}
	tree, err := gather(files, trees)
	if err != nil {
		return err
	}
	if out, err := exec.Command("mke2fs", "-q", "-t", "ext4", "-d", tree, path, fmt.Sprint(gib, "G")).
		CombinedOutput(); err != nil {
		return fmt.Errorf("mke2fs: %w: %s", err, out)
	}
	ctx := context.Background()
	inPool := "-"
	if stored {
		bytes, err := storedBytes(ctx, filepath.Join(dir, "pool"), path)
		if err != nil {
			return err
		}
		inPool = gb(uint64(bytes))
	}
	s, err := backup.OpenDirectory(target)
	if err != nil {
		return err
	}
	r, err := backup.Create(ctx, s, backup.NewKey())
	if err != nil {
		return err
	}
	rate := func(what string, f func() (uint64, error)) (busy float64, err error) {
		began, cpu := time.Now(), allCPU()
		bytes, err := f()
		took := time.Since(began)
		busy = allCPU() - cpu
		mb := float64(bytes) / 1e6
		fmt.Fprintf(rates, "| %s of %d GiB | %.1f s | %.1f s | %.0f | %.0f |\n", what, gib, took.Seconds(), busy,
			mb/took.Seconds(), mb/busy)
		return busy, err
	}
	before, _, err := printsOf(ctx, path, nil)
	if err != nil {
		return err
	}
	debug.FreeOSMemory()
	highest := watchMemory()
	var first, next backup.Backup
	firstBusy, err := rate("first backup", func() (uint64, error) {
		first, err = backUp(ctx, r, path, nil, nil)
		return first.Changed, err
	})
	if err != nil {
		return err
	}
	for _, option := range []string{"-p", "-c"} {
		if !qemu {
			break
		}
		copied := filepath.Join(dir, "copy")
		what := map[string]string{"-p": "`qemu-img convert`", "-c": "`qemu-img convert -c`"}[option]
		_, err := rate(what, func() (uint64, error) {
			defer os.Remove(copied)
			return first.Changed, exec.Command("qemu-img", "convert", option, "-O", "qcow2", path, copied).Run()
		})
		if err != nil {
			return fmt.Errorf("qemu-img: %w", err)
		}
	}
	size := treeBytes(target)
	if err := aDay(path, tree); err != nil {
		return err
	}
	_, changed, err := printsOf(ctx, path, before)
	if err != nil {
		return err
	}
	nextBusy, err := rate("next backup", func() (uint64, error) {
		next, err = backUp(ctx, r, path, changed, &first)
		return next.Changed, err
	})
	if err != nil {
		return err
	}
	sent := treeBytes(target) - size
	_, err = rate("restore", func() (uint64, error) {
		to := &counter{}
		err := r.Read(ctx, next.ID, 0, to)
		return to.bytes, err
	})
	fmt.Printf("| %d GiB | %s | %s | %s | %.1f s | %s | %s | %.1f s | %.0f MB |\n", gib, gb(first.Changed), inPool,
		gb(size), firstBusy, gb(next.Changed), gb(sent), nextBusy, float64(highest())/1e6)
	return err
}

// allCPU is the processor time of this process and those that it has run, in seconds.
func allCPU() (s float64) {
	for _, who := range []int{syscall.RUSAGE_SELF, syscall.RUSAGE_CHILDREN} {
		var u syscall.Rusage
		if syscall.Getrusage(who, &u) == nil {
			s += time.Duration(u.Utime.Nano() + u.Stime.Nano()).Seconds()
		}
	}
	return s
}

func gb(n uint64) string { return fmt.Sprintf("%.2f GB", float64(n)/1e9) }

// printsOf returns the fingerprints of an image's blocks, and the offsets of those that differ from earlier ones. A
// node knows by its maps what has changed; here the fingerprints say it.
func printsOf(ctx context.Context, path string, before map[uint64]dedup.Fingerprint) (
	prints map[uint64]dedup.Fingerprint, changed []uint64, err error) {
	i, err := image.Open(ctx, path, image.Raw)
	if err != nil {
		return nil, nil, err
	}
	defer i.Close()
	reducer := dedup.NewReducer(key)
	prints = map[uint64]dedup.Fingerprint{}
	err = i.Each(ctx, 0, func(offset uint64, data []byte) error {
		for block := range slices.Chunk(data, dedup.BlockSize) {
			print := reducer.Fingerprint(block)
			if before[offset/dedup.BlockSize] != print {
				changed = append(changed, offset)
			}
			if before == nil {
				prints[offset/dedup.BlockSize] = print
			}
			offset += dedup.BlockSize
		}
		return nil
	})
	return prints, changed, err
}

// backUp makes a backup of an image, or with since of the blocks at some offsets.
func backUp(ctx context.Context, r *backup.Repository, path string, changed []uint64, since *backup.Backup) (
	backup.Backup, error) {
	i, err := image.Open(ctx, path, image.Raw)
	if err != nil {
		return backup.Backup{}, err
	}
	defer i.Close()
	w, err := r.Begin(ctx, backup.Head{Volume: "image", VolumeID: "image", Size: i.Size(), Taken: time.Now()}, since)
	if err != nil {
		return backup.Backup{}, err
	}
	defer w.Close()
	if since == nil {
		err = i.Each(ctx, 0, w.Data)
	} else {
		err = saveBlocks(w, path, changed)
	}
	if err != nil {
		return backup.Backup{}, err
	}
	return w.Commit()
}

func saveBlocks(w *backup.Writer, path string, offsets []uint64) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	block := make([]byte, dedup.BlockSize)
	for _, at := range offsets {
		if _, err := f.ReadAt(block, int64(at)); err != nil {
			return err
		}
		if err := w.Data(at, block); err != nil {
			return err
		}
	}
	return nil
}

// aDay changes an image as a day of use does.
func aDay(path, tree string) error {
	random := rand.New(rand.NewPCG(1, 1))
	var files []string
	err := filepath.WalkDir(tree, func(name string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			files = append(files, name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	random.Shuffle(len(files), func(i, j int) { files[i], files[j] = files[j], files[i] })
	newer, changes := path+".new", strings.Builder{}
	defer os.RemoveAll(newer)
	if err := errors.Join(os.RemoveAll(newer), os.Mkdir(newer, 0o755)); err != nil {
		return err
	}
	for written := 0; written < 200<<20 && len(files) > 0; files = files[1:] {
		b, err := os.ReadFile(files[0])
		if err != nil || len(b) == 0 || strings.ContainsAny(files[0], "\"\n") {
			continue
		}
		for at := random.IntN(10) * dedup.BlockSize; at < len(b); at += 10 * dedup.BlockSize {
			b[at]++
		}
		written += len(b)
		next, name := filepath.Join(newer, fmt.Sprint(len(files))), strings.TrimPrefix(files[0], tree)
		if err := os.WriteFile(next, b, 0o644); err != nil {
			return err
		}
		fmt.Fprintf(&changes, "rm \"%s\"\nwrite %s \"%s\"\n", name, next, name)
	}
	c := exec.Command("debugfs", "-w", "-f", "-", path)
	c.Stdin = strings.NewReader(changes.String())
	if out, err := c.CombinedOutput(); err != nil {
		return fmt.Errorf("debugfs: %w: %s", err, out)
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	b := make([]byte, dedup.BlockSize)
	for range 20_000 {
		// The database is in the first quarter, where the file system has put the files.
		at := random.Int64N(info.Size()/4/dedup.BlockSize) * dedup.BlockSize
		if _, err := f.ReadAt(b, at); err != nil {
			return err
		}
		for i := range 512 {
			b[8*i] = byte(random.Uint32())
		}
		if _, err := f.WriteAt(b, at); err != nil {
			return err
		}
	}
	return f.Sync()
}

// storedBytes stores an image in a pool, and returns what it takes there.
func storedBytes(ctx context.Context, path, from string) (int64, error) {
	i, err := image.Open(ctx, from, image.Raw)
	if err != nil {
		return 0, err
	}
	defer i.Close()
	if err := makePool(path, max(int64(i.Size()), 4<<30), 16<<20); err != nil {
		return 0, err
	}
	defer os.Remove(path)
	p, err := openPool(path, 0)
	if err != nil {
		return 0, err
	}
	defer p.Close()
	if p.volume, err = p.CreateVolume(ctx, 1, i.Size()/dedup.BlockSize, [16]byte{1}); err != nil {
		return 0, err
	}
	const under = 16 // operations at a time, so that they share flushes
	red, done, seq := dedup.NewReducer(key), make(chan error, under), vol.Seq(0)
	err = i.Each(ctx, 0, func(offset uint64, data []byte) error {
		op := &lsfs.Op{Kind: lsfs.OpWrite, Volume: 1, Start: vol.BlockNo(offset / dedup.BlockSize),
			Done: func(_ *lsfs.Op, err error) { done <- err }}
		for block := range slices.Chunk(data, dedup.BlockSize) {
			b := dedup.Block{Fingerprint: red.Fingerprint(block)}
			pinned := lsfs.BID(0)
			if bid, ok := p.Pin(&b.Fingerprint); ok {
				pinned = bid
			}
			b.Encoding, b.Data = red.Encode(make([]byte, 0, dedup.EncodeRoom), block, true)
			b.Sum = dedup.Sum(b.Data)
			op.Blocks, op.Pinned = append(op.Blocks, b), append(op.Pinned, pinned)
		}
		if seq >= under {
			if err := <-done; err != nil {
				return err
			}
		}
		seq++
		op.Count, op.ID = uint32(len(op.Blocks)), vol.OpID{Epoch: 1, Seq: seq}
		p.Append(op)
		go p.Kick()
		return nil
	})
	for range min(seq, under) {
		err = errors.Join(err, <-done)
	}
	return p.Room().Live, err
}

func treeBytes(dir string) (n uint64) {
	filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			if info, err := e.Info(); err == nil {
				n += uint64(info.Size())
			}
		}
		return nil
	})
	return n
}

// counter counts content and drops it.
type counter struct{ bytes uint64 }

func (c *counter) Data(_ uint64, data []byte) error {
	c.bytes += uint64(len(data))
	return nil
}

func (c *counter) Zeros(uint64, uint64) error { return nil }

// watchMemory returns a function that tells the highest use of the heap since.
func watchMemory() func() uint64 {
	var highest atomic.Uint64
	stop := make(chan struct{})
	go func() {
		for tick := time.NewTicker(50 * time.Millisecond); ; {
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			highest.Store(max(highest.Load(), m.Sys-m.HeapReleased))
			select {
			case <-stop:
				return
			case <-tick.C:
			}
		}
	}()
	return func() uint64 { close(stop); return highest.Load() }
}
