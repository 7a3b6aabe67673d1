package status

import (
	"strings"
	"testing"
)

// TestLostProblem: when the repair of a lost device or its removal stands still, the status has the reason as the remedy.
func TestLostProblem(t *testing.T) {
	for _, test := range []struct {
		live                 uint64
		stuck, cause, remedy string
	}{
		{4096, "", "4 KiB of its data is not repaired", "keep the other nodes up"},
		{4096, "add a device", "4 KiB of its data is not repaired", "add a device"},
		{0, "start a scrub", "its data is repaired", "start a scrub"},
	} {
		list := deviceProblems([]Device{{Node: "b", UUID: "u", State: "lost", Live: test.live, Stuck: test.stuck}})
		if len(list) != 1 || !strings.Contains(list[0].Cause, test.cause) || !strings.HasPrefix(list[0].Remedy, test.remedy) {
			t.Errorf("%+v: %+v", test, list)
		}
	}
}
