package web_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/server"
)

// A form that is refused comes back with what was typed, except passwords, and can be sent again.
func TestRefusedFormKeepsItsValues(t *testing.T) {
	_, base := open(t)
	admin := browse(t, base)
	admin.signIn(server.RoleAdministrator)
	code, text := admin.send("/do/volume-create", "name", "web1", "size", "lots", "any", "yes", "back", "/volumes")
	wants(t, "no size", code, text, 400, "is not a size", "<details open>", `value="web1"`, `value="lots"`,
		`name="any" value="yes" checked`, `name="back" value="/volumes"`)
	code, text = admin.send("/do/volume-create", "name", "csv1", "size", "1G", "back", "/volumes")
	wants(t, "a name that is taken", code, text, 409, "csv1", `value="csv1"`, `value="1G"`)
	code, text = admin.send("/do/user-add", "name", "viewer", "role", "operator", "password", "shorty", "back", "/settings")
	wants(t, "a user that exists", code, text, 409, `value="viewer"`, "<option selected>operator</option>")
	if strings.Contains(text, "shorty") {
		t.Error("the page shows a password")
	}
	code, text = admin.send("/do/schedule-set", "volume", "csv1", "every", "4h", "keep", "3", "keep_daily", "x7",
		"back", "/snapshots")
	wants(t, "no number of days", code, text, 400, "x7", "<option selected>4h</option>")
}

// After the last step on the page of a volume there is a page to go on with.
func TestDeletedVolumeLeadsToTheList(t *testing.T) {
	_, base := open(t)
	operator := browse(t, base)
	operator.signIn(server.RoleOperator)
	code, text := operator.send("/do/volume-delete", "volume", "csv1", "with_snapshots", "yes", "in_use", "yes",
		"sure", "yes", "back", "/volumes/csv1")
	wants(t, "delete", code, text, 200, "Volume csv1 is deleted", "<h1>Volumes</h1>")
	code, text = operator.get("/volumes/csv1")
	wants(t, "the page of a deleted volume", code, text, 404, `<a href="/volumes">Back</a>`)
}

// A confirmation applies to the volume that was asked about, even if another volume has taken its name since.
func TestSureOfOneVolume(t *testing.T) {
	b, base := open(t)
	operator := browse(t, base)
	operator.signIn(server.RoleOperator)
	create := func() {
		if _, err := b.CreateVolume(t.Context(), server.VolumeSpec{Name: "web1", Size: 1 << 30}); err != nil {
			t.Fatal(err)
		}
	}
	create()
	_, text := operator.send("/do/volume-delete", "volume", "web1", "back", "/volumes")
	_, after, _ := strings.Cut(text, `name="volume" value="`)
	asked, _, _ := strings.Cut(after, `"`)
	if _, _, err := b.DeleteVolume(t.Context(), server.Deletion{Name: "web1"}); err != nil {
		t.Fatal(err)
	}
	create()
	code, text := operator.send("/do/volume-delete", "volume", asked, "sure", "yes", "back", "/volumes")
	wants(t, "the old question", code, text, 409, "not found")
	if s, err := b.Status(t.Context()); err != nil || s.Volume("web1") == nil {
		t.Error("the new volume is gone")
	}
}

// A confirmation applies to the snapshot that was asked about, even if another one has taken its name since.
func TestSureOfOneSnapshot(t *testing.T) {
	b, base := open(t)
	operator := browse(t, base)
	operator.signIn(server.RoleOperator)
	take := func() {
		if _, err := b.CreateSnapshots(t.Context(), "nightly", []string{"csv1"}, ""); err != nil {
			t.Fatal(err)
		}
	}
	take()
	for _, path := range []string{"/do/volume-rollback", "/do/snapshot-delete"} {
		form := []string{"volume", "csv1", "snapshot", "nightly", "in_use", "on", "back", "/volumes"}
		ask := func() []string {
			_, text := operator.send(path, form...)
			_, after, _ := strings.Cut(text, `name="asked" value="`)
			id, _, _ := strings.Cut(after, `"`)
			return append([]string{"asked", id, "sure", "yes"}, form...)
		}
		answer := ask()
		if _, err := b.DeleteSnapshot(t.Context(), server.SnapshotRef{Volume: "csv1", Name: "nightly"}, false); err != nil {
			t.Fatal(err)
		}
		take()
		code, text := operator.send(path, answer...)
		wants(t, path+", the old question", code, text, 409, "was replaced")
		code, text = operator.send(path, ask()...)
		wants(t, path+", a new question", code, text, 200, "nightly")
	}
}

// The form for a schedule does not know the present numbers, so the console asks before it keeps fewer snapshots.
func TestScheduleAsksBeforeItDeletes(t *testing.T) {
	b, base := open(t)
	operator := browse(t, base)
	operator.signIn(server.RoleOperator)
	form := []string{"volume", "csv1", "every", "1h", "keep", "24", "back", "/snapshots"}
	code, text := operator.send("/do/schedule-set", form...)
	wants(t, "the first schedule", code, text, 200, "Snapshots of csv1 are taken every 1h")
	b.Mu.Lock()
	b.ScheduleList[0].Keep = 200
	b.SnapshotList = slices.Repeat([]server.Snapshot{{Volume: "csv1", Scheduled: true}}, 150)
	b.Mu.Unlock()
	code, text = operator.send("/do/schedule-set", form...)
	wants(t, "fewer snapshots", code, text, 200, "has 150 scheduled snapshots", `name="sure"`)
	code, text = operator.send("/do/schedule-set", append(form, "sure", "yes")...)
	wants(t, "fewer for sure", code, text, 200, "Snapshots of csv1 are taken every 1h")
}
