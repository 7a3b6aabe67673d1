package sim

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"testing"
	"time"
)

var tallyFlag = flag.String("sim.tally", "", "file with what a long campaign has done, which goes on from there")

// tally is the progress of a long campaign.
type tally struct {
	Next                         uint64 // seed; all from the first one up to here have run
	Seeds, Writes, Reads, Faults int
	Virtual                      time.Duration
	Failures                     []string // with the command that repeats each
}

func (t *tally) add(r Result, b batch) {
	t.Seeds++
	t.Writes += r.Good
	t.Reads += r.Reads
	t.Faults += r.Struck
	t.Virtual += r.Virtual
	if r.Unequal {
		r.Err = "two runs differ"
	}
	if r.Err != "" {
		t.Failures = append(t.Failures, b.failure(r))
		t.say(t.Failures[len(t.Failures)-1])
	}
}

func (t *tally) say(what string) {
	fmt.Printf("%s %s\n", time.Now().Format(time.DateTime), what)
}

func (t *tally) String() string {
	return fmt.Sprintf("%.2f hours simulated: %d seeds up to %d, %d writes acknowledged, %d reads checked, %d "+
		"faults; %d failures",
		t.Virtual.Hours(), t.Seeds, t.Next-1, t.Writes, t.Reads, t.Faults, len(t.Failures))
}

func (t *tally) load(file string) error {
	b, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the beginning
	}
	if err != nil {
		return err
	}
	return json.Unmarshal(b, t)
}

func (t *tally) save(file string) error {
	b, err := json.MarshalIndent(t, "", "\t")
	if err != nil {
		return err
	}
	if err := os.WriteFile(file+".new", append(b, '\n'), 0o644); err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}

// round runs the next seeds, some in each of the processes. Hard ones get about half of the time.
func (t *tally) round(jobs int, length time.Duration) {
	const usual, hard = 200, 40 // some seconds
	var mu sync.Mutex
	var group sync.WaitGroup
	for range jobs {
		batches := []batch{
			{first: t.Next, count: usual, length: length, only: *onlyFlag},
			{first: t.Next + usual, count: hard, length: length, hard: true, only: *onlyFlag},
		}
		t.Next += usual + hard
		group.Go(func() {
			for _, b := range batches {
				child(b, "", func(r Result) {
					mu.Lock()
					defer mu.Unlock()
					t.add(r, b)
				})
			}
		})
	}
	group.Wait()
}

// TestHours runs fresh seeds until its limit, and continues there when it is started again. Killing
// it costs only the seeds of the running round.
func TestHours(t *testing.T) {
	if *tallyFlag == "" {
		t.Skip("started by make sim-hours")
	}
	total := tally{Next: max(*seedFlag, 1)}
	if err := total.load(*tallyFlag); err != nil {
		t.Fatal(err)
	}
	known, began, said := len(total.Failures), time.Now(), time.Time{}
	for *limitFlag == 0 || time.Since(began) < *limitFlag {
		total.round(max(*jobsFlag, 1), *lengthFlag)
		if err := total.save(*tallyFlag); err != nil {
			t.Fatal(err)
		}
		if time.Since(said) > time.Minute {
			total.say(total.String())
			said = time.Now()
		}
	}
	total.say(total.String())
	if n := len(total.Failures) - known; n > 0 {
		t.Errorf("%d seeds failed", n)
	}
}
