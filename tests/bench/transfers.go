package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
)

// These names of rows ask for transfers beside qemu-img, and for what they do to hosts.
const (
	transferRows = "transfers"
	hostRows     = "hosts"
)

// transfers measures exports, imports and backups of one image with real files.
type transfers struct {
	*bench
	dir   string
	bytes int64 // what the image holds
	count int   // of names that were used
}

// transfer is one kind of transfer. It returns a function that removes what it has made.
type transfer struct {
	name string
	run  func(ctx context.Context, t *transfers) (undo func() error, err error)
}

const (
	rawImage   = "files.img"
	qcow2Image = "files.qcow2"
	filesName  = "files"
	// The volume singlesName has singleBlocks, far apart, like the changes of a database between two backups.
	singlesName, singleBlocks = "singles", 20_000
)

var (
	exportRaw   = transfer{"export to a raw file", exportAs("raw")}
	exportQcow2 = transfer{"export to qcow2", exportAs("qcow2")}
	importRaw   = transfer{"import of a raw file", importOf(rawImage)}
	importQcow2 = transfer{"import of qcow2", importOf(qcow2Image)}
	firstBackup = transfer{"first backup, to a directory", backupOf(filesName)}

	singlesBackup = transfer{"backup of single blocks", backupOf(singlesName)}
)

// backupOf saves a volume at a target that has nothing of it.
func backupOf(volume string) func(context.Context, *transfers) (func() error, error) {
	return func(ctx context.Context, t *transfers) (func() error, error) {
		name := t.next("target")
		if err := os.Mkdir(filepath.Join(t.dir, name), 0o700); err != nil {
			return nil, err
		}
		if _, err := t.cluster.CLI(ctx, "backup", "target", "add", name, filepath.Join(t.dir, name)); err != nil {
			return nil, err
		}
		_, err := t.cluster.CLI(ctx, "backup", "run", volume, "--target", name)
		return func() error {
			_, err := t.cluster.CLI(ctx, "backup", "target", "remove", name, "--yes")
			return errors.Join(err, os.RemoveAll(filepath.Join(t.dir, name)))
		}, err
	}
}

func (t *transfers) next(name string) string {
	t.count++
	return fmt.Sprint(name, t.count)
}

func exportAs(format string) func(context.Context, *transfers) (func() error, error) {
	return func(ctx context.Context, t *transfers) (func() error, error) {
		path := filepath.Join(t.dir, t.next("exported"))
		_, err := t.cluster.CLI(ctx, "volume", "export", filesName, path, "--format", format)
		return func() error { return os.Remove(path) }, err
	}
}

func importOf(image string) func(context.Context, *transfers) (func() error, error) {
	return func(ctx context.Context, t *transfers) (func() error, error) {
		name := t.next("imported")
		_, err := t.cluster.CLI(ctx, "volume", "import", name, filepath.Join(t.dir, image))
		return func() error { return t.cluster.DeleteVolume(ctx, name) }, err
	}
}

// converted is what qemu-img does beside a transfer. It ends when the copy is durable, as a transfer does.
func converted(image, format string) transfer {
	return transfer{"qemu-img convert", func(ctx context.Context, t *transfers) (func() error, error) {
		path := filepath.Join(t.dir, t.next("converted"))
		_, err := lab.Run(ctx, "qemu-img", "convert", "-O", format, filepath.Join(t.dir, image), path)
		if err == nil {
			_, err = lab.Run(ctx, "sync", path)
		}
		return func() error { return os.Remove(path) }, err
	}}
}

// transferTable measures exports, imports and backups.
func (b *bench) transferTable(ctx context.Context) (_ string, err error) {
	t := &transfers{bench: b, dir: filepath.Join(b.dir, "transfers")}
	if b.rows == hostRows {
		t.dir = "/dev/shm/twinsan-bench" // as if the files were on another machine
	}
	if err := errors.Join(os.RemoveAll(t.dir), os.Mkdir(t.dir, 0o700)); err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(t.dir)) }()
	if err := t.prepare(ctx); err != nil {
		return "", err
	}
	if b.rows == hostRows {
		return t.hosts(ctx)
	}
	return t.rates(ctx)
}

// prepare makes the images, and a volume with their content.
func (t *transfers) prepare(ctx context.Context) error {
	raw, tree := filepath.Join(t.dir, rawImage), t.tree
	mke2fs, err := lab.Tool("mke2fs")
	if err != nil {
		return err
	}
	size := fmt.Sprint(2*treeMiB(tree)+64, "M")
	if _, err := lab.Run(ctx, mke2fs, "-q", "-t", "ext4", "-d", tree, raw, size); err != nil {
		return err
	}
	var s syscall.Stat_t
	if err := syscall.Stat(raw, &s); err != nil {
		return err
	}
	t.bytes = s.Blocks * 512
	if _, err = t.cluster.CLI(ctx, "volume", "import", filesName, raw); err != nil || t.rows == hostRows {
		return err
	}
	if _, err = lab.Tool("qemu-img"); err == nil {
		_, err = lab.Run(ctx, "qemu-img", "convert", "-O", "qcow2", raw, filepath.Join(t.dir, qcow2Image))
	}
	return err
}

func treeMiB(dir string) int64 {
	bytes := int64(0)
	_ = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err == nil {
			if info, err := e.Info(); err == nil { // a file may just have gone
				bytes += info.Size() + 4096
			}
		}
		return nil
	})
	return bytes >> 20
}

// took runs a transfer, and returns how long it took, and the processor time of everything that worked for it.
func (t *transfers) took(ctx context.Context, x transfer) (wall, cpu time.Duration, err error) {
	busy := func() (all time.Duration) {
		for _, pid := range t.pids() {
			all += lab.CPU(pid)
		}
		var u syscall.Rusage
		if syscall.Getrusage(syscall.RUSAGE_CHILDREN, &u) == nil {
			all += time.Duration(u.Utime.Nano() + u.Stime.Nano())
		}
		return all
	}
	before, began := busy(), time.Now()
	undo, err := x.run(ctx, t)
	wall, cpu = time.Since(began), busy()-before
	if err == nil {
		err = undo()
	}
	if err != nil {
		err = fmt.Errorf("%s: %w", x.name, err)
	}
	return wall, cpu, err
}

func (t *transfers) rates(ctx context.Context) (string, error) {
	var text strings.Builder
	fmt.Fprintf(&text, "\nTransfers of an image with %d MB of files from %s, no host works, medians of the rounds\n\n"+
		"| | s | MB/s | processor s |\n| --- | --: | --: | --: |\n", t.bytes/1e6, t.tree)
	rows := []transfer{exportRaw, converted(rawImage, "raw"), exportQcow2, converted(rawImage, "qcow2"), importRaw,
		importQcow2, converted(qcow2Image, "raw"), firstBackup}
	walls, cpus := make([][]time.Duration, len(rows)), make([][]time.Duration, len(rows))
	for range t.rounds {
		for i, x := range rows {
			wall, cpu, err := t.took(ctx, x)
			if err != nil {
				return "", err
			}
			t.say("%s: %.1f s, %.1f s of processor time", x.name, wall.Seconds(), cpu.Seconds())
			walls[i], cpus[i] = append(walls[i], wall), append(cpus[i], cpu)
		}
	}
	for i, x := range rows {
		slices.Sort(walls[i])
		slices.Sort(cpus[i])
		wall, cpu := walls[i][t.rounds/2].Seconds(), cpus[i][t.rounds/2].Seconds()
		fmt.Fprintf(&text, "| %s | %.1f | %.0f | %.1f |\n", x.name, wall, float64(t.bytes)/1e6/wall, cpu)
	}
	return text.String(), nil
}

// hosts measures a load of hosts alone and beside each kind of transfer, in turns.
func (t *transfers) hosts(ctx context.Context) (string, error) {
	type cell struct{ iops, p99, mbs []float64 }
	v, err := t.cluster.CreateVolume(ctx, singlesName, "4G")
	if err != nil {
		return "", err
	}
	if _, err := lab.RunLoad(ctx, t.iscsiload, "--rw", "randwrite", "--iodepth", "32", "--ops",
		fmt.Sprint(singleBlocks), t.cluster.URL(v.Owner, v.LUN)); err != nil {
		return "", err
	}
	rows := []transfer{{name: "nothing"}, exportRaw, importRaw, firstBackup, singlesBackup}
	cells := make([]cell, len(rows))
	for range t.rounds {
		for i, x := range rows {
			l, err := lab.Start(ctx, t.iscsiload, "--rw", "randrw", "--rwmix", "70", "--iodepth", "8", "--ramp", "2",
				"--runtime", "600", "--size", fmt.Sprint(t.sizeMiB<<20), t.cluster.URL(t.volume.Owner, t.volume.LUN))
			if err != nil {
				return "", err
			}
			time.Sleep(2 * time.Second)
			wall := t.runtime
			if x.run == nil {
				time.Sleep(wall)
			} else if wall, _, err = t.took(ctx, x); err != nil {
				l.Kill()
				return "", err
			}
			if err := l.Stop(); err != nil {
				return "", err
			}
			r, err := l.Wait()
			if err != nil {
				return "", err
			}
			c, moved := &cells[i], t.bytes
			if x.name == singlesBackup.name {
				moved = singleBlocks * 4096
			}
			c.iops, c.mbs = append(c.iops, r.IOPS), append(c.mbs, float64(moved)/1e6/wall.Seconds())
			c.p99 = append(c.p99, max(r.Read.Latency.P99, r.Write.Latency.P99))
			t.say("hosts beside %s: %.0f IOPS, p99 of reads %.0f us, of writes %.0f us; it took %.1f s", x.name, r.IOPS,
				r.Read.Latency.P99, r.Write.Latency.P99, wall.Seconds())
		}
	}
	var text strings.Builder
	text.WriteString("\nHosts (4K random, 70 % reads, depth 8) beside a transfer, medians of the rounds\n\n" +
		"| transfer | IOPS | p99 us | x alone | MB/s of the transfer |\n| --- | --: | --: | --: | --: |\n")
	middle := func(all []float64) float64 {
		slices.Sort(all)
		return all[len(all)/2]
	}
	alone := middle(cells[0].p99)
	for i, c := range cells {
		rate := "-"
		if i > 0 {
			rate = fmt.Sprintf("%.0f", middle(c.mbs))
		}
		fmt.Fprintf(&text, "| %s | %.0f | %.0f | %.2f | %s |\n", rows[i].name, middle(c.iops), middle(c.p99),
			middle(c.p99)/alone, rate)
	}
	return text.String(), nil
}
