package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/twinsan/twinsan/tests/lab"
)

// The names of absenceTable and its variants.
const (
	absenceRows      = "absence"
	largeAbsenceRows = "absence-large"
	manyAbsenceRows  = "absence-many"
	deepAbsenceRows  = "absence-deep"
	snapAbsenceRows  = "absence-snapshot"
)

// hosts says when hosts write 4 KiB at random during an absence.
type hosts string

const (
	hostsIdle hosts = "idle"  // not at all
	hostsStop hosts = "stop"  // until the node starts
	hostsGoOn hosts = "go on" // all the time
)

// writers are hosts that write 4 KiB at random.
type writers struct {
	mib       int64 // to the first ones of each volume
	depth     int   // of each session
	luns      []int
	sessions  int      // for each volume; 0: one
	flags     []string // more, for the load generator
	snapshots bool     // one is taken before they begin, and one in the middle of the absence
}

func (b *bench) absenceTable(ctx context.Context) (string, error) {
	return b.absences(ctx, writers{mib: b.sizeMiB, depth: 32, luns: []int{b.volume.LUN}})
}

// deepAbsenceTable is absenceTable for many hosts with long queues, whose writes take longer than resync-latency
// anyway.
func (b *bench) deepAbsenceTable(ctx context.Context) (string, error) {
	const sessions, depth = 32, 64
	return b.absences(ctx, writers{mib: b.sizeMiB, depth: depth, luns: []int{b.volume.LUN}, sessions: sessions})
}

// largeAbsenceTable is absenceTable for the volume of sizeTable, whose metadata may not fit the RAM. In the rows
// snapAbsenceRows that volume has a snapshot, and the node misses another one.
func (b *bench) largeAbsenceTable(ctx context.Context) (string, error) {
	if err := b.setUpLarge(ctx); err != nil {
		return "", err
	}
	large, err := b.cluster.Volume(ctx, volumeName)
	if err != nil {
		return "", err
	}
	return b.absences(ctx, writers{mib: b.largeGiB << 10, depth: 32, luns: []int{large.LUN},
		flags: []string{"--compress", sizeZeros}, snapshots: b.rows == snapAbsenceRows})
}

// manyAbsenceTable is absenceTable for a cluster with a volume for each virtual machine. Hosts write to 32 of them.
func (b *bench) manyAbsenceTable(ctx context.Context) (string, error) {
	const volumes, busy, atOnce = 250, 32, 8
	var group errgroup.Group
	group.SetLimit(atOnce)
	luns := make([]int, volumes)
	for i := range luns {
		group.Go(func() error {
			v, err := b.cluster.CreateVolume(ctx, fmt.Sprint("machine-", i), "100G")
			if err == nil {
				luns[i] = v.LUN
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return "", err
	}
	return b.absences(ctx, writers{mib: b.sizeMiB / busy, depth: 1, luns: luns[:busy]})
}

// during measures their writes through a node while f runs.
func (w writers) during(ctx context.Context, b *bench, node string, f func() error) (lab.OpStat, error) {
	args := append([]string{"--rw", "randwrite", "--iodepth", fmt.Sprint(w.depth), "--ramp", "0", "--runtime", "3600",
		"--size", fmt.Sprint(w.mib << 20), "--sessions", fmt.Sprint(max(w.sessions, 1))}, w.flags...)
	for _, lun := range w.luns {
		args = append(args, b.cluster.URL(node, lun))
	}
	l, err := lab.Start(ctx, b.iscsiload, args...)
	if err != nil {
		return lab.OpStat{}, err
	}
	defer l.Kill()
	if err := errors.Join(f(), l.Stop()); err != nil {
		return lab.OpStat{}, err
	}
	res, err := l.Wait()
	if err != nil {
		return lab.OpStat{}, err
	}
	if res.Write == nil {
		return lab.OpStat{}, errors.New("no write was completed")
	}
	return *res.Write, nil
}

// absences kills the node that does not own the volume, starts it again after each of the given times, and measures how
// soon it is in sync.
func (b *bench) absences(ctx context.Context, load writers) (string, error) {
	var t strings.Builder
	fmt.Fprintf(&t, "\nA node that was killed comes back; 4K random writes to %d x %d MiB, %d in flight\n\n"+
		"| away | hosts | missed MiB | portals open after | in sync after | writes/s before | "+
		"writes/s meanwhile | status said, of the time left |\n|--:|---|--:|--:|--:|--:|--:|--:|\n",
		len(load.luns), load.mib, len(load.luns)*max(load.sessions, 1)*load.depth)
	for away := range strings.SplitSeq(b.away, ",") {
		d, err := time.ParseDuration(away)
		if err != nil {
			return "", err
		}
		for _, h := range []hosts{hostsIdle, hostsStop, hostsGoOn} {
			a, err := b.absence(ctx, d, h, load)
			if err != nil {
				return "", fmt.Errorf("away for %s: %w", d, err)
			}
			meanwhile := ""
			if h == hostsGoOn {
				meanwhile = fmt.Sprintf("%.0f", a.meanwhile.IOPS)
			}
			row := fmt.Sprintf("| %.0f s | %s | %d | %.1f s | %.1f s | %.0f | %s | %s |\n", d.Seconds(), h,
				a.missed>>20, a.portals.Seconds(), a.took.Seconds(), a.before.IOPS, meanwhile, a.said())
			b.say("%s", strings.TrimSpace(row))
			t.WriteString(row)
		}
	}
	return t.String(), nil
}

// returned is what one absence showed. The times begin with the command that starts the node.
type returned struct {
	missed            int64 // by the copy that missed most
	portals, took     time.Duration
	before, meanwhile lab.OpStat // writes of hosts
	left              []estimate
}

// estimate is what status said at a time: how long the resync still takes.
type estimate struct{ at, left time.Duration }

// said is the median of the estimates, each divided by the time that was really left, with the least and the greatest.
// Those of the last half second do not count.
func (a *returned) said() string {
	var parts []float64
	for _, e := range a.left {
		if rest := a.took - e.at; rest > time.Second/2 {
			parts = append(parts, e.left.Seconds()/rest.Seconds())
		}
	}
	if len(parts) == 0 {
		return ""
	}
	slices.Sort(parts)
	return fmt.Sprintf("%.1f (%.1f to %.1f)", parts[len(parts)/2], parts[0], parts[len(parts)-1])
}

func (b *bench) absence(ctx context.Context, away time.Duration, h hosts, load writers) (a returned, err error) {
	if b.volume, err = b.cluster.Volume(ctx, volumeName); err != nil {
		return a, err
	}
	owner, other := b.volume.Owner, b.volume.Other()
	during := func(f func() error) (lab.OpStat, error) { return load.during(ctx, b, owner, f) }
	var taken []string
	snapshot := func() error {
		if !load.snapshots {
			return nil
		}
		taken = append(taken, fmt.Sprint("absence-", len(taken)))
		_, err := b.cluster.CLI(ctx, "snapshot", "create", taken[len(taken)-1], "--volume", volumeName)
		return err
	}
	defer func() {
		for _, name := range taken {
			_, failed := b.cluster.CLI(ctx, "snapshot", "delete", volumeName+"@"+name, "--yes")
			err = errors.Join(err, failed)
		}
	}()
	if err := errors.Join(b.quiet(ctx, other), snapshot()); err != nil {
		return a, err
	}
	if a.before, err = during(func() error { return rest(ctx, b.runtime) }); err != nil {
		return a, err
	}
	leave := func() error {
		return errors.Join(b.demo(ctx, "kill", other), rest(ctx, away/2), snapshot(), rest(ctx, away/2))
	}
	if h == hostsIdle {
		err = leave()
	} else {
		_, err = during(leave)
	}
	if err != nil {
		return a, err
	}
	back := func() error { return b.comeBack(ctx, other, &a) }
	if h == hostsGoOn {
		a.meanwhile, err = during(back)
		return a, err
	}
	return a, back()
}

func rest(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// quiet returns when a node has logged nothing for a second: it has freed the fallback of its last resync.
func (b *bench) quiet(ctx context.Context, node string) error {
	for last := -1.0; ; {
		var logged float64
		err := scrape(ctx, b.cluster.Node(node).Metrics, map[string]*float64{"twinsan_log_bytes_total": &logged})
		if err != nil || logged == last {
			return err
		}
		last = logged
		if err := rest(ctx, time.Second); err != nil {
			return err
		}
	}
}

// portalOpens sends the time from now until a portal takes a connection, a minute at most.
func portalOpens(ctx context.Context, portal string) <-chan time.Duration {
	start, open := time.Now(), make(chan time.Duration, 1)
	go func() {
		for ctx.Err() == nil && time.Since(start) < time.Minute {
			if c, err := net.Dial("tcp", portal); err == nil {
				c.Close()
				break
			}
			time.Sleep(10 * time.Millisecond)
		}
		open <- time.Since(start)
	}()
	return open
}

// askEvery is how often status is asked for the time left. Each time is a new process, whose processor time the hosts
// lack: ten a second would take a quarter of a machine with two cores.
const askEvery = time.Second

// comeBack starts a node and returns when everything is in sync.
func (b *bench) comeBack(ctx context.Context, node string, a *returned) error {
	start, open := time.Now(), portalOpens(ctx, b.cluster.Node(node).Portal)
	if err := b.demo(ctx, "start", node); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	healthy := make(chan error, 1)
	go func() {
		_, err := b.cluster.CLI(ctx, "status", "--wait", "healthy", "--timeout", "30m")
		a.took = time.Since(start)
		healthy <- err
	}()
	for tick := time.Tick(askEvery); ; {
		select {
		case err := <-healthy:
			a.portals = <-open
			return err
		case <-tick:
			if s, err := b.cluster.Status(ctx); err == nil { // the other command fails if that lasts
				a.note(s, time.Since(start))
			}
		}
	}
}

// note keeps what status says of the resyncs at a time. The longest time left counts: it is compared with the end of
// the last resync.
func (a *returned) note(s *lab.Status, at time.Duration) {
	var left float64
	for _, v := range s.Volumes {
		for _, r := range v.Replicas {
			a.missed, left = max(a.missed, r.Total), max(left, r.Left)
		}
	}
	if left > 0 {
		a.left = append(a.left, estimate{at, time.Duration(left * float64(time.Second))})
	}
}
