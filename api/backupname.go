package api

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/twinsan/twinsan/api/v1"
)

var backupID = regexp.MustCompile(`^[0-9a-f]{32}$`)

// IsBackupID returns whether a text could be the ID of a backup.
func IsBackupID(text string) bool { return backupID.MatchString(text) }

// NamedBackup parses VOLUME, VOLUME@WHEN, VOLUME@ID or ID, as people name backups. WHEN is a time, or how long ago.
// A time without a zone has the zone of now.
func NamedBackup(text string, now time.Time) (*v1.RestoreBackupRequest, error) {
	volume, when, dated := strings.Cut(text, "@")
	switch {
	case !dated && IsBackupID(text):
		return &v1.RestoreBackupRequest{Id: text}, nil
	case !dated:
		return &v1.RestoreBackupRequest{Volume: text}, nil
	case IsBackupID(when):
		return &v1.RestoreBackupRequest{Volume: volume, Id: when}, nil
	}
	if ago, err := ParseSpan(when); err == nil && ago >= 0 {
		return &v1.RestoreBackupRequest{Volume: volume, Until: timestamppb.New(now.Add(-ago))}, nil
	}
	if until, ok := endOf(when, now.Location()); ok {
		return &v1.RestoreBackupRequest{Volume: volume, Until: timestamppb.New(until)}, nil
	}
	return nil, fmt.Errorf("%q is no time: want something like 2026-12-20, 2026-12-20T15:04 or 36h (ago), or the ID "+
		"of a backup", when)
}

// endOf returns the last moment of the second, minute or day that a text names. Lists show no parts of a second, so the
// time that they show for a backup is a little before it.
func endOf(text string, zone *time.Location) (time.Time, bool) {
	if local, ok := strings.CutSuffix(strings.ToUpper(text), " UTC"); ok { // as the console shows it
		text, zone = local, time.UTC
	}
	for _, form := range []struct {
		layout string
		unit   time.Duration // 0: a day, which need not have 24 hours
	}{
		{time.RFC3339, time.Second}, {"2006-01-02T15:04:05", time.Second}, {time.DateTime, time.Second},
		{"2006-01-02T15:04", time.Minute}, {"2006-01-02 15:04", time.Minute}, {time.DateOnly, 0},
	} {
		switch t, err := time.ParseInLocation(form.layout, text, zone); {
		case err != nil:
		case strings.ContainsAny(text, ".,"): // exact, as JSON has it
			return t, true
		case form.unit == 0:
			return t.AddDate(0, 0, 1).Add(-time.Nanosecond), true
		default:
			return t.Add(form.unit - time.Nanosecond), true
		}
	}
	return time.Time{}, false
}
