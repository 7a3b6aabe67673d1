package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/pool"
	"github.com/twinsan/twinsan/vol"
)

// StoreReport is what CheckStore found.
type StoreReport struct {
	Devices  []string
	Volumes  int
	Blocks   uint64         // stored blocks whose checksum was verified
	Mapped   uint64         // bytes that volumes map
	Problems []StoreProblem // the first hundred
	Count    int            // of all problems
	// Corrected is how many counters were corrected, if that was asked for.
	Corrected uint64
}

// StoreProblem is one thing that is wrong with a store.
type StoreProblem struct {
	Kind   string // counter, damage or structure
	Text   string // what and where
	Remedy string
}

// stoppedStore returns the options to open the store of a node that does not run. With devices, the pool is searched on
// these: its disks may have moved to other slots.
func stoppedStore(c *config.Config, devices []string) (lsfs.Config, error) {
	options, err := pool.StoreOptions(c)
	if err != nil {
		return options, err
	}
	if len(devices) > 0 {
		options.Devices = devices
	}
	return options, mustBeStopped(&options, true)
}

// mustBeStopped returns an error if another process, most likely this node, has a device of the pool open.
func mustBeStopped(c *lsfs.Config, readOnly bool) error {
	for _, path := range c.Devices {
		if pool.SequenceAt(path, c.Pool) == 0 {
			continue
		}
		d, err := device.Open(path, device.Options{ReadOnly: readOnly})
		if err == nil {
			_ = d.Close()
		} else if errors.Is(err, device.ErrInUse) {
			return fmt.Errorf("%w: %w\n  does the node run? stop it first: systemctl stop twinsan", cluster.ErrRefused,
				err)
		}
	}
	return nil
}

// DumpOptions choose what DumpStore prints; see lsfs.DumpOptions.
type DumpOptions struct{ lsfs.DumpOptions }

// NewDumpOptions returns options that print superblocks, root and volumes only.
func NewDumpOptions() DumpOptions {
	return DumpOptions{lsfs.DumpOptions{Segment: format.NoSegment}}
}

// Range adds the places of count blocks of a volume, beginning with block start.
func (o *DumpOptions) Range(volume, start, count uint64) {
	o.Volume, o.Start, o.Count = vol.ID(volume), vol.BlockNo(start), count
}

// DumpStore prints in readable form what is on the devices of this node's store. The node must not be running.
func DumpStore(ctx context.Context, c *config.Config, devices []string, o DumpOptions, to io.Writer) error {
	options, err := stoppedStore(c, devices)
	if err != nil {
		return err
	}
	return lsfs.DumpPool(ctx, options, o.DumpOptions, to)
}

// CheckStore verifies the whole store of this node, which must not be running. It writes nothing. Damage is in the
// report; an error means that the check could not be made.
//
// With repair it first corrects reference counts and live bytes by the maps, which writes. devices, if there are any,
// are used instead of those in the node's file.
func CheckStore(ctx context.Context, c *config.Config, devices []string, repair bool) (*StoreReport, error) {
	options, err := stoppedStore(c, devices)
	if err != nil {
		return nil, err
	}
	out := &StoreReport{Devices: slices.Sorted(maps.Values(lsfs.UsableDevices(options)))}
	if repair {
		if out.Corrected, err = lsfs.RepairCounters(ctx, options); err != nil {
			return nil, err
		}
	}
	r, err := lsfs.CheckPool(ctx, options)
	if err != nil {
		return nil, err
	}
	out.Volumes, out.Blocks, out.Mapped, out.Count = int(r.Volumes), r.Blocks, r.Mapped*4096, r.Count
	for _, p := range r.Problems {
		out.Problems = append(out.Problems, StoreProblem{string(p.Kind), p.Text, p.Kind.Remedy()})
	}
	return out, nil
}
