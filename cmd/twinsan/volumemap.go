package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
)

func (a volumeCommands) mapTo() *cobra.Command {
	var hosts []string
	var readOnly bool
	c := &cobra.Command{
		Use: "map NAME --host HOST", Short: "Show a volume to hosts, read-only if wanted",
		Long: `Show a volume to more hosts. With --read-only their writes are refused (write
protected); the same command without it lets them write again. Hosts that are logged in
see the change at once.`,
		Example: "  twinsan volume map csv1 --host backup --read-only", Args: arguments("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			if len(hosts) == 0 {
				return usage("--host HOST is missing\n  see: twinsan host list")
			}
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				v, err := client.Hosts.MapVolume(ctx, &v1.MapVolumeRequest{Volume: args[0], Hosts: hosts,
					ReadOnly: readOnly})
				if err != nil {
					return err
				}
				a.next("twinsan connect %s %s", v.Name, hosts[0])
				return a.printVolume(v)
			})
		},
	}
	c.Flags().StringSliceVar(&hosts, "host", nil, "the hosts")
	c.Flags().BoolVar(&readOnly, "read-only", false, "refuse writes of these hosts")
	return c
}

func (a volumeCommands) unmap() *cobra.Command {
	var hosts []string
	var k confirmation
	c := &cobra.Command{
		Use: "unmap NAME --host HOST", Short: "Hide a volume from hosts", Args: arguments("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			if len(hosts) == 0 {
				return usage("--host HOST is missing\n  see: twinsan volume show %s", args[0])
			}
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				v, err := client.Volumes.GetVolume(ctx, &v1.GetVolumeRequest{Name: args[0]})
				if err != nil {
					return err
				}
				if err := a.askAbout(k, func() (string, error) {
					return loggedIn(ctx, client, v.Name, hosts)
				}); err != nil {
					return err
				}
				again, cancel := context.WithTimeout(c.Context(), a.timeout)
				defer cancel()
				v, err = client.Hosts.UnmapVolume(again, &v1.UnmapVolumeRequest{Volume: v.Uuid, Hosts: hosts})
				if err != nil {
					return err
				}
				a.next("twinsan volume list")
				return a.printVolume(v)
			})
		},
	}
	c.Flags().StringSliceVar(&hosts, "host", nil, "the hosts")
	c.Flags().BoolVar(&k.yes, "yes", false, "do not ask when these hosts are logged in")
	return c
}

func (a volumeCommands) hosts() *cobra.Command {
	var anyHost, none bool
	var k confirmation
	c := &cobra.Command{
		Use: "hosts NAME HOST...", Short: "Show a volume to exactly these hosts",
		Long: `Show a volume to exactly these hosts. Other hosts lose it at once, even while they use
it: the command names them and asks. --none hides the volume from all hosts. To add one
host: twinsan volume map.`,
		Args: func(c *cobra.Command, args []string) error {
			switch {
			case len(args) == 0:
				return arguments("NAME")(c, args)
			case len(args) == 1 && !anyHost && !none:
				return usage("name the hosts; the present ones: twinsan volume show %s\n  to hide it from all hosts: "+
					"--none", args[0])
			case len(args) > 1 && none:
				return usage("--none hides the volume from all hosts: leave out %s", strings.Join(args[1:], " "))
			}
			return nil
		},
		RunE: func(c *cobra.Command, args []string) error {
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				v, err := client.Volumes.GetVolume(ctx, &v1.GetVolumeRequest{Name: args[0]})
				if err != nil {
					return err
				}
				lose := slices.DeleteFunc(slices.Clone(v.Hosts), func(h string) bool {
					return anyHost || slices.Contains(args[1:], h)
				})
				if v.AnyHost && !anyHost {
					lose = append(lose, "every other initiator")
				}
				if len(lose) > 0 {
					effect := fmt.Sprintf("Volume %s is taken away from %s.", v.Name, strings.Join(lose, ", "))
					if k.dryRun {
						fmt.Fprintln(a.err, effect)
						return a.printVolume(v)
					}
					if err := a.confirm(k, effect); err != nil {
						return err
					}
				} else if k.dryRun {
					return a.printVolume(v)
				}
				again, cancel := context.WithTimeout(c.Context(), a.timeout)
				defer cancel()
				if v, err = client.Hosts.SetVolumeHosts(again,
					&v1.SetVolumeHostsRequest{Volume: v.Uuid, Hosts: args[1:], AnyHost: anyHost}); err != nil {
					return err
				}
				if len(args) > 1 {
					a.next("twinsan connect %s %s", v.Name, args[1])
				}
				return a.printVolume(v)
			})
		},
	}
	k.flags(c)
	c.Flags().BoolVar(&none, "none", false, "hide the volume from all hosts")
	c.Flags().BoolVar(&anyHost, "any-host", false, "every initiator sees the volume, without authentication")
	return c
}
