package main

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/server/status"
)

func quorumWords(mode, preferred string) string {
	switch mode {
	case "auto":
		return "data nodes, and the witness when their number is even"
	case "witness":
		return "data nodes and the witness"
	case "majority":
		return "data nodes"
	case "preferred_node":
		return "node " + preferred + " alone"
	}
	return ""
}

func balanceWords(on bool, after float64) string {
	if !on {
		return "off: volumes stay where they are"
	}
	return fmt.Sprintf("on, %s after the last change of nodes and copies",
		api.Span(time.Duration(after*float64(time.Second))))
}

func rebuildWords(on bool, after float64) string {
	if !on {
		return "off: other nodes do not replace the copies of a lost node"
	}
	return fmt.Sprintf("on, when a node has been away for %s and another one has room",
		api.Span(time.Duration(after*float64(time.Second))))
}

func levelWords(level, known uint32) string {
	if known > level {
		return fmt.Sprintf("%d; this version knows %d: twinsan upgrade plan", level, known)
	}
	return fmt.Sprint(level)
}

func resyncWords(rate uint32) string {
	if rate == 0 {
		return "as much as there is while initiators do not suffer"
	}
	return fmt.Sprintf("%d MiB/s from one node at most", rate)
}

func latencyWords(seconds float64) string {
	if seconds == 0 {
		return "as usual" // the node runs an older version
	}
	return fmt.Sprintf("hosts wait up to %s while a volume has one good copy",
		time.Duration(seconds*float64(time.Second)).Round(time.Millisecond))
}

func (a clusterCommands) setResyncLatency() *cobra.Command {
	return &cobra.Command{
		Use: "resync-latency TIME|auto", Short: "Set how much a resync may slow hosts down while a volume has one copy",
		Args: arguments("TIME|auto"),
		Long: `Set how long reads and writes of hosts may take, on average, before a resync gives way
to them: 1ms to 1s, or auto, which is 20ms. This holds while a volume has only one good
copy; when it has two, a resync always gives way, as it does with 1ms.`,
		Example: "  twinsan cluster set resync-latency 5ms\n  twinsan cluster set resync-latency auto",
		RunE: func(c *cobra.Command, args []string) error {
			var latency time.Duration
			if args[0] != "auto" {
				var err error
				if latency, err = time.ParseDuration(args[0]); err != nil || latency <= 0 {
					return usage("resync-latency %s: want a time like 5ms, or auto", args[0])
				}
			}
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				i, err := client.Maintenance.SetResyncLatency(ctx,
					&v1.SetResyncLatencyRequest{Latency: durationpb.New(latency)})
				if err != nil {
					return err
				}
				a.next("twinsan status")
				return a.print(newClusterPage(i))
			})
		},
	}
}

func (a clusterCommands) setResyncRate() *cobra.Command {
	return &cobra.Command{
		Use: "resync-rate MIB|auto", Short: "Limit the rate at which a node resyncs replicas",
		Args: arguments("MIB|auto"),
		Long: `Limit the rate at which a node resyncs replicas, all of them together, in MiB a
second: 10 and more, or auto for no limit. Resyncs take what hosts leave of disks and
links, and at least 10 MiB a second. The limit includes the repair of a lost disk.`,
		Example: "  twinsan cluster set resync-rate 200\n  twinsan cluster set resync-rate auto",
		RunE: func(c *cobra.Command, args []string) error {
			rate := uint64(0)
			if args[0] != "auto" {
				var err error
				if rate, err = strconv.ParseUint(args[0], 10, 32); err != nil || rate == 0 {
					return usage("resync-rate %s: want MiB a second, or auto", args[0])
				}
			}
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				i, err := client.Maintenance.SetResyncRate(ctx, &v1.SetResyncRateRequest{MibPerSecond: uint32(rate)})
				if err != nil {
					return err
				}
				a.next("twinsan status")
				return a.print(newClusterPage(i))
			})
		},
	}
}

// setSwitch makes c the command of a setting that is on or off, with the time after which it acts.
func (a clusterCommands) setSwitch(c *cobra.Command, afterHelp string,
	set func(context.Context, *api.Client, bool, *durationpb.Duration) (*v1.ClusterInfo, error)) *cobra.Command {
	var after time.Duration
	c.Args = arguments("on|off")
	c.RunE = func(c *cobra.Command, args []string) error {
		if args[0] != "on" && args[0] != "off" {
			return usage("%s %s: want on or off", c.Name(), args[0])
		}
		return a.call(c, func(ctx context.Context, client *api.Client) error {
			i, err := set(ctx, client, args[0] == "on", durationpb.New(after))
			if err != nil {
				return err
			}
			return a.print(newClusterPage(i))
		})
	}
	spanVar(c, &after, "after", 0, afterHelp)
	return c
}

func (a clusterCommands) setBalance() *cobra.Command {
	return a.setSwitch(&cobra.Command{
		Use: "balance on|off", Short: "Set whether volumes return to the nodes that they belong to",
		Long: `Set whether volumes return to the nodes that they belong to after a node has come
back: step by step, without an error at any host, when no node or copy has changed its
state for a while. A volume belongs to the node on which it was made or to which it was
moved; volumes without such a node are spread.`,
	}, "how long after the last change of nodes and copies (default "+api.Span(status.BalanceAfter)+")",
		func(ctx context.Context, client *api.Client, on bool, after *durationpb.Duration) (*v1.ClusterInfo, error) {
			return client.Maintenance.SetBalance(ctx, &v1.SetBalanceRequest{On: on, After: after})
		})
}

func (a clusterCommands) setRebuild() *cobra.Command {
	return a.setSwitch(&cobra.Command{
		Use: "rebuild on|off", Short: "Set whether the copies of a lost node are rebuilt on other nodes",
		Long: `Set whether the copies of a lost node are rebuilt on other nodes. A node counts as
lost after an hour of absence, or --after, outside of maintenance. Rebuilding needs a
third data node with room. If the lost node comes back, its old copies are freed.`,
		Example: "  twinsan cluster set rebuild on --after 4h",
	}, "for how long a node must be away before it counts as lost (default "+api.Span(status.RebuildAfter)+")",
		func(ctx context.Context, client *api.Client, on bool, after *durationpb.Duration) (*v1.ClusterInfo, error) {
			return client.Maintenance.SetRebuild(ctx, &v1.SetRebuildRequest{On: on, After: after})
		})
}

func (a clusterCommands) setQuorum() *cobra.Command {
	return &cobra.Command{
		Use:   "quorum auto|witness|majority|preferred-node NODE",
		Short: "Set which nodes vote, while the cluster runs",
		Long: `Set which nodes vote on ownership and membership, while the cluster runs:

  auto             data nodes, with the witness when their number is even; of two
                   without a witness the preferred one
  witness          the same, and there has to be a witness
  majority         the data nodes, three or more of odd number
  preferred-node   one data node alone: it survives the loss of all others. When it
                   is lost itself, nothing is decided until an administrator has:
                   twinsan cluster recover, on a node that is left

The voters change one at a time, each when a majority is up before and after the
change: twinsan node list shows the voters. To replace a witness: twinsan node
remove W, then twinsan cluster token create --witness.`,
		Example: "  twinsan cluster set quorum witness\n  twinsan cluster set quorum preferred-node a",
		Args: func(c *cobra.Command, args []string) error {
			if len(args) > 0 && args[0] == "preferred-node" {
				return arguments("preferred-node", "NODE")(c, args)
			}
			return arguments("MODE")(c, args)
		},
		RunE: func(c *cobra.Command, args []string) error {
			r := &v1.SetQuorumRequest{Mode: map[string]v1.QuorumMode{
				"auto": v1.QuorumMode_QUORUM_MODE_AUTO, "witness": v1.QuorumMode_QUORUM_MODE_WITNESS,
				"majority":       v1.QuorumMode_QUORUM_MODE_MAJORITY,
				"preferred-node": v1.QuorumMode_QUORUM_MODE_PREFERRED_NODE,
			}[args[0]]}
			if r.Mode == v1.QuorumMode_QUORUM_MODE_UNSPECIFIED {
				return usage("quorum %s: want auto, witness, majority or preferred-node NODE", args[0])
			}
			if len(args) == 2 {
				r.PreferredNode = args[1]
			}
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				i, err := client.Maintenance.SetQuorum(ctx, r)
				if err != nil {
					return err
				}
				a.next("twinsan node list")
				return a.print(newClusterPage(i))
			})
		},
	}
}
