package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/pool"
	"github.com/twinsan/twinsan/server/status"
)

// DeviceAction is what ChangeDevice does with a device.
type DeviceAction string

// The actions.
const (
	DeviceAdd     DeviceAction = "add"
	DeviceDrain   DeviceAction = "drain"   // move its data to the other devices
	DeviceKeep    DeviceAction = "keep"    // end a drain, or use a drained device again
	DeviceRemove  DeviceAction = "remove"  // take a drained device out of the pool
	DeviceReplace DeviceAction = "replace" // add a device; drain and remove another
)

// DeviceChange is a change of the devices of one node's pool.
type DeviceChange struct {
	Action DeviceAction
	Node   string
	// Device is the path, the uuid or the beginning of the uuid of a device of the pool; for replace, the device that
	// leaves.
	Device string
	// Path, for add and replace, is the new device.
	Path string
	// Class is "flash" or "capacity"; empty: capacity for disks that rotate.
	Class string
	// Size in bytes: a device that does not exist is created as a file of this size; 0: it must exist.
	Size uint64
	// Wipe accepts a device that holds data.
	Wipe bool
}

// ChangeDevice changes the devices of a node's pool while it is in use. A drain or a replacement is durable on return
// and goes on in the background, over restarts; Devices shows its progress. For another node ChangeDevice returns an
// *Elsewhere, or with nodeOnly an error.
func (n *Node) ChangeDevice(ctx context.Context, c DeviceChange, nodeOnly bool) (*status.Device, error) {
	node := n.Known().NodeNamed(c.Node)
	switch {
	case node == nil:
		return nil, fmt.Errorf("node %q: %w", c.Node, ErrNotFound)
	case node.Role == cluster.RoleWitness:
		return nil, fmt.Errorf("%w: node %s is a witness and has no devices", ErrInvalid, c.Node)
	case node.ID == n.cluster.Self():
		return n.changeDevice(ctx, c)
	case nodeOnly:
		return nil, fmt.Errorf("node %s was asked for the devices of node %s: %w", n.id.Name, c.Node, ErrNotReady)
	}
	if node.API == "" {
		return nil, noAPI(c.Node)
	}
	return nil, &Elsewhere{Node: node.ID, Address: n.AddressOf(node)}
}

func (n *Node) changeDevice(ctx context.Context, c DeviceChange) (*status.Device, error) {
	var old disks.Info
	var err error
	if c.Action != DeviceAdd {
		if old, err = n.deviceNamed(c.Device); err != nil {
			return nil, err
		}
	}
	switch c.Action {
	case DeviceAdd, DeviceReplace:
		return n.addDevice(ctx, c, old.ID)
	case DeviceDrain:
		err = n.store.DrainDevice(ctx, old.ID)
	case DeviceKeep:
		err = n.store.KeepDevice(ctx, old.ID)
	case DeviceRemove:
		err = n.store.RemoveDevice(ctx, old.ID)
	default:
		err = fmt.Errorf("%w: device action %q: want add, drain, keep, remove or replace", ErrInvalid, c.Action)
	}
	if err != nil {
		return nil, deviceError(err)
	}
	if now, err := n.deviceNamed(old.ID.String()); err == nil {
		old = now
	}
	out := n.deviceReport(&old)
	n.journal.report(slog.LevelInfo, "device-"+string(c.Action), fmt.Sprintf("device %s (%s) of node %s: %s", old.Path,
		old.ID, n.id.Name, c.Action))
	return &out, nil
}

func (n *Node) addDevice(ctx context.Context, c DeviceChange, replaces disks.ID) (*status.Device, error) {
	if !filepath.IsAbs(c.Path) {
		return nil, fmt.Errorf("%w: device %q is not an absolute path", ErrInvalid, c.Path)
	}
	class := pool.ClassOf(c.Path)
	if c.Class != "" {
		var err error
		if class, err = disks.ParseClass(c.Class); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
		}
	}
	if slices.ContainsFunc(n.store.Devices(), func(d disks.Info) bool { return pool.Same(d.Path, c.Path) }) {
		return nil, fmt.Errorf("%w: device %s is in the pool of node %s already", ErrRefused, c.Path, n.id.Name)
	}
	if err := pool.RefuseData(c.Path, c.Size > 0, c.Wipe); err != nil {
		return nil, err
	}
	made := false
	if _, err := os.Stat(c.Path); errors.Is(err, os.ErrNotExist) && c.Size > 0 {
		if err := device.Create(c.Path, int64(min(c.Size, 1<<62))); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrRefused, err)
		}
		made = true
	}
	d, err := n.store.AddDevice(ctx, c.Path, disks.NewDisk{Class: class, Force: c.Wipe, Replaces: replaces})
	if err != nil {
		if made && errors.Is(err, disks.ErrDevice) { // the store refused it
			err = errors.Join(err, os.Remove(c.Path))
		}
		return nil, deviceError(err)
	}
	n.journal.report(slog.LevelInfo, "device-added", fmt.Sprintf("device %s (%s, %s) has joined the pool of node %s",
		d.Path, d.ID, d.Class, n.id.Name))
	if !d.Direct {
		n.log.Warn("no direct I/O on this device or its file system, going on with flushes", "device", d.Path)
	}
	out := n.deviceReport(&d)
	return &out, nil
}

// deviceError marks errors of the store as ErrRefused if the request caused them.
func deviceError(err error) error {
	if errors.Is(err, disks.ErrDevice) || errors.Is(err, lsfs.ErrNoSpace) || errors.Is(err, disks.ErrInUse) ||
		errors.Is(err, device.ErrInUse) || errors.Is(err, device.ErrNotUsable) || errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	return err
}

// deviceNamed finds a device of this node by any of its paths, its uuid, or the first 4 or more characters of its uuid.
func (n *Node) deviceNamed(name string) (disks.Info, error) {
	var found []disks.Info
	for _, d := range n.store.Devices() {
		if filepath.IsAbs(name) && pool.Same(d.Path, name) || d.Path == name || d.ID.String() == name {
			return d, nil
		}
		if len(name) >= 4 && strings.HasPrefix(d.ID.String(), strings.ToLower(name)) {
			found = append(found, d)
		}
	}
	switch len(found) {
	case 0:
		return disks.Info{}, fmt.Errorf("device %q of node %s: %w\n  see: twinsan device list --node %s", name,
			n.id.Name, ErrNotFound, n.id.Name)
	case 1:
		return found[0], nil
	}
	return disks.Info{}, fmt.Errorf("%w: the UUIDs of %d devices of node %s begin with %q\n  write more of the "+
		"one that you mean: twinsan device list --node %s", ErrInvalid, len(found), n.id.Name, name, n.id.Name)
}
