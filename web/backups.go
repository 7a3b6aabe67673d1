package web

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/server"
)

// backupsData is what the cluster has recorded of backups. No target is asked: a target that hangs would hold up the
// page.
type backupsData struct {
	Targets []*v1.BackupTarget
	Volumes []*v1.SavedVolume
}

func (c *console) backups(ctx context.Context, _ string) (any, []form, error) {
	targets, err := c.ListBackupTargets(ctx, &v1.ListBackupTargetsRequest{})
	if err != nil {
		return nil, nil, err
	}
	saved, err := c.ListSavedVolumes(ctx, &v1.ListSavedVolumesRequest{})
	if err != nil {
		return nil, nil, err
	}
	s, err := c.watch.ask(ctx, c.ClusterClient)
	if err != nil {
		return nil, nil, err
	}
	known := map[string]any{}
	add := func(field, name string) {
		list, _ := known[field].([]string)
		known[field] = append(list, name)
	}
	for _, t := range targets.Targets {
		add("target", t.Name)
	}
	for _, v := range s.Volumes {
		if v.State != v1.VolumeState_VOLUME_STATE_DELETING && v.Filling == "" {
			add("volume", v.Name)
		}
	}
	forms := []form{with("backup-target-add", nil), with("backup-bucket-add", nil)}
	if len(targets.Targets) > 0 {
		forms = append(forms, with("backup-restore", known), with("backup-target-remove", known))
		if known["volume"] != nil {
			forms = append([]form{with("backup-run", known), with("backup-schedule", known)}, forms...)
		}
	}
	return &backupsData{targets.Targets, saved.Volumes}, forms, nil
}

var targetField = field{Name: "target", Label: "Target", Kind: "choice"}

// backupActs save and restore volumes.
var backupActs = []*act{
	{ID: "backup-run", Title: "Save a volume now", Role: server.RoleOperator,
		Command: "twinsan backup run {volume} --target {target}",
		Fields:  []field{{Name: "volume", Label: "Volume", Kind: "choice"}, targetField},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.RunBackup(ctx, &v1.RunBackupRequest{Volumes: v.list("volume"), Target: v["target"]})
			return fmt.Sprintf("Volume %s is being saved at %s.", v["volume"], v["target"]), err
		}},
	{ID: "backup-schedule", Title: "Save a volume on a schedule", Role: server.RoleOperator,
		Command: "twinsan backup schedule {volume} --target {target} --every {every}",
		Fields: []field{{Name: "volume", Label: "Volume", Kind: "choice"}, targetField,
			{Name: "every", Label: "Every", Kind: "choice", Options: []string{"6h", "1h", "12h", "24h", "never"}}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			r := &v1.SetBackupScheduleRequest{Volumes: v.list("volume"), Target: v["target"]}
			if v["every"] != "never" {
				every, err := time.ParseDuration(v["every"])
				if err != nil {
					return "", err
				}
				r.Every = durationpb.New(every)
			}
			set, err := c.SetBackupSchedule(ctx, r)
			said := fmt.Sprintf("Volume %s is saved at %s: %s.", v["volume"], v["target"], v["every"])
			return strings.Join(append([]string{said}, api.Scheduled(r.Volumes, set)...), " "), err
		}},
	{ID: "backup-restore", Title: "Restore", Role: server.RoleOperator,
		Command: "twinsan backup restore {backup} --as {name}[ --use-now{?now}]",
		Fields: []field{{Name: "backup", Label: "Volume, and up to which time in UTC", Kind: "text",
			Hint: "data@2026-12-20 15:00 UTC"},
			{Name: "name", Label: "New volume", Kind: "text"},
			{Name: "now", Label: "hosts can use it while its content still arrives", Kind: "check", Optional: true}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			r, err := api.NamedBackup(v["backup"], time.Now().UTC()) // like every time that the console shows
			if err != nil {
				return "", err
			}
			r.Name, r.UseNow = v["name"], v.on("now")
			done, err := c.RestoreBackup(ctx, r)
			if err != nil {
				return "", err
			}
			if r.UseNow {
				return fmt.Sprintf("Volume %s gets the content that %s had at %s. Hosts can use it in some seconds; "+
					"blocks that they read come first.", r.Name, done.Backup.Volume, moment(done.Backup.Taken)), nil
			}
			return fmt.Sprintf("Volume %s gets the content that %s had at %s. Hosts can use it when all of it is "+
				"there.", r.Name,
				done.Backup.Volume, moment(done.Backup.Taken)), nil
		}},
	{ID: "backup-target-add", Title: "Add a directory for backups", Role: server.RoleAdministrator,
		Command: "twinsan backup target add {name} {directory}[ --key-file -{?key}]",
		Fields: []field{{Name: "name", Label: "Name", Kind: "text"},
			{Name: "directory", Label: "Directory on every node, such as a mount", Kind: "text", Hint: "/mnt/backup"},
			{Name: "key", Label: "Key of the backups there, if there are any", Kind: "password", Optional: true}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			return addTarget(ctx, c, &v1.AddBackupTargetRequest{KeySecret: v["key"],
				Target: &v1.BackupTarget{Name: v["name"], Directory: v["directory"]}})
		}},
	{ID: "backup-bucket-add", Title: "Add a bucket for backups", Role: server.RoleAdministrator,
		Command: "twinsan backup target add {name} {url}[ --access-key {access}][ --secret-key-file -{?secret}]" +
			"[ --key-file -{?key}]",
		Fields: []field{{Name: "name", Label: "Name", Kind: "text"},
			{Name: "url", Label: "URL of the bucket", Kind: "text", Hint: "https://s3.example.org/BUCKET"},
			{Name: "access", Label: "Access key", Kind: "text", Optional: true},
			{Name: "secret", Label: "Secret key", Kind: "password", Optional: true},
			{Name: "key", Label: "Key of the backups there, if there are any", Kind: "password", Optional: true}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			u, err := url.Parse(v["url"])
			if err != nil {
				return "", err
			}
			t := &v1.BackupTarget{Name: v["name"], Endpoint: u.Scheme + "://" + u.Host, AccessKey: v["access"]}
			t.Bucket, t.Prefix, _ = strings.Cut(strings.Trim(u.Path, "/"), "/")
			return addTarget(ctx, c, &v1.AddBackupTargetRequest{KeySecret: v["key"], AccessSecret: v["secret"],
				Target: t})
		}},
	{ID: "backup-target-remove", Title: "Forget a target", Role: server.RoleAdministrator,
		Command: "twinsan backup target remove {target}", Fields: []field{targetField},
		effect: func(_ context.Context, _ *calls, v values) (string, error) {
			return fmt.Sprintf("No volume is saved at %s any more.\nThe backups stay there. The cluster forgets their "+
				"key: without it nobody can read them.", v["target"]), nil
		},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.RemoveBackupTarget(ctx, &v1.RemoveBackupTargetRequest{Name: v["target"]})
			return "The target " + v["target"] + " is forgotten.", err
		}},
}

func addTarget(ctx context.Context, c *calls, q *v1.AddBackupTargetRequest) (string, error) {
	api.DrawBackupKey(q)
	r, err := c.AddBackupTarget(ctx, q)
	if q.NewKeySecret != "" && api.MayHaveDone(err) {
		return fmt.Sprintf("It is not known whether the target %s was added: %v. If it is listed here, write down its "+
			"key; otherwise add it again with this key: %s", q.Target.Name, err, q.NewKeySecret), nil
	}
	if err != nil || r.KeySecret == "" {
		return "The backups at " + q.Target.Name + " can be restored.", err
	}
	return fmt.Sprintf("Write down the key of the backups at %s, and keep it outside this cluster. It is shown "+
		"once: %s", q.Target.Name, r.KeySecret), nil
}

// trash lists deleted volumes.
func (c *console) trash(ctx context.Context, _ string) (any, []form, error) {
	r, err := c.ListDeletedVolumes(ctx, &v1.ListDeletedVolumesRequest{})
	if err != nil || len(r.Volumes) == 0 {
		return r.GetVolumes(), nil, err
	}
	times := map[string]int{}
	for _, v := range r.Volumes {
		times[v.Name]++
	}
	var names, ids []string
	for _, v := range r.Volumes {
		ids = append(ids, v.Uuid)
		if times[v.Name] == 1 {
			names = append(names, v.Name)
		} else {
			names = append(names, v.Uuid)
		}
	}
	return r.Volumes, []form{with("trash-restore", map[string]any{"volume": names}),
		with("trash-purge", map[string]any{"volume": ids})}, nil
}

var deletedField = field{Name: "volume", Label: "Volume", Kind: "choice"}

var trashActs = []*act{
	{ID: "trash-restore", Title: "Bring a deleted volume back", Role: server.RoleOperator,
		Command: "twinsan volume restore {volume}[ --as {name}]",
		Fields:  []field{deletedField, {Name: "name", Label: "Under another name", Kind: "text", Optional: true}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			r, err := c.RestoreVolume(ctx, &v1.RestoreVolumeRequest{Name: v["volume"], NewName: v["name"]})
			if err != nil {
				return "", err
			}
			return fmt.Sprintf("Volume %s is back. No host sees it yet.", r.Name), nil
		}},
	{ID: "trash-purge", Title: "Destroy a deleted volume now", Role: server.RoleOperator,
		Command: "twinsan volume delete {volume} --now", Fields: []field{deletedField},
		effect: func(ctx context.Context, c *calls, v values) (string, error) {
			r, err := c.DeleteVolume(ctx, &v1.DeleteVolumeRequest{Name: v["volume"], Now: true, DryRun: true})
			if err != nil {
				return "", err
			}
			return fmt.Sprintf("The data of volume %s (%s) is destroyed on every node; this cannot be undone.",
				r.Volume.Name, bytesText(r.Volume.SizeBytes)), nil
		},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.DeleteVolume(ctx, &v1.DeleteVolumeRequest{Name: v["volume"], Now: true})
			return "The data of " + v["volume"] + " is destroyed.", err
		}},
}
