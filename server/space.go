package server

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

const (
	// spaceEvery is how often a node looks at the fill of its pool. At worst, a pool fills by some percent in a minute.
	spaceEvery = time.Second
	// fillSlack is how far the fill must fall below a mark, in percent, before the mark counts as left.
	fillSlack = 2
)

// fillMarks are the fills of a pool, in percent, that are worth an event.
var fillMarks = []int{70, 80, 90}

// fillAlarm finds out when the fill reaches or leaves a mark, and reports that once.
type fillAlarm struct{ mark int }

// step takes the fill in percent and returns the mark that was reached (up) or
// that was left; 0: nothing new.
func (a *fillAlarm) step(percent int) (mark int, up bool) {
	reached := 0
	for _, m := range fillMarks {
		if percent >= m {
			reached = m
		}
	}
	switch {
	case reached > a.mark:
		a.mark = reached
		return reached, true
	case reached < a.mark && percent <= a.mark-fillSlack:
		left := a.mark
		a.mark = reached
		return left, false
	}
	return 0, false
}

// spaceWatch is what the goroutine that watches the fill of the pool remembers.
type spaceWatch struct {
	alarm fillAlarm
	last  levels
	freed time.Time                     // when snapshots of backups were last deleted to make room
	room  map[replication.NodeID]uint64 // of other nodes' pools
}

// look reads the fill of the pool and reports the marks that it passes. When the fill or the room of another node has
// changed, every logical unit looks at its space.
func (n *Node) look(ctx context.Context, w *spaceWatch) {
	parts := n.serving.Load()
	if parts == nil {
		return
	}
	room := n.store.Room()
	mapped, stored := n.store.Taken()
	now := levels{live: bytesOf(room.Live), usable: bytesOf(room.Usable), kept: bytesOf(room.Kept),
		mapped: mapped * 4096, stored: bytesOf(stored)}
	n.disks.levels.Store(&now)
	if now.usable > 0 {
		percent := int(now.live * 100 / now.usable)
		switch mark, up := w.alarm.step(percent); {
		case mark != 0 && up:
			level := slog.LevelWarn
			if mark >= 90 {
				level = slog.LevelError
			}
			n.journal.report(level, fmt.Sprintf("pool-%d", mark),
				fmt.Sprintf("pool of node %s is %d %% full (%s of %s): writes that need new space are refused when "+
					"it is full", n.id.Name, percent, vol.Size(now.live), vol.Size(now.usable)))
		case mark != 0:
			n.journal.report(slog.LevelInfo, "pool-regained",
				fmt.Sprintf("pool of node %s is %d %% full, below %d %% again", n.id.Name, percent, mark))
		}
	}
	// The store refuses only as a replica, and hosts do not notice that.
	if total := uint64(parts.replication.Refusals()); n.disks.refused.note(total, time.Now()) {
		n.journal.report(slog.LevelError, "writes-refused",
			fmt.Sprintf("node %s refuses writes for want of space: a pool is full", n.id.Name))
	}
	state := n.cluster.State()
	if now.tight(&w.last) {
		n.makeRoom(ctx, w, state, fmt.Sprintf("the pool of node %s is filling up", n.id.Name))
	}
	changed := now != w.last
	w.last = now
	for _, id := range state.DataNodes() {
		if _, free, known := parts.replication.Peer(id); known && w.room[id] != free {
			w.room[id], changed = free, true
		}
	}
	if !changed {
		return
	}
	for _, v := range state.Volumes {
		if !v.Record.Deleted {
			parts.scsi.SpaceChanged(v.LUN)
		}
	}
}

// note adds the present fill of the pool to its history.
func (n *Node) note(now time.Time) {
	h := n.disks.history.Load().Add(now, n.store.Room().Live)
	n.disks.history.Store(h)
	if err := h.Write(n.config.DataDir); err != nil {
		n.log.Warn("the history of the pool's fill was not written", "err", err)
	}
}

const (
	// purgeAhead is for how long a pool must have room at the rate at which it fills now. Small pools go from the mark
	// to full in a moment.
	purgeAhead = 3 * time.Second
	// purgeMax bounds one attempt to make room. The next look makes another one.
	purgeMax = 5 * time.Second
)

// tight returns whether snapshots of backups and deleted volumes must make room in a pool. last is the fill of the pool
// at the look before.
func (l *levels) tight(last *levels) bool {
	if (&status.Pool{Live: l.live, Kept: l.kept, Usable: l.usable}).Tight() {
		return true
	}
	filled := l.live - min(l.live, last.live)
	return last.usable > 0 && l.live+l.kept+filled*uint64(purgeAhead/spaceEvery) >= l.usable
}

// makeRoom deletes data that hosts do not see: first snapshots that only save work to the next backups, then snapshots
// of backups that fail, then deleted volumes with a copy in this node's pool, the oldest first. It deletes one volume
// at a time, and the next one only if the freed space was not enough.
func (n *Node) makeRoom(ctx context.Context, w *spaceWatch, state *cluster.State, why string) {
	self, now := n.cluster.Self(), time.Now()
	freeing := func(v *cluster.Volume) bool {
		return v.Record.Deleted && slices.ContainsFunc(v.Record.Replicas, func(r replication.Replica) bool {
			return r.Node == self
		})
	}
	if n.store.Stats().ReclaimBlocks > 0 || slices.ContainsFunc(state.Volumes, freeing) ||
		now.Sub(w.freed) < purgeAhead {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, purgeMax)
	defer cancel()
	bases, failing := state.PinnedForBackups(self, now)
	var err error
	switch {
	case len(bases) > 0:
		w.freed = now
		err = n.cluster.DeleteSnapshots(ctx, bases, why+", and the next backups can do without them")
	case failing != nil:
		w.freed = now
		err = n.cluster.EndBackupJob(ctx, cluster.BackupOutcome{Job: failing.ID, Beat: failing.Beat,
			Failure: fmt.Sprintf("given up, because %s: %s", why, failing.Trouble)})
	default:
		var locks []*cluster.Snapshot
		for _, t := range state.Trash {
			locks = append(locks, t.Snapshots...)
		}
		if t := state.OldestTrashedOn(self, n.find.lockClock(ctx, locks)); t != nil {
			err = n.cluster.PurgeVolume(ctx, t.Volume.ID, why)
		}
	}
	if err != nil && ctx.Err() == nil {
		n.log.Warn("no room was made in the pool", "err", err)
	}
}
