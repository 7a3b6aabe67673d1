package replication

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// chunkRoom has the owner's buffers for one chunk on its way to a replica.
//
//	survey   what the replica lacks, by fingerprint, and its contents: no range is held
//	[lock]   writes in flight have committed, new ones wait
//	send     if the chunk is still what was surveyed; else it is surveyed again first, and only
//	         the changed blocks are read
//	[unlock]
//
// So initiators wait for one round trip and one commit of the replica, but not for reading. Buffers are
// reused, except after a failed call: the link may still write from them. BOUNDED by the gate.
type chunkRoom struct {
	fps    [wire.ChunkBlocks]dedup.Fingerprint // when it was surveyed
	again  [wire.ChunkBlocks]dedup.Fingerprint // with the range locked
	blocks [wire.ChunkBlocks]dedup.Block       // contents that the replica lacks, in buf
	head   []byte                              // frame up to its data part
	// Room for a whole chunk. Go aligns an allocation of this size, so devices can read into it.
	buf  []byte
	fill int // used bytes of buf, from its beginning
}

// A sync.Pool, so that the garbage collector frees the buffers between resyncs.
var chunkRooms = sync.Pool{New: func() any { return &chunkRoom{buf: make([]byte, wire.ChunkBlocks*blockSize)} }}

// origin is what blocks are copied from: the owner's copy, or a snapshot that the replica is forging.
type origin struct {
	source   chunkSource
	snapshot vol.ID  // 0: the copy
	point    vol.Seq // of the snapshot
}

// method chooses between the method for a copy and that for a snapshot.
func (o *origin) method(copied, forged wire.Method) wire.Method {
	if o.snapshot != 0 {
		return forged
	}
	return copied
}

// begin starts the meta part of a call in buf, with room for a header before it.
func (o *origin) begin(buf []byte) []byte {
	m := wire.Begin(buf[:0])
	if o.snapshot != 0 {
		m = binary.LittleEndian.AppendUint64(m, uint64(o.snapshot))
	}
	return m
}

// chunkJob is the copying of one chunk.
type chunkJob struct {
	s *resync
	origin
	start, end vol.BlockNo
	room       *chunkRoom
	sc         wire.SyncChunk
	kept       map[uint32]dedup.Block // contents that an earlier survey has read, by index; nil: there was none
}

// copyChunk makes one chunk of the replica's copy equal to ours (Y4).
func (s *resync) copyChunk(c Copy, chunk uint32, locked bool) error {
	start, end := chunkRange(chunk, c.Blocks())
	return s.carry(&chunkJob{s: s, origin: origin{source: c}, start: start, end: end,
		sc: wire.SyncChunk{Chunk: chunk}}, locked)
}

// copySnapshotChunk makes one chunk of the snapshot that the replica is forging equal to that of x.
func (s *resync) copySnapshotChunk(x SnapshotCopy, chunk uint32, live bool) error {
	start, end := chunkRange(chunk, x.Blocks())
	return s.carry(&chunkJob{s: s, origin: origin{source: x, snapshot: x.ID()}, start: start, end: end,
		sc: wire.SyncChunk{Chunk: chunk}}, live)
}

// carry surveys a chunk and sends it. live: hosts are served, so the chunk waits for its turn. The copy then takes
// writes, so the range of one of its chunks is locked while that is sent (Y4).
func (s *resync) carry(j *chunkJob, live bool) error {
	if live {
		leave, err := s.lane.enter(s.ctx, 0) // with a deposit, chunks that are equal would be compared one at a time
		if err != nil {
			return err
		}
		defer leave()
	}
	locked := live && j.snapshot == 0
	j.room = chunkRooms.Get().(*chunkRoom)
	if err := j.survey(j.room.fps[:j.end-j.start], nil); err != nil {
		return err
	}
	select {
	case s.sending <- struct{}{}:
		defer func() { <-s.sending }()
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
	if locked {
		h := &hold{start: j.start, end: j.start + wire.ChunkBlocks} // all of it: the volume may have grown
		if err := s.v.lock(h, nil, nil); err != nil {
			return err
		}
		defer s.v.unlockRange(h)
		// Hosts may wait for the range, so it is held no longer than the owner waits for a replica that
		// counts (M1).
		defer time.AfterFunc(s.v.node.timing.Stall, s.tooLong).Stop()
	}
	if locked {
		now := j.room.again[:j.end-j.start]
		if err := j.source.Fingerprints(s.ctx, j.start, now); err != nil {
			return err
		}
		if !slices.Equal(now, j.sc.Fingerprints) || !j.current() {
			j.keep()
			if err := j.survey(now, rangeLocked); err != nil {
				return err
			}
		}
	}
	if err := j.send(); err != nil {
		return err
	}
	chunkRooms.Put(j.room)
	s.advance(s.chunkWork)
	return nil
}

// survey asks which blocks of the chunk the replica lacks, and reads them. locked is nil or rangeLocked.
func (j *chunkJob) survey(fps []dedup.Fingerprint, locked []byte) (err error) {
	s := j.s
	if err := j.source.Fingerprints(s.ctx, j.start, fps); err != nil {
		return err
	}
	j.sc.Fingerprints, j.sc.Index, j.sc.Blocks = fps, nil, nil
	j.sc.Index, err = s.lacking(j.method(wire.SyncCompare, wire.SnapCompare), j.meta(), locked, len(fps))
	if err != nil {
		return err
	}
	if err := j.read(); err != nil {
		return err
	}
	// The replica would refuse the chunk without these, and they would be read with the range locked.
	if index := withRepeatsOfLost(&j.sc); len(index) > len(j.sc.Index) {
		j.keep()
		j.sc.Index = index
		return j.read()
	}
	return nil
}

// read reads the contents that the index names, all of them at once.
func (j *chunkJob) read() error {
	r, index := j.room, j.sc.Index
	blocks := r.blocks[:len(index)]
	var err error
	if j.kept == nil {
		err = j.s.readIntact(j.origin, j.start, index, blocks, r.buf)
	} else {
		err = j.readChanged(index, blocks)
	}
	if err != nil {
		return err
	}
	r.pack(blocks)
	j.sc.Blocks = blocks
	return nil
}

// keep copies the contents that were read out of the buffer. Reading them again with the range locked could take longer
// than the lock may be held, and so end each attempt: a disk takes seconds to refuse a read of a bad sector.
func (j *chunkJob) keep() {
	j.kept = make(map[uint32]dedup.Block, len(j.sc.Index))
	for k, i := range j.sc.Index {
		b := j.sc.Blocks[k]
		b.Data = bytes.Clone(b.Data)
		j.kept[i] = b
	}
}

// readChanged fills dst with the contents that index names. It reads only the blocks missing from kept.
func (j *chunkJob) readChanged(index []uint32, dst []dedup.Block) error {
	changed := slices.DeleteFunc(slices.Clone(index), func(i uint32) bool {
		b, ok := j.kept[i]
		return ok && b.Fingerprint == j.sc.Fingerprints[i]
	})
	read := make([]dedup.Block, len(changed))
	if err := j.s.readIntact(j.origin, j.start, changed, read, make([]byte, len(changed)*blockSize)); err != nil {
		return err
	}
	for k, i := range changed {
		j.kept[i] = read[k]
	}
	for k, i := range index {
		dst[k] = j.kept[i]
	}
	return nil
}

// pack puts the data of blocks into buf, without gaps. Data that is in buf already moves towards its beginning or
// stays.
func (r *chunkRoom) pack(blocks []dedup.Block) {
	r.fill = 0
	for k := range blocks {
		b := &blocks[k]
		n := copy(r.buf[r.fill:], b.Data)
		if n > 0 {
			b.Data = r.buf[r.fill : r.fill+n : r.fill+n]
		}
		r.fill += n
	}
}

// send sends the surveyed chunk and compares the digest that the replica answers (Y5).
func (j *chunkJob) send() error {
	rep, err := j.apply()
	if errors.Is(err, link.ErrAgain) {
		j.keep()
		j.sc.Index = j.sc.Index[:0]
		for i := range j.sc.Fingerprints {
			if j.sc.Fingerprints[i] != (dedup.Fingerprint{}) {
				j.sc.Index = append(j.sc.Index, uint32(i))
			}
		}
		if err := j.read(); err != nil {
			return err
		}
		rep, err = j.apply()
	}
	if err != nil {
		return err
	}
	if want := chunkDigest(j.sc.Fingerprints); string(rep.Meta) != string(want[:]) {
		return fmt.Errorf("chunk %d differs after it was copied to node %d", j.sc.Chunk, j.s.peer)
	}
	return nil
}

func (j *chunkJob) apply() (link.Reply, error) {
	s, n := j.s, j.room.fill
	if !j.current() {
		return link.Reply{}, fmt.Errorf("chunk %d changed while it was copied", j.sc.Chunk)
	}
	var version [1]vol.Seq
	if err := j.source.ChunkVersions(s.ctx, j.sc.Chunk, version[:]); err != nil {
		return link.Reply{}, err
	}
	j.sc.Version = version[0]
	s.sends(n)
	if j.snapshot == 0 && s.streaming(j.sc.Version) {
		// Y5: the chunk must not overtake its own writes. An older one would change it before its digest is made.
		return s.call(wire.SyncApply, j.meta()[wire.HeaderLen:], j.room.buf[:n])
	}
	return s.callBulk(j.method(wire.SyncApply, wire.SnapApply), j.meta(), j.room.buf[:n])
}

// current returns true if the contents read belong to the surveyed fingerprints: a write may have come
// in between.
func (j *chunkJob) current() bool {
	for k, i := range j.sc.Index {
		if j.sc.Blocks[k].Fingerprint != j.sc.Fingerprints[i] {
			return false
		}
	}
	return true
}

// meta encodes the meta part of both calls, with room for a header before it.
func (j *chunkJob) meta() []byte {
	j.room.head = wire.AppendSyncChunk(j.begin(j.room.head), &j.sc)
	return j.room.head
}
