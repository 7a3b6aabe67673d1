package main

import (
	"context"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
)

// parseLock reads for how long to lock a snapshot: days, as 30d, or a time like 12h.
func parseLock(text string) (*durationpb.Duration, error) {
	if d, err := api.ParseSpan(text); err == nil && d > 0 {
		return durationpb.New(d), nil
	}
	return nil, usage("%q is no time to lock a snapshot: want days like 30d, or a time like 12h", text)
}

func (a snapshotCommands) lock() *cobra.Command {
	return &cobra.Command{
		Use: "lock VOLUME@SNAPSHOT TIME", Short: "Keep a snapshot from being deleted, by anybody",
		Args: arguments("VOLUME@SNAPSHOT", "TIME"),
		Long: `Lock a snapshot from now on for TIME: 30d, or 12h. Until then nobody can delete it, or
destroy its volume, whatever the role. A lock can be made longer, never shorter.`,
		Example: "  twinsan snapshot lock data@friday 30d",
		RunE: func(c *cobra.Command, args []string) error {
			volume, name, err := splitSnapshot(args[0])
			if err != nil {
				return err
			}
			lock, err := parseLock(args[1])
			if err != nil {
				return err
			}
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				s, err := client.Snapshots.LockSnapshot(ctx, &v1.LockSnapshotRequest{Volume: volume, Name: name,
					Lock: lock})
				if err != nil {
					return err
				}
				return a.print(&snapshotPage{v1Header, viewSnapshot(s)})
			})
		},
	}
}
