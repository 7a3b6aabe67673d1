package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/setup"
	"github.com/twinsan/twinsan/vol"
)

type salvagedPage struct {
	version1
	DryRun   bool     `json:"dry_run"`
	Missing  []string `json:"missing"`
	Devices  []string `json:"devices"`
	Segments int      `json:"segments"`
	LetGo    int      `json:"segments_let_go"`
	Blocks   uint64   `json:"blocks"`
	Bytes    uint64   `json:"bytes"`
	Damaged  uint64   `json:"damaged"`
	Rate     uint64   `json:"bytes_per_second"`
	Size     uint64   `json:"segment_bytes"`
	Findable uint64   `json:"findable_bytes"`
	LacksRAM bool     `json:"lacks_ram"`
}

func (s *salvagedPage) text(p *printer) {
	for _, d := range s.Missing {
		p.line("missing  %s", d)
	}
	for _, d := range s.Devices {
		p.line("left     %s", d)
	}
	if s.DryRun {
		p.line("%d segments may hold blocks and would be read", s.Segments)
		if s.Findable < s.Size {
			p.line("they hold up to %s, but the fingerprint index has room for %s: the other node would send the rest",
				p.size(s.Size), p.size(s.Findable))
			p.line("to keep more, raise store.metadata-ram first; to read nothing: twinsan store rebuild")
		}
		return
	}
	p.line("%s in %d blocks kept, read at %s/s; %d damaged, %d of %d segments let go", p.size(s.Bytes), s.Blocks,
		p.size(s.Rate), s.Damaged, s.LetGo, s.Segments)
	if s.LacksRAM {
		p.line("the RAM for metadata was not enough to keep more")
	}
	p.line("the pool of this node has no volumes: the other node fills them when this one runs, and sends what is " +
		"missing")
}

func (a storeCommands) salvage() *cobra.Command {
	var k storeLoss
	var end bool
	c := &cobra.Command{
		Use: "salvage", Short: "Make a new pool after a disk was lost, and keep the blocks on the other disks",
		Long: `Make a new pool after the loss of a disk without which this node cannot start, and keep
the blocks on its other disks. No volume survives on this node: look at "twinsan status"
on another node first; every volume must be served there. When this node runs again, the
other nodes refill its copies while hosts continue; only blocks of the lost disk have to
travel. The command reads the remaining disks once, as far as the RAM for metadata lasts;
if it is interrupted, run it again.
Kept blocks that no copy needs are freed later, or at once with --end. To add a disk for
the lost one later: twinsan device add.`,
		Example: "  systemctl stop twinsan\n  twinsan store salvage --dry-run\n  twinsan store salvage\n  systemctl " +
			"start twinsan",
		Args: arguments(),
		RunE: func(c *cobra.Command, _ []string) error {
			file, err := config.Load(a.configPath())
			if err != nil {
				return err
			}
			if end {
				if k.dryRun {
					fmt.Fprintln(a.err, "Kept blocks that no volume uses would be given up.")
					return nil
				}
				if err := setup.EndSalvage(c.Context(), file); err != nil {
					return err
				}
				fmt.Fprintln(a.err, "Kept blocks that no volume uses are given up; their space is free when the "+
					"node runs.")
				a.nextServe()
				return nil
			}
			effect := fmt.Sprintf("Node %s keeps blocks, but none of its volumes. Volumes that the other node "+
				"does not have are lost.", file.Name)
			if err := k.agree(a.app, file, effect, file.Name); err != nil {
				return err
			}
			told := int64(-1)
			s, err := setup.SalvageStore(c.Context(), file, k.dryRun, func(done, total, kept int64) {
				if part := done * 20 / max(total, 1); part != told {
					told = part
					fmt.Fprintf(a.err, "%s of %s read, %s kept\n", vol.Size(done), vol.Size(total),
						vol.Size(kept))
				}
			})
			if err != nil {
				return err
			}
			if !k.dryRun {
				a.nextServe()
			}
			return a.print(&salvagedPage{v1Header, k.dryRun, words(s.Missing), words(s.Devices), s.Segments, s.LetGo,
				s.Blocks, s.Bytes, s.Damaged, uint64(s.Rate), s.Size, s.Findable, s.LacksRAM})
		},
	}
	c.Flags().BoolVar(&end, "end", false, "give up kept blocks that no volume uses")
	k.flags(c)
	return c
}
