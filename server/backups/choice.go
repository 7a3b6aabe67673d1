package backups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twinsan/twinsan/server/cluster"
)

// newest returns the newest backup that is meant, or an error. A target that does not answer may have a newer one.
func (r *Room) newest(ctx context.Context, f Filter) (*Saved, error) {
	all, silent, err := r.Backups(ctx, f)
	if err != nil {
		return nil, err
	}
	list := all
	if !f.Until.IsZero() {
		list = slices.DeleteFunc(slices.Clone(all), func(b Saved) bool { return b.Taken.After(f.Until) })
	}
	switch {
	case len(list) > 0 && (len(silent) == 0 || f.ID != ""):
		b := &list[len(list)-1]
		if err := r.refuseNamesake(b, all); err != nil {
			return nil, err
		}
		return b, nil
	case len(list) > 0:
		b := &list[len(list)-1]
		return nil, fmt.Errorf("%w: target %s does not answer, and may have a newer backup than that of %s at %s: %s\n"+
			"  to take that one: --target %[4]s", cluster.ErrRefused, silent[0].Node, cluster.Moment(b.Taken),
			b.Target, silent[0].Error)
	case len(silent) > 0:
		return nil, errors.New(silent[0].Error)
	case len(all) > 0:
		return nil, fmt.Errorf("there is no such backup: %w\n  the oldest one of %s is of %s", cluster.ErrNotFound,
			all[0].Volume, cluster.Moment(all[0].Taken))
	}
	return nil, fmt.Errorf("there is no such backup: %w\n  see: twinsan backup list; those of a lost cluster: twinsan "+
		"backup target add NAME PLACE --key-file FILE", cluster.ErrNotFound)
}

// refuseNamesake returns an error if a backup that was found by name may be of the wrong volume: clusters that share a
// target may use one name at the same time. Volumes that had the name one after the other are no problem, and neither
// is the volume that has it here. all are the backups under that name, the oldest first.
func (r *Room) refuseNamesake(b *Saved, all []Saved) error {
	if v := r.cluster.State().VolumeNamed(b.Volume); v != nil && v.UUID.String() == b.VolumeID {
		return nil
	}
	first, last := map[string]time.Time{}, map[string]time.Time{}
	for _, x := range all {
		if _, seen := first[x.VolumeID]; !seen {
			first[x.VolumeID] = x.Taken
		}
		last[x.VolumeID] = x.Taken
	}
	for _, x := range slices.Backward(all) {
		other := x.VolumeID
		if other != b.VolumeID && x.Volume == b.Volume && !first[other].After(last[b.VolumeID]) &&
			!first[b.VolumeID].After(last[other]) {
			return fmt.Errorf("%w: two volumes named %s were saved in the same period\n"+
				"  name one by its UUID: %s (last saved %s) or %s (last saved %s)", cluster.ErrRefused, b.Volume,
				b.VolumeID, cluster.Moment(last[b.VolumeID]), other, cluster.Moment(last[other]))
		}
	}
	return nil
}
