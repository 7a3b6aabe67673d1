package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

const volumeName = "bench"

// Ports below those that clusters look for.
const (
	peerPort    = 14260
	profilePort = 14900
)

// setUp starts the targets and fills them.
func (b *bench) setUp(ctx context.Context, m *machine) error {
	if !b.noOurs {
		if err := b.startOurs(ctx, m); err != nil {
			return err
		}
	}
	if !b.noPeer {
		if err := b.startPeer(ctx, m); err != nil {
			return err
		}
	}
	if b.withBare {
		if err := b.startBareMirror(ctx); err != nil {
			return err
		}
	}
	for _, t := range b.targets() {
		if !t.fills {
			continue
		}
		b.say("filling %d MiB through %s", b.sizeMiB, t.label)
		if _, err := lab.RunLoad(ctx, b.iscsiload, "--rw", "write", "--once", "--bs", "1m", "--iodepth", "8",
			"--size", fmt.Sprint(b.sizeMiB<<20), t.url); err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) startOurs(ctx context.Context, m *machine) (err error) {
	b.say("starting two nodes and a witness")
	o := lab.Options{Binary: b.binary, Dir: filepath.Join(b.dir, "demo"), Volumes: b.volumes()}
	if b.profile {
		o.DebugPort = profilePort
	}
	if b.cluster, err = b.startCluster(ctx, o, b.deviceBytes()); err != nil {
		return err
	}
	if m.DirectIO, err = directIO(ctx, b.cluster); err != nil {
		return err
	}
	if out, err := lab.Run(ctx, b.binary, "version"); err == nil {
		m.Twinsan = strings.TrimSpace(string(out))
	}
	if b.beforeBinary != "" {
		b.say("starting the same with %s", b.beforeBinary)
		o = lab.Options{Binary: b.beforeBinary, Dir: filepath.Join(b.dir, "before"), Volumes: b.volumes()}
		if b.before, err = b.startCluster(ctx, o, b.deviceBytes()); err != nil {
			return err
		}
	}
	return b.findOwners(ctx)
}

// volumes is the volume of most rows, as a demo is asked for it.
func (b *bench) volumes() []string { return []string{fmt.Sprintf("%s:%dM", volumeName, 2*b.sizeMiB)} }

// startCluster brings up a cluster whose data nodes have disks of so many bytes, of the kind that -device asks for.
func (b *bench) startCluster(ctx context.Context, o lab.Options, deviceBytes int64) (_ *lab.Cluster, err error) {
	// A run that was killed leaves its nodes.
	if err := (&lab.Cluster{Options: o}).Clean(); err != nil {
		return nil, err
	}
	name := filepath.Base(o.Dir)
	names := []string{name + "-a", name + "-b", name + "-c"}[:cmp.Or(o.DataNodes, 2)]
	if o.Devices, err = b.disks(deviceBytes, names...); err != nil {
		return nil, err
	}
	o.DeviceSize = fmt.Sprintf("%dM", deviceBytes>>20)
	return lab.Up(ctx, o)
}

// findOwners looks up the volumes again: a node with slow devices gives its volumes away.
func (b *bench) findOwners(ctx context.Context) (err error) {
	if b.cluster != nil {
		b.volume, err = b.cluster.Volume(ctx, volumeName)
	}
	if b.before != nil && err == nil {
		b.beforeVolume, err = b.before.Volume(ctx, volumeName)
	}
	return err
}

func (b *bench) startPeer(ctx context.Context, m *machine) error {
	b.say("starting tgt")
	device, err := b.blockDevice("peer", b.sizeMiB<<21)
	if err != nil {
		return err
	}
	p, err := lab.StartPeer(ctx, filepath.Join(b.dir, "peer"), peerPort, device, b.sizeMiB<<21)
	switch {
	case errors.Is(err, lab.ErrNoPeer):
		b.noPeerWhy = err.Error()
		b.say("SKIPPED: %v: the table has no peer", err)
	case err != nil:
		return err
	default:
		b.peer, m.Peer = p, p.Version
	}
	return nil
}

// startBareMirror gives the bare mirror loop devices if the nodes have some, and else files that were written before.
func (b *bench) startBareMirror(ctx context.Context) (err error) {
	b.say("starting the bare mirror")
	disks := []string{"bare-a", "bare-b"}
	for i, name := range disks {
		if b.device == loopDevices {
			disks[i], err = b.blockDevice(name, b.sizeMiB<<20)
		} else {
			disks[i], err = b.fullFile(name, b.sizeMiB<<20)
		}
		if err != nil {
			return err
		}
	}
	b.bare, err = startBare(ctx, disks...)
	return err
}

func directIO(ctx context.Context, c *lab.Cluster) (bool, error) {
	var page struct {
		Devices []struct {
			Direct bool `json:"direct_io"`
		} `json:"devices"`
	}
	if err := c.JSON(ctx, &page, "device", "list"); err != nil {
		return false, err
	}
	for _, d := range page.Devices {
		if !d.Direct {
			return false, nil
		}
	}
	return len(page.Devices) > 0, nil
}

func (b *bench) tearDown() error {
	var failed []error
	for _, c := range []*lab.Cluster{b.cluster, b.before} {
		if c != nil {
			failed = append(failed, c.Clean())
		}
	}
	if b.bare != nil {
		failed = append(failed, b.bare.owner.end())
	}
	if b.peer != nil {
		failed = append(failed, b.peer.Close())
	}
	for _, f := range b.loops {
		failed = append(failed, f.Close())
	}
	for _, path := range b.files {
		failed = append(failed, os.Remove(path))
	}
	return errors.Join(failed...)
}

// startWith is startCluster with so much RAM for metadata in place of the little RAM of a demo. garbage is
// garbage-percent; 0: the usual value. The caller cleans the cluster.
func (b *bench) startWith(ctx context.Context, o lab.Options, deviceBytes int64, ram vol.Size,
	garbage int) (*lab.Cluster, error) {
	c, err := b.startCluster(ctx, o, deviceBytes)
	if err != nil {
		return nil, err
	}
	for _, n := range c.Nodes {
		if err = restartWith(ctx, c, n, ram, garbage); err != nil {
			return nil, errors.Join(err, c.Clean())
		}
	}
	return c, nil
}

func restartWith(ctx context.Context, c *lab.Cluster, n lab.FileNode, ram vol.Size, garbage int) error {
	path := filepath.Join(n.Dir, "twinsan.toml")
	file, err := config.Load(path)
	if err != nil {
		return err
	}
	file.Store.MetadataRAM, file.Store.Metadata, file.Store.Index = ram, 0, 0
	file.Store.GarbagePercent = cmp.Or(garbage, file.Store.GarbagePercent)
	text, err := file.TOML()
	if err != nil {
		return err
	}
	if err := os.WriteFile(path, text, 0o600); err != nil {
		return err
	}
	return restart(ctx, c, n.Name)
}

// restart stops a node in order, starts it, and waits until the cluster is healthy.
func restart(ctx context.Context, c *lab.Cluster, node string) error {
	for _, verb := range []string{"stop", "start"} {
		if _, err := c.Demo(ctx, verb, node); err != nil {
			return err
		}
	}
	return c.WaitHealthy(ctx, time.Minute)
}

// loadOwner runs the load generator on the first bytes of a cluster's volume, through its owner.
func (b *bench) loadOwner(ctx context.Context, c *lab.Cluster, bytes int64, args ...string) (*lab.Result, error) {
	v, err := c.Volume(ctx, volumeName)
	if err != nil {
		return nil, err
	}
	r, err := lab.RunLoad(ctx, b.iscsiload, append(args, "--size", fmt.Sprint(bytes), "--pid", nodePIDs(c),
		c.URL(v.Owner, v.LUN))...)
	if err != nil { // the logs go with the cluster
		return nil, fmt.Errorf("%w\n%s\n%s", err, strings.Join(c.Panics(), "\n"), c.Logs(30))
	}
	return r, nil
}
