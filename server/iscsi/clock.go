package iscsi

import "time"

// elapsed is the time since the target was made, and a nanosecond: 0 stands for
// never.
func (t *Target) elapsed() time.Duration { return t.now().Sub(t.born) + 1 }
