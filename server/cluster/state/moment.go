package state

import "time"

// Moment formats a time for a message. It names the zone, because the command line shows other times in local time.
func Moment(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }
