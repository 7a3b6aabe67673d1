package disks

import (
	"fmt"
	"sync"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// Superblocks are the copies of the superblock on all disks. They name the newest checkpoint and the disks.
type Superblocks struct {
	segs *Segments
	news News

	generation uint64 // of the list of disks; guarded by the store's lock

	mu   device.IOLock     // held while superblocks are written, and guards last
	last format.Superblock // as last written; Index and Device vary by disk
}

// NewSuperblocks returns the superblocks of a pool, of which sb is the newest.
func NewSuperblocks(segs *Segments, sb *format.Superblock, news News) *Superblocks {
	return &Superblocks{segs: segs, news: news, generation: sb.Generation, last: *sb}
}

// List is the list of disks at one moment, as a superblock has it.
type List struct {
	generation uint64
	segments   uint32
	disks      []*Disk
	records    []format.Member
}

// List copies the list of disks. The caller has the store's lock.
func (s *Superblocks) List() List {
	disks := s.segs.Disks()
	return List{s.generation, s.segs.Count(), disks, recordsOf(disks)}
}

func recordsOf(disks []*Disk) []format.Member {
	list := make([]format.Member, len(disks))
	for i, d := range disks {
		list[i] = format.Member{Device: d.ID, First: d.First, Segments: d.Count, Class: format.MemberClass(d.Class),
			State: d.state}
	}
	return list
}

// Last returns the newest superblock. Only a start may change it, before anything else runs.
func (s *Superblocks) Last() *format.Superblock { return &s.last }

// Write makes the next superblock with next, and writes it to the disks. l is their list at the cut of the checkpoint
// that the superblock names. Without l nothing is written yet. A disk that holds nothing may fail: the pool goes on
// without it.
func (s *Superblocks) Write(l *List, next func(sb *format.Superblock)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	sb := s.last
	sb.Sequence++
	next(&sb)
	if l != nil {
		if err := s.publish(&sb, l); err != nil {
			return err
		}
	}
	s.last = sb
	return nil
}

func (s *Superblocks) publish(sb *format.Superblock, l *List) error {
	sb.Generation, sb.Segments, sb.Members = l.generation, l.segments, l.records
	for i, err := range writeSuperblocks(l.disks, *sb) {
		switch {
		case err == nil:
		case holdsNothing(l.records[i].State):
			s.segs.Change(func() { l.disks[i].failed = err })
			s.news.Warn("an empty device failed", "device", l.disks[i].Path(), "err", err)
		default:
			return err
		}
	}
	return nil
}

// writeSuperblocks writes the superblock of each disk, all at the same time, and returns the errors in the order of the
// disks.
func writeSuperblocks(disks []*Disk, sb format.Superblock) []error {
	errs := make([]error, len(disks))
	if len(disks) == 1 {
		errs[0] = writeSuperblock(disks[0], 0, sb)
		return errs
	}
	var group sync.WaitGroup
	for i, d := range disks {
		if sb.Members[i].State == format.MemberLost {
			continue
		}
		group.Go(func() { errs[i] = writeSuperblock(d, i, sb) })
	}
	group.Wait()
	return errs
}

// Heal makes all copies on all disks equal before anything else is written. A crash during the write of the second pair
// leaves that pair torn. The next checkpoint begins with the first pair: after another crash in that moment no two
// copies would agree. Heal returns how many copies it wrote. A checkpoint that would write its superblocks waits
// meanwhile.
//
// Copies that agree with the best one of the disk are not touched until the bad ones are replaced and flushed: so two
// copies agree at every moment.
func (s *Superblocks) Heal() (healed int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	want, page := make([]byte, format.PageSize), device.AlignedBuffer(format.PageSize)
	defer device.FreeAligned(page)
	present := make(map[ID]*Disk)
	for _, d := range s.segs.Disks() {
		present[d.ID] = d
	}
	for i, member := range s.last.Members {
		d := present[member.Device]
		if d == nil || d.Lost() || member.State == format.MemberLost || holdsNothing(member.State) {
			continue
		}
		sb := s.last
		sb.Index, sb.Device = i, member.Device
		sb.Put(want)
		n, err := healCopies(d, want, page)
		healed += n
		if err != nil {
			return healed, fmt.Errorf("heal superblocks of %s: %w", d.Path(), err)
		}
	}
	return healed, nil
}
