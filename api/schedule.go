package api

import (
	"fmt"
	"slices"
	"strings"

	v1 "github.com/twinsan/twinsan/api/v1"
)

// Parted tells people that a new backup schedule has taken volumes out of a group.
func Parted(volumes, parted []string) string {
	return fmt.Sprintf("Backups of %s are not of the same moment as those of %s any more. To save them together: "+
		"twinsan backup schedule %s", strings.Join(volumes, ", "), strings.Join(parted, ", "),
		strings.Join(slices.Concat(volumes, parted), " "))
}

// FewerSnapshots warns people if a new schedule deletes snapshots that the present one keeps. Else it returns "".
func FewerSnapshots(present []*v1.Schedule, next *v1.SetScheduleRequest) string {
	at := slices.IndexFunc(present, func(s *v1.Schedule) bool { return s.Volume == next.Volume })
	if at < 0 {
		return ""
	}
	old := present[at]
	if old.Snapshots <= next.Keep || next.Keep >= old.Keep && next.KeepDaily >= old.KeepDaily {
		return ""
	}
	return fmt.Sprintf("The schedule of %s has %d snapshots: it keeps the newest %d, and one a day for %d days. The "+
		"new schedule keeps the newest %d, and one a day for %d days. The others are destroyed; this cannot be undone.",
		old.Volume, old.Snapshots, old.Keep, old.KeepDaily, next.Keep, next.KeepDaily)
}
