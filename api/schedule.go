package api

import (
	"context"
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

// FewerSnapshots warns people if a new schedule may delete snapshots that the present schedule keeps, or that an
// earlier one has left. Else it returns "".
func FewerSnapshots(ctx context.Context, c v1.SnapshotsClient, next *v1.SetScheduleRequest) (string, error) {
	all, err := c.ListSnapshots(ctx, &v1.ListSnapshotsRequest{Volume: next.Volume, NodeOnly: true})
	if err != nil {
		return "", err
	}
	scheduled := slices.DeleteFunc(all.Snapshots, func(s *v1.Snapshot) bool { return !s.Scheduled })
	if len(scheduled) <= int(next.Keep) {
		return "", nil
	}
	present, err := c.ListSchedules(ctx, &v1.ListSchedulesRequest{})
	if err != nil {
		return "", err
	}
	volume := scheduled[0].Volume
	text := fmt.Sprintf("Volume %s has %d scheduled snapshots.", volume, len(scheduled))
	const keeps = "\nThe %s schedule keeps the newest %d, and one a day for %d days."
	if at := slices.IndexFunc(present.Schedules, func(s *v1.Schedule) bool { return s.Volume == volume }); at >= 0 {
		old := present.Schedules[at]
		if next.Keep >= old.Keep && next.KeepDaily >= old.KeepDaily {
			return "", nil
		}
		text += fmt.Sprintf(keeps, "present", old.Keep, old.KeepDaily)
	}
	return text + fmt.Sprintf(keeps, "new", next.Keep, next.KeepDaily) +
		" The others are destroyed; this cannot be undone.", nil
}
