package sim

import (
	"encoding/binary"
	"hash/fnv"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// operation names an operation of a volume, for ever and on every node.
type operation struct {
	volume vol.ID
	id     vol.OpID
}

// apply makes an operation part of the disk and checks the promises of the stream: a number names
// one operation (ORDERED, M5), and no write of a fenced host follows the change of the ordered
// state that fences it (I12). Called with mu.
func (s *store) apply(op *lsfs.Op) error {
	loose := len(s.disk.loose)
	if op.Relaxed {
		s.disk.remember(op)
	}
	err := s.disk.apply(op)
	if err != nil {
		s.disk.loose = s.disk.loose[:loose]
	}
	if err == nil && op.Kind.Aside() && !s.dead {
		if n, ok := s.p.isServing(); ok && n.Volume(op.Volume) != nil && n.Volume(op.Volume).Serving() {
			s.w.fail("Y4: node %d serves volume %d, and what another node has sent replaces blocks from %d on", s.p.id,
				op.Volume, op.Start)
		}
	}
	if err != nil || op.Kind.Aside() || op.Kind == lsfs.OpRollback && own(op.Snapshot) {
		return err
	}
	if op.Kind == lsfs.OpSnapshot && op.Snapshot != 0 {
		s.sealed(s.disk.snaps[op.Snapshot])
	}
	h := fnv.New64a()
	h.Write([]byte{byte(op.Kind), byte(op.Start), byte(op.Start >> 8), byte(op.Count), byte(op.Count >> 8),
		byte(op.Source), byte(op.SourceStart), byte(op.SourceStart >> 8)})
	for i := range op.Blocks {
		h.Write(op.Blocks[i].Fingerprint[:])
	}
	h.Write(op.State)
	if op.Kind == lsfs.OpRollback {
		h.Write([]byte{byte(op.Snapshot), byte(op.Snapshot >> 8)})
	}
	w, what, at := s.w, h.Sum64(), operation{op.Volume, op.ID}
	w.mu.Lock()
	was, seen := w.named[at]
	w.named[at] = what
	w.mu.Unlock()
	if seen && was != what {
		w.fail("ORDERED: operation %v of volume %d is another one on node %d than on the node that stored it first",
			op.ID, op.Volume, s.p.id)
	}
	if op.Kind == lsfs.OpEpoch {
		s.opens(at, s.disk.volumes[op.Volume])
	}
	if state := s.disk.volumes[op.Volume].meta.State; op.Count > 0 && len(state) > stateName {
		fenced := fencedIn(state[stateName:])
		for host := range clientCount {
			if fenced&(1<<host) != 0 && writes(op, host) {
				w.fail("I12: operation %v of volume %d, of the fenced host %d, follows the change that fences it",
					op.ID, op.Volume, host)
			}
		}
	}
	return nil
}

// opens checks that the copies are equal where an epoch begins: a copy with the record of the epoch
// has every operation before it, and no other (M3, I7). Called with mu.
func (s *store) opens(at operation, v *diskVolume) {
	if v == nil || v.meta.Inconsistent {
		return
	}
	what := uint64(len(v.at))
	for no, c := range v.at {
		what += (binary.LittleEndian.Uint64(c.fp[:]) ^ uint64(no)) * 0x9e3779b97f4a7c15 // in any order
	}
	w := s.w
	w.mu.Lock()
	was, seen := w.opened[at]
	w.opened[at] = what
	w.mu.Unlock()
	if seen && was != what {
		w.fail("M3, I7: volume %d: the copies are not the same where epoch %d begins; node %d has another content "+
			"than the one before", at.volume, at.id.Epoch, s.p.id)
	}
}

// stateName is the length of the name in front of a stored ordered state
// (replication/state.go).
const stateName = 16

// writes reports whether an operation changes a block that belongs to a host.
func writes(op *lsfs.Op, host int) bool {
	end := op.Start + vol.BlockNo(op.Count)
	for _, first := range hostRuns(host) {
		if op.Start < first+runBlocks && first < end {
			return true
		}
	}
	return false
}

// hostRuns are the first blocks of a host's two runs: one crosses the border of two chunks, the
// other is elsewhere.
func hostRuns(host int) [2]vol.BlockNo {
	if host == floodHost {
		return [2]vol.BlockNo{256, 512} // a chunk that is copied always brings its first block
	}
	return [2]vol.BlockNo{vol.BlockNo(256 - 8 + host*16), vol.BlockNo(700 + host*16)}
}

const runBlocks = 8

// meta is the state of a volume beside its blocks on a node's disk.
func (w *world) meta(id replication.NodeID, vol vol.ID) lsfs.Meta {
	w.mu.Lock()
	d := w.disks[id]
	w.mu.Unlock()
	d.mu.Lock()
	defer d.mu.Unlock()
	if v := d.volumes[vol]; v != nil {
		return v.meta
	}
	return lsfs.Meta{}
}
