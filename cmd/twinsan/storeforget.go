package main

import (
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/setup"
)

type forgottenPage struct {
	version1
	Device string `json:"device"`
	// NeedsSalvage: the pool does not open without the device.
	NeedsSalvage bool `json:"needs_salvage,omitempty"`
}

func (f *forgottenPage) text(p *printer) {
	if f.NeedsSalvage {
		p.line("device %s is given up. %s", f.Device, needsSalvage)
	} else {
		p.line("device %s is given up: the node opens its pool without it", f.Device)
	}
}

const needsSalvage = "The pool does not open: a missing device held log, maps or the last free segments. A salvage " +
	"keeps the blocks on the other devices."

func (a storeCommands) forget() *cobra.Command {
	var k storeLoss
	c := &cobra.Command{
		Use: "forget DEVICE", Short: "Give up a failed disk, so that this node starts without it",
		Long: `Give up a failed disk, so that this node starts without it. DEVICE is the UUID that the
failed start names. This works for disks of class capacity, which hold cold data only:
the node fetches their blocks from the other node by itself when it runs. If the pool
cannot do without the disk, the command says so first, and the node needs a new pool:
twinsan store salvage.`,
		Args: arguments("DEVICE"),
		RunE: func(c *cobra.Command, args []string) error {
			file, err := config.Load(a.configPath())
			if err != nil {
				return err
			}
			if err := setup.ForgetDevice(file, args[0], true); err != nil {
				return err
			}
			effect := fmt.Sprintf("Node %s gives up the data on device %s. If the disk works again later, the node "+
				"takes it only as a new one.", file.Name, args[0])
			salvage := setup.NeedsSalvage(c.Context(), file)
			if salvage {
				effect += "\n" + needsSalvage
			}
			if err := k.agree(a.app, file, effect, "yes"); err != nil || k.dryRun {
				return err
			}
			if err := setup.ForgetDevice(file, args[0], false); err != nil {
				return err
			}
			if salvage {
				a.next("twinsan store salvage")
			} else {
				a.nextServe()
			}
			return a.print(&forgottenPage{v1Header, args[0], salvage})
		},
	}
	k.flags(c)
	return c
}

type rebuiltPage struct {
	version1
	Devices []string `json:"devices"`
}

func (r *rebuiltPage) text(p *printer) {
	for _, d := range r.Devices {
		p.line("formatted %s", d)
	}
	p.line("the pool of this node is empty: the other node fills it when this one runs")
}

func (a storeCommands) rebuild() *cobra.Command {
	var k storeLoss
	var devices []string
	var wipe bool
	c := &cobra.Command{
		Use: "rebuild", Short: "Format this node's pool again; the other nodes refill it",
		Long: `Format this node's pool again, on its present disks or on the given ones. Everything
that this node stores is lost. The other nodes refill its copies when it runs, while
hosts continue. Look at "twinsan status" on another node first: every volume must be
served there.`,
		Args: arguments(),
		RunE: func(c *cobra.Command, _ []string) error {
			file, err := config.Load(a.configPath())
			if err != nil {
				return err
			}
			for i := range devices {
				if devices[i], err = filepath.Abs(devices[i]); err != nil { // the node runs in another directory
					return err
				}
			}
			effect := fmt.Sprintf("Everything that node %s stores is lost. If the other node does not have all "+
				"volumes, they are gone.", file.Name)
			if err := k.agree(a.app, file, effect, file.Name); err != nil || k.dryRun {
				return err
			}
			list, err := setup.RebuildStore(c.Context(), file, devices, wipe)
			if err != nil {
				return err
			}
			a.nextServe()
			return a.print(&rebuiltPage{v1Header, words(list)})
		},
	}
	c.Flags().StringSliceVar(&devices, "devices", nil,
		"disks of the new pool (default: those of the old one that are there)")
	c.Flags().BoolVar(&wipe, "wipe", false, "use disks even if they hold other data, which is lost")
	k.flags(c)
	return c
}
