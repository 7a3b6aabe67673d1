package setup

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"uuid"

	"github.com/twinsan/twinsan/cache"
	"github.com/twinsan/twinsan/durable"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/pool"
)

// begunFile in the data directory names the pool that is being formatted. By this name the next attempt recognises what
// an interrupted one left on devices.
const begunFile = "pool.begun"

// begunPool returns the pool that an interrupted attempt was formatting, or zero.
func begunPool(dataDir string) uuid.UUID {
	text, err := os.ReadFile(filepath.Join(dataDir, begunFile))
	if err != nil {
		return uuid.Nil()
	}
	id, err := uuid.Parse(string(text))
	if err != nil {
		return uuid.Nil()
	}
	return id
}

// formatPool makes the pool. If it fails, it leaves the devices as they were: blank, or missing.
func formatPool(ctx context.Context, c *config.Config, wipe bool) error {
	key, err := cluster.ReadFingerprintKey(c.DataDir)
	if err != nil {
		return err
	}
	paths := c.Store.Paths()
	if old := begunPool(c.DataDir); old != uuid.Nil() {
		for _, p := range paths {
			if _, err := wipeDevice(p, old); err != nil {
				return err
			}
		}
	}
	record := pool.Record{Version: 2, Pool: uuid.New(), Generation: 1}
	begun := filepath.Join(c.DataDir, begunFile)
	if err := durable.WriteFile(begun, []byte(record.Pool.String()), 0o600); err != nil {
		return err
	}
	sizes, classes := make([]int64, len(paths)), make([]disks.Class, len(paths))
	var made []string // files that did not exist
	for i, p := range paths {
		sizes[i], classes[i] = int64(c.Store.DeviceSize), pool.ClassOf(p)
		if slices.Contains(c.Store.CapacityDevices, p) {
			classes[i] = disks.Capacity
		}
		record.Devices = append(record.Devices, pool.Device{Path: p, Class: classes[i].String()})
		if _, err := os.Stat(p); errors.Is(err, fs.ErrNotExist) {
			made = append(made, p)
		}
	}
	err = formatDisks(ctx, lsfs.FormatConfig{Pool: record.Pool, Key: key, Devices: paths, Sizes: sizes,
		Classes: classes, Force: wipe}, c.Store.L2)
	if err == nil {
		record.Identify() // a disk may die before the first start
		err = record.Write(c.DataDir)
	}
	if err == nil {
		return os.Remove(begun)
	}
	for _, p := range paths {
		if slices.Contains(made, p) {
			if gone := os.Remove(p); gone != nil && !errors.Is(gone, fs.ErrNotExist) {
				err = errors.Join(err, gone)
			}
		} else if _, left := wipeDevice(p, record.Pool); left != nil {
			err = errors.Join(err, left)
		}
	}
	return err
}

// formatDisks formats the disks of a pool and, with Force, clears the flash cache at l2. It has all of them open at
// once, so that the kernel refuses a disk beside one of its partitions.
func formatDisks(ctx context.Context, c lsfs.FormatConfig, l2 string) error {
	if _, err := os.Stat(l2); !c.Force || errors.Is(err, fs.ErrNotExist) {
		return lsfs.Format(ctx, c)
	}
	flash, err := device.Open(l2, device.Options{})
	if err != nil {
		return err
	}
	if err = lsfs.Format(ctx, c); err == nil {
		err = device.Wipe(flash)
	}
	return errors.Join(err, flash.Close())
}

// wipeDevice blanks a device if the device belongs to the pool with this id, and returns whether it does.
func wipeDevice(path string, id [16]byte) (bool, error) {
	if pool.SuperblockOf(path, id) == nil {
		return false, nil
	}
	return true, blank(path)
}

// blank clears both ends of a device that nobody has open.
func blank(path string) error {
	d, err := device.Open(path, device.Options{})
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return errors.Join(device.Wipe(d), d.Close())
}

// isCache says whether a device is a second level of the cache, of any node.
func isCache(path string) bool {
	head, err := pool.HeadPage(path)
	return err == nil && cache.IsFlash(head)
}
