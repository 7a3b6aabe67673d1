// Package apitest has a cluster in memory that stands behind the API in tests of
// its clients: [Backend] implements api.Backend without a store or a network.
package apitest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twinsan/twinsan/server"
	"github.com/twinsan/twinsan/server/status"
)

// Devices lists DeviceList.
func (b *Backend) Devices(_ context.Context, node string) ([]status.Device, []status.Unreachable, error) {
	if err := b.begin("Devices " + node); err != nil {
		return nil, nil, err
	}
	defer b.Mu.Unlock()
	return slices.DeleteFunc(slices.Clone(b.DeviceList), func(d status.Device) bool {
		return node != "" && d.Node != node
	}), b.Unreachable, nil
}

// ChangeDevice changes DeviceList: drains and replacements end at once.
func (b *Backend) ChangeDevice(_ context.Context, c server.DeviceChange, _ bool) (*status.Device, error) {
	if err := b.begin(fmt.Sprintf("ChangeDevice %s %s %s %s", c.Action, c.Node, c.Device, c.Path)); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	fresh := status.Device{Node: c.Node, Path: c.Path, UUID: "00000000-0000-4000-8000-00000000ffff", Size: 1 << 40,
		State: "ok", DirectIO: true, Class: cmp.Or(c.Class, "flash")}
	if c.Action == server.DeviceAdd {
		b.DeviceList = append(b.DeviceList, fresh)
		return &fresh, nil
	}
	at := slices.IndexFunc(b.DeviceList, func(d status.Device) bool {
		return d.Node == c.Node && (d.Path == c.Device || d.UUID == c.Device)
	})
	if at < 0 {
		return nil, fmt.Errorf("device %q: %w", c.Device, server.ErrNotFound)
	}
	d := &b.DeviceList[at]
	switch c.Action {
	case server.DeviceDrain:
		d.State, d.Live = "drained", 0
	case server.DeviceKeep:
		d.State = "ok"
	case server.DeviceReplace:
		*d = fresh
	case server.DeviceRemove:
		if d.State != "drained" {
			return nil, fmt.Errorf("%w: device %s is %s: drain it first", server.ErrRefused, d.Path, d.State)
		}
		gone := *d
		b.DeviceList = slices.Delete(b.DeviceList, at, at+1)
		return &gone, nil
	}
	out := *d
	return &out, nil
}

// Sessions lists SessionList.
func (b *Backend) Sessions(context.Context) ([]status.Session, []status.Unreachable, error) {
	if err := b.begin("Sessions"); err != nil {
		return nil, nil, err
	}
	defer b.Mu.Unlock()
	return slices.Clone(b.SessionList), b.Unreachable, nil
}

// Report is node a's.
func (b *Backend) Report(context.Context) (*status.Report, error) {
	if err := b.begin("Report"); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	return &status.Report{
		Node: 1, Version: "1.0.0", Started: Epoch, Ready: true, Pool: copied(b.State.Nodes[0].Pool),
		Devices: slices.Clone(b.DeviceList[:1]), Sessions: slices.Clone(b.SessionList),
		Closed: []status.ClosedAddress{{Service: "iSCSI", Address: "192.0.2.1:3260", Reason: "missing"}},
		Cuts:   []status.Cut{{From: "a", To: "b", Reason: "i/o timeout", SyncOnly: true}},
		Volumes: []status.VolumeReport{{ID: 1, Role: "owner", Owner: true, Served: true, Epoch: 3, Mapped: 9,
			Traffic: status.Traffic{ReadOps: 1, WriteOps: 2, ReadBytes: 3, WriteBytes: 4},
			Replicas: []status.Replica{{Node: "b", State: status.ReplicaSyncing, ResyncDone: 5, ResyncTotal: 6},
				{Node: "c", State: status.ReplicaStale, Obstacle: "i/o timeout", Unlinked: true}},
			Room: 8, Counts: Counts(), Reservations: Reserved()}},
	}, nil
}

// Listening notes the call.
func (b *Backend) Listening(service, address string, err error) {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	b.Calls = append(b.Calls, fmt.Sprintf("Listening %s %s %t", service, address, err == nil))
}

// ScrubNode shows a scrub that is half way, or was stopped.
func (b *Backend) ScrubNode(_ context.Context, name string, action server.ScrubAction, fullSpeed,
	_ bool) (*status.Scrub, error) {
	if err := b.begin(fmt.Sprintf("ScrubNode %s %s %v", name, action, fullSpeed)); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	for i := range b.State.Nodes {
		if m := &b.State.Nodes[i]; m.Name == name && m.Role == status.Data {
			if m.Scrub == nil {
				m.Scrub = &status.Scrub{Node: name, Phase: "blocks", Done: 0.5, Left: time.Hour, Reclaim: true,
					Current: status.ScrubResult{Started: Epoch, Blocks: 1000}}
			}
			if action != server.ScrubShow {
				m.Scrub.Running, m.Scrub.Stopped, m.Scrub.FullSpeed = action == server.ScrubStart,
					action == server.ScrubStop, fullSpeed
			}
			s := *m.Scrub
			return &s, nil
		}
	}
	return nil, fmt.Errorf("node %q: %w", name, server.ErrNotFound)
}

// MergeNode returns a finished pass, or after the action start a running one.
func (b *Backend) MergeNode(_ context.Context, name string, action server.MergeAction, _ bool) (*server.Merge, error) {
	if err := b.begin(fmt.Sprintf("MergeNode %s %s", name, action)); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	if !slices.ContainsFunc(b.State.Nodes, func(m status.Member) bool {
		return m.Name == name && m.Role == status.Data
	}) {
		return nil, fmt.Errorf("node %q: %w", name, server.ErrNotFound)
	}
	m := &server.Merge{Node: name, On: true, CatalogueBytes: 1 << 20, Blocks: 100, Bytes: 300_000,
		Last: server.MergeResult{Started: Epoch, Finished: Epoch.Add(time.Minute), Looked: 5000, Found: 120,
			Blocks: 100, Bytes: 300_000}}
	if action == server.MergeStart {
		m.Running, m.Done, m.Current = true, 0.25, server.MergeResult{Started: Epoch.Add(time.Hour), Looked: 40}
	}
	return m, nil
}

// DrainNode moves all volumes of the node at once.
func (b *Backend) DrainNode(_ context.Context, name string, drain bool) (*status.Member, error) {
	if err := b.begin(fmt.Sprintf("DrainNode %s %v", name, drain)); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	at := slices.IndexFunc(b.State.Nodes, func(n status.Member) bool { return n.Name == name })
	if at < 0 {
		return nil, fmt.Errorf("node %q: %w", name, server.ErrNotFound)
	}
	for _, v := range b.State.Volumes {
		for _, r := range v.Replicas {
			if drain && r.Node != name && r.State != status.ReplicaInSync {
				return nil, fmt.Errorf("%w: volume %s would have nowhere to go: the copy on node %s is not in sync",
					server.ErrRefused, v.Name, r.Node)
			}
		}
	}
	n := &b.State.Nodes[at]
	n.Draining = drain
	if drain {
		n.Owns = 0
	}
	out := *n
	return &out, nil
}
