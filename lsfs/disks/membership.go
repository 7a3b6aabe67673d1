package disks

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// The superblocks contain the list of disks, and checkpoints write them. So each change of the list is made between two
// commits, with the store's lock, and then waits for a checkpoint. A crash leaves the old list or the new one:
//
//	add     joining in all superblocks, its own too -> recorded by persist -> active ->
//	        only now segments are taken from it
//	drain   draining: nothing new is put there, the cleaner empties its segments ->
//	        drained when two checkpoints name none of them
//	remove  not in the list of any other disk -> recorded by persist -> its own
//	        superblocks are wiped
//
// A start makes a joining disk active if it finds the disk, and otherwise drops it. It goes on with a drain, and
// removes a leaving disk once that is empty. Segment numbers are addresses, so those of a removed disk are never given
// out again.

// ErrDevice: the disk is unknown, or not in a state that allows what was asked.
var ErrDevice = errors.New("device")

// NewDisk has the options of Add.
type NewDisk struct {
	Class Class
	// Force takes a disk that is not empty. Its content is lost.
	Force bool
	// Replaces is a disk that is drained and removed as soon as the new one is in use. Zero: none.
	Replaces ID
}

// Store is the store on the disks, as changes of their list see it.
type Store interface {
	// Failure is the error that has stopped the store for good, nil while it works.
	Failure() error
	// Between runs f between two commits, with the store's lock.
	Between(f func())
	// Checkpoint returns when a checkpoint that was cut after the call is durable.
	Checkpoint() error
	// Resized tells that Segments.Active has changed. The caller has the store's lock.
	Resized()
	// Fits returns an error if the data does not fit into so many active segments, or if too few of them are free. One
	// disk is left out of both numbers. The caller has the store's lock.
	Fits(segments, free int64, without string) error
	// Wake has the store look again for room, and for disks to empty.
	Wake()
}

// Membership changes the list of disks while the pool is in use.
type Membership struct {
	segs    *Segments
	supers  *Superblocks
	store   Store
	news    News
	open    func(path string) (device.Device, error)
	persist func(generation uint64, disks []Info) error

	changing device.IOLock // held during a change of the list; comes before all other locks

	// An administrator may pull a disk as soon as it is listed as drained, or no longer listed. So Disks shows the end
	// of a drain only when it is durable. Guarded by the store's lock.
	emptied *Disk   // the superblocks do not know yet that it is empty; nil: none
	before  []*Disk // the list that has it
}

// NewMembership returns the Membership of an open pool. open opens a new disk. persist records the list of disks
// outside of the pool: see Persist.
func NewMembership(segs *Segments, supers *Superblocks, store Store, news News,
	open func(path string) (device.Device, error), persist func(generation uint64, disks []Info) error) *Membership {
	return &Membership{segs: segs, supers: supers, store: store, news: news, open: open, persist: persist}
}

// rearrange changes the list of disks by f and makes it durable. The caller holds changing.
func (m *Membership) rearrange(f func() error) error {
	if err := m.store.Failure(); err != nil {
		return err
	}
	if err := m.change(f); err != nil {
		return err
	}
	return m.store.Checkpoint()
}

// change runs f between two commits, with the store's lock.
func (m *Membership) change(f func() error) (err error) {
	m.store.Between(func() {
		if err = f(); err == nil {
			m.segs.recount()
			m.store.Resized()
		}
	})
	return err
}

// find finds a disk of the pool by its id.
func (m *Membership) find(id ID) (*Disk, error) {
	for _, d := range m.segs.Disks() {
		if d.ID == id {
			return d, nil
		}
	}
	return nil, fmt.Errorf("%w %s is not in the pool", ErrDevice, id)
}

// Readable reads two pages far apart on a disk, and returns whether either read succeeded. A disk with some bad sectors
// passes this test; a disk that reads nothing fails it.
func (m *Membership) Readable(id ID) bool {
	d, err := m.find(id)
	if err != nil {
		return false
	}
	page := device.AlignedBuffer(format.PageSize)
	defer device.FreeAligned(page)
	third := d.Size() / 3 &^ (format.PageSize - 1)
	return d.ReadAt(page, third) == nil || d.ReadAt(page, 2*third) == nil
}

// Generation is the number of the list of disks. It rises when a disk joins or leaves.
func (m *Membership) Generation() (n uint64) {
	m.segs.Inspect(func() { n = m.supers.generation })
	return n
}

// Persist records the list of disks outside of the pool.
func (m *Membership) Persist() error { return m.persist(m.Generation(), m.Disks()) }

// Disks lists the disks of the pool, in the order in which they joined it.
func (m *Membership) Disks() []Info {
	failed := m.store.Failure() != nil
	m.segs.mu.RLock()
	defer m.segs.mu.RUnlock()
	disks := m.segs.Disks()
	if m.emptied != nil {
		disks = m.before
	}
	out := make([]Info, len(disks))
	for i, d := range disks {
		u := d.Usage()
		x := Info{
			ID: d.ID, Path: d.Path(), Class: d.Class, Direct: d.Direct(), DiskBytes: d.Size(),
			SizeBytes: int64(d.Count) * int64(m.segs.Bytes), DrainBytes: d.begun, Stuck: d.stuck, Usage: u,
			State: states[d.state], Damaged: d.damaged.Load(),
			LiveBytes: d.census.Used, FreeBytes: int64(d.census.States[SegmentFree]) * int64(m.segs.Bytes),
		}
		switch {
		case failed && u.WriteErrors+u.FlushErrors > 0 || d.failed != nil:
			x.State = Failed
		case x.State == Drained && d == m.emptied:
			x.State = Draining
		case x.State == OK && (slowFlush < u.FlushLatency || slowRead < u.ReadLatency):
			x.State = Slow
		}
		out[i] = x
	}
	return out
}

// Add makes a disk part of the pool while it is in use. It is durable on return. A disk that is not empty is refused
// (ErrInUse) unless forced.
func (m *Membership) Add(ctx context.Context, path string, o NewDisk) (Info, error) {
	m.changing.Lock()
	defer m.changing.Unlock()
	if err := ctx.Err(); err != nil {
		return Info{}, err
	}
	d, err := m.openNew(path, o)
	if err != nil {
		return Info{}, fmt.Errorf("add device: %w", err)
	}
	if err := m.adopt(d, o); err != nil {
		return Info{}, fmt.Errorf("add device %s: %w", path, err)
	}
	m.news.Info("device added", "device", path, "id", d.ID.String(), "class", d.Class.String())
	for _, x := range m.Disks() {
		if x.ID == d.ID {
			return x, nil
		}
	}
	return Info{}, fmt.Errorf("%w %s has left again", ErrDevice, path)
}

// openNew opens a disk that may join, and proves that it can be written.
func (m *Membership) openNew(path string, o NewDisk) (_ *Disk, err error) {
	for _, d := range m.segs.Disks() {
		if d.Path() == path {
			return nil, fmt.Errorf("%w %s is in the pool already", ErrDevice, path)
		}
	}
	if o.Class >= classes {
		return nil, fmt.Errorf("%w class %d is not known", ErrDevice, o.Class)
	}
	d, err := m.open(path)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			_ = d.Close()
		}
	}()
	n := (d.Size() - format.SuperblockArea) / int64(m.segs.Bytes)
	if n < 1 || int64(format.NoSegment) <= n {
		return nil, fmt.Errorf("%w %s has %d bytes, too small for a segment of %d", ErrDevice, path, d.Size(),
			m.segs.Bytes)
	}
	if o.Force {
		err = device.Wipe(d)
	} else {
		err = MustBeEmpty(d)
	}
	if err != nil {
		return nil, err
	}
	buf := device.AlignedBuffer(format.SuperblockArea)
	defer device.FreeAligned(buf)
	clear(buf)
	// A disk that fails its first writes fails here, where it harms nothing.
	if err := d.WriteAt(buf, 0); err != nil {
		return nil, err
	}
	if err := d.Flush(); err != nil {
		return nil, err
	}
	added := &Disk{Metered: device.Meter(d), Count: uint32(n), Class: o.Class, state: format.MemberJoining}
	_, _ = rand.Read(added.ID[:])
	return added, nil
}

// adopt makes an opened disk a member of the pool: joining first, then active.
func (m *Membership) adopt(d *Disk, o NewDisk) error {
	joined := false
	err := m.rearrange(func() error {
		if o.Replaces != (ID{}) {
			old, err := m.find(o.Replaces)
			if err != nil {
				return err
			}
			if old.Lost() {
				return fmt.Errorf("%w %s was given up, and leaves the pool when its data is repaired: add the new "+
					"device without replacing it", ErrDevice, old.ID)
			}
			if err := m.fitsWithout(old, int64(d.Count)); err != nil {
				return err
			}
		}
		if err := m.join(d); err != nil {
			return err
		}
		joined = true
		return nil
	})
	if !joined {
		_ = d.Close()
		return err
	}
	if err == nil {
		m.segs.Inspect(func() { err = d.failed })
		if err == nil {
			err = m.Persist()
		}
	}
	if err != nil {
		// Remove the disk again: it holds nothing. If this fails too, the next start drops it.
		return errors.Join(err, m.expel(d))
	}
	var old *Disk
	drained := false
	err = m.rearrange(func() (err error) {
		if o.Replaces != (ID{}) {
			if old, err = m.find(o.Replaces); err != nil {
				return err
			}
			// A drained disk may have failed, which stops the store once the list says that the disk holds data.
			if drained = old.state == format.MemberDrained; !drained {
				old.state = format.MemberLeaving
			}
		}
		d.state = format.MemberActive
		return nil
	})
	if err != nil {
		return err
	}
	// The superblocks name the new disk as active, so now it may hold data. The disk that it replaces is closed for new
	// data at the same moment and not before: it may be the only one.
	_ = m.change(func() error {
		d.open = true
		if old != nil && !drained {
			m.empty(old, old.state)
		}
		return nil
	})
	m.store.Wake()
	if drained {
		return m.expel(old)
	}
	return nil
}

// join gives a disk numbers for its segments, which are free. The caller has the store's lock.
func (m *Membership) join(d *Disk) error {
	t := m.segs
	if len(t.Disks()) == format.DevicesMax {
		return fmt.Errorf("%w: the pool has %d devices, the most that it takes", ErrDevice, format.DevicesMax)
	}
	if int64(t.Count())+int64(d.Count) >= int64(format.NoSegment) || t.grow(t.Count()+d.Count) != nil {
		return fmt.Errorf("%w: %d more segments than %d need a restart of the node first", ErrDevice, d.Count,
			t.Count())
	}
	d.First = t.Count() - d.Count
	t.join(d)
	for n := d.First; n < d.End(); n++ {
		t.all[n].state = SegmentFree
	}
	m.supers.generation++
	return nil
}

// fitsWithout returns an error if the pool's data does not fit on the disks in use without d, after adding more
// segments. The caller has the store's lock.
func (m *Membership) fitsWithout(d *Disk, more int64) error {
	left, free := int64(m.segs.Active())+more, int64(m.segs.Free())+more
	if d.open {
		left, free = left-int64(d.Count), free-int64(d.census.States[SegmentFree])
	}
	return m.store.Fits(left, free, d.Path())
}

// empty takes a disk out of use for new segments, so that it can be emptied. It runs between two commits, with the
// store's lock.
func (m *Membership) empty(d *Disk, state format.MemberState) {
	d.state, d.open, d.stuck = state, false, ""
	d.begun = d.census.Used
}

// Drain begins to move a disk's data to the other disks, in the background; Disks shows the progress. It returns the
// error of Store.Fits if the other disks have no room for the data. On return the start of the drain is durable: the
// drain goes on after a restart.
func (m *Membership) Drain(ctx context.Context, id ID) error {
	m.changing.Lock()
	defer m.changing.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	err := m.rearrange(func() error {
		d, err := m.find(id)
		switch {
		case err != nil:
			return err
		case d.Lost():
			return fmt.Errorf("%w %s was given up", ErrDevice, d.ID)
		case d.state == format.MemberDrained:
			return nil
		case !leaves(d.state):
			if err := m.fitsWithout(d, 0); err != nil {
				return err
			}
		}
		m.empty(d, format.MemberDraining)
		return nil
	})
	if err != nil {
		return fmt.Errorf("drain device: %w", err)
	}
	m.store.Wake()
	return nil
}

// Keep ends a drain, or puts a drained disk back into use. It is durable on return.
func (m *Membership) Keep(ctx context.Context, id ID) error {
	m.changing.Lock()
	defer m.changing.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	d, err := m.find(id)
	if err == nil {
		err = m.works(d)
	}
	if err != nil {
		return fmt.Errorf("keep device: %w", err)
	}
	err = m.rearrange(func() error {
		if d.state == format.MemberActive || d.Lost() {
			return fmt.Errorf("%w %s is not being drained", ErrDevice, d.Path())
		}
		// Until the next checkpoint the superblocks have the old state. A draining disk may hold data, so it is opened
		// at once. A drained one is opened after that checkpoint.
		d.open = leaves(d.state)
		d.state, d.begun, d.stuck = format.MemberActive, 0, ""
		return nil
	})
	if err == nil {
		err = m.rearrange(func() error {
			d.open = true
			return nil
		})
	}
	if err != nil {
		return fmt.Errorf("keep device: %w", err)
	}
	return nil
}

// EndDrains is Keep for all disks that are being drained, while the store opens. It returns their paths. The next
// checkpoint makes the change durable.
func (m *Membership) EndDrains() (paths []string) {
	_ = m.change(func() error {
		for _, d := range m.segs.Disks() {
			if leaves(d.state) {
				d.state, d.open, d.begun = format.MemberActive, true, 0
				paths = append(paths, d.Path())
			}
		}
		return nil
	})
	return paths
}

// works returns an error if a drained disk has failed. The store goes on without such a disk, but stops if the list
// says that the disk is in use.
func (m *Membership) works(d *Disk) error {
	if err := m.rearrange(func() error { return nil }); err != nil { // a checkpoint writes to each disk
		return err
	}
	var failed error
	m.segs.Inspect(func() { failed = d.failed })
	if failed != nil {
		return fmt.Errorf("%w %s has failed: remove or replace it: %w", ErrDevice, d.Path(), failed)
	}
	return nil
}

// Remove takes a drained disk out of the pool and wipes its superblocks, so that it can be used elsewhere. It is
// durable on return.
func (m *Membership) Remove(ctx context.Context, id ID) error {
	m.changing.Lock()
	defer m.changing.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	d, err := m.find(id)
	if err == nil {
		m.segs.Inspect(func() {
			if d.state != format.MemberDrained {
				err = mustDrain(d)
			}
		})
	}
	if err == nil {
		err = m.expel(d)
	}
	if err != nil {
		return fmt.Errorf("remove device: %w", err)
	}
	return nil
}

func mustDrain(d *Disk) error {
	return fmt.Errorf("%w %s is %s: drain it first", ErrDevice, d.Path(), states[d.state])
}

// expel takes a disk that holds nothing out of the list.
func (m *Membership) expel(d *Disk) error {
	err := m.rearrange(func() error {
		if !d.Dispensable() {
			return mustDrain(d)
		}
		m.segs.part(d)
		m.supers.generation++
		return nil
	})
	if err != nil {
		return err
	}
	m.farewell(d)
	return nil
}

// farewell records that a disk has left the durable list. It wipes and closes the disk, unless that was given up.
func (m *Membership) farewell(d *Disk) {
	if err := m.Persist(); err != nil {
		// The list in the superblocks is the valid one: the next start tells persist again.
		m.news.Warn("the list of devices could not be recorded", "err", err)
	}
	if d.Lost() {
		m.news.Info("all data of a device that was given up is repaired", "id", d.ID.String())
		m.news.Event("device-repaired",
			fmt.Sprintf("all data of device %s, which was given up, is repaired", d.ID))
		return
	}
	// A disk that cannot be wiped still names the pool, and is refused as a former member.
	if err := wipeSuperblocks(d); err != nil {
		m.news.Warn("removed device could not be wiped", "device", d.Path(), "err", err)
	}
	if err := d.Close(); err != nil {
		m.news.Warn("close device", "device", d.Path(), "err", err)
	}
	m.news.Info("device removed", "device", d.Path(), "id", d.ID.String())
	m.news.Event("device-removed", fmt.Sprintf("device %s (%s) has left the pool", d.Path(), d.ID))
}

// Stuck records why the drain of a disk makes no progress, and reports it by one event. An empty text ends that.
func (m *Membership) Stuck(d *Disk, why string) {
	news := false
	m.segs.Change(func() {
		news = d.stuck == "" && why != ""
		d.stuck = why
	})
	if news {
		m.news.Event("device-drain-stuck", fmt.Sprintf("device %s cannot be drained: %s", d.Path(), why))
	}
}

// IsStuck says whether the drain of a disk makes no progress.
func (m *Membership) IsStuck(d *Disk) (stuck bool) {
	m.segs.Inspect(func() { stuck = d.stuck != "" })
	return stuck
}

// Emptied records that a disk is empty, and removes it if it was to leave. It returns false if the disk is not empty or
// is kept, or if another change of the list is under way: then the caller tries again later.
func (m *Membership) Emptied(d *Disk) bool {
	if !m.changing.TryLock() {
		return false
	}
	defer m.changing.Unlock()
	remove := false
	err := m.rearrange(func() error {
		if !d.Leaving() {
			return fmt.Errorf("%w %s is kept", ErrDevice, d.Path())
		}
		for n := d.First; n < d.End(); n++ {
			if seg := &m.segs.all[n]; seg.state != SegmentFree || seg.readers.Load() != 0 {
				return fmt.Errorf("%w %s is not empty", ErrDevice, d.Path())
			}
		}
		m.emptied, m.before = d, m.segs.Disks()
		if remove = d.state != format.MemberDraining; remove {
			m.segs.part(d)
			m.supers.generation++
		} else {
			d.state = format.MemberDrained
		}
		return nil
	})
	if err != nil {
		return false
	}
	m.segs.Change(func() { m.emptied, m.before = nil, nil })
	m.news.Info("device drained", "device", d.Path(), "id", d.ID.String())
	m.news.Event("device-drained", fmt.Sprintf("device %s (%s) holds no data any more", d.Path(), d.ID))
	if remove {
		m.farewell(d)
	}
	return true
}
