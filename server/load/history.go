package load

import (
	"bytes"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/twinsan/twinsan/durable"
)

const (
	// Step is the time that one point of a history covers.
	Step = 5 * time.Minute
	// kept is the number of points: 24 hours.
	kept = int64(24 * time.Hour / Step)
	// maxVolumes bounds the volumes with a history, deleted ones included: 12 KiB each at most. A further one gets its
	// own when an old one has been idle for a day.
	maxVolumes = 2048

	// HistoryFile in the data directory keeps the history over restarts.
	HistoryFile = "load.gob"
	fileVersion = 1
)

// Point is the mean load over one Step, and the fill of the pool at its end.
type Point struct {
	Unix int64 // when it began
	Load Load  // without Took
	Fill Fill  // of a node
}

// slot is one Step of a node or a volume, as it is kept. Its fields stay, because they are stored.
type slot struct {
	Number      int32 // of the Step, since 1970
	Read, Write flow
	// Of a node: the part of the Step in which it ran, and its pool.
	Seconds float32
	Fill    *Fill
}

// flow is what was moved in a Step; not a rate.
type flow struct{ Ops, Bytes, Busy float32 }

func (f *flow) add(g *Flow, seconds float64) {
	f.Ops += float32(g.Ops * seconds)
	f.Bytes += float32(g.Bytes * seconds)
	f.Busy += float32(g.Busy * seconds)
}

func (f *flow) rate(seconds float64) Flow {
	return Flow{Ops: float64(f.Ops) / seconds, Bytes: float64(f.Bytes) / seconds, Busy: float64(f.Busy) / seconds}
}

// steps are slots, the oldest first.
type steps []slot

// history is what a node has done in the last 24 hours.
type history struct {
	node    steps
	volumes map[[16]byte]steps // a volume has only the Steps in which it was used
}

func number(now time.Time) int32 { return int32(now.Unix() / int64(Step/time.Second)) }

// recent drops the slots that are too old, and those after now, which a wrong clock has left.
func (s steps) recent(now int32) steps {
	for len(s) > 0 && int64(s[0].Number) <= int64(now)-kept {
		s = s[1:]
	}
	for len(s) > 0 && s[len(s)-1].Number > now {
		s = s[:len(s)-1]
	}
	return s
}

// at returns the steps until now; the last one is that of now.
func (s steps) at(now int32) steps {
	s = s.recent(now)
	if len(s) == 0 || s[len(s)-1].Number != now {
		s = append(s, slot{Number: now})
	}
	return s
}

// add adds loads that have lasted for a while until now.
func (h *history) add(now time.Time, lasted time.Duration, loads map[[16]byte]Load, pool Fill) {
	if lasted > Step {
		return // the machine slept
	}
	at, seconds := number(now), lasted.Seconds()
	if k := len(h.node); k == 0 || h.node[k-1].Number != at {
		h.forget(at)
	}
	h.node = h.node.at(at)
	total := &h.node[len(h.node)-1]
	total.Seconds += float32(seconds)
	total.Fill = &pool
	for id, l := range loads {
		if l.Read.Ops+l.Write.Ops == 0 {
			continue
		}
		total.Read.add(&l.Read, seconds)
		total.Write.add(&l.Write, seconds)
		if _, known := h.volumes[id]; !known && len(h.volumes) >= maxVolumes {
			continue
		}
		if h.volumes == nil {
			h.volumes = map[[16]byte]steps{}
		}
		list := h.volumes[id].at(at)
		h.volumes[id] = list
		list[len(list)-1].Read.add(&l.Read, seconds)
		list[len(list)-1].Write.add(&l.Write, seconds)
	}
}

// forget drops the volumes that have been idle for a day.
func (h *history) forget(now int32) {
	for id, list := range h.volumes {
		if len(list.recent(now)) == 0 {
			delete(h.volumes, id)
		}
	}
}

func (h *history) points(volume [16]byte, now time.Time) []Point {
	used := map[int32]*slot{}
	for i := range h.volumes[volume] {
		used[h.volumes[volume][i].Number] = &h.volumes[volume][i]
	}
	var out []Point
	for _, s := range h.node.recent(number(now)) {
		if s.Seconds <= 0 {
			continue
		}
		p := Point{Unix: int64(s.Number) * int64(Step/time.Second)}
		from := &s
		if volume == [16]byte{} {
			p.Fill = *s.Fill
		} else if from = used[s.Number]; from == nil {
			from = &slot{} // it was idle
		}
		p.Load = Load{Read: from.Read.rate(float64(s.Seconds)), Write: from.Write.rate(float64(s.Seconds))}
		out = append(out, p)
	}
	return out
}

// file is what HistoryFile holds.
type file struct {
	Version int
	Node    steps
	Volumes map[[16]byte]steps
}

// Write keeps the history in the data directory.
func (r *Recorder) Write(dataDir string) error {
	f := file{Version: fileVersion, Volumes: map[[16]byte]steps{}}
	r.mu.Lock()
	f.Node = slices.Clone(r.history.node)
	for id, list := range r.history.volumes {
		f.Volumes[id] = slices.Clone(list)
	}
	r.mu.Unlock()
	var text bytes.Buffer
	if err := gob.NewEncoder(&text).Encode(&f); err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(dataDir, HistoryFile), text.Bytes(), 0o600)
}

// maxFile bounds what Read takes: a full history of all volumes is smaller.
const maxFile = 64 << 20

// Read takes the history that the node had before its restart. With an error the history is empty; without a file that
// is none.
func (r *Recorder) Read(dataDir string) error {
	in, err := os.Open(filepath.Join(dataDir, HistoryFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer in.Close()
	var f file
	if err := gob.NewDecoder(io.LimitReader(in, maxFile)).Decode(&f); err != nil {
		return fmt.Errorf("%s is damaged: %w", in.Name(), err)
	}
	if f.Version != fileVersion {
		return fmt.Errorf("%s has version %d: this program knows %d", in.Name(), f.Version, fileVersion)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history = history{node: f.Node, volumes: f.Volumes}
	return nil
}
