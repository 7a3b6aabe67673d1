package backup

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"strings"
	"time"
)

const (
	runFolder   = "runs/"
	endedFolder = "ended/"
	// pruneRuns is where Prune records itself. Runs of Writers have a folder for each volume.
	pruneRuns = "prune"
)

// resumeAge is how long the packs of an interrupted run wait for the next run.
const resumeAge = 7 * 24 * time.Hour

var (
	// ErrBusy: another process writes backups of the volume, or prunes.
	ErrBusy = errors.New("another run is under way")
	// ErrExpired: others took a run for dead, because it gave no sign of life for some minutes.
	ErrExpired = errors.New("the backup was interrupted for too long: repeat it; it uses the data that was sent")
)

// runRecord is an object that says that a run is under way. It is written again and again; its age, by the clock of the
// store, shows whether the process still lives. So the clocks of nodes do not matter. Records of runs that ended
// without a backup stay for a while: they keep their packs for the next run.
type runRecord struct {
	// What describes the work, and Machine names the machine that does it. Administrators read both.
	What    string `json:"what"`
	Machine string `json:"machine"`
	// Since is the backup that the run needs until it has ended.
	Since string `json:"since,omitempty"`
	// Stopped: the process ended the run itself, without a backup. Complete: the backup exists. Both count as ended at
	// once, and the record stays until everybody sees the backup in the lists of the target.
	Stopped  bool `json:"stopped,omitempty"`
	Complete bool `json:"complete,omitempty"`
}

// presence is the record of this process.
type presence struct {
	r      *Repository
	id     runID
	name   string
	record runRecord
	stop   context.CancelFunc
	done   chan struct{}
	// after is for what is done at the end, and release frees it.
	after   context.Context
	release func()
	// dead are earlier runs that ended without a backup.
	dead []seenRun
}

// appear records a run. A second one in the same folder is refused, unless the first one shows no sign of life.
func (r *Repository) appear(ctx context.Context, folder string, record runRecord) (*presence, error) {
	p := &presence{r: r, record: record, done: make(chan struct{})}
	p.draw(folder)
	p.record.Machine, _ = os.Hostname()
	if err := p.put(ctx); err != nil {
		return nil, err
	}
	p.after, p.release = afterwards(ctx)
	runs, _, err := r.runs(ctx, path.Dir(p.name)+"/", p.name)
	if err == nil {
		for _, other := range runs {
			switch {
			case other.name == p.name:
			case other.alive:
				err = other.refusal()
			case !other.record.Complete:
				p.dead = append(p.dead, other)
			case other.age > r.limits.settle:
				r.store.Delete(ctx, other.name) // Prune tries again
			}
		}
	}
	if err != nil {
		defer p.release()
		after, cancel := p.cleanup()
		defer cancel()
		return nil, errors.Join(err, r.store.Delete(after, p.name))
	}
	ctx, p.stop = context.WithCancel(ctx)
	go p.renew(ctx)
	return p, nil
}

// draw gives the run its name.
func (p *presence) draw(folder string) {
	rand.Read(p.id[:]) // never fails
	p.name = fmt.Sprintf("%s%s/%v", runFolder, folder, p.id)
}

const (
	// cleanupMax is how long one operation may take after the work has failed.
	cleanupMax = 30 * time.Second
	// partingMax is how long all of them may take when the process wants to end. If the target is not told in time,
	// other runs see the end by the age of the record.
	partingMax = 3 * time.Second
)

// afterwards is a context that ends some seconds after another.
func afterwards(ctx context.Context) (context.Context, func()) {
	after, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		select {
		case <-time.After(partingMax):
			cancel()
		case <-after.Done():
		}
	})
	return after, func() { stop(); cancel() }
}

// cleanup is a context for what must be done although the work has failed or was cancelled.
func (p *presence) cleanup() (context.Context, context.CancelFunc) {
	return context.WithTimeout(p.after, cleanupMax)
}

func (p *presence) put(ctx context.Context) error {
	b, err := json.Marshal(p.record)
	if err != nil {
		return err
	}
	return p.r.store.Put(ctx, p.name, p.r.secrets.seal(nil, b, p.name, 0))
}

func (p *presence) renew(ctx context.Context) {
	defer close(p.done)
	tick := time.NewTicker(p.r.limits.lease / 10)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			p.put(ctx) // the next one may succeed, and check has the last word
		}
	}
}

// check returns an error if somebody took the run for dead. Then what it relies on may be gone.
func (p *presence) check(ctx context.Context) error {
	_, err := p.r.store.Get(ctx, endedFolder+p.id.String(), 0, 1)
	switch {
	case err == nil:
		return ErrExpired
	case errors.Is(err, ErrNoObject):
		return nil
	}
	return err
}

// leave ends the run, with a backup or without.
func (p *presence) leave(complete bool) error {
	p.stop()
	<-p.done
	defer p.release()
	after, cancel := p.cleanup()
	defer cancel()
	p.record.Stopped, p.record.Complete = !complete, complete
	return p.put(after)
}

// end makes sure that a run which gave no sign of life for long can complete nothing, and that its packs are known as
// leftovers.
func (r *Repository) end(ctx context.Context, run runID) error {
	name := endedFolder + run.String()
	return r.store.Put(ctx, name, r.secrets.seal(nil, nil, name, 0))
}

// sleep waits, at most until ctx ends, which is an error.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// seenRun is a record as others see it.
type seenRun struct {
	name   string
	id     runID
	record runRecord
	alive  bool
	age    time.Duration
}

// listAgain is how long to wait for a store that does not list yet what was just written.
const listAgain = 5 * time.Second

// runs returns the records in a folder, and the time of the store: that of own, a record that this process has just
// written. Some stores list it later.
func (r *Repository) runs(ctx context.Context, folder, own string) (runs []seenRun, now time.Time, err error) {
	var objects []Object
	for waited := time.Duration(0); ; waited += listAgain {
		objects = nil
		err = r.store.List(ctx, folder, func(o Object) error {
			if o.Name == own {
				now = o.Modified
			}
			objects = append(objects, o)
			return nil
		})
		if err != nil {
			return nil, now, err
		}
		if !now.IsZero() {
			break
		}
		if waited >= r.limits.settle {
			return nil, now, errors.New("the backup target does not list what was just written: try again")
		}
		if err := sleep(ctx, listAgain); err != nil {
			return nil, now, err
		}
	}
	for _, o := range objects {
		id, err := parseRunID(o.Name[strings.LastIndexByte(o.Name, '/')+1:])
		if err != nil {
			continue
		}
		run := seenRun{name: o.Name, id: id, age: now.Sub(o.Modified)}
		b, err := r.store.Get(ctx, o.Name, 0, o.Size)
		if errors.Is(err, ErrNoObject) {
			continue // it has just ended
		}
		if err != nil {
			return nil, now, err
		}
		// A run whose record cannot be read counts as alive until the record is old.
		if b, err = r.secrets.open(b, o.Name, 0); err == nil {
			err = json.Unmarshal(b, &run.record)
		}
		run.alive = run.age < r.limits.lease && (err != nil || !run.record.Stopped && !run.record.Complete)
		runs = append(runs, run)
	}
	return runs, now, nil
}

// refusal is the error for a run that has to wait for this one.
func (s *seenRun) refusal() error {
	return fmt.Errorf("%w: %s on %s", ErrBusy, s.record.What, s.record.Machine)
}

// prunes returns true for a run of Prune, and not of a Writer.
func (s *seenRun) prunes() bool { return strings.HasPrefix(s.name, runFolder+pruneRuns+"/") }
