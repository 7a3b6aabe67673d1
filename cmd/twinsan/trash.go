package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
)

type deletedVolumeView struct {
	Name      string     `json:"name"`
	UUID      string     `json:"uuid"`
	Size      uint64     `json:"size_bytes"`
	Mapped    uint64     `json:"mapped_bytes"`
	Snapshots uint32     `json:"snapshots"`
	Deleted   *time.Time `json:"deleted"`
	Until     *time.Time `json:"until"`
}

func viewDeleted(d *v1.DeletedVolume) deletedVolumeView {
	return deletedVolumeView{d.Name, d.Uuid, d.SizeBytes, d.MappedBytes, d.Snapshots, moment(api.Time(d.Deleted)),
		moment(api.Time(d.Until))}
}

type deletedVolumesPage struct {
	version1
	Volumes []deletedVolumeView `json:"volumes"`
}

func (d *deletedVolumesPage) text(p *printer) {
	rows := [][]string{}
	for _, v := range d.Volumes {
		rows = append(rows, []string{v.Name, p.size(v.Size), p.size(v.Mapped), fmt.Sprint(v.Snapshots),
			since(v.Deleted), since(v.Until), v.UUID})
	}
	p.table("DELETED SIZE DATA SNAPSHOTS SINCE UNTIL UUID", rows)
}

func (a volumeCommands) listDeleted(ctx context.Context, client *api.Client) error {
	r, err := client.Volumes.ListDeletedVolumes(ctx, &v1.ListDeletedVolumesRequest{})
	if err != nil {
		return err
	}
	if len(r.Volumes) > 0 {
		a.next("twinsan volume restore %s", r.Volumes[len(r.Volumes)-1].Name)
	}
	return a.print(&deletedVolumesPage{v1Header, views(r.Volumes, viewDeleted)})
}

func (a volumeCommands) restore() *cobra.Command {
	var as string
	c := &cobra.Command{
		Use: "restore NAME", Short: "Bring a deleted volume back", Args: arguments("NAME"),
		Long: `Bring a deleted volume back, with its snapshots. No host sees it until it is mapped.
NAME is the name that it had, or its UUID. Of several deleted volumes with one name,
the one that was deleted last comes back.`,
		Example: "  twinsan volume list --deleted\n  twinsan volume restore data --as data-old",
		RunE: func(c *cobra.Command, args []string) error {
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				v, err := client.Volumes.RestoreVolume(ctx, &v1.RestoreVolumeRequest{Name: args[0], NewName: as})
				if err != nil {
					return err
				}
				a.next("twinsan volume map %s --host HOST", v.Name)
				return a.printVolume(v)
			})
		},
	}
	c.Flags().StringVar(&as, "as", "", "another name for it, if the old one is taken")
	return c
}

func trashWords(seconds float64) string {
	if seconds == 0 {
		return "off: deleted volumes cannot be restored"
	}
	return fmt.Sprintf("deleted volumes can be restored for %s, while pools have room",
		api.Span(time.Duration(seconds*float64(time.Second))))
}

func (a clusterCommands) setTrash() *cobra.Command {
	return &cobra.Command{
		Use: "trash TIME", Short: "Set for how long deleted volumes can be restored", Args: arguments("TIME"),
		Long: `Set for how long deleted volumes can be restored: up to 30d. With 0 the data
of a deleted volume is destroyed at once. This is for volumes that are deleted from now
on. When a pool gets full, the oldest deleted volumes go earlier.`,
		Example: "  twinsan cluster set trash 24h\n  twinsan cluster set trash 0",
		RunE: func(c *cobra.Command, args []string) error {
			keep, err := api.ParseSpan(args[0])
			if err != nil || keep < 0 {
				return usage("trash %s: want a time like 24h or 7d, or 0", args[0])
			}
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				i, err := client.Maintenance.SetTrash(ctx, &v1.SetTrashRequest{Keep: durationpb.New(keep)})
				if err != nil {
					return err
				}
				return a.print(newClusterPage(i))
			})
		},
	}
}
