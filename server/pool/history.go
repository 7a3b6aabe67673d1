package pool

import (
	"encoding/json"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/twinsan/twinsan/durable"
)

// HistoryFile in the data directory holds how full the pool was, so that a forecast
// outlives restarts.
const HistoryFile = "space.json"

const (
	// HistoryEvery is how often the fill is noted.
	HistoryEvery = 10 * time.Minute
	// historyDense thins old notes: the distance between two is at least their age divided by historyDense. So a year
	// takes 700 notes, 40 KiB.
	historyDense = 100
	historyAge   = 400 * 24 * time.Hour
	historyMax   = 1024

	// forecastFrom is the least history that a forecast needs, forecastOver the most that it uses.
	forecastFrom = 24 * time.Hour
	forecastOver = 30 * 24 * time.Hour
	// forecastPoints bounds the evenly spaced notes that a forecast uses.
	forecastPoints = 120
)

// Note is how full the pool was at a moment.
type Note struct {
	Unix int64 `json:"t"`
	Live int64 `json:"live"`
}

// History is the fill of the pool over time, oldest first. It does not change: Add returns a new History.
type History struct {
	Version int    `json:"version"`
	Notes   []Note `json:"notes"`
}

// ReadHistory reads the history. It is empty if the file is missing or damaged.
func ReadHistory(dataDir string) *History {
	h := &History{Version: 1}
	text, err := os.ReadFile(filepath.Join(dataDir, HistoryFile))
	if errors.Is(err, fs.ErrNotExist) {
		return h
	}
	sorted := func(a, b Note) int { return int(a.Unix - b.Unix) }
	if err != nil || json.Unmarshal(text, h) != nil || h.Version != 1 || !slices.IsSortedFunc(h.Notes, sorted) {
		return &History{Version: 1}
	}
	return h
}

func (h *History) Write(dataDir string) error {
	text, err := json.Marshal(h)
	if err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(dataDir, HistoryFile), append(text, '\n'), 0o600)
}

// Add returns the history with the fill at a moment added and old notes thinned. Notes from the future, which a wrong
// clock has left, are dropped.
func (h *History) Add(now time.Time, live int64) *History {
	t := now.Unix()
	next := &History{Version: 1}
	for _, n := range h.Notes {
		if t <= n.Unix || t-n.Unix > int64(historyAge/time.Second) {
			continue
		}
		if k := len(next.Notes); k > 0 && (n.Unix-next.Notes[k-1].Unix)*historyDense < t-n.Unix {
			continue // too near to the one before, for its age
		}
		next.Notes = append(next.Notes, n)
	}
	next.Notes = append(next.Notes, Note{t, live})
	if n := len(next.Notes); n > historyMax {
		next.Notes = next.Notes[n-historyMax:]
	}
	return next
}

// Forecast says when a pool will be full if it goes on as it did.
type Forecast struct {
	// History is how far back the notes of the forecast go, 30 days at most. With less than Needed there is no
	// forecast.
	History, Needed time.Duration
	Known           bool
	// Growth is the growth of live data and metadata in bytes a day: the median of the growth between any two notes, so
	// that a single big copy does not count.
	Growth float64
	// Levels are 80, 90 and 100 percent of what is usable.
	Levels []ForecastLevel
}

// ForecastLevel says when a level is reached.
type ForecastLevel struct {
	Percent int
	// Days from now; 0: it is reached already, negative: never at this rate.
	Days float64
}

// Forecast looks ahead from now, when live of usable bytes are in use.
func (h *History) Forecast(now time.Time, live, usable int64) Forecast {
	f := Forecast{Needed: forecastFrom}
	end := now.Unix()
	notes := slices.DeleteFunc(slices.Clone(h.Notes), func(n Note) bool {
		return end <= n.Unix || end-n.Unix > int64(forecastOver/time.Second)
	})
	if len(notes) > 0 {
		f.History = time.Duration(end-notes[0].Unix) * time.Second
	}
	f.Known = forecastFrom <= f.History
	if !f.Known {
		return f
	}
	notes = append(notes, Note{end, live})
	// Evenly spaced, so that the last hours do not outvote the weeks before.
	step := max(int64(f.History/time.Second)/forecastPoints, 1)
	even := notes[:1]
	for _, n := range notes[1:] {
		if even[len(even)-1].Unix+step <= n.Unix {
			even = append(even, n)
		}
	}
	var slopes []float64
	for i := range even {
		for k := i + 1; k < len(even); k++ {
			slopes = append(slopes, float64(even[k].Live-even[i].Live)/float64(even[k].Unix-even[i].Unix))
		}
	}
	if len(slopes) == 0 {
		f.Known = false
		return f
	}
	slices.Sort(slopes)
	f.Growth = (slopes[len(slopes)/2] + slopes[(len(slopes)-1)/2]) / 2 * 86400
	for _, percent := range []int{80, 90, 100} {
		left := float64(usable)*float64(percent)/100 - float64(live)
		level := ForecastLevel{Percent: percent, Days: -1}
		if left <= 0 {
			level.Days = 0
		} else if days := left / f.Growth; f.Growth > 0 && !math.IsInf(days, 0) {
			level.Days = days
		}
		f.Levels = append(f.Levels, level)
	}
	return f
}
