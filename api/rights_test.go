package api

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/url"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server"
	nodestatus "github.com/twinsan/twinsan/server/status"
)

// The calls that a witness may make. Data nodes and administrators may call everything; nobody else may call anything.
const witnessMay = `
Accounts/ListAccessTokens
Accounts/ListUsers
Alerts/ListAlertReceivers
Backups/ListBackupTargets
Backups/ListBackups
Backups/ListSavedVolumes
Cluster/GetCluster
Cluster/GetHistory
Cluster/GetKeyRotation
Cluster/GetStatus
Cluster/ListAdministrators
Cluster/ListEvents
Cluster/ListTokens
Devices/ListDevices
Hosts/ListHosts
Maintenance/GetUpgradePlan
Nodes/ExplainPool
Nodes/GetNode
Nodes/ListNodes
Operations/GetOperation
Operations/ListOperations
Peers/Report
Remotes/ListRemotes
Remotes/ListReplications
Sessions/ListSessions
Snapshots/GetSnapshot
Snapshots/ListChanges
Snapshots/ListSchedules
Snapshots/ListSnapshots
Volumes/CheckVolume
Volumes/GetVolume
Volumes/ListDeletedVolumes
Volumes/ListVolumes
`

// The further calls of an operator.
const operatorMay = `
Backups/RestoreBackup
Backups/RunBackup
Backups/SetBackupSchedule
Backups/VerifyBackup
Copies/AimCopy
Copies/CompleteCopy
Copies/OpenCopy
Copies/TakeOverCopy
Copies/WriteCopy
Hosts/AddHost
Hosts/MapVolume
Hosts/RemoveHost
Hosts/SetHost
Hosts/SetVolumeHosts
Hosts/UnmapVolume
Remotes/AddReplication
Remotes/RemoveReplication
Remotes/RunReplication
Remotes/SetReplication
Remotes/TurnReplication
Snapshots/CloneSnapshot
Snapshots/CreateSnapshots
Snapshots/DeleteSnapshot
Snapshots/LockSnapshot
Snapshots/RemoveSchedule
Snapshots/RollBackVolume
Snapshots/SetSchedule
Transfers/ReadSnapshot
Transfers/WriteVolume
Volumes/ClearReservations
Volumes/CreateVolume
Volumes/DeleteVolume
Volumes/MoveVolume
Volumes/ResizeVolume
Volumes/RestoreVolume
Volumes/SetVolume
`

// The further calls of every account: the password in the request decides.
const accountMay = `
Accounts/ChangePassword
`

type members struct{ Backend }

// User has one of each role, and nobody else.
func (members) User(name string) *server.Account {
	switch role := server.AccountRole(name); role {
	case server.RoleViewer, server.RoleOperator, server.RoleAdministrator:
		return &server.Account{Name: name, Role: role}
	}
	return nil
}

func (members) Admits(name string, _ *x509.Certificate) error {
	if name != "alice" {
		return errors.New("withdrawn")
	}
	return nil
}

func (members) Member(id replication.NodeID) (nodestatus.Role, bool) {
	switch id {
	case 1:
		return nodestatus.Data, true
	case 3:
		return nodestatus.Witness, true
	}
	return "", false
}

// TestWhoMayCallWhat asks for every method that the API has, with the certificate of every kind of caller.
func TestWhoMayCallWhat(t *testing.T) {
	g := &gate{backend: members{}}
	user := func(name, method string) bool {
		ctx := metadata.NewIncomingContext(peer.NewContext(t.Context(), &peer.Peer{AuthInfo: inside{}}),
			metadata.Pairs(visitorHeader, `{"User":"`+name+`"}`))
		_, err := g.authorise(ctx, method)
		if err != nil && status.Code(err) != codes.PermissionDenied && status.Code(err) != codes.Unauthenticated {
			t.Errorf("%s calls %s: %v", name, method, err)
		}
		return err == nil
	}
	may := func(identity, method string) bool {
		if name, ok := strings.CutPrefix(identity, "account/"); ok {
			return user(name, method)
		}
		u, err := url.Parse("twinsan://uuid/" + identity)
		if err != nil {
			t.Fatal(err)
		}
		certificate := &x509.Certificate{URIs: []*url.URL{u}}
		info := credentials.TLSInfo{State: tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{certificate}}}}
		_, err = g.authorise(peer.NewContext(t.Context(), &peer.Peer{AuthInfo: info}), method)
		if err != nil && status.Code(err) != codes.PermissionDenied {
			t.Errorf("%s calls %s: %v", identity, method, err)
		}
		return err == nil
	}
	witness, viewer := strings.Fields(witnessMay), strings.Fields(witnessMay+accountMay)
	operator := strings.Fields(witnessMay + accountMay + operatorMay)
	methods := 0
	for _, service := range []grpc.ServiceDesc{
		v1.Accounts_ServiceDesc,
		v1.Alerts_ServiceDesc,
		v1.Backups_ServiceDesc,
		v1.Cluster_ServiceDesc,
		v1.Copies_ServiceDesc,
		v1.Devices_ServiceDesc,
		v1.Hosts_ServiceDesc,
		v1.Maintenance_ServiceDesc,
		v1.Nodes_ServiceDesc,
		v1.Operations_ServiceDesc,
		v1.Peers_ServiceDesc,
		v1.Remotes_ServiceDesc,
		v1.Replicas_ServiceDesc,
		v1.Sessions_ServiceDesc,
		v1.Snapshots_ServiceDesc,
		v1.Transfers_ServiceDesc,
		v1.Volumes_ServiceDesc,
	} {
		var names []string
		for _, m := range service.Methods {
			names = append(names, m.MethodName)
		}
		for _, m := range service.Streams {
			names = append(names, m.StreamName)
		}
		methods += len(names)
		for _, name := range names {
			full := "/" + service.ServiceName + "/" + name
			short := strings.TrimPrefix(full, "/twinsan.v1.")
			for identity, want := range map[string]bool{
				"node/1": true, "admin/alice": true, "node/3": slices.Contains(witness, short), "node/4": false,
				"admin/bob": false, "user/alice": false,
				"account/viewer": slices.Contains(viewer, short), "account/operator": slices.Contains(operator, short),
				"account/administrator": true, "account/gone": false,
			} {
				if got := may(identity, full); got != want {
					t.Errorf("%s may call %s: %v, want %v", identity, short, got, want)
				}
			}
		}
	}
	if methods != len(rights) {
		t.Errorf("the API has %d methods, and the table of rights %d", methods, len(rights))
	}
}
