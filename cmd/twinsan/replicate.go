package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
)

type replicationView struct {
	ID        string     `json:"id"`
	Volumes   []string   `json:"volumes"`
	Remote    string     `json:"remote"`
	Role      string     `json:"role"` // sends, yields, receives or takes
	Every     float64    `json:"every_seconds"`
	Keep      uint32     `json:"keep"`
	Paused    bool       `json:"paused"`
	Newest    *time.Time `json:"newest"` // snapshot that both clusters have complete; null: none
	Snapshot  string     `json:"snapshot,omitempty"`
	Snapshots uint32     `json:"snapshots"`
	Lag       float64    `json:"lag_seconds"` // negative: the clock of the other cluster is ahead
	Sending   *time.Time `json:"sending"`
	Sent      uint64     `json:"sent_bytes"`
	Trouble   string     `json:"trouble,omitempty"`
	Split     bool       `json:"split"` // hosts may use the volumes in both clusters
	Since     *time.Time `json:"since"`
}

func viewReplication(r *v1.Replication) replicationView {
	return replicationView{r.Id, words(r.Volumes), r.Remote, api.Word(r.Role, "REPLICATION_ROLE_"),
		r.Every.AsDuration().Seconds(), r.Keep, r.Paused, moment(api.Time(r.Newest)), r.NewestSnapshot, r.Snapshots,
		r.Lag.AsDuration().Seconds(), moment(api.Time(r.Sending)), r.SentBytes, r.Trouble, r.Split,
		moment(api.Time(r.Since))}
}

// state says in one cell what happens, and what an administrator has to know.
func (r *replicationView) state(p *printer) string {
	trouble, _, _ := strings.Cut(r.Trouble, "\n")
	why := ""
	if trouble != "" {
		why = ": " + trouble
	}
	switch {
	case r.Split:
		return "in use in both clusters" + why
	case r.Role == "takes":
		return "takes over" + why
	case r.Role == "yields":
		return "goes over to " + r.Remote + why
	case trouble != "":
		return trouble
	case r.Paused:
		return "paused"
	case r.Role == "sends" && r.Sending != nil:
		return "sending, " + p.size(r.Sent) + " so far"
	}
	if r.Role == "sends" {
		return "on schedule"
	}
	return "waits for " + r.Remote
}

func (r *replicationView) age() string {
	if r.Newest == nil {
		return "nothing yet"
	}
	if r.Lag < 0 {
		return "unknown: the clock of " + r.Remote + " is ahead"
	}
	return api.Span(time.Duration(r.Lag * float64(time.Second)).Round(time.Second))
}

type replicationsPage struct {
	version1
	Replications []replicationView `json:"replications"`
}

func (r *replicationsPage) text(p *printer) {
	rows := [][]string{}
	for _, x := range r.Replications {
		way := "to " + x.Remote
		if x.Role == "receives" || x.Role == "takes" {
			way = "from " + x.Remote
		}
		rows = append(rows, []string{list(x.Volumes), way, api.Span(time.Duration(x.Every * float64(time.Second))),
			x.age(),
			fmt.Sprint(x.Snapshots), x.state(p)})
	}
	p.table("VOLUMES REPLICATED EVERY BEHIND SNAPSHOTS STATE", rows)
}

type replicationPage struct {
	version1
	Replication replicationView `json:"replication"`
	Removed     bool            `json:"removed,omitempty"`
}

func (r *replicationPage) text(p *printer) {
	if r.Removed {
		p.line("volumes %s are not replicated with %s any more", list(r.Replication.Volumes), r.Replication.Remote)
		return
	}
	(&replicationsPage{Replications: []replicationView{r.Replication}}).text(p)
}

// replicationCommands makes the commands of "twinsan replicate".
type replicationCommands struct{ *app }

func (a replicationCommands) printReplication(r *v1.Replication, err error) error {
	if err != nil {
		return err
	}
	return a.print(&replicationPage{version1: v1Header, Replication: viewReplication(r)})
}

func replicateCommand(a *app) *cobra.Command {
	verbs := replicationCommands{a}
	listing := &cobra.Command{
		Use: "list", Aliases: []string{"ls"}, Short: "List what is replicated, and how far behind the copies are",
		Args: arguments(),
		RunE: func(c *cobra.Command, _ []string) error {
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				r, err := client.Remotes.ListReplications(ctx, &v1.ListReplicationsRequest{})
				if err != nil {
					return err
				}
				return a.print(&replicationsPage{v1Header, views(r.Replications, viewReplication)})
			})
		},
	}
	run := &cobra.Command{
		Use: "run VOLUME", Short: "Send the present content now, and wait until it has arrived",
		Args: arguments("VOLUME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.stream(c.Context(), func(ctx context.Context, client *api.Client) error {
				return verbs.printReplication(client.Remotes.RunReplication(ctx,
					&v1.RunReplicationRequest{Volume: args[0]}))
			})
		},
	}
	return noun("replicate", "Copies of volumes in another twinsan cluster", nil, verbs.add(), listing, run,
		verbs.set(), verbs.pause("pause", "Send nothing until resume", true),
		verbs.pause("resume", "Go on after pause", false), verbs.remove(), verbs.switchOver(),
		verbs.failOver(), verbs.reverse())
}

func (a replicationCommands) add() *cobra.Command {
	var r v1.AddReplicationRequest
	var every time.Duration
	c := &cobra.Command{
		Use: "add VOLUME [VOLUME ...] --to REMOTE", Short: "Keep a copy of volumes in another cluster",
		Long: `Keep a copy of volumes in another cluster, under the same names. The copy is read-only
until it takes over; its snapshots can be cloned. Volumes that are named together are
copied as of one moment: a database and its log.`,
		Example: "  twinsan replicate add data --to site2 --every 5m\n  twinsan replicate add db db-log --to site2 " +
			"--every 1m",
		Args: func(c *cobra.Command, args []string) error {
			if len(args) == 0 {
				return arguments("VOLUME")(c, args)
			}
			return nil
		},
		RunE: func(c *cobra.Command, args []string) error {
			if r.Remote == "" {
				return usage("--to is missing: which cluster?\n  see: twinsan remote list")
			}
			r.Volumes, r.Every = args, durationpb.New(every)
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				made, err := client.Remotes.AddReplication(ctx, &r)
				if err == nil {
					a.next("twinsan replicate list")
				}
				return a.printReplication(made, err)
			})
		},
	}
	c.Flags().StringVar(&r.Remote, "to", "", "the other cluster")
	spanVar(c, &every, "every", 5*time.Minute, "how often the changes are sent")
	c.Flags().Uint32Var(&r.Keep, "keep", 0, "how many snapshots stay in the other cluster (default 12)")
	return c
}

func (a replicationCommands) set() *cobra.Command {
	var every time.Duration
	var keep uint32
	c := &cobra.Command{
		Use: "set VOLUME", Short: "Change how often changes are sent, and how many snapshots stay",
		Args: arguments("VOLUME"),
		RunE: func(c *cobra.Command, args []string) error {
			if every == 0 && keep == 0 {
				return usage("nothing to change: name --every or --keep")
			}
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				return a.printReplication(client.Remotes.SetReplication(ctx, &v1.SetReplicationRequest{Volume: args[0],
					Every: durationpb.New(every), Keep: keep}))
			})
		},
	}
	spanVar(c, &every, "every", 0, "how often the changes are sent")
	c.Flags().Uint32Var(&keep, "keep", 0, "how many snapshots stay in the other cluster")
	return c
}

func (a replicationCommands) pause(verb, short string, paused bool) *cobra.Command {
	return &cobra.Command{
		Use: verb + " VOLUME", Short: short, Args: arguments("VOLUME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				return a.printReplication(client.Remotes.SetReplication(ctx, &v1.SetReplicationRequest{Volume: args[0],
					Paused: &paused}))
			})
		},
	}
}

func (a replicationCommands) remove() *cobra.Command {
	var k confirmation
	c := &cobra.Command{
		Use: "remove VOLUME", Aliases: []string{"rm"}, Short: "End a replication in this cluster",
		Args: arguments("VOLUME"),
		Long: `End a replication in this cluster. The other one keeps its side: remove it there too.
Copies become ordinary volumes, with their last complete content.`,
		RunE: func(c *cobra.Command, args []string) error {
			return a.stream(c.Context(), func(ctx context.Context, client *api.Client) error {
				was, err := client.Remotes.RemoveReplication(ctx, &v1.RemoveReplicationRequest{Volume: args[0],
					DryRun: true})
				if err != nil {
					return err
				}
				x := viewReplication(was.Replication)
				if k.dryRun {
					return a.print(&replicationPage{version1: v1Header, Replication: x})
				}
				effect := fmt.Sprintf("Volumes %s will not be replicated to %s any more. To begin again, everything "+
					"is sent anew.", list(x.Volumes), x.Remote)
				if x.Role == "receives" {
					effect = fmt.Sprintf("Volumes %s become ordinary volumes, with the content of %s, and get no "+
						"changes from %s any more.", list(x.Volumes), since(x.Newest), x.Remote)
				}
				if err := a.confirm(k, effect); err != nil {
					return err
				}
				if _, err := client.Remotes.RemoveReplication(ctx,
					&v1.RemoveReplicationRequest{Volume: args[0]}); err != nil {
					return err
				}
				a.next("in cluster %s: twinsan replicate remove %s", x.Remote, x.Volumes[0])
				return a.print(&replicationPage{v1Header, x, true})
			})
		},
	}
	k.flags(c)
	return c
}

// turn shows the effect of a turn, asks, and does it.
func (a replicationCommands) turn(c *cobra.Command, volume string, to v1.ReplicationTurn, k confirmation,
	effect func(*replicationView) string, next func(*replicationView) string) error {
	return a.stream(c.Context(), func(ctx context.Context, client *api.Client) error {
		q := &v1.TurnReplicationRequest{Volume: volume, Turn: to, DryRun: true}
		was, err := client.Remotes.TurnReplication(ctx, q)
		if err != nil {
			return err
		}
		x := viewReplication(was)
		if k.dryRun {
			if a.output == "table" {
				fmt.Fprintln(a.err, effect(&x))
			}
			return a.printReplication(was, nil)
		}
		if err := a.confirm(k, effect(&x)); err != nil {
			return err
		}
		q.DryRun = false
		is, err := client.Remotes.TurnReplication(ctx, q)
		if err == nil {
			a.next("%s", next(&x))
		}
		return a.printReplication(is, err)
	})
}

func (a replicationCommands) switchOver() *cobra.Command {
	var k confirmation
	var cancel bool
	c := &cobra.Command{
		Use: "switch VOLUME", Short: "Let the other cluster take over, without any loss", Args: arguments("VOLUME"),
		Long: `Let the other cluster take over. Stop what uses the volumes first, and take them away
from their hosts. The last changes are sent, the other cluster opens its copies, and
the volumes here become the copies.

If the other cluster does not answer in the middle, the volumes stay closed here and
the switch goes on when it answers. --cancel keeps them here instead, if the other
cluster confirms that it has not taken over. If it stays away, "twinsan replicate
failover" here opens the volumes without its word.`,
		Example: "  twinsan volume hosts data --none\n  twinsan replicate switch data",
		RunE: func(c *cobra.Command, args []string) error {
			if cancel {
				k.yes = true
				return a.turn(c, args[0], v1.ReplicationTurn_REPLICATION_TURN_STAY, k,
					func(*replicationView) string { return "" },
					func(r *replicationView) string { return "twinsan volume map " + r.Volumes[0] + " --host HOST" })
			}
			return a.turn(c, args[0], v1.ReplicationTurn_REPLICATION_TURN_SWITCH, k, func(r *replicationView) string {
				return fmt.Sprintf("Volumes %s go over to %s. No host can use them here afterwards.", list(r.Volumes),
					r.Remote)
			}, func(r *replicationView) string {
				return fmt.Sprintf("in cluster %s: twinsan volume map %s --host HOST", r.Remote, r.Volumes[0])
			})
		},
	}
	k.flags(c)
	c.Flags().BoolVar(&cancel, "cancel", false, "end a switch that has not happened yet")
	return c
}

func (a replicationCommands) failOver() *cobra.Command {
	var k confirmation
	c := &cobra.Command{
		Use: "failover VOLUME", Short: "Take over from a cluster that is lost", Args: arguments("VOLUME"),
		Long: `Use the copies here because the other cluster is lost. They go back to the last complete
content that has arrived; later writes of hosts are lost, and the command says how
much before it asks. Make sure that no host uses the volumes in the other cluster: this
one cannot know. If that cluster works, "twinsan replicate switch" there loses nothing.`,
		RunE: func(c *cobra.Command, args []string) error {
			return a.turn(c, args[0], v1.ReplicationTurn_REPLICATION_TURN_FAIL_OVER, k, loss,
				func(r *replicationView) string {
					return fmt.Sprintf("twinsan volume map %s --host HOST; when %s is back: twinsan replicate reverse "+
						"%[1]s", r.Volumes[0], r.Remote)
				})
		},
	}
	k.flags(c)
	return c
}

// loss describes the writes that a failover loses.
func loss(r *replicationView) string {
	if r.Role == "yields" {
		return fmt.Sprintf("Volumes %s were about to go over to %s, which may have taken over: then hosts could use "+
			"both sides.", list(r.Volumes), r.Remote)
	}
	after := "in the " + r.age() + " since then"
	if r.Lag < 0 {
		after = "after that moment, by the clock there, which is ahead of this one,"
	}
	return fmt.Sprintf("Volumes %s take over with the content of %s. The writes of hosts in %s %s are lost.\n"+
		"Switch that cluster off, or take the volumes away from its hosts.", list(r.Volumes), since(r.Newest), r.Remote,
		after)
}

func (a replicationCommands) reverse() *cobra.Command {
	var k confirmation
	c := &cobra.Command{
		Use: "reverse VOLUME", Short: "Send the volumes back to the cluster from which they came",
		Args: arguments("VOLUME"),
		Long: `Send the volumes here to the other cluster after a failover: it gets the copies from now
on. Only what has changed since the last common snapshot is sent. Later writes of its own
hosts are lost, except in a snapshot there (before-term-N).`,
		RunE: func(c *cobra.Command, args []string) error {
			return a.turn(c, args[0], v1.ReplicationTurn_REPLICATION_TURN_REVERSE, k, func(r *replicationView) string {
				return fmt.Sprintf("Volumes %s in %s become copies of those here. Data written there since %s "+
					"stays only in a snapshot.", list(r.Volumes), r.Remote, since(r.Newest))
			}, func(r *replicationView) string {
				return "twinsan replicate list; to go back: twinsan replicate switch " + r.Volumes[0]
			})
		},
	}
	k.flags(c)
	return c
}
