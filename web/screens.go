package web

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
)

// gather runs calls concurrently, and returns the first error.
func gather(calls ...func() error) error {
	errs := make(chan error, len(calls))
	for _, call := range calls {
		go func() { errs <- call() }()
	}
	var first error
	for range calls {
		if err := <-errs; err != nil && first == nil {
			first = err
		}
	}
	return first
}

type overviewData struct {
	*v1.Status
	Usable, Live, Mapped, Stored uint64 // of all pools
	Now                          sample
	Events                       []*v1.Event
}

// Savings returns the ratio of mapped to stored bytes.
func (o *overviewData) Savings() float64 { return float64(o.Mapped) / float64(max(o.Stored, 1)) }

// Problems are for people to read, unlike those of the status.
func (o *overviewData) Problems() []*v1.Problem { return api.FoldProblems(o.Status.Problems) }

// IOPS is the sum of reads and writes.
func (o *overviewData) IOPS() float64 { return o.Now.Reads + o.Now.Writes }

func (c *console) overview(ctx context.Context, _ string) (any, []form, error) {
	s, err := c.watch.ask(ctx, c.ClusterClient)
	if err != nil {
		return nil, nil, err
	}
	o := &overviewData{Status: s}
	for _, n := range s.Nodes {
		p := n.GetPool()
		o.Usable, o.Live = o.Usable+p.GetUsableBytes(), o.Live+p.GetLiveBytes()
		o.Mapped, o.Stored = o.Mapped+p.GetMappedBytes(), o.Stored+p.GetStoredBytes()
	}
	if list := c.watch.newer(0); len(list) > 0 {
		o.Now = list[len(list)-1]
	}
	o.Events, err = c.lastEvents(ctx, 8)
	return o, nil, err
}

// lastEvents returns the n newest events, the newest first.
func (c *console) lastEvents(ctx context.Context, n int) ([]*v1.Event, error) {
	// The cluster keeps the newest thousand events, numbered without gaps.
	newest := c.newestEvent.Load()
	list, err := c.eventsAfter(ctx, newest-min(uint64(n), newest))
	if err == nil && len(list) < n && uint64(len(list)) < newest {
		list, err = c.eventsAfter(ctx, 0) // after a recovery the numbers may be lower
	}
	if err != nil {
		return nil, err
	}
	slices.Reverse(list)
	if len(list) > 0 {
		c.newestEvent.Store(list[0].Number)
	}
	return list[:min(n, len(list))], nil
}

func (c *console) eventsAfter(ctx context.Context, number uint64) ([]*v1.Event, error) {
	stream, err := c.ListEvents(ctx, &v1.ListEventsRequest{After: number})
	if err != nil {
		return nil, err
	}
	var list []*v1.Event
	for {
		e, err := stream.Recv()
		if err == io.EOF {
			return list, nil
		} else if err != nil {
			return nil, err
		}
		list = append(list, e)
	}
}

func (c *console) volumes(ctx context.Context, _ string) (any, []form, error) {
	s, err := c.watch.ask(ctx, c.ClusterClient)
	if err != nil {
		return nil, nil, err
	}
	list := slices.SortedFunc(slices.Values(s.Volumes), func(a, b *v1.Volume) int {
		return cmp.Compare(a.Name, b.Name)
	})
	return list, []form{with("volume-create", nil)}, nil
}

type volumeData struct {
	*v1.Volume
	Now       sample
	Latencies *latencies
	Snapshots []*v1.Snapshot
}

// volumeNamed finds a volume in the status that all pages share. The node is asked for one that is not there yet.
func (c *console) volumeNamed(ctx context.Context, name string) (*v1.Volume, error) {
	s, err := c.watch.ask(ctx, c.ClusterClient)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(s.Volumes, func(v *v1.Volume) bool {
		return (v.Name == name || v.Uuid == name) && v.State != v1.VolumeState_VOLUME_STATE_DELETING
	}); i >= 0 {
		return s.Volumes[i], nil
	}
	return c.GetVolume(ctx, &v1.GetVolumeRequest{Name: name})
}

func (c *console) volume(ctx context.Context, name string) (any, []form, error) {
	var v *v1.Volume
	var hosts *v1.ListHostsResponse
	if err := gather(func() (err error) {
		v, err = c.volumeNamed(ctx, name)
		return err
	}, func() (err error) {
		hosts, err = c.ListHosts(ctx, &v1.ListHostsRequest{})
		return err
	}); err != nil {
		return nil, nil, err
	}
	snapshots, err := c.ListSnapshots(ctx, &v1.ListSnapshotsRequest{Volume: name})
	if err != nil {
		return nil, nil, err
	}
	var known, others, taken []string
	for _, h := range hosts.Hosts {
		known = append(known, h.Name)
	}
	for _, r := range v.Replicas {
		if !r.Owner && r.State == v1.ReplicaState_REPLICA_STATE_IN_SYNC {
			others = append(others, r.Node)
		}
	}
	for _, s := range slices.Backward(snapshots.Snapshots) {
		taken = append(taken, s.Name)
	}
	on := func(more map[string]any) map[string]any {
		more["volume"] = v.Name
		return more
	}
	forms := []form{with("volume-resize", on(map[string]any{})), with("snapshot-create", on(map[string]any{}))}
	if len(taken) > 0 {
		forms = append(forms, with("volume-rollback", on(map[string]any{"snapshot": taken})),
			with("snapshot-clone", on(map[string]any{"snapshot": taken})),
			with("snapshot-delete", on(map[string]any{"snapshot": taken})))
	}
	if len(known) > 0 {
		forms = append(forms, with("volume-map", on(map[string]any{"host": known})))
	}
	if len(v.Hosts) > 0 {
		forms = append(forms, with("volume-unmap", on(map[string]any{"host": v.Hosts})))
	}
	if len(others) > 0 {
		forms = append(forms, with("volume-move", on(map[string]any{"to": others})))
	}
	data := &volumeData{Volume: v, Latencies: latenciesOf(v), Snapshots: snapshots.Snapshots}
	data.Now.add(v.Load)
	return data, append(forms, with("volume-delete", on(map[string]any{}))), nil
}

// pathRow is a host, and whether it is logged in to each data node.
type pathRow struct {
	*v1.Host
	Cells []string // ok, missing, none
}

type hostsData struct {
	Nodes []string
	Rows  []pathRow
	*v1.ListSessionsResponse
}

func (c *console) hosts(ctx context.Context, _ string) (any, []form, error) {
	s, err := c.watch.ask(ctx, c.ClusterClient)
	if err != nil {
		return nil, nil, err
	}
	d := &hostsData{}
	for _, n := range s.Nodes {
		if n.Role == v1.Role_ROLE_DATA {
			d.Nodes = append(d.Nodes, n.Name)
		}
	}
	var hosts *v1.ListHostsResponse
	if err := gather(func() (err error) {
		hosts, err = c.ListHosts(ctx, &v1.ListHostsRequest{})
		return err
	}, func() (err error) {
		d.ListSessionsResponse, err = c.ListSessions(ctx, &v1.ListSessionsRequest{})
		return err
	}); err != nil {
		return nil, nil, err
	}
	var known []string
	for _, h := range hosts.Hosts {
		known = append(known, h.Name)
		row := pathRow{Host: h}
		for _, n := range d.Nodes {
			cell := "missing"
			if slices.Contains(h.Paths, n) {
				cell = "ok"
			} else if len(h.Paths) == 0 {
				cell = "none"
			}
			row.Cells = append(row.Cells, cell)
		}
		d.Rows = append(d.Rows, row)
	}
	forms := []form{with("host-add", nil)}
	if len(known) > 0 {
		forms = append(forms, with("host-remove", map[string]any{"host": known}))
	}
	return d, forms, nil
}

type nodesData struct {
	*v1.Status
	*v1.ListDevicesResponse
}

func (c *console) nodes(ctx context.Context, _ string) (any, []form, error) {
	d := &nodesData{}
	var err error
	if d.Status, err = c.watch.ask(ctx, c.ClusterClient); err != nil {
		return nil, nil, err
	}
	if d.ListDevicesResponse, err = c.ListDevices(ctx, &v1.ListDevicesRequest{}); err != nil {
		return nil, nil, err
	}
	var serving, away []string
	for _, n := range d.Nodes {
		if n.Mode == v1.NodeMode_NODE_MODE_MAINTENANCE {
			away = append(away, n.Name)
		} else {
			serving = append(serving, n.Name)
		}
	}
	forms := []form{with("maintenance-enter", map[string]any{"node": serving})}
	if len(away) > 0 {
		forms = append(forms, with("maintenance-leave", map[string]any{"node": away}))
	}
	return d, forms, nil
}

type replicationData struct {
	Volumes    []*v1.Volume // with a replica that is not in sync
	Operations []*v1.Operation
	Rate       uint32
}

func (c *console) replication(ctx context.Context, _ string) (any, []form, error) {
	s, err := c.watch.ask(ctx, c.ClusterClient)
	if err != nil {
		return nil, nil, err
	}
	info, err := c.GetCluster(ctx, &v1.GetClusterRequest{})
	if err != nil {
		return nil, nil, err
	}
	d := &replicationData{Operations: s.Operations, Rate: info.ResyncMibPerSecond}
	for _, v := range s.Volumes {
		if slices.ContainsFunc(v.Replicas, func(r *v1.Replica) bool {
			return r.State != v1.ReplicaState_REPLICA_STATE_IN_SYNC
		}) {
			d.Volumes = append(d.Volumes, v)
		}
	}
	forms := []form{with("resync-rate", nil)}
	var running []string
	for _, o := range s.Operations {
		if o.State == v1.OperationState_OPERATION_STATE_RUNNING {
			running = append(running, strconv.FormatUint(o.Id, 10))
		}
	}
	if len(running) > 0 {
		forms = append(forms, with("operation-cancel", map[string]any{"id": running}))
	}
	return d, forms, nil
}

type snapshotsData struct {
	Snapshots []*v1.Snapshot
	Schedules []*v1.Schedule
}

func (c *console) snapshots(ctx context.Context, _ string) (any, []form, error) {
	s, err := c.watch.ask(ctx, c.ClusterClient)
	if err != nil {
		return nil, nil, err
	}
	snapshots, err := c.ListSnapshots(ctx, &v1.ListSnapshotsRequest{NodeOnly: true})
	if err != nil {
		return nil, nil, err
	}
	schedules, err := c.ListSchedules(ctx, &v1.ListSchedulesRequest{})
	if err != nil {
		return nil, nil, err
	}
	var volumes, scheduled []string
	for _, v := range s.Volumes {
		if v.State != v1.VolumeState_VOLUME_STATE_DELETING {
			volumes = append(volumes, v.Name)
		}
	}
	for _, x := range schedules.Schedules {
		scheduled = append(scheduled, x.Volume)
	}
	var forms []form
	if len(volumes) > 0 {
		forms = append(forms, with("schedule-set", map[string]any{"volume": volumes}))
	}
	if len(scheduled) > 0 {
		forms = append(forms, with("schedule-remove", map[string]any{"volume": scheduled}))
	}
	slices.Reverse(snapshots.Snapshots)
	return &snapshotsData{snapshots.Snapshots, schedules.Schedules}, forms, nil
}

func (c *console) events(ctx context.Context, _ string) (any, []form, error) {
	list, err := c.lastEvents(ctx, 200)
	return list, nil, err
}

type settingsData struct {
	*v1.ClusterInfo
	Users, Tokens []*v1.Account
	Receivers     []*v1.AlertReceiver
	Upgrade       *v1.UpgradePlan
}

func (c *console) settings(ctx context.Context, _ string) (any, []form, error) {
	d := &settingsData{}
	var users *v1.ListUsersResponse
	var tokens *v1.ListAccessTokensResponse
	var receivers *v1.ListAlertReceiversResponse
	if err := gather(func() (err error) {
		d.ClusterInfo, err = c.GetCluster(ctx, &v1.GetClusterRequest{})
		return err
	}, func() (err error) {
		users, err = c.ListUsers(ctx, &v1.ListUsersRequest{})
		return err
	}, func() (err error) {
		tokens, err = c.ListAccessTokens(ctx, &v1.ListAccessTokensRequest{})
		return err
	}, func() (err error) {
		receivers, err = c.ListAlertReceivers(ctx, &v1.ListAlertReceiversRequest{})
		return err
	}, func() (err error) {
		if d.Upgrade, err = c.GetUpgradePlan(ctx, &v1.GetUpgradePlanRequest{}); status.Code(err) == codes.Unavailable {
			d.Upgrade, err = &v1.UpgradePlan{Advice: fmt.Sprintf("not known now: %s", status.Convert(err).Message())},
				nil
		}
		return err
	}); err != nil {
		return nil, nil, err
	}
	d.Users, d.Tokens, d.Receivers = users.Users, tokens.Tokens, receivers.Receivers
	byName := func(list []*v1.Account) (names []string) {
		for _, a := range list {
			names = append(names, a.Name)
		}
		return names
	}
	forms := []form{with("own-password", map[string]any{"user": api.VisitorOf(ctx).User}), with("user-add", nil)}
	if known := byName(d.Users); len(known) > 0 {
		forms = append(forms, with("user-passwd", map[string]any{"user": known}),
			with("user-remove", map[string]any{"user": known}))
	}
	forms = append(forms, with("token-create", nil))
	if known := byName(d.Tokens); len(known) > 0 {
		forms = append(forms, with("token-remove", map[string]any{"token": known}))
	}
	return d, append(forms, alertForms(d.Receivers)...), nil
}
