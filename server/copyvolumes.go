package server

import (
	"context"
	"errors"
	"fmt"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/remote"
	"github.com/twinsan/twinsan/server/transfer"
	"github.com/twinsan/twinsan/vol"
)

// copyVolumes moves the content of this cluster's volumes for package remote. It implements remote.Volumes.
type copyVolumes struct {
	route     *router
	owners    *snapshotOwners
	taker     *snapshotTaker
	transfers *Transfers
	cluster   *cluster.Cluster
}

// Take implements remote.Volumes.
func (c *copyVolumes) Take(ctx context.Context, name string, volumes []vol.ID) error {
	spec := cluster.SnapshotSpec{Name: name, Volumes: volumes, Replicated: true}
	_, err := c.taker.take(ctx, uuid.New().String(), spec)
	return err
}

// Has implements remote.Volumes.
func (c *copyVolumes) Has(ctx context.Context, s *cluster.Snapshot) (bool, error) {
	return c.owners.stepAt(ctx, c.cluster.State(), SnapshotStep{Act: ActFind, Volume: s.Volume, Snapshot: s.ID})
}

// RollBack implements remote.Volumes.
func (c *copyVolumes) RollBack(ctx context.Context, volume vol.ID, s *cluster.Snapshot, turn uint64) error {
	if s != nil {
		_, err := c.owners.stepAt(ctx, c.cluster.State(), SnapshotStep{Act: ActReturn, Volume: volume, Snapshot: s.ID,
			Turn: turn})
		return err
	}
	w, err := c.Write(ctx, volume)
	if err != nil {
		return err
	}
	defer w.Close()
	// Behind the Writer: a later turn fences the volume after it has been recorded.
	if err := c.owners.mayReturn(ctx, SnapshotStep{Volume: volume, Turn: turn}); err != nil {
		return err
	}
	v := c.cluster.State().Volume(volume)
	if v == nil {
		return fmt.Errorf("volume %d: %w", volume, ErrNotFound)
	}
	if err := w.Zeros(0, v.Record.SizeBytes); err != nil {
		return err
	}
	return w.Flush()
}

// local returns a volume as this node serves it, in its recorded size.
func (c *copyVolumes) local(ctx context.Context, id vol.ID) (*replication.Volume, func(), error) {
	for until := time.Now().Add(copiesMax); ; {
		parts, v := c.route.serving(), c.cluster.State().Volume(id)
		if v == nil || v.Record.Deleted {
			return nil, nil, fmt.Errorf("volume %d: %w", id, ErrNotFound)
		}
		if parts != nil {
			if here := parts.replication.Volume(id); here != nil && here.SizeBytes() >= v.Record.SizeBytes {
				return here, parts.replication.Kick, nil
			}
		}
		// The volume was made, or has grown, a moment ago.
		if time.Now().After(until) || transfer.Pause(ctx, 50*time.Millisecond) != nil {
			return nil, nil, fmt.Errorf("volume %s: %w", v.Name, ErrNotReady)
		}
	}
}

// Fence implements remote.Volumes.
func (c *copyVolumes) Fence(ctx context.Context, volume vol.ID) error {
	v, kick, err := c.local(ctx, volume)
	if err == nil {
		_, err = fence(ctx, v, kick, 0)
	}
	return err
}

// Write implements remote.Volumes.
func (c *copyVolumes) Write(ctx context.Context, volume vol.ID) (remote.Writer, error) {
	v, kick, err := c.local(ctx, volume)
	if err != nil {
		return nil, err
	}
	now := replication.Request{Op: replication.OpReadState}
	if err := transfer.Ask(ctx, v, kick, &now, 0); err != nil {
		return nil, err
	}
	return transfer.NewWriter(ctx, fenced{v, now.State}, kick, c.transfers.demand.hosts), nil
}

// Read implements remote.Volumes.
func (c *copyVolumes) Read(ctx context.Context, since, s *cluster.Snapshot, offset uint64,
	send func(remote.Part) error) error {
	v := c.cluster.State().Volume(s.Volume)
	if v == nil {
		return fmt.Errorf("volume %d: %w", s.Volume, ErrNotFound)
	}
	spec := ChangesSpec{Volume: v.UUID.String(), To: s.Name, Offset: offset &^ 4095}
	if since != nil {
		spec.From = since.Name
	}
	part := func(p ContentPart) error { return send(remote.Part{Offset: p.Offset, Data: p.Data, Zeros: p.Zeros}) }
	err := c.transfers.ReadSnapshot(ctx, spec, func(*ContentHead) error { return nil }, part)
	var there *Elsewhere
	if peers := c.route.peers(); errors.As(err, &there) && peers != nil {
		return (*peers).ReadSnapshot(ctx, there.Node, there.Address, spec, part)
	}
	return err
}

// Settled implements remote.Volumes.
func (c *copyVolumes) Settled(ctx context.Context) error {
	for _, f := range c.cluster.Settle(ctx) {
		if f.Err != nil && !errors.Is(f.Err, cluster.ErrDown) {
			return fmt.Errorf("node %s may still let hosts write: %w: %w", c.cluster.State().NodeName(f.Node),
				ErrNotReady, f.Err)
		}
	}
	return nil
}
