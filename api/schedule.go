package api

import (
	"context"
	"fmt"
	"slices"
	"strings"

	v1 "github.com/twinsan/twinsan/api/v1"
)

// Scheduled tells people what a new backup schedule keeps, and whether it has taken its volumes out of a group.
func Scheduled(volumes []string, set *v1.SetBackupScheduleResponse) (sentences []string) {
	if k := set.GetKeep(); k != nil {
		sentences = append(sentences, fmt.Sprintf("It keeps %d hourly, %d daily, %d weekly and %d monthly backups.",
			k.GetHourly(), k.GetDaily(), k.GetWeekly(), k.GetMonthly()))
	}
	if parted := set.GetParted(); len(parted) > 0 {
		sentences = append(sentences, fmt.Sprintf("Backups of %s are not of the same moment as those of %s any more.",
			strings.Join(volumes, ", "), strings.Join(parted, ", ")),
			"To save them together: twinsan backup schedule "+strings.Join(slices.Concat(volumes, parted), " "))
	}
	return sentences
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
