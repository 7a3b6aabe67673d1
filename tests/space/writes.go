package main

import (
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/pprof"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// writes measures what a random write of 4 KiB costs by the size of the volume: processor time, and the bytes that
// are written to the device, by kind. All of the volume was written once before.
func writes(args []string) error {
	f := flag.NewFlagSet("writes", flag.ExitOnError)
	dir := f.String("dir", "bin/space", "directory of the pool: metadata takes some 5 % of the largest volume")
	sizes := f.String("gib", "1,16,64", "sizes of the volume, GiB")
	c := overwriting{}
	f.Int64Var(&c.ram, "metadata", 1024, "RAM for metadata, in MiB")
	f.Int64Var(&c.warm, "warm", 500_000, "overwrites before the measurement")
	f.Int64Var(&c.count, "writes", 1_000_000, "overwrites that are measured")
	f.IntVar(&c.rate, "rate", 0, "overwrites per second; 0: as many as there can be")
	f.IntVar(&c.together, "together", syntheticDepth, "overwrites in a commit")
	f.Int64Var(&c.scale, "scale", 1, "divides sizes, RAM, numbers of writes and the times between checkpoints")
	f.StringVar(&c.profile, "cpuprofile", "", "file for a CPU profile of the measured overwrites, of the last size")
	_ = f.Parse(args)
	c.path = filepath.Join(*dir, "writes")
	fmt.Println("| GiB | CPU, us | pages read | blocks | log records | identities | maps | directory, patches, root " +
		"| parity | moved | all bytes | replayed | start, s | its CPU, s |")
	fmt.Println("|" + strings.Repeat(" ---: |", 14))
	for size := range strings.SplitSeq(*sizes, ",") {
		gib, err := strconv.ParseInt(size, 10, 64)
		if err != nil {
			return err
		}
		fmt.Printf("| %d |", gib)
		if err := c.measure(gib << 30 / c.scale); err != nil {
			return fmt.Errorf("%d GiB: %w", gib, err)
		}
	}
	return nil
}

// overwriting says how a volume is overwritten.
type overwriting struct {
	path, catalogue         string
	ram, scale, warm, count int64
	rate, together          int
	profile                 string

	blocks, version uint64
	rng             *rand.Rand
}

// bulkFrom is the size of a volume whose filling is not logged on the device: that would take an hour. Checkpoints
// follow before the kill, and the overwrites are too few to make the cleaner read that part of the log.
const bulkFrom = 256 << 30

// open makes a pool, and a volume whose blocks are all written.
func (c *overwriting) open() (*synthetic, *sparse, error) {
	size := max(int64(c.blocks)*dedup.BlockSize*4, 32<<30/c.scale)
	if err := makePool(c.path, size, uint32(max(format.SegmentMax/c.scale, 4<<20))); err != nil {
		return nil, nil, err
	}
	d := &sparse{stored: make([]bool, size/format.PageSize)}
	y, err := openSyntheticOn(c.config(d), dedup.BlockSize)
	if err != nil {
		return nil, nil, err
	}
	_, err = y.CreateVolume(context.Background(), 1, c.blocks, [16]byte{1})
	d.bulk.Store(c.blocks*dedup.BlockSize >= bulkFrom)
	defer d.bulk.Store(false)
	const run = 32 // short ones waste little of a small segment
	for at := uint64(0); at < c.blocks && err == nil && y.failed.Load() == nil; at += run {
		y.write(1, at, run, func(block uint64) uint64 { return block })
	}
	if err = errors.Join(err, y.wait()); err != nil {
		return nil, nil, errors.Join(err, y.Close())
	}
	y.commit = c.together
	return y, d, nil
}

// config is that of a node, on a device in a file.
func (c *overwriting) config(d *sparse) lsfs.Config {
	return lsfs.Config{Devices: []string{c.path}, Key: key, MetadataRAM: c.ram << 20 / c.scale, L1Bytes: 1 << 20,
		MergeInterval: -1, ColdAfter: -1, ScrubInterval: -1, CheckpointBytes: 1 << 30 / c.scale,
		CheckpointInterval: 30 * time.Second / time.Duration(c.scale), Catalogue: c.catalogue,
		OpenDevice: func(path string) (device.Device, error) {
			_, err := d.open(path)
			return d, err
		}}
}

// measure prints the rest of the row for a volume of so many bytes.
func (c *overwriting) measure(size int64) error {
	defer os.Remove(c.path)
	c.blocks, c.rng = uint64(size)/dedup.BlockSize, rand.New(rand.NewPCG(1, 1))
	y, d, err := c.open()
	if err != nil {
		return err
	}
	if err = c.overwrite(y, c.warm/c.scale); err == nil {
		err = c.costs(y, d)
	}
	if err == nil {
		err = c.fillLog(y)
	}
	d.ended.Store(true)
	_ = y.Close() // killed: it cannot write its last checkpoint
	if err != nil {
		return err
	}
	return c.start(d)
}

// overwrite writes n single blocks at random places, and waits for the last one.
func (c *overwriting) overwrite(y *synthetic, n int64) error {
	began := time.Now()
	for done := int64(1); done <= n; done++ {
		c.version++
		y.write(1, c.rng.Uint64N(c.blocks), 1, func(uint64) uint64 { return 1<<62 | c.version })
		if c.rate > 0 && done%int64(c.together) == 0 {
			time.Sleep(time.Until(began.Add(time.Duration(done) * time.Second / time.Duration(c.rate))))
		}
	}
	return y.wait()
}

// costs prints what an overwrite takes of processor and device.
func (c *overwriting) costs(y *synthetic, d *sparse) error {
	stop, err := c.startProfile()
	if err != nil {
		return err
	}
	n, was, before, cpu := c.count/c.scale, d.written(), y.Stats(), processCPU()
	err = c.overwrite(y, n)
	cpu = processCPU() - cpu
	if err = errors.Join(err, stop()); err != nil {
		return err
	}
	wrote, after, all := d.written(), y.Stats(), int64(0)
	for i := range wrote {
		wrote[i] -= was[i]
		all += wrote[i]
	}
	fmt.Printf(" %.1f | %.2f |", cpu.Seconds()*1e6/float64(n), float64(after.PageReads-before.PageReads)/float64(n))
	identities := (after.CheckpointIdentities - before.CheckpointIdentities) * format.PageSize
	for _, bytes := range []int64{wrote[wroteBlocks], wrote[wroteRecords], identities, wrote[wrotePages] - identities,
		wrote[wroteRoot], wrote[wroteParity], wrote[wroteMoved], all} {
		fmt.Printf(" %.0f |", float64(bytes)/float64(n))
	}
	return nil
}

// startProfile begins a CPU profile, if one is wanted. stop completes its file.
func (c *overwriting) startProfile() (stop func() error, err error) {
	if c.profile == "" {
		return func() error { return nil }, nil
	}
	f, err := os.Create(c.profile)
	if err != nil {
		return nil, err
	}
	return func() error {
		pprof.StopCPUProfile()
		return f.Close()
	}, pprof.StartCPUProfile(f)
}

// fillLog overwrites until the log since the last checkpoint is nearly as long as it gets.
func (c *overwriting) fillLog(y *synthetic) error {
	var ops [3]int64 // when checkpoints were complete
	for i := range ops {
		for done := y.Checkpoints(); y.Checkpoints() == done; {
			if err := c.overwrite(y, 4*syntheticDepth); err != nil {
				return err
			}
		}
		ops[i] = y.Stats().Ops
	}
	return c.overwrite(y, (ops[2]-ops[1])*9/10)
}

// start opens the pool again, and prints how long it takes to the first lookup, and how much it replays.
func (c *overwriting) start(d *sparse) error {
	began, cpu := time.Now(), processCPU()
	s, err := lsfs.Open(context.Background(), c.config(&sparse{stored: d.stored}))
	if err != nil {
		return err
	}
	defer s.Close()
	var fp [1]dedup.Fingerprint
	if err := s.Volume(1).Fingerprints(context.Background(), 0, fp[:]); err != nil {
		return err
	}
	fmt.Printf(" %d | %.2f | %.2f |\n", s.Stats().Ops, time.Since(began).Seconds(), (processCPU() - cpu).Seconds())
	return nil
}

// The kinds of bytes that a store writes to a device.
const (
	wroteBlocks  = iota // new blocks
	wroteRecords        // headers and records of the log
	wrotePages          // pages of identities, maps and version trees
	wroteRoot           // pages of the directory and of patches, roots, superblocks
	wroteParity         // headers and parity of the commits of checkpoints
	wroteMoved          // by the cleaner
	wroteKinds
)

// sparse is a device that counts what is written to it, by kind. Pages of zeros take no room and no I/O, so that the
// blocks of a large pool need no large disk. Unlike forgetful, it writes the payload of the commits that it keeps.
type sparse struct {
	forgetful
	bytes [wroteKinds]atomic.Int64

	mu     sync.Mutex
	stored []bool // by page: it holds something else than zeros
}

func (d *sparse) written() (n [wroteKinds]int64) {
	for i := range n {
		n[i] = d.bytes[i].Load()
	}
	return n
}

func (d *sparse) WriteAt(p []byte, off int64) error {
	if d.drops(p) {
		return nil
	}
	d.count(p)
	for len(p) > 0 {
		n := 0
		for n < len(p) && d.changes(p[n:n+format.PageSize], off+int64(n)) {
			n += format.PageSize
		}
		if n > 0 {
			if err := d.Metered.WriteAt(p[:n], off); err != nil {
				return err
			}
		}
		n = min(n+format.PageSize, len(p))
		p, off = p[n:], off+int64(n)
	}
	return nil
}

// WriteThrough replaces that of forgetful, which would not call the WriteAt above.
func (d *sparse) WriteThrough(p []byte, off int64) error {
	if err := d.WriteAt(p, off); err != nil {
		return err
	}
	return d.Flush()
}

// changes says whether a page has to be written, and notes that it is.
func (d *sparse) changes(page []byte, off int64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	was := d.stored[off/format.PageSize]
	d.stored[off/format.PageSize] = !dedup.IsZero(page)
	return was || d.stored[off/format.PageSize]
}

// payloadBytes is the length of a commit's payload.
func payloadBytes(commit []byte) int64 { return int64(binary.LittleEndian.Uint32(commit[96:])) }

func (d *sparse) count(p []byte) {
	if string(p[:8]) != "TWCOMMIT" {
		d.bytes[wroteRoot].Add(int64(len(p)))
		return
	}
	payload := payloadBytes(p)
	kind, rest := wroteMoved, wroteMoved
	switch format.RecordKind(p[format.CommitHeaderSize]) {
	case format.RecordPages:
		kind, rest, payload = wrotePages, wroteParity, payload-format.PageSize
	case format.RecordDirs, format.RecordRoot:
		kind, rest, payload = wroteRoot, wroteParity, payload-format.PageSize
	default:
		if ofLog(p) {
			kind, rest = wroteBlocks, wroteRecords
		}
	}
	d.bytes[kind].Add(payload)
	d.bytes[rest].Add(int64(len(p)) - payload)
}
