package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/vol"
)

type savedVolumeView struct {
	Volume  string         `json:"volume"`
	Target  string         `json:"target"`
	Every   float64        `json:"every_seconds,omitempty"`
	Keep    *keepView      `json:"keep,omitempty"`
	Next    *time.Time     `json:"next,omitempty"`
	Newest  *time.Time     `json:"newest,omitempty"`
	Sent    uint64         `json:"sent_bytes"`
	Old     bool           `json:"old"`
	Running *backupJobView `json:"running,omitempty"`
}

type keepView struct {
	Hourly  uint32 `json:"hourly"`
	Daily   uint32 `json:"daily"`
	Weekly  uint32 `json:"weekly"`
	Monthly uint32 `json:"monthly"`
}

func viewKeep(k *v1.BackupPolicy) *keepView {
	if k == nil {
		return nil
	}
	return &keepView{k.GetHourly(), k.GetDaily(), k.GetWeekly(), k.GetMonthly()}
}

// given returns the numbers whose flags were given.
func (k *keepView) given(c *cobra.Command) *v1.BackupPolicy {
	number := func(flag string, n *uint32) *uint32 {
		if !c.Flags().Changed(flag) {
			return nil
		}
		return n
	}
	return &v1.BackupPolicy{Hourly: number("keep-hourly", &k.Hourly), Daily: number("keep-daily", &k.Daily),
		Weekly: number("keep-weekly", &k.Weekly), Monthly: number("keep-monthly", &k.Monthly)}
}

type backupJobView struct {
	Operation uint64     `json:"operation"`
	Node      string     `json:"node,omitempty"`
	Done      uint64     `json:"done_bytes"`
	Total     uint64     `json:"total_bytes"`
	Rate      uint64     `json:"bytes_per_second"`
	Trouble   string     `json:"trouble,omitempty"`
	Retry     *time.Time `json:"retry,omitempty"`
}

func viewSavedVolume(v *v1.SavedVolume) savedVolumeView {
	out := savedVolumeView{Volume: v.Volume, Target: v.Target, Every: v.Every.AsDuration().Seconds(),
		Next: moment(api.Time(v.Next)), Newest: moment(api.Time(v.Newest)), Sent: v.SentBytes, Old: v.Old,
		Keep: viewKeep(v.Keep)}
	if j := v.Job; j != nil {
		out.Running = &backupJobView{j.Operation, j.Node, j.DoneBytes, j.TotalBytes, j.BytesPerSecond, j.Trouble,
			moment(api.Time(j.Retry))}
	}
	return out
}

// state says in a few words how a volume is protected.
func (v *savedVolumeView) state() string {
	j := v.Running
	switch {
	case j != nil && j.Trouble != "" && j.Node == "":
		return "fails: " + j.Trouble
	case j != nil && j.Node == "":
		return "waits for a node"
	case j != nil:
		return fmt.Sprintf("%s %s/s", bar(j.Done, j.Total), vol.Size(j.Rate))
	case v.Old:
		return "too old"
	case v.Newest == nil:
		return "no backup yet"
	}
	return "saved"
}

type backupView struct {
	Target  string     `json:"target"`
	ID      string     `json:"id"`
	Volume  string     `json:"volume"`
	UUID    string     `json:"volume_uuid"`
	Taken   *time.Time `json:"taken"`
	Size    uint64     `json:"size_bytes"`
	Changed uint64     `json:"changed_bytes"`
	Sent    uint64     `json:"sent_bytes"`
}

func viewBackup(b *v1.Backup) backupView {
	return backupView{b.GetTarget(), b.GetId(), b.GetVolume(), b.GetVolumeUuid(), moment(api.Time(b.GetTaken())),
		b.GetSizeBytes(), b.GetChangedBytes(), b.GetSentBytes()}
}

type backupsPage struct {
	version1
	Volumes []savedVolumeView `json:"volumes"`
	Backups []backupView      `json:"backups"`
	Silent  []unreachableView `json:"unreachable"` // targets
}

func (x *backupsPage) text(p *printer) {
	rows := [][]string{}
	for i := range x.Volumes {
		v := &x.Volumes[i]
		every := "by hand"
		if v.Every > 0 {
			every = api.Span(time.Duration(v.Every) * time.Second)
		}
		rows = append(rows, []string{v.Volume, v.Target, every, orNone(since(v.Newest)), v.state()})
	}
	if len(rows) > 0 {
		p.table("VOLUME TARGET EVERY NEWEST STATE", rows)
		p.line("")
	}
	rows = [][]string{}
	for _, b := range x.Backups {
		rows = append(rows, []string{b.Volume, since(b.Taken), b.Target, p.size(b.Size), p.size(b.Changed),
			p.size(b.Sent), b.ID})
	}
	p.table("BACKUP-OF TAKEN TARGET SIZE CHANGED STORED ID", rows)
	for _, u := range x.Silent {
		p.line("target %s does not answer: %s", u.Node, u.Error)
	}
}

// backupCommands makes the commands of "twinsan backup".
type backupCommands struct{ *app }

func backupCommand(a *app) *cobra.Command {
	verbs := backupCommands{a}
	return noun("backup", "Save volumes outside the cluster, and restore them", nil, verbs.target(),
		verbs.schedule(), verbs.runNow(), verbs.list(), verbs.verify(), verbs.restore(), verbs.prune())
}

func (a backupCommands) list() *cobra.Command {
	target := ""
	c := &cobra.Command{
		Use: "list [VOLUME]", Aliases: []string{"ls"}, Short: "Show how volumes are protected, and their backups",
		Args: cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			volume := strings.Join(args, "")
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				lines, err := client.Backups.ListSavedVolumes(ctx, &v1.ListSavedVolumesRequest{})
				if err != nil {
					return err
				}
				r, err := client.Backups.ListBackups(ctx, &v1.ListBackupsRequest{Volume: volume, Target: target})
				if err != nil {
					return err
				}
				page := &backupsPage{v1Header, []savedVolumeView{}, views(r.Backups, viewBackup),
					views(r.Unreachable, viewUnreachable)}
				for _, v := range lines.Volumes {
					if (volume == "" || volume == v.Volume) && (target == "" || target == v.Target) {
						page.Volumes = append(page.Volumes, viewSavedVolume(v))
					}
				}
				if err := a.print(page); err != nil {
					return err
				}
				switch {
				case len(r.Unreachable) > 0:
					return &failure{exitDegraded, nil}
				case len(r.Backups) > 0:
					a.next("twinsan backup restore %s --as NEWNAME", r.Backups[len(r.Backups)-1].Volume)
				default:
					t, err := client.Backups.ListBackupTargets(ctx, &v1.ListBackupTargetsRequest{})
					if err == nil && len(t.Targets) == 0 {
						a.next("twinsan backup target add NAME DIRECTORY")
					} else {
						a.next("twinsan backup schedule VOLUME --every 6h")
					}
				}
				return nil
			})
		},
	}
	c.Flags().StringVar(&target, "target", "", "list only the backups at this target")
	return c
}

type schedulePage struct {
	version1
	Volumes []string  `json:"volumes"`
	Target  string    `json:"target,omitempty"`
	Every   float64   `json:"every_seconds"`
	Keep    *keepView `json:"keep,omitempty"`
	Parted  []string  `json:"parted,omitempty"` // are not saved at one moment with Volumes any more
	notes   []string
}

func (x *schedulePage) text(p *printer) {
	if x.Every == 0 {
		p.line("%s: no scheduled backups any more; existing backups stay", list(x.Volumes))
		return
	}
	p.line("%s: a backup every %s; the first one begins now", list(x.Volumes),
		api.Span(time.Duration(x.Every)*time.Second))
	for _, note := range x.notes {
		p.line("%s", note)
	}
}

func (a backupCommands) schedule() *cobra.Command {
	r := &v1.SetBackupScheduleRequest{}
	var keep keepView
	var every time.Duration
	var off bool
	c := &cobra.Command{
		Use:   "schedule VOLUME...",
		Short: "Save volumes on a schedule",
		Long: `Save volumes on a schedule. Volumes that are named together are saved as they were
at one moment.

After each backup, old ones are deleted. The newest backup of each hour, day, week
and month stays, for as many of them as the --keep flags say; periods without a
backup do not count. When you change a schedule, the interval and the numbers that you
do not give stay. A new schedule that would delete existing backups needs the numbers.`,
		Example: "  twinsan backup schedule data --every 6h\n" +
			"  twinsan backup schedule db-data db-log --every 1h --keep-hourly 48 --target nas",
		Args: func(c *cobra.Command, args []string) error {
			if len(args) > 1 {
				return nil
			}
			return arguments("VOLUME")(c, args)
		},
		RunE: func(c *cobra.Command, args []string) error {
			r.Volumes = args
			if !off && every <= 0 {
				return usage("--every %s: want a time such as 6h", every)
			}
			if !off {
				r.Every, r.SameInterval = durationpb.New(every), !c.Flags().Changed("every")
			}
			r.Keep = keep.given(c)
			return a.call(c, func(ctx context.Context, client *api.Client) error {
				set, err := client.Backups.SetBackupSchedule(ctx, r)
				if err != nil {
					return err
				}
				a.next("twinsan backup list")
				interval := cmp.Or(set.Every, r.Every) // an older node does not name it
				return a.print(&schedulePage{v1Header, args, r.Target, interval.AsDuration().Seconds(),
					viewKeep(set.Keep), set.Parted, api.Scheduled(args, set)})
			})
		},
	}
	spanVar(c, &every, "every", 6*time.Hour, "time between two backups")
	c.Flags().StringVar(&r.Target, "target", "", "save at this target (default: the only one)")
	c.Flags().Uint32Var(&keep.Hourly, "keep-hourly", 24, "keep one backup for each of this many hours")
	c.Flags().Uint32Var(&keep.Daily, "keep-daily", 14, "keep one backup for each of this many days")
	c.Flags().Uint32Var(&keep.Weekly, "keep-weekly", 8, "keep one backup for each of this many weeks")
	c.Flags().Uint32Var(&keep.Monthly, "keep-monthly", 12, "keep one backup for each of this many months")
	c.Flags().BoolVar(&off, "off", false, "end the schedule of these volumes; their backups stay")
	return c
}

func (a backupCommands) runNow() *cobra.Command {
	target, detach := "", false
	c := &cobra.Command{
		Use:   "run VOLUME...",
		Short: "Save volumes now, and wait for the end",
		Args: func(c *cobra.Command, args []string) error {
			if len(args) > 1 {
				return nil
			}
			return arguments("VOLUME")(c, args)
		},
		RunE: func(c *cobra.Command, args []string) error {
			return a.stream(c.Context(), func(ctx context.Context, client *api.Client) error {
				r, err := client.Backups.RunBackup(ctx, &v1.RunBackupRequest{Volumes: args, Target: target})
				if err != nil {
					return err
				}
				return a.follow(ctx, client, r.Operations, detach, "twinsan backup list "+args[0])
			})
		},
	}
	c.Flags().StringVar(&target, "target", "", "save at this target (default: the only one)")
	c.Flags().BoolVar(&detach, "detach", false, "do not wait")
	return c
}

// follow waits for the end of operations, unless detach.
func (a backupCommands) follow(ctx context.Context, client *api.Client, list []*v1.Operation, detach bool,
	next string) error {
	if detach {
		a.next("twinsan op list")
		return a.print(&operationsPage{v1Header, views(list, viewOperation)})
	}
	for _, o := range list {
		if err := a.watchOperation(ctx, client, o.Id); err != nil {
			return err
		}
	}
	a.next("%s", next)
	return nil
}

// whichBackup parses VOLUME[@WHEN] or ID.
func whichBackup(text string) (*v1.RestoreBackupRequest, error) {
	r, err := api.NamedBackup(text, time.Now())
	if err != nil {
		err = usage("%w", err)
	}
	return r, err
}

type restorePage struct {
	version1
	Backup    backupView    `json:"backup"`
	Operation operationView `json:"operation"`
}

func (x *restorePage) text(p *printer) {
	p.line("volume %s gets the content that %s had at %s", x.Operation.Volume, x.Backup.Volume, since(x.Backup.Taken))
}

func (a backupCommands) restore() *cobra.Command {
	name, target, detach, skipLost, useNow := "", "", false, false, false
	c := &cobra.Command{
		Use:   "restore VOLUME[@WHEN] --as NEWNAME",
		Short: "Make a new volume from a backup",
		Long: `Make a new volume from a backup: the newest one, the newest one up to WHEN, or the
one with an ID. WHEN includes the whole second, minute or day that it names, so a time
from "backup list" names that backup. No host can see the volume before all of its
content is there.

With --use-now hosts can use the volume within seconds, while its content still
arrives: blocks that a host reads are fetched first. For that, every data node must
reach the target.`,
		Example: "  twinsan backup restore data --as data-restored\n" +
			"  twinsan backup restore data --as data2 --use-now\n" +
			"  twinsan backup restore data@2026-12-20T15:00 --as data-before-update\n" +
			"  twinsan backup restore data@36h --as data-old",
		Args: arguments("VOLUME[@WHEN]"),
		RunE: func(c *cobra.Command, args []string) error {
			r, err := whichBackup(args[0])
			if err != nil {
				return err
			}
			if name == "" {
				return usage("name the new volume with --as\n  a backup never replaces a volume; when the new one is " +
					"good, delete the old one and give the new one to its hosts")
			}
			r.Name, r.Target, r.SkipLost, r.UseNow = name, target, skipLost, useNow
			return a.stream(c.Context(), func(ctx context.Context, client *api.Client) error {
				done, err := client.Backups.RestoreBackup(ctx, r)
				if err != nil {
					return err
				}
				if useNow && !detach {
					return a.awaitUsable(ctx, client, done, r.Name)
				}
				if !detach {
					fmt.Fprintf(a.err, "volume %s gets the content that %s had at %s\n", r.Name, done.Backup.Volume,
						since(moment(api.Time(done.Backup.Taken))))
					return a.follow(ctx, client, []*v1.Operation{done.Operation}, false,
						"twinsan volume map "+r.Name+" --host HOST")
				}
				a.next("twinsan op watch %d", done.Operation.Id)
				return a.print(&restorePage{v1Header, viewBackup(done.Backup), viewOperation(done.Operation)})
			})
		},
	}
	c.Flags().StringVar(&name, "as", "", "name of the new volume")
	c.Flags().StringVar(&target, "target", "", "take the backup from this target only")
	c.Flags().BoolVar(&useNow, "use-now", false, "let hosts use the volume while its content still arrives")
	c.Flags().BoolVar(&skipLost, "skip-lost", false, "if the target has lost a part of the backup, restore the rest: "+
		"lost ranges read as zeros, and the result lists them")
	c.Flags().BoolVar(&detach, "detach", false, "do not wait")
	return c
}

type verifyPage struct {
	version1
	Backup backupView `json:"backup"`
	Whole  bool       `json:"whole"`
}

func (x *verifyPage) text(p *printer) {
	p.line("the backup of %s of %s at %s is whole: all of it was read", x.Backup.Volume, since(x.Backup.Taken),
		x.Backup.Target)
}

func (a backupCommands) verify() *cobra.Command {
	target := ""
	c := &cobra.Command{
		Use: "verify VOLUME[@WHEN]", Short: "Read all of a backup, to prove that it can be restored",
		Args: arguments("VOLUME[@WHEN]"),
		RunE: func(c *cobra.Command, args []string) error {
			m, err := whichBackup(args[0])
			if err != nil {
				return err
			}
			return a.stream(c.Context(), func(ctx context.Context, client *api.Client) error {
				s, err := client.Backups.VerifyBackup(ctx, &v1.VerifyBackupRequest{Id: m.Id, Volume: m.Volume,
					Target: target, Until: m.Until})
				if err != nil {
					return err
				}
				for last := (*v1.VerifyBackupResponse)(nil); ; {
					r, err := s.Recv()
					if errors.Is(err, io.EOF) {
						return a.print(&verifyPage{v1Header, viewBackup(last.GetBackup()), true})
					}
					if err != nil {
						return err
					}
					if last = r; r.Total > 0 && a.terminal() {
						fmt.Fprintf(a.err, "%s\n", bar(r.Done, r.Total))
					}
				}
			})
		},
	}
	c.Flags().StringVar(&target, "target", "", "take the backup from this target only")
	return c
}

type prunePage struct {
	version1
	Deleted []string `json:"deleted"`
	Freed   uint64   `json:"freed_bytes"`
}

func (x *prunePage) text(p *printer) {
	p.line("%d backups were deleted, and %s are free at the target", len(x.Deleted), p.size(x.Freed))
}

func (a backupCommands) prune() *cobra.Command {
	target, sure := "", confirmation{}
	c := &cobra.Command{
		Use:   "prune [ID...]",
		Short: "Delete backups, and free the space that no backup needs",
		Long: `Delete backups, and free the space at their target that no backup needs. Without an
ID only space is freed; the cluster does that by itself once a day. It takes five minutes
or more, because other nodes may still use what is removed.`,
		RunE: func(c *cobra.Command, args []string) error {
			for _, id := range args {
				if !api.IsBackupID(id) {
					return usage("%q is not the ID of a backup\n  see: twinsan backup list", id)
				}
			}
			return a.stream(c.Context(), func(ctx context.Context, client *api.Client) error {
				if len(args) > 0 {
					if err := a.confirm(sure, fmt.Sprintf("%d backups are deleted for good.", len(args))); err != nil {
						return err
					}
				}
				s, err := client.Backups.PruneBackups(ctx, &v1.PruneBackupsRequest{Target: target, Ids: args})
				if err != nil {
					return err
				}
				r, err := s.Recv()
				if err != nil {
					return err
				}
				a.next("twinsan backup list")
				return a.print(&prunePage{v1Header, words(args), r.FreedBytes})
			})
		},
	}
	c.Flags().StringVar(&target, "target", "", "clean up this target (default: the only one)")
	c.Flags().BoolVar(&sure.yes, "yes", false, "do not ask")
	return c
}
