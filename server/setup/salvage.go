package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/pool"
)

// Salvage describes what SalvageStore has kept or, with dryRun, would read.
type Salvage struct {
	Missing  []string // uuids of the devices that are lost
	Devices  []string // the remaining devices, by path
	Segments int      // that may hold blocks
	Size     uint64   // bytes of these
	Findable uint64   // bytes of blocks, before compression, for which the fingerprint index has room
	LacksRAM bool     // the salvage has ended early for lack of RAM
	LetGo    int      // of Segments: given up for want of room or RAM, or unreadable
	Blocks   uint64   // kept
	Bytes    uint64   // kept, as stored
	Damaged  uint64
	Rate     float64 // bytes read a second
}

// SalvageStore begins this node's pool anew on the remaining devices, after the loss of a device without which the pool
// does not open, and keeps their blocks. When the node runs, the others fill its replicas by fingerprint, so only
// missing blocks travel. The node must not be running. After an interruption the salvage has to be repeated; until then
// the node does not start. With dryRun nothing changes. A pool that opens is refused (cluster.ErrRefused). progress may
// be nil.
func SalvageStore(ctx context.Context, c *config.Config, dryRun bool,
	progress func(done, total, kept int64)) (*Salvage, error) {
	record, options, err := salvageOptions(c, dryRun)
	if err != nil {
		return nil, err
	}
	interrupted := record.Salvaging
	record.Salvaging = false
	switch err := lsfs.Salvageable(ctx, options); {
	case errors.Is(err, lsfs.ErrWhole) && interrupted:
		// The interrupted salvage had finished, except for the record.
		if dryRun {
			return &Salvage{}, nil
		}
		return &Salvage{}, record.Write(c.DataDir)
	case errors.Is(err, lsfs.ErrWhole):
		return nil, fmt.Errorf("%w: %w", cluster.ErrRefused, err)
	case err != nil:
		return nil, err
	}
	start := time.Now()
	if !dryRun {
		begun := *record
		begun.Salvaging = true
		if err := begun.Write(c.DataDir); err != nil {
			return nil, err
		}
		record.Forget = nil
		if options, err = record.Options(c); err != nil {
			return nil, err
		}
	}
	report, err := lsfs.Salvage(ctx, options, dryRun, func(p lsfs.SalvageProgress) {
		if progress != nil {
			progress(p.Done, p.Total, p.Kept)
		}
	})
	if err != nil {
		return nil, err
	}
	if !dryRun {
		// The catalogue names places in the old pool.
		if err := os.RemoveAll(filepath.Join(c.DataDir, pool.CatalogueDir)); err != nil {
			return nil, err
		}
	}
	s := &Salvage{Devices: report.Devices, Segments: report.Segments, LetGo: report.LetGo,
		Size: uint64(report.Size), Findable: uint64(report.Findable), LacksRAM: report.LacksRAM,
		Blocks: uint64(report.Blocks), Bytes: uint64(max(report.Bytes, 0)), Damaged: uint64(report.Damaged)}
	for _, id := range report.Missing {
		s.Missing = append(s.Missing, uuid.UUID(id).String())
	}
	if took := time.Since(start).Seconds(); took > 0 {
		s.Rate = float64(report.Read) / took
	}
	return s, nil
}

// NeedsSalvage says whether the pool of this stopped node does not open without its missing and stale devices.
func NeedsSalvage(ctx context.Context, c *config.Config) bool {
	_, options, err := salvageOptions(c, true)
	return err == nil && lsfs.NeedsMissing(ctx, options)
}

// salvageOptions returns the record of a stopped node's pool, and the options for a look at the remaining devices.
func salvageOptions(c *config.Config, dryRun bool) (record *pool.Record, options lsfs.Config, err error) {
	if record, err = pool.Read(c.DataDir); err != nil {
		return nil, options, err
	}
	idle := *record
	idle.Salvaging = false
	if options, err = idle.Options(c); err == nil {
		err = mustBeStopped(&options, dryRun)
	}
	return record, options, err
}

// EndSalvage gives up the salvaged blocks that no volume uses. The node must not be running.
func EndSalvage(ctx context.Context, c *config.Config) error {
	options, err := stoppedStore(c, nil)
	if err != nil {
		return err
	}
	s, err := lsfs.Open(ctx, options)
	if err != nil {
		return err
	}
	return errors.Join(s.EndSalvage(ctx), s.Close())
}
