package status

import "time"

// Moment writes a time into a message. It names the zone, because the command line shows all other times in its own.
func Moment(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }
