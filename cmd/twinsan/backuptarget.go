package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
)

type targetView struct {
	Name      string     `json:"name"`
	Directory string     `json:"directory,omitempty"`
	Endpoint  string     `json:"endpoint,omitempty"`
	Region    string     `json:"region,omitempty"`
	Bucket    string     `json:"bucket,omitempty"`
	Prefix    string     `json:"prefix,omitempty"`
	AccessKey string     `json:"access_key,omitempty"`
	Created   *time.Time `json:"created"`
	By        string     `json:"created_by,omitempty"`
	Trouble   string     `json:"trouble,omitempty"`
}

func viewTarget(t *v1.BackupTarget) targetView {
	return targetView{t.Name, t.Directory, t.Endpoint, t.Region, t.Bucket, t.Prefix, t.AccessKey,
		moment(api.Time(t.Created)), t.CreatedBy, t.Trouble}
}

// place says where the backups are.
func (t *targetView) place() string {
	if t.Directory != "" {
		return t.Directory
	}
	return strings.TrimSuffix(t.Endpoint+"/"+t.Bucket+"/"+t.Prefix, "/")
}

type targetsPage struct {
	version1
	Targets []targetView `json:"targets"`
}

func (x *targetsPage) text(p *printer) {
	rows := [][]string{}
	for i := range x.Targets {
		t := &x.Targets[i]
		state := "works"
		if t.Trouble != "" {
			state = t.Trouble
		}
		rows = append(rows, []string{t.Name, t.place(), since(t.Created), state})
	}
	p.table("TARGET PLACE ADDED STATE", rows)
}

type targetPage struct {
	version1
	Target targetView `json:"target"`
	Key    string     `json:"key,omitempty"`
}

func (x *targetPage) text(p *printer) {
	p.line("backups go to %s", x.Target.place())
	if x.Target.Trouble != "" {
		p.line("%s", x.Target.Trouble)
	}
	if x.Key == "" {
		return
	}
	p.line("")
	p.line("KEY  %s", x.Key)
	p.line("")
	p.line("Write it down and keep it outside this cluster. It is shown only now. When the cluster is")
	p.line("lost, nobody can read the backups without it.")
}

// printTarget prints a target that was added or changed. If other nodes do not reach it, the exit code says so.
func (a backupCommands) printTarget(x *targetPage, next string) error {
	if x.Target.Trouble == "" {
		a.next("%s", next)
		return a.print(x)
	}
	a.next("twinsan backup target set %s   (checks all nodes again)", x.Target.Name)
	return errors.Join(a.print(x), &failure{exitDegraded, nil})
}

type removedTargetPage struct {
	version1
	Target  string `json:"target"`
	Removed bool   `json:"removed"`
}

func (x *removedTargetPage) text(p *printer) {
	p.line("target %s is forgotten; the backups there stay, and its key opens them", x.Target)
}

func (a backupCommands) target() *cobra.Command {
	listing := &cobra.Command{
		Use: "list", Aliases: []string{"ls"}, Short: "List the targets", Args: arguments(),
		RunE: func(c *cobra.Command, _ []string) error {
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				r, err := client.Backups.ListBackupTargets(ctx, &v1.ListBackupTargetsRequest{})
				if err != nil {
					return err
				}
				if len(r.Targets) == 0 {
					a.next("twinsan backup target add NAME DIRECTORY")
				} else {
					a.next("twinsan backup list")
				}
				return a.print(&targetsPage{v1Header, views(r.Targets, viewTarget)})
			})
		},
	}
	var sure confirmation
	remove := &cobra.Command{
		Use: "remove NAME", Aliases: []string{"rm"}, Short: "Forget a target; the backups there stay",
		Args: arguments("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				saved, err := client.Backups.ListSavedVolumes(ctx, &v1.ListSavedVolumesRequest{})
				if err != nil {
					return err
				}
				effect := "The cluster forgets target " + args[0] +
					" and its key: without the key nobody can read the backups there."
				for _, v := range saved.Volumes {
					if v.Target == args[0] && v.Every.AsDuration() > 0 {
						effect += "\nVolume " + v.Volume + " has no scheduled backups any more."
					}
				}
				if err := a.confirm(sure, effect); err != nil {
					return err
				}
				again, cancel := context.WithTimeout(c.Context(), a.timeout)
				defer cancel()
				if _, err := client.Backups.RemoveBackupTarget(again,
					&v1.RemoveBackupTargetRequest{Name: args[0]}); err != nil {
					return err
				}
				a.next("twinsan backup target list")
				return a.print(&removedTargetPage{v1Header, args[0], true})
			})
		},
	}
	remove.Flags().BoolVar(&sure.yes, "yes", false, "do not ask")
	return noun("target", "Where backups are kept", nil, a.addTarget(), listing, a.setTarget(), remove)
}

// targetFlags are the flags of "backup target add" and "set".
type targetFlags struct {
	region, access, secret, authority string
}

func (f *targetFlags) add(c *cobra.Command) {
	c.Flags().StringVar(&f.region, "region", "", "region of the bucket, if its server wants one")
	c.Flags().StringVar(&f.access, "access-key", "", "access key of the bucket")
	c.Flags().StringVar(&f.secret, "secret-key-file", "", "read the secret key of the bucket from a file; - is "+
		"standard input")
	c.Flags().StringVar(&f.authority, "ca", "", "file with your own CA, if it signed the certificate of the "+
		"server")
}

// readTarget makes the target from the arguments. place is a directory, or the URL of a bucket.
func (a backupCommands) readTarget(name, place string, f *targetFlags) (t *v1.BackupTarget, secret string, err error) {
	t = &v1.BackupTarget{Name: name, Region: f.region, AccessKey: f.access}
	if u, err := url.Parse(place); err == nil && strings.Contains(place, "://") {
		t.Bucket, t.Prefix, _ = strings.Cut(strings.Trim(u.Path, "/"), "/")
		if t.Endpoint = u.Scheme + "://" + u.Host; t.Bucket == "" || u.Host == "" {
			return nil, "", usage("%q names no bucket: want something like https://s3.example.org/BUCKET", place)
		}
	} else if place != "" {
		if t.Directory, err = filepath.Abs(place); err != nil {
			return nil, "", err
		}
	}
	if f.secret != "" {
		if secret, err = a.readSecret("--secret-key-file", f.secret, "secret key"); err != nil {
			return nil, "", err
		}
	}
	if f.authority != "" {
		if t.Ca, err = os.ReadFile(f.authority); err != nil {
			return nil, "", usage("--ca: %w", err)
		}
	}
	return t, secret, nil
}

func (a backupCommands) addTarget() *cobra.Command {
	f, keyFile := targetFlags{}, ""
	c := &cobra.Command{
		Use:   "add NAME DIRECTORY|URL",
		Short: "Add a place for backups: a directory, an NFS mount or a bucket",
		Long: `Add a place for backups. A directory must be the same on every data node, so it is
usually the mount of a file server; the command names the nodes that lack it. The URL
of a bucket has the address of an S3 server and the name of the bucket.

Everything there is encrypted. The key is shown once: write it down. With --key-file
a new cluster opens the backups of a lost one.`,
		Example: `  twinsan backup target add nas /mnt/backup
  twinsan backup target add cloud https://s3.example.org/BUCKET --access-key ID --secret-key-file /root/s3
  twinsan backup target add old /mnt/backup --key-file /root/key`,
		Args: arguments("NAME", "DIRECTORY|URL"),
		RunE: func(c *cobra.Command, args []string) error {
			t, secret, err := a.readTarget(args[0], args[1], &f)
			if err != nil {
				return err
			}
			r := &v1.AddBackupTargetRequest{Target: t, AccessSecret: secret}
			if keyFile != "" {
				if r.KeySecret, err = a.readSecret("--key-file", keyFile, "key"); err != nil {
					return err
				}
				for word := range strings.FieldsSeq(r.KeySecret) { // the file may have the whole output of "target add"
					if strings.HasPrefix(strings.ToUpper(word), "TWB1-") {
						r.KeySecret = word
					}
				}
			}
			api.DrawBackupKey(r)
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				made, err := client.Backups.AddBackupTarget(ctx, r)
				if err != nil {
					if r.NewKeySecret != "" && api.MayHaveDone(err) {
						fmt.Fprintf(a.err, "The target may have been added all the same (twinsan backup target list), "+
							"with this key:\nKEY  %s\nIf it is not listed, repeat the command with --key-file.\n",
							r.NewKeySecret)
					}
					return err
				}
				next := "twinsan backup schedule VOLUME --every 6h"
				if r.KeySecret != "" {
					next = "twinsan backup list"
				}
				return a.printTarget(&targetPage{v1Header, viewTarget(made.Target), made.KeySecret}, next)
			})
		},
	}
	f.add(c)
	c.Flags().StringVar(&keyFile, "key-file", "", "file with the key of the backups that are there already; - is "+
		"standard input")
	return c
}

func (a backupCommands) setTarget() *cobra.Command {
	f := targetFlags{}
	c := &cobra.Command{
		Use:   "set NAME [DIRECTORY|URL]",
		Short: "Change the address or the credentials of a target",
		Long: `Change the address or the credentials of a target, after the backups have moved,
or the access key of the bucket has changed. All data nodes then try the target.`,
		Args: func(c *cobra.Command, args []string) error {
			if len(args) == 2 {
				return nil
			}
			return arguments("NAME")(c, args)
		},
		RunE: func(c *cobra.Command, args []string) error {
			t, secret, err := a.readTarget(args[0], strings.Join(args[1:], ""), &f)
			if err != nil {
				return err
			}
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				made, err := client.Backups.SetBackupTarget(ctx,
					&v1.SetBackupTargetRequest{Target: t, AccessSecret: secret})
				if err != nil {
					return err
				}
				return a.printTarget(&targetPage{v1Header, viewTarget(made), ""}, "twinsan backup list")
			})
		},
	}
	f.add(c)
	return c
}
