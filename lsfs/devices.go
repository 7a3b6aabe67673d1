package lsfs

import (
	"context"

	"github.com/twinsan/twinsan/lsfs/disks"
)

// FormatConfig says how a pool is made.
type FormatConfig = disks.FormatConfig

// Format makes a pool of devices. Unless it is forced, it refuses a device that is not empty (disks.ErrInUse), before
// it writes to any of them.
func Format(ctx context.Context, c FormatConfig) error { return disks.Format(ctx, c) }

// Devices lists the devices of the pool, in the order in which they joined it.
func (s *Store) Devices() []disks.Info { return s.members.Disks() }

// DeviceReadable tries reads on a device, and returns whether any succeeded. It blocks as long as the device does.
func (s *Store) DeviceReadable(id disks.ID) bool { return s.members.Readable(id) }

// AddDevice makes a device part of the pool while it is in use. It is durable on return. A device that is not empty is
// refused (disks.ErrInUse) unless forced.
func (s *Store) AddDevice(ctx context.Context, path string, o disks.NewDisk) (disks.Info, error) {
	return s.members.Add(ctx, path, o)
}

// DrainDevice begins to move a device's data to the other devices, in the background; Devices shows the progress.
// ErrNoSpace: the rest of the pool has no room for the data. On return the start of the drain is durable: the drain
// goes on after a restart.
func (s *Store) DrainDevice(ctx context.Context, id disks.ID) error {
	return s.rooms().cleaner.withRoomBeside(ctx, id, func() error { return s.members.Drain(ctx, id) })
}

// KeepDevice ends a drain, or puts a drained device back into use. It is durable on return.
func (s *Store) KeepDevice(ctx context.Context, id disks.ID) error { return s.members.Keep(ctx, id) }

// RemoveDevice takes a drained device out of the pool and wipes its superblocks, so that it can be used elsewhere. It
// is durable on return.
func (s *Store) RemoveDevice(ctx context.Context, id disks.ID) error {
	return s.members.Remove(ctx, id)
}
