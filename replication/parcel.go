package replication

import (
	"errors"
	"math"
	"sync"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// parcel has up to 256 blocks that a replica missed, on their way to it (Y11). No range is locked: the replica
// leaves out what the live stream has brought meanwhile.
type parcel struct {
	s *resync
	origin
	blocks []vol.BlockNo // ascending
	room   *chunkRoom
	sc     wire.SyncChunk // has no chunk; only that of a snapshot has a version
}

// SendMissed lets resyncs send replicas the blocks that they missed. It is called once all nodes know such
// messages.
func (n *Node) SendMissed() { n.sendMissed.Store(true) }

// SendSparse lets resyncs send single blocks of snapshots. It is called once all nodes know such messages.
func (n *Node) SendSparse() { n.sendSparse.Store(true) }

// absence returns the list of the blocks that the replica missed (Y11), and the chunks that only the replica has
// changed. These are theirs, or, if an earlier resync has already changed the replica, the chunks that were found then.
// The list is nil if it does not cover all operations after the common point.
func (s *resync) absence(pos *wire.Position, from vol.Seq, theirs vol.Chunks) (*absence, vol.Chunks) {
	v := s.v
	v.mu.Lock()
	defer v.mu.Unlock()
	a := v.missed.away[s.peer]
	if a != nil && a.past != nil {
		v.mu.Unlock()
		select {
		case <-a.past:
		case <-s.ctx.Done():
		}
		v.mu.Lock()
		a = v.missed.away[s.peer]
	}
	if !s.covers(a, from) || a.replica != s.replica || s.mirrored <= from {
		return nil, theirs
	}
	if !a.filled || a.from != from || !pos.Inconsistent {
		a.filled, a.from, a.own = true, from, theirs
	}
	return a, a.own
}

// covers says whether a list has all operations after from, and may be sent (Y11). Called with the volume's mu.
func (s *resync) covers(a *absence, from vol.Seq) bool {
	return a != nil && a.changed.chunks != nil && s.v.node.sendMissed.Load() && 0 < from && a.since <= from
}

// narrow replaces chunks by their listed blocks. An attempt that continues another one needs only the blocks that
// changed in between: under random writes nearly every chunk does, and the whole list would be sent each time.
func (s *resync) narrow(d *difference, a *absence, resumed bool) {
	mu := &s.v.mu
	mu.Lock()
	later := a.later
	mu.Unlock()
	if resumed && later != nil {
		d.narrowByList(mu, later, math.MaxUint64)
	}
	d.narrowByList(mu, &a.changed, math.MaxUint64)
	mu.Lock()
	a.endLater()
	mu.Unlock()
}

// sendMissed sends the listed blocks. It returns the chunks that have to be compared too, because a block in them
// cannot be read, or cannot be sent in this way.
func (s *resync) sendMissed(from origin, list []chunkBlocks) (vol.Chunks, error) {
	if len(list) == 0 {
		return nil, s.ctx.Err()
	}
	var mu sync.Mutex
	var again []uint32
	err := s.eachParcel(s.parcelsOf(from.source, list), func(blocks []vol.BlockNo) error {
		unsent, err := s.sendOrName(from, blocks)
		mu.Lock()
		again = append(again, unsent...)
		mu.Unlock()
		s.advance(int64(len(blocks)) * blockSize)
		return err
	})
	return vol.ChunksOf(again...), err
}

// sendOrName sends blocks as a parcel, or names their chunks if they have to be compared instead. If the owner cannot
// read all of the blocks, only the chunks with unreadable ones are compared.
func (s *resync) sendOrName(from origin, blocks []vol.BlockNo) (again []uint32, err error) {
	err = s.sendParcel(from, blocks)
	if err == nil && from.snapshot == 0 {
		s.rest.delivered(blocks)
	}
	split := unread(err)
	if !split && !errors.Is(err, link.ErrAgain) {
		return nil, err
	}
	for i := 0; i < len(blocks); {
		chunk, j := blocks[i]/wire.ChunkBlocks, i+1
		for j < len(blocks) && blocks[j]/wire.ChunkBlocks == chunk {
			j++
		}
		named := []uint32{uint32(chunk)}
		if split && j-i < len(blocks) {
			if named, err = s.sendOrName(from, blocks[i:j]); err != nil {
				return nil, err
			}
		}
		again = append(again, named...)
		i = j
	}
	return again, nil
}

// unread says whether a transfer has failed because the owner cannot read a block, or its metadata.
func unread(err error) bool { return errors.As(err, new(*badBlock)) || damaged(err) }

// sendParcel asks which blocks the replica lacks, reads them, and sends them.
func (s *resync) sendParcel(from origin, blocks []vol.BlockNo) error {
	leave, err := s.lane.enter(s.ctx, len(blocks))
	if err != nil {
		return err
	}
	defer leave()
	p := &parcel{s: s, origin: from, blocks: blocks, room: chunkRooms.Get().(*chunkRoom),
		sc: wire.SyncChunk{Version: from.point}}
	p.sc.Fingerprints = p.room.fps[:len(p.blocks)]
	p.source.Expect(p.blocks)
	for i := 0; i < len(p.blocks); {
		j := i + 1
		for j < len(p.blocks) && p.blocks[j] == p.blocks[j-1]+1 {
			j++
		}
		if err := p.source.Fingerprints(s.ctx, p.blocks[i], p.sc.Fingerprints[i:j]); err != nil {
			return err
		}
		i = j
	}
	p.sc.Index, err = s.lacking(p.method(wire.MissedCompare, wire.SnapMissedCompare), p.meta(), nil, len(blocks))
	if err != nil {
		return err
	}
	if err = p.send(); errors.Is(err, link.ErrAgain) { // the replica has lost a block that it had
		p.sc.Index = p.sc.Index[:0]
		for i := range p.sc.Fingerprints {
			if p.sc.Fingerprints[i] != (dedup.Fingerprint{}) {
				p.sc.Index = append(p.sc.Index, uint32(i))
			}
		}
		err = p.send()
	}
	if err == nil {
		chunkRooms.Put(p.room)
	}
	return err
}

// send reads the contents that the index names and has the replica store the parcel.
func (p *parcel) send() error {
	s, r, index := p.s, p.room, p.sc.Index
	blocks := r.blocks[:len(index)]
	for k := 0; k < len(index); {
		start := p.blocks[index[k]]
		var within []uint32 // what one read takes: usually all
		for _, i := range index[k:] {
			if p.blocks[i]-start > math.MaxUint32 || (p.blocks[i] < lsfs.AnnexStart) != (start < lsfs.AnnexStart) {
				break
			}
			within = append(within, uint32(p.blocks[i]-start))
		}
		end := k + len(within)
		if err := s.readIntact(p.origin, start, within, blocks[k:end], r.buf[k*blockSize:]); err != nil {
			return err
		}
		k = end
	}
	kept := 0
	for k, i := range index { // a write or an unmap may have come in between
		p.sc.Fingerprints[i] = blocks[k].Fingerprint
		if blocks[k].Data != nil {
			index[kept], blocks[kept] = i, blocks[k]
			kept++
		}
	}
	p.sc.Index, p.sc.Blocks = index[:kept], blocks[:kept]
	r.pack(p.sc.Blocks)
	s.sends(r.fill)
	_, err := s.callBulk(p.method(wire.MissedApply, wire.SnapMissedApply), p.meta(), r.buf[:r.fill])
	return err
}

// meta encodes the meta part of both calls, with room for a header before it.
func (p *parcel) meta() []byte {
	p.room.head = wire.AppendSyncChunk(wire.AppendPlaces(p.begin(p.room.head), p.blocks), &p.sc)
	return p.room.head
}
