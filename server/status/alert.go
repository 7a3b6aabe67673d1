package status

import (
	"fmt"

	"github.com/twinsan/twinsan/server/cluster"
)

// AlertFailed is the code of the problem that a receiver of alerts cannot be reached.
const AlertFailed = "alert-failed"

// ReceiverOf names a receiver of alerts, for Problem.About.
func ReceiverOf(name string) string { return "receiver " + name }

// alertProblems reports the receivers that the last alert did not reach.
func alertProblems(receivers []*cluster.AlertReceiver) (list []Problem) {
	for _, r := range receivers {
		if r.Trouble != "" {
			list = append(list, Problem{Healthy, AlertFailed, ReceiverOf(r.Name),
				fmt.Sprintf("alerts do not reach %s since %s: %s", r.Name, cluster.Moment(r.TroubleSince), r.Trouble),
				"no alert arrives there when something fails", "twinsan alert test " + r.Name})
		}
	}
	return list
}
