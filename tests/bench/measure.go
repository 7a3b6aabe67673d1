package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/tests/lab"
)

// cellResult is all measurements of one row on one target.
type cellResult struct {
	Row     string            `json:"row"`
	Depth   int               `json:"depth"`
	Session int               `json:"sessions"`
	Target  string            `json:"target"`
	Command string            `json:"command"`
	Raw     []json.RawMessage `json:"results"`

	runs   []*lab.Result
	median *lab.Result
	row    row
	ratio  float64 // of twinsan's rate to this one's, median over the rounds
}

var errBefore = errors.New("the build of -before fails")

// measure measures a row on all targets that take it. An older build may have lower limits, so it is left out of a row
// in which it fails.
func (b *bench) measure(ctx context.Context, r row) error {
	err := b.measureOn(ctx, r, func(t target) bool { return t.takes(r) })
	if !errors.Is(err, errBefore) || ctx.Err() != nil {
		return err
	}
	b.say("%s is measured again: %v", r.name(), err)
	return b.measureOn(ctx, r, func(t target) bool { return t.takes(r) && !t.isBefore() })
}

func (b *bench) measureOn(ctx context.Context, r row, takes func(target) bool) error {
	var cells []*cellResult
	for _, t := range b.targetsThat(takes) {
		cells = append(cells, &cellResult{Row: r.name(), Depth: r.depth, Session: r.sessions, Target: t.label, row: r})
		if r.worn && !t.far {
			b.say("overwriting %d MiB at random through %s", r.size>>20, t.label)
			if _, err := lab.RunLoad(ctx, b.iscsiload, "--rw", "randwrite", "--once", "--bs", "4k", "--iodepth", "32",
				"--size", fmt.Sprint(r.size), t.url); err != nil {
				return err
			}
		}
	}
	err := b.inTurns(ctx, takes, func(round, i int, t target) error {
		result, command, err := b.once(ctx, r, t, round == 0 && b.profile && t.label == ours)
		if err != nil && t.isBefore() {
			return fmt.Errorf("%w: %w", errBefore, err)
		} else if err != nil {
			return err
		}
		c := cells[i]
		c.Command = command
		c.runs, c.Raw = append(c.runs, result), append(c.Raw, result.Raw)
		_, p99 := latency(r, result)
		b.say("%-24s depth %2d x %d  %-20s %9.0f IOPS %8.1f MiB/s, p99 %s us, %7.1f us/IO", c.Row, c.Depth,
			c.Session, c.Target, result.IOPS, result.MiBs, p99, result.CPU.TargetUS)
		return nil
	})
	if err != nil {
		return err
	}
	for _, c := range cells {
		c.median = medianRun(c.runs)
		c.ratio = medianRatio(cells[0].runs, c.runs)
		b.results = append(b.results, *c)
	}
	return nil
}

// inTurns calls run once in each round for each chosen target; i is its place among them.
func (b *bench) inTurns(ctx context.Context, chosen func(target) bool, run func(round, i int, t target) error) error {
	for round := range b.rounds {
		if err := b.findOwners(ctx); err != nil {
			return err
		}
		targets := b.targetsThat(chosen)
		for i := range targets {
			i = (i + round) % len(targets) // take turns in going first
			// Else the kernel writes what tgt has left in its cache while another target is measured.
			unix.Sync()
			if err := run(round, i, targets[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

func (b *bench) targetsThat(chosen func(target) bool) []target {
	return slices.DeleteFunc(b.targets(), func(t target) bool { return !chosen(t) })
}

// loadFlags are the arguments of the load generator for one measurement.
func (b *bench) loadFlags(r row, t target) []string {
	return slices.Concat(r.flags(), []string{"--bs", r.bs, "--iodepth", fmt.Sprint(r.depth), "--sessions",
		fmt.Sprint(r.sessions), "--size", fmt.Sprint(r.size), "--runtime", lab.Seconds(b.runtime), "--pid", t.pids},
		t.extra, []string{t.url})
}

func (b *bench) once(ctx context.Context, r row, t target, profile bool) (*lab.Result, string, error) {
	if r.access == "cached" {
		// The first pass fills the cache and is not measured.
		if _, err := lab.RunLoad(ctx, b.iscsiload, "--rw", "read", "--once", "--bs", "256k", "--size",
			fmt.Sprint(r.size), t.url); err != nil {
			return nil, "", err
		}
	}
	l, err := lab.Start(ctx, b.iscsiload, b.loadFlags(r, t)...)
	if err != nil {
		return nil, "", err
	}
	if profile {
		err := b.saveProfile(ctx, r, l)
		if err != nil {
			l.Kill()
			return nil, "", err
		}
	}
	result, err := l.Wait()
	if err == nil && result.Errors.SCSI+result.Errors.Short > 0 {
		err = fmt.Errorf("%s: %d errors, last: %s", l.Command, result.Errors.SCSI+result.Errors.Short,
			result.Errors.Last)
	}
	return result, l.Command, err
}

// saveProfile takes a CPU profile of the owner while the generator runs.
func (b *bench) saveProfile(ctx context.Context, r row, l *lab.Load) error {
	port := b.cluster.DebugPort
	for i, n := range b.cluster.Nodes {
		if n.Name == b.volume.Owner {
			port += i
		}
	}
	seconds := max(1, int(b.runtime/time.Second)-2)
	profile, err := get(ctx, fmt.Sprintf("http://127.0.0.1:%d/debug/pprof/profile?seconds=%d", port, seconds))
	if err != nil {
		return err
	}
	plain := strings.NewReplacer(" ", "-", ",", "", "%", "percent").Replace(r.name())
	name := fmt.Sprintf("%s-%s-depth%d-x%d.pprof", b.out, plain, r.depth, r.sessions)
	b.say("profile: go tool pprof -top %s", name)
	return os.WriteFile(name, profile, 0o644)
}
