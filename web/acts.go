package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/server"
	"github.com/twinsan/twinsan/vol"
)

// acts are all changes that the console makes, by ID.
var acts = func() map[string]*act {
	all := map[string]*act{}
	for _, list := range [][]*act{volumeActs, snapshotActs, hostActs, clusterActs, accountActs, alertActs,
		backupActs, replicationActs, trashActs} {
		for _, a := range list {
			all[a.ID] = a
		}
	}
	return all
}()

var (
	volumeField = field{Name: "volume", Kind: "hidden"}
	inUseField  = field{Name: "in_use", Kind: "check", Optional: true,
		Label: "even if hosts are logged in"}
)

func losing(sessions []*v1.Session) (text string) {
	for _, s := range sessions {
		text += fmt.Sprintf("\nIn use: %s is logged in to node %s.", s.Initiator, s.Node)
	}
	return text
}

var volumeActs = []*act{
	{ID: "volume-create", Title: "Create a volume", Role: server.RoleOperator, Once: true,
		Command: "twinsan volume create {name} {size}[ --host {hosts}][ --any-host{?any}]",
		Fields: []field{{Name: "name", Label: "Name", Kind: "text"},
			{Name: "size", Label: "Size", Kind: "text", Hint: "2T"},
			{Name: "hosts", Label: "Hosts", Kind: "text", Hint: "hv1,hv2", Optional: true},
			{Name: "any", Label: "every initiator may use it", Kind: "check", Optional: true}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			size, err := vol.ParseSize(v["size"])
			if err != nil {
				return "", err
			}
			r, err := c.CreateVolume(ctx, &v1.CreateVolumeRequest{Name: v["name"], SizeBytes: uint64(size),
				Hosts: v.list("hosts"), AnyHost: v.on("any"), RequestId: v["request"]})
			if err != nil {
				return "", err
			}
			return fmt.Sprintf("Volume %s is there, LUN %d.", r.Name, r.Lun), nil
		}},
	{ID: "volume-resize", Title: "Grow", Role: server.RoleOperator, Command: "twinsan volume resize {volume} {size}",
		Fields: []field{volumeField, {Name: "size", Label: "New size", Kind: "text", Hint: "4T"}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			size, err := vol.ParseSize(v["size"])
			if err != nil {
				return "", err
			}
			r, err := c.ResizeVolume(ctx, &v1.ResizeVolumeRequest{Name: v["volume"], SizeBytes: uint64(size)})
			if err != nil {
				return "", err
			}
			return fmt.Sprintf("Volume %s has %s. Rescan the disk on its hosts, then grow the file system.", r.Name,
				bytesText(r.SizeBytes)), nil
		}},
	{ID: "volume-delete", Title: "Delete", Role: server.RoleOperator, Next: "/volumes",
		Command: "twinsan volume delete {volume}[ --with-snapshots{?with_snapshots}][ --in-use{?in_use}]",
		Fields: []field{volumeField, {Name: "with_snapshots", Label: "its snapshots as well", Kind: "check",
			Optional: true}, inUseField},
		effect: func(ctx context.Context, c *calls, v values) (string, error) {
			r, err := c.DeleteVolume(ctx, deletion(v, true))
			if err != nil {
				return "", err
			}
			v["volume"] = r.Volume.Uuid
			after := "it is destroyed on every node, which cannot be undone"
			if keep := r.RestorableFor.AsDuration(); keep > 0 {
				after = fmt.Sprintf("it can be restored for %s, as long as the pools have room", api.Span(keep))
			}
			text := fmt.Sprintf("Volume %s (%s, %s of data) is deleted; %s.", r.Volume.Name,
				bytesText(r.Volume.SizeBytes), bytesText(r.Volume.MappedBytes), after)
			if r.Volume.Snapshots > 0 {
				text += fmt.Sprintf("\nIts %d snapshots are deleted as well.", r.Volume.Snapshots)
			}
			return text + losing(r.Sessions), nil
		},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			r, err := c.DeleteVolume(ctx, deletion(v, false))
			return "Volume " + r.GetVolume().GetName() + " is deleted.", err
		}},
	{ID: "volume-map", Title: "Let a host in", Role: server.RoleOperator,
		Command: "twinsan volume map {volume} --host {host}[ --read-only{?read_only}]",
		Fields: []field{volumeField, {Name: "host", Label: "Host", Kind: "choice"},
			{Name: "read_only", Label: "read-only", Kind: "check", Optional: true}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.MapVolume(ctx, &v1.MapVolumeRequest{Volume: v["volume"], Hosts: []string{v["host"]},
				ReadOnly: v.on("read_only")})
			return fmt.Sprintf("Host %s sees volume %s. What to type there: twinsan connect %[2]s %[1]s", v["host"],
				v["volume"]), err
		}},
	{ID: "volume-unmap", Title: "Take away from a host", Role: server.RoleOperator,
		Command: "twinsan volume unmap {volume} --host {host}",
		Fields:  []field{volumeField, {Name: "host", Label: "Host", Kind: "choice"}},
		effect: func(_ context.Context, _ *calls, v values) (string, error) {
			return fmt.Sprintf("Host %s loses volume %s at once, also while it is logged in.", v["host"],
				v["volume"]), nil
		},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.UnmapVolume(ctx, &v1.UnmapVolumeRequest{Volume: v["volume"], Hosts: []string{v["host"]}})
			return fmt.Sprintf("Host %s does not see volume %s any more.", v["host"], v["volume"]), err
		}},
	{ID: "volume-move", Title: "Move to another owner", Role: server.RoleOperator,
		Command: "twinsan volume move {volume} --to {to}",
		Fields:  []field{volumeField, {Name: "to", Label: "Node", Kind: "choice"}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.MoveVolume(ctx, &v1.MoveVolumeRequest{Name: v["volume"], To: v["to"]})
			return fmt.Sprintf("Node %s owns volume %s.", v["to"], v["volume"]), err
		}},
}

func deletion(v values, dry bool) *v1.DeleteVolumeRequest {
	return &v1.DeleteVolumeRequest{Name: v["volume"], DryRun: dry, InUse: v.on("in_use"),
		WithSnapshots: v.on("with_snapshots")}
}

func snapshotDeletion(v values, dry bool) *v1.DeleteSnapshotRequest {
	return &v1.DeleteSnapshotRequest{Volume: v["volume"], Name: v["snapshot"], SnapshotId: v.asked(), DryRun: dry}
}

func rollBack(v values, dry bool) *v1.RollBackVolumeRequest {
	return &v1.RollBackVolumeRequest{Volume: v["volume"], Snapshot: v["snapshot"], SnapshotId: v.asked(), DryRun: dry,
		InUse: v.on("in_use")}
}

var (
	snapshotField = field{Name: "snapshot", Label: "Snapshot", Kind: "choice"}
	// askedField carries the id of a snapshot from the question to the answer.
	askedField = field{Name: "asked", Kind: "hidden", Optional: true}
)

// askAbout ties the answer to a snapshot.
func (v values) askAbout(s *v1.Snapshot) { v[askedField.Name] = strconv.FormatUint(s.Id, 10) }

// asked returns the id of the snapshot that the question was about, and 0 before the question.
func (v values) asked() uint64 {
	id, _ := strconv.ParseUint(v[askedField.Name], 10, 64)
	return id
}

var snapshotActs = []*act{
	{ID: "snapshot-create", Title: "Take a snapshot", Role: server.RoleOperator, Once: true,
		Command: "twinsan snapshot create {name} --volume {volume}",
		Fields:  []field{volumeField, {Name: "name", Label: "Name", Kind: "text"}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.CreateSnapshots(ctx, &v1.CreateSnapshotsRequest{Name: v["name"], Volumes: v.list("volume"),
				RequestId: v["request"]})
			return fmt.Sprintf("Snapshot %s of %s is taken.", v["name"], v["volume"]), err
		}},
	{ID: "snapshot-delete", Title: "Delete a snapshot", Role: server.RoleOperator,
		Command: "twinsan snapshot delete {volume}@{snapshot}", Fields: []field{volumeField, snapshotField, askedField},
		effect: func(ctx context.Context, c *calls, v values) (string, error) {
			r, err := c.DeleteSnapshot(ctx, snapshotDeletion(v, true))
			if err != nil {
				return "", err
			}
			v.askAbout(r.Snapshot)
			return fmt.Sprintf("Snapshot %s of volume %s is destroyed on every node; this cannot be undone.",
				v["snapshot"], v["volume"]), nil
		},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.DeleteSnapshot(ctx, snapshotDeletion(v, false))
			return "Snapshot " + v["snapshot"] + " is deleted.", err
		}},
	{ID: "volume-rollback", Title: "Roll back to a snapshot", Role: server.RoleOperator,
		Command: "twinsan volume rollback {volume} --snapshot {snapshot}[ --in-use{?in_use}]",
		Fields:  []field{volumeField, snapshotField, askedField, inUseField},
		effect: func(ctx context.Context, c *calls, v values) (string, error) {
			r, err := c.RollBackVolume(ctx, rollBack(v, true))
			if err != nil {
				return "", err
			}
			v["volume"] = r.Volume.Uuid
			v.askAbout(r.Snapshot)
			return fmt.Sprintf("Volume %s gets back the content of snapshot %s (%s). Later writes are lost; "+
				"this cannot be undone.", r.Volume.Name, r.Snapshot.Name, moment(r.Snapshot.Created)) +
				losing(r.Sessions), nil
		},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			r, err := c.RollBackVolume(ctx, rollBack(v, false))
			return fmt.Sprintf("Volume %s has the content of snapshot %s again. Rescan the disk on its hosts.",
				r.GetVolume().GetName(), v["snapshot"]), err
		}},
	{ID: "snapshot-clone", Title: "Clone a snapshot", Role: server.RoleOperator, Once: true,
		Command: "twinsan volume clone {volume}@{snapshot} {name}",
		Fields:  []field{volumeField, snapshotField, {Name: "name", Label: "New volume", Kind: "text"}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.CloneSnapshot(ctx, &v1.CloneSnapshotRequest{Volume: v["volume"], Snapshot: v["snapshot"],
				Name: v["name"], RequestId: v["request"]})
			return "Volume " + v["name"] + " is there.", err
		}},
	{ID: "schedule-set", Title: "Take snapshots on a schedule", Role: server.RoleOperator,
		Command: "twinsan snapshot schedule set {volume} --every {every} --keep {keep}[ --keep-daily {keep_daily}]",
		Fields: []field{{Name: "volume", Label: "Volume", Kind: "choice"},
			{Name: "every", Label: "Every", Kind: "choice", Options: []string{"15m", "1h", "4h", "12h", "24h"}},
			{Name: "keep", Label: "Keep the newest", Kind: "number", Value: "24"},
			{Name: "keep_daily", Label: "and one a day, for this many days", Kind: "number", Optional: true}},
		effect: func(ctx context.Context, c *calls, v values) (string, error) {
			r, err := snapshotSchedule(v)
			if err != nil {
				return "", err
			}
			return api.FewerSnapshots(ctx, c, r)
		},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			r, err := snapshotSchedule(v)
			if err == nil {
				_, err = c.SetSchedule(ctx, r)
			}
			return "Snapshots of " + v["volume"] + " are taken every " + v["every"] + ".", err
		}},
	{ID: "schedule-remove", Title: "End a schedule", Role: server.RoleOperator,
		Command: "twinsan snapshot schedule remove {volume}",
		Fields:  []field{{Name: "volume", Label: "Volume", Kind: "choice"}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.RemoveSchedule(ctx, &v1.RemoveScheduleRequest{Volume: v["volume"]})
			return "The schedule of " + v["volume"] + " is gone; its snapshots stay.", err
		}},
}

func snapshotSchedule(v values) (*v1.SetScheduleRequest, error) {
	every, err := time.ParseDuration(v["every"])
	if err != nil {
		return nil, err
	}
	keep, _ := strconv.ParseUint(v["keep"], 10, 32) // 0 is refused
	daily, err := strconv.ParseUint(cmp.Or(v["keep_daily"], "0"), 10, 32)
	if err != nil {
		return nil, fmt.Errorf("%q is no number of days", v["keep_daily"])
	}
	return &v1.SetScheduleRequest{Volume: v["volume"], Every: durationpb.New(every), Keep: uint32(keep),
		KeepDaily: uint32(daily)}, nil
}

var hostActs = []*act{
	{ID: "host-add", Title: "Add a host", Role: server.RoleOperator, Command: "twinsan host add {name} {initiators...}",
		Fields: []field{{Name: "name", Label: "Name", Kind: "text"},
			{Name: "initiators", Label: "Initiator names", Kind: "text",
				Hint: "iqn.1993-08.org.debian:01:0123456789ab"}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.AddHost(ctx, &v1.AddHostRequest{Name: v["name"], Initiators: v.list("initiators")})
			return fmt.Sprintf("Host %s is known. It has no CHAP secret: twinsan host set %[1]s --chap makes one.",
				v["name"]), err
		}},
	{ID: "host-remove", Title: "Remove a host", Role: server.RoleOperator,
		Command: "twinsan host remove {host}[ --in-use{?in_use}]",
		Fields:  []field{{Name: "host", Label: "Host", Kind: "choice"}, inUseField},
		effect: func(ctx context.Context, c *calls, v values) (string, error) {
			r, err := c.RemoveHost(ctx, &v1.RemoveHostRequest{Name: v["host"], DryRun: true, InUse: v.on("in_use")})
			if err != nil {
				return "", err
			}
			return fmt.Sprintf("Host %s is removed. Its sessions end, and it loses these volumes: %s.", v["host"],
				names(r.Host.Volumes)), nil
		},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.RemoveHost(ctx, &v1.RemoveHostRequest{Name: v["host"], InUse: v.on("in_use")})
			return "Host " + v["host"] + " is removed.", err
		}},
}

var nodeField = field{Name: "node", Label: "Node", Kind: "choice"}

var clusterActs = []*act{
	{ID: "maintenance-enter", Title: "Prepare a node to be stopped", Role: server.RoleAdministrator,
		Command: "twinsan node maintenance {node} enter", Fields: []field{nodeField},
		effect: func(ctx context.Context, c *calls, v values) (string, error) {
			r, err := c.SetMaintenance(ctx, &v1.SetMaintenanceRequest{Node: v["node"], DryRun: true})
			text := "Volumes and initiators leave node " + v["node"] +
				". Its absence raises no alarm then. The volumes " +
				"have one copy less while it is away."
			for _, hurt := range r.GetHurt() {
				text += "\nThis is refused while stopping the node does harm: " + hurt + "."
			}
			return text, err
		},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.SetMaintenance(ctx, &v1.SetMaintenanceRequest{Node: v["node"]})
			return "Volumes leave node " + v["node"] + ". Stop it when it owns none.", err
		}},
	{ID: "maintenance-leave", Title: "Let a node serve again", Role: server.RoleAdministrator,
		Command: "twinsan node maintenance {node} leave", Fields: []field{nodeField},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.SetMaintenance(ctx, &v1.SetMaintenanceRequest{Node: v["node"], Leave: true})
			return "Node " + v["node"] + " serves again.", err
		}},
	{ID: "resync-rate", Title: "Bound resyncs", Role: server.RoleAdministrator,
		Command: "twinsan cluster set resync-rate {rate}",
		Fields:  []field{{Name: "rate", Label: "MiB a second from one node, or auto", Kind: "text", Value: "auto"}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			rate := uint64(0)
			if v["rate"] != "auto" {
				var err error
				if rate, err = strconv.ParseUint(v["rate"], 10, 32); err != nil {
					return "", fmt.Errorf("%q is neither a number nor auto", v["rate"])
				}
			}
			_, err := c.SetResyncRate(ctx, &v1.SetResyncRateRequest{MibPerSecond: uint32(rate)})
			if rate == 0 {
				return "Resyncs take as much as hosts leave from now on.", err
			}
			return fmt.Sprintf("Resyncs take %d MiB/s at most from now on.", rate), err
		}},
	{ID: "operation-cancel", Title: "Cancel an operation", Role: server.RoleAdministrator,
		Command: "twinsan operation cancel {id}", Fields: []field{{Name: "id", Label: "Operation", Kind: "choice"}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			id, err := strconv.ParseUint(v["id"], 10, 64)
			if err != nil {
				return "", fmt.Errorf("%q is no operation", v["id"])
			}
			_, err = c.CancelOperation(ctx, &v1.CancelOperationRequest{Id: id})
			return "Operation " + v["id"] + " undoes its steps.", err
		}},
}

var roleField = field{Name: "role", Label: "Role", Kind: "choice",
	Options: []string{string(server.RoleViewer), string(server.RoleOperator), string(server.RoleAdministrator)}}

func role(v values) v1.AccountRole {
	return v1.AccountRole(v1.AccountRole_value["ACCOUNT_ROLE_"+strings.ToUpper(v["role"])])
}

var accountActs = []*act{
	{ID: "user-add", Title: "Add a user", Role: server.RoleAdministrator,
		Command: "twinsan user add {name} --role {role} --password-file -",
		Fields: []field{{Name: "name", Label: "Name", Kind: "text"}, roleField,
			{Name: "password", Label: "Password", Kind: "password"}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.AddUser(ctx, &v1.AddUserRequest{Name: v["name"], Role: role(v), PasswordSecret: v["password"]})
			return fmt.Sprintf("User %s is %s.", v["name"], v["role"]), err
		}},
	{ID: "user-passwd", Title: "Change a password", Role: server.RoleAdministrator,
		Command: "twinsan user passwd {user} --password-file -",
		Fields: []field{{Name: "user", Label: "User", Kind: "choice"},
			{Name: "password", Label: "New password", Kind: "password"}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.SetUser(ctx, &v1.SetUserRequest{Name: v["user"], PasswordSecret: v["password"]})
			return "User " + v["user"] + " has another password, and is signed out everywhere.", err
		}},
	{ID: "own-password", Title: "Change your password", Role: server.RoleViewer,
		Command: "twinsan user own-password {user}",
		Fields: []field{{Name: "user", Kind: "hidden"}, {Name: "present", Label: "Present password", Kind: "password"},
			{Name: "password", Label: "New password", Kind: "password"},
			{Name: "again", Label: "New password, once more", Kind: "password"}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			if v["password"] != v["again"] {
				return "", errors.New("the two new passwords differ")
			}
			_, err := c.ChangePassword(ctx, &v1.ChangePasswordRequest{Name: v["user"], PresentSecret: v["present"],
				PasswordSecret: v["password"]})
			return "Your password is changed, and you are signed out everywhere. Sign in with the new one.", err
		}},
	{ID: "user-remove", Title: "Remove a user", Role: server.RoleAdministrator, Command: "twinsan user remove {user}",
		Fields: []field{{Name: "user", Label: "User", Kind: "choice"}},
		effect: func(_ context.Context, _ *calls, v values) (string, error) {
			return "User " + v["user"] + " is signed out and cannot sign in again.", nil
		},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.RemoveUser(ctx, &v1.RemoveUserRequest{Name: v["user"]})
			return "User " + v["user"] + " is removed.", err
		}},
	{ID: "token-create", Title: "Make an access token", Role: server.RoleAdministrator,
		Command: "twinsan token create {name} --role {role}",
		Fields:  []field{{Name: "name", Label: "Program", Kind: "text"}, roleField},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			t, err := c.CreateAccessToken(ctx, &v1.CreateAccessTokenRequest{Name: v["name"], Role: role(v)})
			if err != nil {
				return "", err
			}
			return fmt.Sprintf("Access token of %s, shown once: %s", v["name"], t.Token), nil
		}},
	{ID: "token-remove", Title: "Withdraw an access token", Role: server.RoleAdministrator,
		Command: "twinsan token remove {token}",
		Fields:  []field{{Name: "token", Label: "Program", Kind: "choice"}},
		do: func(ctx context.Context, c *calls, v values) (string, error) {
			_, err := c.RemoveAccessToken(ctx, &v1.RemoveAccessTokenRequest{Name: v["token"]})
			return "The access token of " + v["token"] + " is withdrawn.", err
		}},
}
