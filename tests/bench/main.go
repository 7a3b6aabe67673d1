// Command bench measures twinsan and prints a table: two nodes and a witness on
// this machine, one mirrored volume, and tgt without a mirror beside it in the
// same run. Peers take turns within each row, so a ratio compares two
// measurements that are seconds apart.
//
//	go run ./tests/bench                    all rows (make bench)
//	go run ./tests/bench -rows write        rows whose name contains "write"
//	go run ./tests/bench -rows machines     8K and 64K at random, as virtual machines do
//	go run ./tests/bench -device loop       the same on block devices (root)
//	go run ./tests/bench -rows costs        what COMPARE AND WRITE, digests, reservations cost
//	go run ./tests/bench -rows mirror       two nodes beside one
//	go run ./tests/bench -rows large        1 MiB commands by depth, data, nodes and reduction
//	go run ./tests/bench -rows ha           what resyncs move, and how fast
//	go run ./tests/bench -rows ha-links     the same over links of 1 and 2.5 Gbit/s (root)
//	go run ./tests/bench -rows transfers    exports, imports and backups beside qemu-img
//	go run ./tests/bench -rows hosts        what hosts notice of them
//	go run ./tests/bench -rows absence      how soon a node that was away is in sync again
//	go run ./tests/bench -rows policy       the policies of volumes beside each other
//	go run ./tests/bench -rows sizes        random writes over 1 to 64 GiB, and starts after them
//	go run ./tests/bench -rows absence-large  the rows of "absence" for the volume of "sizes"
//	go run ./tests/bench -rows absence-snapshot  the same, and the node misses a snapshot
//	go run ./tests/bench -rows absence-many   the same for many volumes
//	go run ./tests/bench -rows absence-deep   the same for hosts with long queues
//	go run ./tests/bench -rows aged         pools after long use, with little RAM for metadata and enough
//	go run ./tests/bench -rows capacity     the same writes on disks of 64 GiB and of 64 TiB
//	go run ./tests/bench -rows parts        what disk and loopback take by themselves
//	go run ./tests/bench -rows trace        commits, sleeps and system calls of writes (root, perf)
//	go run ./tests/bench -bare              writes beside a target that only mirrors
//	go run ./tests/bench -before PROGRAM    all rows beside another build of twinsan
//	go run ./tests/bench -profile           CPU profiles of the owner for each row
//
// It measures bin/twinsan, which "make bench BENCH=FLAGS" builds first.
// The raw numbers of every measurement are saved next to the table.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

type bench struct {
	root    string
	binary  string
	dir     string
	device  string
	out     string
	rows    string
	away    string
	runtime time.Duration
	rounds  int
	sizeMiB int64
	noPeer  bool
	noOurs  bool
	profile bool
	tree    string

	withBare     bool
	beforeBinary string
	largeGiB     int64
	metadataRAM  vol.Size

	iscsiload    string
	cluster      *lab.Cluster
	volume       *lab.Volume
	before       *lab.Cluster // of beforeBinary
	beforeVolume *lab.Volume
	bare         *bareMirror
	peer         *lab.Peer
	noPeerWhy    string
	results      []cellResult
	loops        []*os.File
	files        []string // disks to remove at the end
}

func main() {
	b := &bench{}
	flag.StringVar(&b.root, "root", ".", "root of the source tree")
	flag.StringVar(&b.binary, "binary", "bin/twinsan", "twinsan to measure: a release build")
	flag.StringVar(&b.dir, "dir", "bin/bench", "directory of all devices, on the disk to measure")
	flag.StringVar(&b.device, "device", "", "disks in place of sparse files in DIR: "+
		`"full", files that were written before, or "loop", loop devices`)
	flag.StringVar(&b.out, "out", "", "name of the results, .md and .json are added (default DIR/results-DATE)")
	flag.StringVar(&b.rows, "rows", "", "only rows whose name contains this")
	flag.DurationVar(&b.runtime, "runtime", 8*time.Second, "length of one measurement")
	flag.IntVar(&b.rounds, "rounds", 3, "measurements of each cell; the median counts")
	flag.StringVar(&b.away, "away", "5s,30s,5m", "how long a node is away, with -rows absence")
	flag.Int64Var(&b.sizeMiB, "size-mib", 2048, "range of uncached access, filled before")
	flag.BoolVar(&b.noPeer, "no-peer", false, "leave tgt out")
	flag.BoolVar(&b.noOurs, "peer-only", false, "leave twinsan out")
	flag.BoolVar(&b.profile, "profile", false, "save a CPU profile of the owner in the first round of each row")
	flag.StringVar(&b.tree, "tree", "/usr/bin", "directory with files for the rows \"transfers\"")
	flag.BoolVar(&b.withBare, "bare", false, "measure rows with writes on the bare mirror too, which has no metadata")
	flag.StringVar(&b.beforeBinary, "before", "", "another build of twinsan, to measure in turn with -binary")
	flag.Int64Var(&b.largeGiB, "large-gib", 64, "size of the volume, with -rows sizes and absence-large")
	flag.Var(&b.metadataRAM, "metadata-ram", "RAM of each node for metadata, with -rows sizes and absence-large "+
		"(default: the choice of init for disks of twice the volume's size)")
	role := flag.String("part", "", "what this process does for the bench that has started it")
	flag.Parse()
	if *role != "" {
		if err := playPart(*role, flag.Args()); err != nil {
			fmt.Fprintln(os.Stderr, "bench:", err)
			os.Exit(1)
		}
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := b.run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func (b *bench) run(ctx context.Context) (err error) {
	if flag.NArg() > 0 || b.rounds < 1 || b.runtime < time.Second || b.sizeMiB < 256 || b.largeGiB < 4 ||
		!slices.Contains([]string{"", fullFiles, loopDevices}, b.device) {
		return errors.New("usage: bench [flags]; rounds >= 1, runtime >= 1s, size-mib >= 256, large-gib >= 4, " +
			"device full or loop")
	}
	if b.dir, err = filepath.Abs(b.dir); err != nil {
		return err
	}
	if err := os.MkdirAll(b.dir, 0o755); err != nil {
		return err
	}
	if b.iscsiload, err = lab.Iscsiload(ctx, b.root); err != nil {
		return err
	}
	if b.out == "" {
		b.out = filepath.Join(b.dir, "results-"+time.Now().Format("2006-01-02-150405"))
	}
	m := describeMachine(b.dir)
	m.Device = b.device
	defer func() { err = errors.Join(err, b.tearDown()) }()
	// Some tables have clusters of their own, or none.
	apart := []string{linkRows, partRows, sizeRows, largeAbsenceRows, snapAbsenceRows, copyAbsenceRows, agedRows,
		capacityRows, doorRows}
	if !slices.Contains(apart, b.rows) {
		if err := b.setUp(ctx, m); err != nil {
			return err
		}
	}
	for _, r := range allRows(b.sizeMiB << 20) {
		if !r.wanted(b.rows) {
			continue
		}
		if err := b.measure(ctx, r); err != nil {
			return fmt.Errorf("%s: %w", r.name(), err)
		}
	}
	text := ""
	if len(b.results) > 0 {
		text = b.report(m)
	}
	for _, t := range b.tables() {
		if !t.wanted {
			continue
		}
		table, err := t.measure(ctx)
		if err != nil {
			return err
		}
		text += table
	}
	if text == "" {
		return fmt.Errorf("no row contains %q", b.rows)
	}
	fmt.Print(text)
	return errors.Join(os.WriteFile(b.out+".md", []byte(text), 0o644), b.saveRaw(m))
}

// table is a table behind that of the rows.
type table struct {
	wanted  bool
	measure func(context.Context) (string, error)
}

// tables lists them. The usual ones are measured if their name contains -rows, the others only if it is -rows.
func (b *bench) tables() []table {
	usual := func(name string) bool { return !b.noOurs && strings.Contains(name, b.rows) }
	return []table{
		{strings.Contains("costs", b.rows), b.costTable},
		{usual("mirror"), b.mirrorTable},
		{usual("large"), b.largeTable},
		{usual("ha"), b.haTable},
		{usual(linkRows), b.linkTable},
		{!b.noOurs && (b.rows == transferRows || b.rows == hostRows), b.transferTable},
		{usual("policy"), b.policyTable},
		{b.rows == partRows, b.partTable},
		{b.rows == traceRows, b.traceTable},
		{b.rows == absenceRows, b.absenceTable},
		{b.rows == largeAbsenceRows || b.rows == snapAbsenceRows, b.largeAbsenceTable},
		{b.rows == manyAbsenceRows, b.manyAbsenceTable},
		{b.rows == deepAbsenceRows, b.deepAbsenceTable},
		{b.rows == copyAbsenceRows, b.copyAbsenceTable},
		{b.rows == thinRows, b.thinTable},
		{b.rows == sizeRows, b.sizeTable},
		{b.rows == agedRows, b.agedTable},
		{b.rows == capacityRows, b.capacityTable},
		{b.rows == doorRows, b.doorTable},
	}
}

func (b *bench) saveRaw(m *machine) error {
	text, err := json.MarshalIndent(struct {
		Machine *machine     `json:"machine"`
		Cells   []cellResult `json:"cells"`
	}{m, b.results}, "", " ")
	if err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "saved %s.md and %s.json\n", b.out, b.out)
	return os.WriteFile(b.out+".json", append(text, '\n'), 0o644)
}

func (b *bench) say(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "bench: "+format+"\n", args...)
}
