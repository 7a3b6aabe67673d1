package status

import (
	"fmt"
	"strings"

	"github.com/twinsan/twinsan/server/cluster"
)

// keyProblems reports a rotation of keys that runs, and the nodes that it waits for.
func keyProblems(r cluster.KeyRotation) []Problem {
	if r.Stage == cluster.KeysRest {
		return nil
	}
	p := Problem{Healthy, "keys-rotating", "", "the keys of the cluster are being replaced since " +
		cluster.Moment(r.Begun), "the old keys are valid until all nodes have the new ones",
		"twinsan cluster rotate-keys --status"}
	if len(r.Waiting) > 0 {
		p.Cause += "; missing: " + strings.Join(r.Waiting, ", ")
		p.Remedy = fmt.Sprintf("start the missing nodes, or do not wait for them: twinsan cluster rotate-keys "+
			"--without %s",
			strings.Join(r.Waiting, " --without "))
	}
	return []Problem{p}
}
