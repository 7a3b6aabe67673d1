package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/pool"
)

// Checked describes the node that a configuration would run.
type Checked struct {
	// Cluster and Role are empty while this machine is no node.
	Cluster, Role string
	// Devices are the devices of the pool or, before the pool is made, those in the file.
	Devices []string
}

// Check returns what the node would run with by this configuration, or what would keep it from starting, as far as that
// can be told without a start. It changes nothing, and the node may be running.
func Check(ctx context.Context, c *config.Config, witness bool) (*Checked, error) {
	out := &Checked{Devices: c.Store.Paths()}
	id, err := cluster.ReadIdentity(c.DataDir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return out, c.CheckLocal(ctx)
	case err != nil:
		return nil, err
	}
	out.Cluster, out.Role = id.Cluster, id.Role.String()
	if err := errors.Join(c.Fits(id, witness), c.CheckLocal(ctx)); err != nil || id.Role == cluster.RoleWitness {
		return out, err
	}
	record, err := pool.Read(c.DataDir)
	if err != nil {
		return out, err
	}
	var missing []pool.Device
	if out.Devices, missing = record.Locate(c.Store.Paths()); len(missing) == 0 {
		return out, nil
	}
	remedy := "plug them in. If one failed for good: twinsan store forget " + cmp.Or(missing[0].UUID, "DEVICE")
	if len(out.Devices) == 0 {
		remedy = disks.AllGone
	}
	return out, fmt.Errorf("%d of %d devices of the pool are not there: %s\n  %s", len(missing), len(record.Devices),
		strings.Join(pool.Paths(missing), ", "), remedy)
}
