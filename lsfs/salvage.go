package lsfs

import (
	"context"
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// A salvage begins a pool anew after the loss of a device that the pool cannot do without, and keeps the blocks of the
// other devices. Nothing else of the old pool survives: no volume, no version, no promise. The kept blocks are known
// by their fingerprints alone. When a resync fills the volumes again, it finds these blocks (Pin) and transfers only
// the missing ones.
//
//	members    the devices that are left; the others leave the list
//	survey     reads the head of each segment, and the newest root if that is readable: they tell segments that
//	           may hold blocks from free ones
//	walk       reads those segments, fullest first, and verifies and decodes each block. One block of each fingerprint
//	           becomes an identity at its old place and with its old BID: so the cleaner finds it by the old records.
//	           The walk ends early if room or RAM run out
//	super      the last checkpoint is the only one that writes superblocks
//
// A hidden volume, SalvageVolume, maps the kept blocks, each at a place that its slot gives (salvagePlace). So REFS,
// LIVE, replay and checks hold as for any other block, and deleting the volume frees the blocks.
//
// Until the superblocks are written, the devices describe the old pool, and the segments of its root are not used: an
// interrupted salvage can be run again. The new log cannot be taken for a continuation of the old one, nor the old for
// one of the new: the new sequence begins far above all numbers that were found, behind a random hash.

// ErrWhole says that a pool opens, perhaps without its missing devices: there is nothing to salvage.
var ErrWhole = errors.New("the pool opens by itself")

// Salvage salvages a pool that no process serves. It refuses a pool that opens (ErrWhole), and a pool that a newer
// program wrote. With dryRun it writes nothing and reads no blocks. progress may be nil. At the end Config.Persist
// gets the new list of devices. Salvage takes the RAM of Open, and eight segments.
func Salvage(ctx context.Context, c Config, dryRun bool, progress func(SalvageProgress)) (*SalvageReport, error) {
	return new(salvager).run(ctx, c, dryRun, progress)
}

// Salvageable returns the error with which Salvage would refuse a pool. Unlike a dry run it makes no survey, which
// takes an hour on large rotating disks.
func Salvageable(ctx context.Context, c Config) error {
	_, err := (&salvager{noSurvey: true}).run(ctx, c, true, nil)
	return err
}

func (x *salvager) run(ctx context.Context, c Config, dryRun bool,
	progress func(SalvageProgress)) (*SalvageReport, error) {
	if c.OpenDevice == nil {
		c.OpenDevice = func(path string) (device.Device, error) {
			return device.Open(path, device.Options{ReadOnly: dryRun})
		}
	}
	x.c = &c
	if err := x.mustBeBroken(ctx); err != nil {
		return nil, err
	}
	config := c
	config.salvage, config.L2.Path, config.Catalogue = x, "", ""
	s, err := open(ctx, config)
	if err != nil {
		return nil, err
	}
	x.report.Findable = s.index.Capacity() * dedup.BlockSize
	if dryRun {
		s.free()
		return &x.report, nil
	}
	s.extendIndex()
	s.ckpt.apart.Store(true)
	for _, loop := range []func(){s.committer, func() { s.log.flush.loop(s.stop) }, s.ckpt.loop} {
		s.running.Go(loop)
	}
	if err = newKeeper(s, x).run(ctx, progress); err == nil {
		err = s.checkpoint() // the checkpoint that a start falls back to
	}
	if err == nil {
		s.ckpt.apart.Store(false)
		err = s.checkpoint()
	}
	if err != nil {
		// Write nothing more: the devices keep the superblocks of the old pool.
		s.poison(err)
	}
	devices, generation := s.Devices(), s.members.Generation()
	closed := s.Close()
	if err != nil {
		return nil, fmt.Errorf("salvage pool %x: %w", s.id, err)
	}
	if closed != nil {
		return nil, fmt.Errorf("salvage pool %x: %w", s.id, closed)
	}
	return &x.report, s.cfg.Persist(generation, devices)
}

// mustBeBroken refuses a pool that opens.
func (x *salvager) mustBeBroken(ctx context.Context) error {
	missing, err := tryWithoutMissing(ctx, *x.c)
	switch {
	case errors.Is(err, format.ErrVersion):
		return fmt.Errorf("a newer version of twinsan wrote this pool: salvage it with that version: %w", err)
	case err != nil:
		return ctx.Err()
	case len(missing) == 0:
		return fmt.Errorf("%w, with all of its devices: start the node", ErrWhole)
	}
	return fmt.Errorf("%w without device %s: no metadata stood there. Give it up: twinsan store forget %s", ErrWhole,
		missing[0], missing[0])
}
