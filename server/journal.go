package server

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/vol"
)

// journal records the events of a node's parts in the log of the cluster. Reporting never waits: events queue up, and
// when the queue is full because there has been no quorum for long, new events are only in the node's own log.
type journal struct {
	log    *slog.Logger
	add    func(context.Context, fact) error
	queue  chan fact
	floods floods
	cancel context.CancelFunc
	group  sync.WaitGroup
}

type fact struct {
	severity   cluster.Severity
	code, text string
	numbers    bool // text calls volumes, snapshots and nodes by number
}

const (
	journalLength = 256
	// recordMax is how long the attempt to record one event may take. That is shorter than the repair of a cluster
	// without quorum, so that newer events have a chance.
	recordMax = time.Minute
)

func newJournal(log *slog.Logger, add func(context.Context, fact) error) *journal {
	ctx, cancel := context.WithCancel(context.Background())
	j := &journal{log: log, add: add, queue: make(chan fact, journalLength), cancel: cancel}
	j.group.Go(func() {
		for {
			select {
			case f := <-j.queue:
				once, done := context.WithTimeout(ctx, recordMax)
				if err := j.add(once, f); err != nil {
					j.log.Warn("event was not recorded in the cluster", "code", f.code, "err", err)
				}
				done()
			case <-ctx.Done():
				return
			}
		}
	})
	return j
}

// report logs an event and queues it for the cluster.
func (j *journal) report(level slog.Level, code, text string) { j.note(level, code, text, false) }

// reportNumbers is report for parts that know volumes, snapshots and nodes by number only: the cluster gets the text
// with their names.
func (j *journal) reportNumbers(level slog.Level, code, text string) { j.note(level, code, text, true) }

// note records an event, unless it is part of a flood.
func (j *journal) note(level slog.Level, code, text string, numbers bool) {
	summary := func(leftOut int) {
		text := fmt.Sprintf("%d more events of this kind in the last minute were left out", leftOut)
		j.record(level, code, text, false)
	}
	if !perBlock[code] || j.floods.admit(code, summary) {
		j.record(level, code, text, numbers)
	}
}

func (j *journal) record(level slog.Level, code, text string, numbers bool) {
	j.log.Log(context.Background(), level, "event", "code", code, "text", text)
	severity := cluster.Info
	switch {
	case level >= slog.LevelError:
		severity = cluster.Error
	case level >= slog.LevelWarn:
		severity = cluster.Warning
	}
	if perVolume[code] && len(j.queue) >= journalLength/2 {
		return
	}
	select {
	case j.queue <- fact{severity, code, text, numbers}:
	default:
	}
}

// numbered matches a volume, snapshot or node that is called by number.
var numbered = regexp.MustCompile(`\b(volume|snapshot|node) (\d+)\b`)

// withNames replaces numbers by names: people take the numbers for those of logical units.
func withNames(state *cluster.State, text string) string {
	return numbered.ReplaceAllStringFunc(text, func(found string) string {
		what, number, _ := strings.Cut(found, " ")
		id, err := strconv.ParseUint(number, 10, 64)
		if err != nil {
			return found
		}
		if what == "node" {
			if x := state.Node(replication.NodeID(id)); x != nil {
				return "node " + x.Name
			}
			return found
		}
		if v := state.Volume(vol.ID(id)); v != nil {
			return "volume " + v.Name
		}
		if s := state.Snapshot(vol.ID(id)); s != nil && state.Volume(s.Volume) != nil {
			return "snapshot " + state.Volume(s.Volume).Name + "@" + s.Name
		}
		return found
	})
}

func (j *journal) close() {
	j.cancel()
	j.group.Wait()
}
