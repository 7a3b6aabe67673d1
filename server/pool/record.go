package pool

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"uuid"

	"github.com/twinsan/twinsan/durable"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
)

// File in the data directory records that the devices were formatted, so that a setup which was interrupted between
// joining and formatting can be finished. It also lists the present devices of the pool. A start looks for them there
// first; their superblocks decide whether they belong to the pool.
const File = "pool.json"

// Record is the content of File.
type Record struct {
	Version int       `json:"version"`
	Pool    uuid.UUID `json:"pool"`
	// Generation is the number of the newest list of devices that this node has known:
	// devices with an older one were removed or replaced since.
	Generation uint64   `json:"generation"`
	Devices    []Device `json:"devices"`
	// Forget are the uuids of devices that failed for good.
	Forget []string `json:"forget,omitempty"`
	// Salvaging: a salvage has begun and has not finished.
	Salvaging bool `json:"salvaging,omitempty"`
}

type Device struct {
	Path  string `json:"path"`
	UUID  string `json:"uuid,omitempty"`
	Class string `json:"class,omitempty"`
	// Size in bytes and Stacked (it is made of other devices) distinguish a device from the devices below it.
	Size    int64 `json:"size,omitempty"`
	Stacked bool  `json:"stacked,omitempty"`
}

// Paths returns where devices were last seen.
func Paths(devices []Device) (paths []string) {
	for _, d := range devices {
		paths = append(paths, d.Path)
	}
	return paths
}

// known returns what is recorded of each device, without the devices of an old record that has no sizes.
func (r *Record) known() map[disks.ID]disks.Known {
	known := map[disks.ID]disks.Known{}
	for _, d := range r.Devices {
		if id, err := uuid.Parse(d.UUID); err == nil && d.Size > 0 {
			known[disks.ID(id)] = disks.Known{Size: d.Size, Stacked: d.Stacked}
		}
	}
	return known
}

// Read returns the record of this node's pool. All devices must belong to that pool: otherwise the disks of another
// node, put into this machine, would be served as its own replicas.
func Read(dataDir string) (*Record, error) {
	path := filepath.Join(dataDir, File)
	text, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("this node has no pool yet (%s is missing): repeat its twinsan init or join, or "+
			"twinsan store rebuild --devices DISK", path)
	}
	if err != nil {
		return nil, err
	}
	r := &Record{}
	if err := json.Unmarshal(text, r); err != nil || r.Version != 2 || r.Pool == uuid.Nil() {
		return nil, damaged(dataDir)
	}
	return r, nil
}

func damaged(dataDir string) error {
	return fmt.Errorf("%s is damaged: restore it from a backup\n  or make a new pool, which the other node fills: "+
		"twinsan store rebuild --devices DISK,... --wipe", filepath.Join(dataDir, File))
}

func (r *Record) Write(dataDir string) error {
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(dataDir, File), append(text, '\n'), 0o600)
}

// keeper records the list of devices when the store reports it.
type keeper struct {
	dir string

	mu   sync.Mutex
	last Record
}

// persist is called by the store to record its devices.
func (k *keeper) persist(generation uint64, devices []disks.Info) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	// Given-up devices stay in Forget. That has no effect once they have left the list of devices. A device that is in
	// use again has come back in time: when it is missing next, the pool must not open without it.
	now := Record{Version: 2, Pool: k.last.Pool, Generation: generation, Forget: slices.Clone(k.last.Forget)}
	now.Forget = slices.DeleteFunc(now.Forget, func(id string) bool {
		return slices.ContainsFunc(devices, func(d disks.Info) bool {
			return d.State != disks.Lost && d.ID.String() == id
		})
	})
	for _, d := range devices {
		if d.State == disks.Lost {
			continue // the superblocks record the loss from now on
		}
		now.Devices = append(now.Devices, Device{
			Path: d.Path, UUID: d.ID.String(), Class: d.Class.String(),
			Size: d.DiskBytes, Stacked: device.Stacked(d.Path),
		})
	}
	if now.Generation == k.last.Generation && slices.Equal(now.Devices, k.last.Devices) &&
		slices.Equal(now.Forget, k.last.Forget) {
		return nil
	}
	if err := now.Write(k.dir); err != nil {
		return err
	}
	k.last = now
	return nil
}
