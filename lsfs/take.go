package lsfs

import (
	"slices"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// take moves operations to the batch: as many as fit one commit.
func (s *Store) take() {
	q := &s.queue
	b := &s.batch
	b.ops, b.claims = b.ops[:0], b.claims[:0]
	q.gather.over(q.n)
	size := int64(format.CommitHeaderSize)
	left := s.log.left.Load() // a hint: a stale value costs at most the end of a segment
	if s.stripes.inUse() {
		left = 0 // the blocks need not fit the log's segment
	}
	target := batchTarget(s.segs)
	limit := s.throttle.affords(min(s.commitMax, target))
	blocks, most := 0, &s.cfg.portions
	changed, room := int64(0), s.roomForPages()
	clones := false
	for op := q.head; op != nil; op = q.head {
		n := int64(op.recordBytes) + int64(op.payloadBytes)
		alone := op.alone(most)
		work := int(min(op.Count, uint32(most.unmap)))
		if op.Kind == OpClone {
			work *= 2 // identities of two ranges
		}
		changed += s.pagesFor(op.touched()) // not op.pages: a snapshot may have been taken since
		if len(b.ops) > 0 && (op.Kind == OpCopy) != (b.ops[0].Kind == OpCopy) {
			limit = min(limit, target/2) // a host's write does not wait long for blocks of a resync
		}
		if len(b.ops) > 0 && (alone || limit < size+n || left > int64(s.segs.Bytes)/minTail && left < roundUp(size+n) ||
			most.blocks < blocks+work || room < changed || most.ops <= len(b.ops) || b.excludes(op) ||
			clones && op.afterShare(b.ops)) {
			break
		}
		q.head = op.next
		if q.head == nil {
			q.tail = nil
		}
		q.n--
		op.next = nil
		b.ops = append(b.ops, op)
		if op.claims() {
			b.claims = append(b.claims, op.volumes())
		}
		clones = clones || op.Kind == OpClone
		size += n
		blocks += work
		if alone {
			break
		}
	}
	if len(b.ops) > inlineOps {
		q.crowd = crowdCommits
	} else if q.crowd > 0 {
		q.crowd--
	}
}

// batchTarget is commitTarget for the segments of a pool.
func batchTarget(segs *disks.Segments) int64 { return min(commitTarget, int64(segs.Bytes)/4) }

// alone says whether an operation gets a commit of its own. Operations that are applied in slices do: a checkpoint may
// be cut between two of them. So does a reclone, because nobody keeps other operations away from its source.
func (op *Op) alone(most *portions) bool {
	return op.sliced(most) || op.Kind == opTask && op.task.alone() || op.Kind == OpRollback || op.Kind == OpReclone
}

// claims says whether an operation changes its volumes as a whole. All operations of a batch are staged before the
// first is applied. So it shares its commit only with operations of other volumes: a write after a snapshot must find
// the pages shared. A node that takes over hundreds of volumes needs a few flushes, and not one for each.
func (op *Op) claims() bool { return op.Kind == opTask || op.Kind == OpSnapshot && op.Snapshot != 0 }

// volumePair names the volumes or snapshots of an operation. The second is 0 if there is only one.
type volumePair [2]vol.ID

func (op *Op) volumes() volumePair {
	switch op.Kind {
	case OpClone:
		return volumePair{op.Volume, op.Source}
	case OpSnapshot:
		return volumePair{op.Volume, op.Snapshot}
	case opTask:
		return volumePair{op.Volume, op.task.base}
	}
	return volumePair{op.Volume}
}

func (p volumePair) meets(o volumePair) bool {
	return p[0] == o[0] || p[0] == o[1] || p[1] != 0 && (p[1] == o[0] || p[1] == o[1])
}

// excludes says whether an operation must wait for the next batch, because it or one in this batch claims a volume of
// the other.
func (b *batch) excludes(op *Op) bool {
	if op.claims() {
		own := op.volumes()
		return slices.ContainsFunc(b.ops, func(o *Op) bool { return own.meets(o.volumes()) })
	}
	return len(b.claims) > 0 && slices.ContainsFunc(b.claims, op.volumes().meets)
}

// afterShare says whether an operation must wait for the next batch, because an earlier clone in this batch will share
// leaves that it reaches. A change of a shared leaf needs more metadata, and all of that must have been read before the
// operation is logged. But the leaf does not count as shared until the clone is applied.
func (op *Op) afterShare(before []*Op) bool {
	for _, c := range before {
		const leaf = format.WordsPerPage
		if c.Kind != OpClone || (c.Start-c.SourceStart)%leaf != 0 ||
			c.Start+vol.BlockNo(c.Count) < (c.Start+leaf-1)&^(leaf-1)+leaf {
			continue
		}
		meets := func(v vol.ID, start vol.BlockNo) bool {
			same := func(w vol.ID, at vol.BlockNo) bool {
				return v == w && start>>pages.WordShift <= (at+vol.BlockNo(c.Count)-1)>>pages.WordShift &&
					at>>pages.WordShift <= (start+vol.BlockNo(op.Count)-1)>>pages.WordShift
			}
			return op.Count > 0 && (same(c.Volume, c.Start) || same(c.Source, c.SourceStart))
		}
		if meets(op.Volume, op.Start) || op.Kind == OpClone && meets(op.Source, op.SourceStart) {
			return true
		}
	}
	return false
}

// putBack returns the operations of the batch from i on to the head of the queue.
func (s *Store) putBack(i int) {
	q := &s.queue
	b := &s.batch
	q.mu.Lock()
	for k := len(b.ops) - 1; k >= i; k-- {
		op := b.ops[k]
		b.ops[k] = nil
		if op.next = q.head; q.tail == nil {
			q.tail = op
		}
		q.head = op
		q.n++
	}
	q.mu.Unlock()
	b.ops = b.ops[:i]
}
