package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// modelled describes a pool with one volume, whose disks are models on sparse files.
type modelled struct {
	sizes   []int64
	classes []disks.Class // nil: all are flash
	blocks  uint64        // of the volume
	model   func(disk int, file device.Device) device.Device
}

// run makes the pool in p, below a directory, and removes it after measure has returned.
func (m modelled) run(parent string, p *pool, measure func() error) error {
	dir, err := os.MkdirTemp(parent, "pool")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	ctx, c := context.Background(), lsfs.FormatConfig{Key: key, Sizes: m.sizes, Classes: m.classes}
	for i := range m.sizes {
		c.Devices = append(c.Devices, filepath.Join(dir, fmt.Sprint(i)))
	}
	if err := lsfs.Format(ctx, c); err != nil {
		return err
	}
	open := func(path string) (device.Device, error) {
		d := &sparse{}
		if _, err := d.open(path); err != nil {
			return nil, err
		}
		d.stored = make([]bool, d.Size()/format.PageSize)
		return m.model(slices.Index(c.Devices, path), d), nil
	}
	if p.Store, err = lsfs.Open(ctx, lsfs.Config{Devices: c.Devices, Key: key, L1Bytes: 1 << 20, ScrubInterval: -1,
		MetadataBytes: 2 << 30, OpenDevice: open}); err != nil {
		return err
	}
	if p.volume, err = p.CreateVolume(ctx, 1, m.blocks, [16]byte{1}); err == nil {
		err = measure()
	}
	return errors.Join(err, p.Close())
}
