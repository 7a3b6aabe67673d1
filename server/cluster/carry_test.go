package cluster

import (
	"testing"
	"testing/synctest"
	"time"
)

// A stream of changes does not keep a processor busy, and a slow one does not hold the next one up for long.
func TestCarryOutRests(t *testing.T) {
	for takes, rests := range map[time.Duration]time.Duration{time.Millisecond: 4 * time.Millisecond,
		time.Second: breatherMax} {
		synctest.Test(t, func(t *testing.T) {
			c := &Cluster{cfg: Config{OnChange: func(*State) { time.Sleep(takes) }}}
			began := time.Now()
			time.AfterFunc(takes+time.Microsecond, func() {
				if c.carried.Load() != 7 {
					t.Error("those who wait for the change wait for the rest, too")
				}
			})
			if c.carryOut(&State{Index: 7}); time.Since(began) != takes+rests {
				t.Errorf("%v for a change of %v", time.Since(began), takes)
			}
		})
	}
}
