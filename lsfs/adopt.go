package lsfs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// Salvaged blocks enter the store as copy records of SalvageVolume, whose entries refer to blocks that are already
// stored. Replay creates missing identities from such entries (see ref), so the log needs no record kind for salvage.

// salvagePlace is the block of SalvageVolume that maps an identity. A pool that has written more than a volume can hold
// has identities with the same place. Only one of them is kept.
func salvagePlace(b uint64) uint64 { return BID(b).slot() % VolumeBlocksMax }

// adopted is the result of adopting blocks.
type adopted struct {
	looked int // entries of the list that were examined, from its start
	blocks int // blocks that got an identity, less those that lost theirs to a newer block in the same slot
	again  int // entries whose block is known, or whose place is taken
	bytes  int64
	paging time.Duration // how long it took, if pages had to be read
}

// adoptBlocks creates identities for blocks that are already in segments: for the unknown blocks of list, as many as
// the pages in RAM have room for. The list is sorted by slot, the newest block of a slot first.
func (s core) adoptBlocks(list []format.BlockEntry) (done adopted, err error) {
	began, reads := time.Now(), s.pg.Reads()
	err = s.inRole(func() error { return s.runAdopt(list, &done) })
	if s.pg.Reads() > reads {
		done.paging = time.Since(began)
	}
	return done, err
}

func (s core) runAdopt(list []format.BlockEntry, done *adopted) error {
	live, replaced, err := s.unknown(list, done)
	if err != nil || len(live) == 0 {
		return err
	}
	if err := s.stageAdopted(live, replaced); err != nil {
		return err
	}
	s.batch.relaxed = true // a flush comes before the superblocks that make the pool valid
	if err := s.write(); err != nil {
		return err
	}
	s.adopting = true
	err = s.applyBatch()
	s.adopting = false
	if err != nil {
		return err
	}
	for i := range live {
		e := &live[i]
		s.index.Insert(&e.Fingerprint, BID(e.BID).slot())
		if e.Encoding == dedup.Zstd {
			s.ckpt.needRoot(rootOfZstd)
		} else if e.Encoding == dedup.ZstdGroup {
			s.ckpt.needRoot(format.RootOfGroups)
		}
	}
	done.blocks = len(live) - len(replaced)
	return nil
}

// unknown returns the blocks of list that the store does not have yet, one for each place, and the places among them
// with an older identity, which has to be removed.
func (s core) unknown(list []format.BlockEntry, done *adopted) (live []format.BlockEntry, replaced []uint64,
	err error) {
	met, taken := make(map[dedup.Fingerprint]bool, len(list)), make(map[uint64]bool, len(list))
	live = make([]format.BlockEntry, 0, len(list))
	for i := range list {
		e := &list[i]
		if i > 0 && s.pg.Held() > s.pg.Frames()/4 || i == s.pg.Frames()/16 {
			break // BOUNDED: each block may also create three pages
		}
		if i%prefetchOps == 0 {
			s.prefetchAdopted(list[i:min(i+prefetchOps, len(list))])
		}
		done.looked++
		place := salvagePlace(e.BID)
		if met[e.Fingerprint] || taken[place] {
			continue
		}
		known, older, err := s.salvaged(e)
		if err != nil {
			return nil, nil, err
		}
		if known {
			continue
		}
		if older >= 0 {
			replaced = append(replaced, place)
			done.bytes -= older
		}
		met[e.Fingerprint], taken[place] = true, true
		e.Ref = true
		live = append(live, *e)
		done.bytes += int64(e.Share())
	}
	done.again = done.looked - len(live)
	return live, replaced, nil
}

// prefetchAdopted is prefetch for the places and the identities of blocks.
func (s core) prefetchAdopted(list []format.BlockEntry) {
	s.prefetchScanned(func() {
		v := s.volumes[SalvageVolume]
		for i := range list {
			s.needs.Path(v.mapTree, pages.WordShift, salvagePlace(list[i].BID))
			s.scanIdentity(BID(list[i].BID))
		}
	})
}

// stageAdopted appends the records that remove replaced identities and create those of live, a record for each run of
// places.
func (s core) stageAdopted(live []format.BlockEntry, replaced []uint64) error {
	b := &s.batch
	head := format.OpHead{Volume: uint64(SalvageVolume), Epoch: 1, Seq: 1}
	put := func(kind format.RecordKind, place uint64, n, size int) []byte {
		head.Start, head.Count = place, uint32(n)
		at := b.buf[b.end : b.end+size]
		format.PutOp(at, kind, &head, size)
		b.end += size
		b.n++
		return at
	}
	for _, place := range replaced {
		put(format.RecordUnmap, place, 1, format.OpFixed)
	}
	for i := 0; i < len(live); {
		n := 1
		for i+n < len(live) && salvagePlace(live[i+n].BID) == salvagePlace(live[i].BID)+uint64(n) {
			n++
		}
		at := put(format.RecordCopy, salvagePlace(live[i].BID), n, format.OpSize(format.RecordCopy, n, 0))
		for k := range n {
			format.PutBlock(at[format.OpFixed+k*format.BlockEntrySize:], &live[i+k])
		}
		r, _, err := format.NextRecord(at)
		if err == nil {
			err = s.require(r)
		}
		if err != nil {
			return err
		}
		i += n
	}
	return nil
}

// salvaged says whether a block is already known, or its place is taken. If not, and the place has an identity of an
// older generation, older is the stored bytes of that; else -1.
func (s core) salvaged(e *format.BlockEntry) (known bool, older int64, err error) {
	for {
		older = -1
		s.mu.RLock()
		b, at, missing := s.volumes[SalvageVolume].identity(vol.BlockNo(salvagePlace(e.BID)))
		if missing == 0 {
			if at != nil {
				if known = b.generation() >= BID(e.BID).generation(); !known {
					older = int64(format.EntryShare(at))
				}
			}
			if !known {
				known, missing = s.stands(&e.Fingerprint)
			}
		}
		s.mu.RUnlock()
		if missing == 0 {
			return known, older, nil
		}
		if err := s.pg.Fault(missing, true); err != nil {
			return false, -1, err
		}
	}
}

// stands says whether the index leads to an identity with this fingerprint. missing is a page that must be read
// before this can be answered. The caller has Store.mu.
func (s core) stands(fp *dedup.Fingerprint) (yes bool, missing uint32) {
	var refs [dedup.Ways]uint64
	for _, ref := range refs[:s.index.Candidates(fp, &refs)] {
		_, e, miss := s.candidate(ref, fp)
		if e != nil {
			return true, 0
		}
		missing = max(missing, miss)
	}
	return false, missing
}

// knowsBlock is like stands, but does no I/O: a block whose metadata is not in RAM counts as unknown.
func (s core) knowsBlock(fp *dedup.Fingerprint) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	known, _ := s.stands(fp)
	return known
}

// roomToKeep says whether more salvaged blocks may be kept.
func (s core) roomToKeep() bool {
	return s.charged() < s.usable.Load()/100*salvageFill && s.segs.Free() > s.reserve()+s.segs.Active()/32+4
}

// createVolume makes an empty volume.
func (s core) createVolume(id vol.ID, blocks uint64) error {
	return s.post(&task{kind: taskCreate, volume: id, blocks: blocks})
}

// Salvaged is the number of blocks that SalvageVolume holds, including those that volumes map again. held says
// whether it still holds them.
func (s *Store) Salvaged() (blocks uint64, held bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	v := s.volumes[SalvageVolume]
	if v == nil || v.deleting {
		return 0, false
	}
	return v.mapped, true
}

// EndSalvage releases the blocks that a salvage kept. Blocks that no volume has mapped since become free space in the
// background, also after a restart. Without a salvage it does nothing. The decision is durable on return.
func (s *Store) EndSalvage(ctx context.Context) error {
	if _, held := s.Salvaged(); !held {
		return nil
	}
	err := s.do(ctx, &task{kind: taskDelete, volume: SalvageVolume})
	if errors.Is(err, ErrNoVolume) {
		return nil // salvageStep was faster
	}
	if err == nil {
		s.trimmer.kick()
	}
	return err
}

// salvageStep releases the salvaged blocks before the pool is full. Operations that only wait for the cleaner are no
// reason: a fast resync makes them wait, and would have to send the blocks. It runs on the cleaner's goroutine.
func (s core) salvageStep() {
	if s.charged() < s.usable.Load()/100*salvageHold && !s.shortage.full.Load() {
		return
	}
	blocks, held := s.Salvaged()
	if !held || s.post(&task{kind: taskDelete, volume: SalvageVolume}) != nil {
		return
	}
	s.trimmer.kick()
	s.news.Warn("the pool is nearly full: salvaged blocks are dropped", "blocks", blocks)
	s.cfg.Event(Event{Code: "salvage-ended",
		Text: fmt.Sprintf("the pool is nearly full: %d salvaged blocks are dropped, except those that volumes use "+
			"again; the other node sends what is missing", blocks)})
}
