package lsfs

import "testing"

// TestTrial: commits take the faster way, also after the disks have changed, and a single slow one changes nothing.
func TestTrial(t *testing.T) {
	var x trial
	for _, step := range []struct {
		name         string
		commits      int
		log, stripes float64
		least, most  int // striped commits
	}{
		{"the first commits", 20, 10, 3, 12, 17},
		{"stripes are faster", 2000, 10, 3, 1985, 1999},
		{"two commits meet a checkpoint", 2, 10, 1000, 2, 2},
		{"after them", 10, 10, 3, 10, 10},
		{"a disk becomes slow", 6, 10, 50, 3, 5},
		{"it recovers at once", 40, 10, 3, 10, 39},
		{"stripes gain little", 5000, 10, 9, 15, 40},
		{"they are faster again", 4 * trialsApart, 10, 3, trialsApart - 20, 4 * trialsApart},
	} {
		striped := 0
		for range step.commits {
			cost := step.log
			if x.striped() {
				cost = step.stripes
				striped++
			}
			x.note(cost, trialsApart)
		}
		if striped < step.least || step.most < striped {
			t.Errorf("%s: %d of %d commits were striped", step.name, striped, step.commits)
		}
	}
}
