package web_test

import (
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/server"
)

// The console does not depend on the zone of its node.
func init() { time.Local = time.FixedZone("far east", 9*3600) }

// Volumes are saved and restored in the console, and a key is shown once.
func TestBackups(t *testing.T) {
	b, base := open(t)
	admin, operator := browse(t, base), browse(t, base)
	admin.signIn(server.RoleAdministrator)
	operator.signIn(server.RoleOperator)
	code, text := operator.send("/do/backup-target-add", "name", "nas", "directory", "/mnt/backup", "back", "/backups")
	wants(t, "an operator's target", code, text, 403, "it takes the role administrator")
	code, text = admin.send("/do/backup-target-add", "name", "nas", "directory", "/mnt/backup", "back", "/backups")
	wants(t, "a target", code, text, 200, "It is shown once: TWB1-TEST", "/mnt/backup")
	if _, text := admin.get("/backups"); strings.Contains(text, "TWB1-TEST") {
		t.Error("the key is shown twice")
	}
	b.Mu.Lock()
	b.Parted = []string{"log"}
	b.Mu.Unlock()
	code, text = operator.send("/do/backup-schedule", "volume", "csv1", "target", "nas", "every", "6h", "back", "/backups")
	wants(t, "a schedule", code, text, 200, "<td>6h</td>", "no backup yet", "not of the same moment as those of log")
	admin.send("/do/backup-schedule", "volume", "csv1", "target", "nas", "every", "6h", "back", "/backups")
	b.Mu.Lock()
	roles := regexp.MustCompile(`Operator:\w+`).FindAllString(strings.Join(b.Calls, "\n"), -1)
	b.Mu.Unlock()
	if got := strings.Join(roles, " "); got != "Operator:true Operator:false" {
		t.Errorf("the schedules of an operator and an administrator: %s", got)
	}
	code, text = operator.send("/do/backup-run", "volume", "csv1", "target", "nas", "back", "/backups")
	wants(t, "a run", code, text, 200, "Volume csv1 is being saved at nas")
	code, text = operator.send("/do/backup-restore", "backup", "csv1@friday", "name", "csv2", "back", "/backups")
	wants(t, "no time", code, text, 400, "is no time")
	code, text = operator.send("/do/backup-restore", "backup", "csv1@2026-11-21 10:00", "name", "csv2", "back", "/backups")
	wants(t, "a restore", code, text, 200, "Volume csv2 gets the content that csv1 had at 2026-11-21")
	b.Mu.Lock()
	b.State.Volume("csv2").Filling = "backup nas/1"
	b.Mu.Unlock()
	code, text = operator.send("/do/backup-run", "volume", "csv1", "target", "nas", "back", "/volumes/csv2")
	wants(t, "half a volume", code, text, 200, "incomplete: no host can see it")
	b.Mu.Lock()
	b.Targets[0].Trouble = "the disk is full"
	b.Mu.Unlock()
	code, text = operator.get("/backups")
	wants(t, "a target that fails", code, text, 200, "the disk is full")
	b.Mu.Lock()
	b.Fail = errors.New("the answer is lost")
	b.Mu.Unlock()
	_, text = admin.send("/do/backup-target-add", "name", "two", "directory", "/mnt/two", "back", "/backups")
	if !strings.Contains(text, "add it again with this key: TWB1-") {
		t.Errorf("the key of a target that may be there is lost: %s", text)
	}
	b.Mu.Lock()
	b.Fail = nil
	b.Mu.Unlock()
	code, text = admin.send("/do/backup-target-remove", "target", "nas", "back", "/backups")
	wants(t, "remove a target", code, text, 200, "forgets their key", `name="sure"`)
}

// A deleted volume comes back, or is destroyed when somebody is sure.
func TestTrash(t *testing.T) {
	b, base := open(t)
	operator := browse(t, base)
	operator.signIn(server.RoleOperator)
	for _, name := range []string{"one", "two", "two"} {
		operator.send("/do/volume-create", "name", name, "size", "1G", "back", "/volumes")
		operator.send("/do/volume-delete", "volume", name, "back", "/volumes", "sure", "yes")
	}
	code, text := operator.get("/trash")
	wants(t, "the trash", code, text, 200, "<option>one</option>", "until a pool gets full")
	if strings.Contains(text, "<option>two</option>") {
		t.Error("a name stands for two volumes")
	}
	code, text = operator.send("/do/trash-restore", "volume", "one", "name", "back", "back", "/volumes")
	wants(t, "restore", code, text, 200, "Volume back is back", `href="/volumes/back"`)
	_, text = operator.get("/trash")
	id := regexp.MustCompile(`<option>([0-9a-f-]{36})<`).FindStringSubmatch(text)[1]
	code, text = operator.send("/do/trash-purge", "volume", id, "back", "/trash")
	wants(t, "destroy", code, text, 200, "cannot be undone", "--now", `name="sure"`)
	code, text = operator.send("/do/trash-purge", "volume", id, "back", "/trash", "sure", "yes")
	wants(t, "destroy for sure", code, text, 200, "is destroyed")

	operator.send("/do/volume-create", "name", "three", "size", "1G", "back", "/volumes")
	code, text = operator.send("/do/volume-delete", "volume", "three", "back", "/volumes")
	wants(t, "delete", code, text, 200, "can be restored for", `name="sure"`)
	b.Mu.Lock()
	b.State.Nodes[1].Pool.Live = b.State.Nodes[1].Pool.Usable * 9 / 10
	b.Mu.Unlock()
	code, text = operator.send("/do/volume-delete", "volume", "three", "back", "/volumes")
	wants(t, "delete with a full pool", code, text, 200, "cannot be undone", `name="sure"`)
}
