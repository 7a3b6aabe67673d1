package status

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twinsan/twinsan/server/cluster"
)

// lateAfter is how many intervals a copy in another cluster may be behind.
const lateAfter = 3

// ClockTolerance is how far the clocks of two clusters may differ before that is reported.
const ClockTolerance = time.Minute

// remoteOf returns the cluster that has a copy of a volume, or of whose volume this is a copy.
func remoteOf(state *cluster.State, v *cluster.Volume) (name string, isCopy bool, newest time.Time) {
	r := state.RelationOf(v.ID)
	if r == nil {
		return "", false, time.Time{}
	}
	return state.OtherCluster(r), !r.Sends(), r.Newest().Taken
}

// replicationProblems reports copies in other clusters that are too old, and volumes that hosts may use in two
// clusters.
func replicationProblems(state *cluster.State, now time.Time) (list []Problem) {
	for _, r := range state.Relations {
		var names []string
		for _, m := range r.Members {
			if v := state.Volume(m.Volume); v != nil {
				names = append(names, v.Name)
			}
		}
		if len(names) == 0 {
			continue
		}
		volumes, other, newest := strings.Join(names, ", "), state.OtherCluster(r), r.Newest().Taken
		about := "volume " + names[0]
		why, _, _ := strings.Cut(r.Trouble, "\n")
		if why == "" {
			why = "the volumes change faster than the line can carry, or cluster " + other + " does not send"
		}
		behind := now.Sub(newest)
		switch {
		case r.Split:
			list = append(list, Problem{Degraded, "replicate-split", about,
				fmt.Sprintf("hosts may use volumes %s in this cluster and in %s", volumes, other),
				"hosts' writes on one of the sides will be lost",
				fmt.Sprintf("on the side that is wrong: twinsan volume hosts %s --none; on the other: twinsan "+
					"replicate reverse %[1]s", names[0])})
		case r.Paused && r.Open():
			list = append(list, Problem{Healthy, "replicate-paused", about,
				fmt.Sprintf("changes of volumes %s do not go to %s", volumes, other),
				fmt.Sprintf("the loss of this cluster loses what was written since %s", cluster.Moment(newest)),
				fmt.Sprintf("twinsan replicate resume %s; after a failover: twinsan replicate reverse %[1]s",
					names[0])})
		case r.Role == cluster.RelationYields && now.Sub(r.Since) > lateAfter*time.Minute:
			list = append(list, Problem{Unavailable, "replicate-yields", about,
				fmt.Sprintf("volumes %s wait to go over to %s: %s", volumes, other, why),
				"no host can use them in either cluster",
				fmt.Sprintf("wait for it, or keep them here: twinsan replicate switch %s --cancel; if %s does not "+
					"answer: twinsan replicate failover %[1]s", names[0], other)})
		case behind < -ClockTolerance:
			list = append(list, Problem{Degraded, "replicate-clock", about,
				fmt.Sprintf("the clock of cluster %s is ahead of this one by %s or more", other,
					(-behind).Round(time.Second)),
				fmt.Sprintf("nobody can say how old the copy of volumes %s is, and what a failover would lose",
					volumes), "synchronize the clocks of the nodes in both clusters (NTP)"})
		case !r.Paused && !newest.IsZero() && behind > lateAfter*r.Every,
			!r.Paused && newest.IsZero() && r.Trouble != "" && now.Sub(r.TroubleSince) > lateAfter*r.Every:
			text := "there is no complete copy yet"
			if !newest.IsZero() {
				text = behind.Round(time.Second).String() + " old"
			}
			list = append(list, Problem{Degraded, "replicate-late", about,
				fmt.Sprintf("the copy of volumes %s, with cluster %s: %s; %s", volumes, other, text, why),
				"a failover loses what is missing there", "twinsan replicate list"})
		}
	}
	return list
}

// add adds problems that are not about nodes or volumes here. They count for the health.
func (s *Status) add(list []Problem) {
	for _, p := range list {
		if rank(p.Severity) > rank(s.Health) {
			s.Health = p.Severity
		}
		s.Problems = append(s.Problems, p)
	}
	if len(list) > 0 {
		slices.SortStableFunc(s.Problems, func(a, b Problem) int { return rank(b.Severity) - rank(a.Severity) })
	}
}
