package main

import (
	"context"
	"fmt"
	"uuid"

	"github.com/spf13/cobra"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

// volumeCommands makes the commands of "twinsan volume".
type volumeCommands struct{ *app }

func volumeCommand(a *app) *cobra.Command {
	verbs := volumeCommands{a}
	return noun("volume", "Mirrored volumes that hosts see as disks", []string{"vol"},
		verbs.create(), verbs.list(), verbs.show(), verbs.set(), verbs.resize(), verbs.delete(),
		verbs.restore(), verbs.check(), verbs.exportFile(), verbs.importFiles(),
		verbs.hosts(), verbs.mapTo(), verbs.unmap(), verbs.move(), verbs.replica(), verbs.promote(),
		verbs.clearReservations(), verbs.clone(), verbs.rollback())
}

func (a volumeCommands) create() *cobra.Command {
	var hosts []string
	var anyHost, noDedup, noCompress, fourK, thick, strict, reserve bool
	var copies uint32
	var sizeText, policy string
	var block, physical blockSize
	c := &cobra.Command{
		Use: "create NAME SIZE", Short: "Create a volume: mirrored, thin, deduplicated, compressed",
		Long: `Create a volume. It is mirrored, deduplicated and compressed, and takes space as it
is written.

Hosts see logical blocks of 512 bytes on physical ones of 4096 (512e). Other
profiles: --physical-block 512 (512n) for a host that refuses 512e, and
--block-size 4096 (4Kn), which ESXi and many boot loaders refuse. The profile of a
volume never changes. --thick hides thin provisioning from hosts: no UNMAP, no
thresholds; space is taken as it is written all the same.

--reserve keeps room for the whole volume in the pool of every copy, so that no
write to it is refused for want of space. Refused when a pool has no such room.

--write-policy mirrored-ram answers a write when it is written on all copies in
sync and before it is flushed there, 200 ms later at most: hosts see a write
cache. The loss of one node loses nothing; if all lose power at once, hosts lose
what they did not flush.

--strict-reads has the copies in sync confirm reads, so that they are right
whatever the clocks of the nodes do; each takes a round trip between the nodes.
These three settings can be changed later: twinsan volume set.`,
		Example: "  twinsan volume create csv1 2T --host hv1,hv2",
		Args: func(c *cobra.Command, args []string) error {
			if sizeText == "" {
				return arguments("NAME", "SIZE")(c, args)
			}
			return arguments("NAME")(c, args)
		},
		RunE: func(c *cobra.Command, args []string) error {
			if sizeText == "" {
				sizeText = args[1]
			}
			size, err := vol.ParseSize(sizeText)
			if err != nil {
				return usage("%w", err)
			}
			if _, err := status.ParseWritePolicy(policy); err != nil {
				return usage("--write-policy %q: want durable or mirrored-ram", policy)
			}
			if fourK && block == 512 {
				return usage("--4kn means --block-size 4096, and --block-size 512 was given as well")
			}
			if fourK {
				block = 4096
			}
			if physical != 0 && physical < max(block, 512) {
				return usage("--physical-block %d is smaller than the logical block of %d bytes: want 512 or 4096, "+
					"at least --block-size", physical, max(block, 512))
			}
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				v, err := client.Volumes.CreateVolume(ctx, &v1.CreateVolumeRequest{
					Name: args[0], SizeBytes: uint64(size), Hosts: hosts, AnyHost: anyHost, NoDedup: noDedup,
					NoCompress:        noCompress,
					LogicalBlockBytes: uint32(block), PhysicalBlockBytes: uint32(physical), Thick: thick,
					WritePolicy: policy, StrictReads: strict, Copies: copies, RequestId: uuid.New().String(),
					Reserve: reserve,
				})
				if err != nil {
					return err
				}
				if err := a.printVolume(asFollowed(ctx, client, v)); err != nil {
					return err
				}
				switch {
				case len(hosts) > 0:
					a.next("twinsan connect %s %s", v.Name, hosts[0])
				case anyHost:
					a.next("twinsan cluster show   (any initiator may log in to the target)")
				default:
					a.next("twinsan volume map %s --host HOST   (no host sees the volume yet)", v.Name)
				}
				return nil
			})
		},
	}
	c.Flags().StringVar(&sizeText, "size", "", "size, in the place of the argument SIZE")
	c.Flags().StringSliceVar(&hosts, "host", nil, "hosts that see the volume")
	c.Flags().BoolVar(&anyHost, "any-host", false, "every initiator sees the volume, without authentication")
	c.Flags().BoolVar(&noDedup, "no-dedup", false, "do not look for duplicates")
	c.Flags().BoolVar(&noCompress, "no-compress", false, "do not compress")
	c.Flags().Var(&block, "block-size", "logical block: 512 (default) or 4096 bytes")
	c.Flags().Var(&physical, "physical-block", "physical block: 512 or 4096 (default) bytes")
	c.Flags().BoolVar(&fourK, "4kn", false, "the same as --block-size 4096")
	c.Flags().StringVar(&policy, "write-policy", "", "durable (default) or mirrored-ram")
	c.Flags().Uint32Var(&copies, "copies", 0, "on how many nodes: 1 to 3 (default 2)")
	c.Flags().BoolVar(&thick, "thick", false, "do not offer UNMAP and thin provisioning to hosts")
	c.Flags().BoolVar(&strict, "strict-reads", false, "have reads confirmed by all copies in sync")
	c.Flags().BoolVar(&reserve, "reserve", false, "keep room for the whole volume in every pool with a copy")
	return c
}

// blockSize is the value of a flag: 512 or 4096 bytes.
type blockSize uint32

func (b *blockSize) Set(text string) error {
	n, err := vol.ParseSize(text)
	if err != nil || n != 512 && n != 4096 {
		return fmt.Errorf("%q is not a block size: want 512 or 4096", text)
	}
	*b = blockSize(n)
	return nil
}

func (b *blockSize) String() string {
	if *b == 0 {
		return ""
	}
	return fmt.Sprint(uint32(*b))
}

// Type names the value in usage texts.
func (b *blockSize) Type() string { return "bytes" }

func (a volumeCommands) list() *cobra.Command {
	deleted := false
	c := &cobra.Command{
		Use: "list", Aliases: []string{"ls"}, Short: "List the volumes", Args: arguments(),
		RunE: func(c *cobra.Command, _ []string) error {
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				if deleted {
					return a.listDeleted(ctx, client)
				}
				r, err := client.Volumes.ListVolumes(ctx, &v1.ListVolumesRequest{})
				if err != nil {
					return err
				}
				if err := a.print(&volumesPage{v1Header, views(r.Volumes, viewVolume)}); err != nil {
					return err
				}
				if len(r.Volumes) == 0 {
					a.next("twinsan volume create NAME SIZE --host HOST")
				} else {
					a.next("twinsan volume show %s", r.Volumes[0].Name)
				}
				return nil
			})
		},
	}
	c.Flags().BoolVar(&deleted, "deleted", false, "list the deleted volumes that can be restored")
	return c
}

func (a volumeCommands) show() *cobra.Command {
	return &cobra.Command{
		Use: "show NAME", Short: "Show one volume", Args: arguments("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				v, err := client.Volumes.GetVolume(ctx, &v1.GetVolumeRequest{Name: args[0]})
				if err != nil {
					return err
				}
				if err := a.print(&volumePage{v1Header, viewVolume(v), true}); err != nil {
					return err
				}
				if len(v.Hosts) > 0 {
					a.next("twinsan connect %s %s", v.Name, v.Hosts[0])
				} else {
					a.next("twinsan volume check %s", v.Name)
				}
				return nil
			})
		},
	}
}

func (a volumeCommands) set() *cobra.Command {
	var policy string
	var strict, reserve bool
	c := &cobra.Command{
		Use: "set NAME", Short: "Change a policy of a volume while it is in use", Args: arguments("NAME"),
		Long: `--write-policy says when writes to a volume are answered. Hosts learn of it with
their next command (WCE of the caching mode page).

durable       when they are on stable storage of every copy in sync
mirrored-ram  when they are written on every copy in sync, and flushed within
              200 ms. The loss of one node loses nothing. If all nodes lose
              power at once, hosts lose what they did not flush themselves. With
              one copy in sync it is durable.

--strict-reads has every other copy in sync confirm a read before it is answered,
which takes a round trip between the nodes. Without it the owner relies on a lease,
and so on clocks that run within 1 % of each other. --strict-reads=false turns it
off.

--reserve keeps room for the whole volume in the pool of every copy: no write to
it is refused for want of space, whatever other volumes take. It is refused when
a pool has no such room, and says how much is missing. --reserve=false gives the
room back.`,
		Example: "  twinsan volume set csv1 --write-policy mirrored-ram\n  twinsan volume set csv1 --strict-reads",
		RunE: func(c *cobra.Command, args []string) error {
			r := &v1.SetVolumeRequest{Name: args[0], WritePolicy: policy}
			if c.Flags().Changed("strict-reads") {
				r.StrictReads = &strict
			}
			if c.Flags().Changed("reserve") {
				r.Reserve = &reserve
			}
			if c.Flags().Changed("write-policy") {
				if _, err := status.ParseWritePolicy(policy); policy == "" || err != nil {
					return usage("--write-policy %q: want durable or mirrored-ram", policy)
				}
			} else if r.StrictReads == nil && r.Reserve == nil {
				return usage("nothing to change: give --write-policy, --strict-reads or --reserve")
			}
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				v, err := client.Volumes.SetVolume(ctx, r)
				if err != nil {
					return err
				}
				return a.printVolume(v)
			})
		},
	}
	c.Flags().StringVar(&policy, "write-policy", "", "durable or mirrored-ram")
	c.Flags().BoolVar(&strict, "strict-reads", false, "have reads confirmed by all copies in sync")
	c.Flags().BoolVar(&reserve, "reserve", false, "keep room for the whole volume in every pool with a copy")
	return c
}

func (a volumeCommands) resize() *cobra.Command {
	var k confirmation
	c := &cobra.Command{
		Use: "resize NAME SIZE", Short: "Grow a volume while it is in use", Args: arguments("NAME", "SIZE"),
		RunE: func(c *cobra.Command, args []string) error {
			size, err := vol.ParseSize(args[1])
			if err != nil {
				return usage("%w", err)
			}
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				v, err := client.Volumes.GetVolume(ctx, &v1.GetVolumeRequest{Name: args[0]})
				if err != nil {
					return err
				}
				if err := a.askAbout(k, func() (string, error) {
					return promise(ctx, client, &printer{bytes: a.bytes}, v.Name, uint64(size), v.Replicas)
				}); err != nil {
					return err
				}
				again, cancel := context.WithTimeout(c.Context(), a.timeout)
				defer cancel()
				v, err = client.Volumes.ResizeVolume(again,
					&v1.ResizeVolumeRequest{Name: v.Uuid, SizeBytes: uint64(size)})
				if err != nil {
					return err
				}
				a.next("rescan the disk on its hosts (Linux: iscsiadm -m session -R; Windows: " +
					"Update-HostStorageCache), then grow the file system")
				return a.printVolume(v)
			})
		},
	}
	c.Flags().BoolVar(&k.yes, "yes", false, "do not ask when the volume promises far more than the pools hold")
	return c
}

func (a volumeCommands) delete() *cobra.Command {
	var k confirmation
	var inUse, snapshots, now bool
	c := &cobra.Command{
		Use: "delete NAME", Short: "Delete a volume and its data on every node", Args: arguments("NAME"),
		Long: `Delete a volume. Its hosts lose it, and its name is free, at once. Its data stays on the
nodes for 24 hours (twinsan cluster set trash), as long as the pools have room: until
then, twinsan volume restore brings the volume back. With --now the data is destroyed at
once. To destroy a volume that was deleted before, name its UUID, with --now.`,
		RunE: func(c *cobra.Command, args []string) error {
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				r, err := client.Volumes.DeleteVolume(ctx, &v1.DeleteVolumeRequest{Name: args[0], DryRun: true,
					InUse: inUse, WithSnapshots: snapshots, Now: now})
				if err != nil {
					return err
				}
				v := viewVolume(r.Volume)
				p := &printer{bytes: a.bytes}
				effect := fmt.Sprintf("Volume %s (LUN %d, %s, %s of data) is destroyed on %s; this cannot be undone.",
					v.Name, v.LUN, p.size(v.Size), p.size(v.Mapped), replicaWords(v.Replicas))
				verb := "destroyed"
				if keep := r.RestorableFor.AsDuration(); keep > 0 {
					verb = "deleted"
					effect = fmt.Sprintf("Volume %s (LUN %d, %s, %s of data) is deleted; it can be restored for "+
						"%s, as long as the pools have room.", v.Name, v.LUN, p.size(v.Size), p.size(v.Mapped),
						api.Span(keep))
				}
				if v.Snapshots > 0 {
					effect += fmt.Sprintf("\n  its %d snapshots are %s as well", v.Snapshots, verb)
				}
				for _, s := range r.Sessions {
					effect += fmt.Sprintf("\n  in use: %s is logged in to node %s", s.Initiator, s.Node)
				}
				if k.dryRun {
					fmt.Fprintln(a.err, effect)
					return a.print(&deletedPage{v1Header, v, false, 0})
				}
				if err := a.confirm(k, effect); err != nil {
					return err
				}
				// The person may have taken longer than the deadline of the first call.
				again, cancel := context.WithTimeout(c.Context(), a.timeout)
				defer cancel()
				if r, err = client.Volumes.DeleteVolume(again, &v1.DeleteVolumeRequest{Name: v.UUID, InUse: inUse,
					WithSnapshots: snapshots, Now: now}); err != nil {
					return err
				}
				a.next("twinsan volume list")
				return a.print(&deletedPage{v1Header, viewVolume(r.Volume), true,
					r.RestorableFor.AsDuration()})
			})
		},
	}
	k.flags(c)
	c.Flags().BoolVar(&snapshots, "with-snapshots", false, "delete its snapshots as well")
	c.Flags().BoolVar(&now, "now", false, "destroy the data at once: it cannot be restored")
	c.Flags().BoolVar(&inUse, "in-use", false, "delete even if hosts that see the volume are logged in")
	return c
}
