package replication

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// Notebook keeps the lists of missed blocks for the next process of this node (Y11). It need not be durable: after a
// loss of power the end of what was appended may be missing or damaged.
type Notebook interface {
	// Read returns what was written, nil if that is nothing.
	Read() ([]byte, error)
	Append(b []byte) error
	// Replace replaces everything, as a whole.
	Replace(b []byte) error
}

// A notebook is a sequence of notes. Part of the format, do not change; another format begins with another word.
//
//	0  "missed 2"
//
// and for each note, all numbers little-endian:
//
//	 0  u32 CRC-32C of the rest   4  u32 length of the rest, from 8 on   8  u8 kind   9  u8 1: takes no new chunks
//	10  u64 volume               18  replica that is away                34  u64 epoch, u64 number: newest operation
//	50  list: u64 begins after this operation, u32 count of runs of whole chunks, each u32 first and u32 end,
//	    and chunks: u32, 32 bytes of bits
//	50  more: u64 epoch, u64 number: newest operation of the note before, and runs of blocks: u64 start, u32 count
//
// A reader stops at a note that is damaged. The notes before it are valid, since each note says up to which operation
// it knows the changes. A notebook of another format counts as empty: "missed 1" had single chunks in place of runs.
const (
	notesBegin = "missed 2"
	noteHead   = 50

	noteList = 1 // the whole list, in place of an earlier one
	noteMore = 2 // what was added to it
	noteEnd  = 3 // there is no list any more
)

const (
	// notesEvery is how often lists are noted down. Chunks that change in between are compared if the process
	// is killed.
	notesEvery = 200 * time.Millisecond
	// notesAgain is the pause after a failure. All lists are then noted down anew, and the operations of a volume wait
	// while its lists are encoded: 0.2 s for a million chunks.
	notesAgain = 10 * time.Second
	// notesSpare is by how much a notebook may grow, beyond twice its lists, before it is written anew.
	notesSpare = 8 << 20
)

type noteKey struct {
	volume  vol.ID
	replica ReplicaID
}

// noted is a list as it was noted down: the blocks that changed after the operation since, up to last.
type noted struct {
	since   vol.Seq
	last    vol.OpID
	changed blockSet
}

// notes writes the lists of a node's volumes into its notebook.
type notes struct {
	book Notebook // nil: there is none

	mu     sync.Mutex
	past   map[noteKey]*noted // lists of the last process that nobody has taken
	size   int                // of the notebook
	most   int                // size at which it is written anew
	buf    []byte
	failed bool // the last time
}

// open reads the notebook.
func (s *notes) open(book Notebook, room *atomic.Int64) error {
	if book == nil {
		return nil
	}
	b, err := book.Read()
	s.past = readNotes(b, room)
	s.book = book // with most 0: it may end with a damaged note, so it is written anew first
	return err
}

// before takes the list that the last process had of a replica, as far as it fits the history of this node's copy,
// which ends with the operation last. Without one it returns an empty list that ends recentOps operations before last.
func (s *notes) before(k noteKey, history []vol.OpID, last vol.Seq, room *atomic.Int64) *noted {
	s.mu.Lock()
	defer s.mu.Unlock()
	if x := s.past[k]; x != nil && x.endsIn(history, last) {
		delete(s.past, k)
		return x
	}
	s.drop(k)
	from := last - min(last, recentOps)
	return &noted{since: from, last: vol.OpID{Seq: from}, changed: newBlockSet(room)}
}

// keepNotes notes the lists down until the node ends.
func (n *Node) keepNotes() {
	for wait := notesEvery; pause(n.ctx, wait); wait = n.note() {
	}
}

// note writes down what has come to the lists, and returns the pause before the next call. A list that extend is still
// working at stands in the notebook as it was.
func (n *Node) note() time.Duration {
	s := &n.notes
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.book == nil {
		return notesEvery
	}
	s.buf = s.buf[:0]
	for k := range s.past {
		if n.needless(k) {
			s.drop(k)
			s.buf = appendNote(s.buf, noteEnd, k, &noted{}, nil)
		}
	}
	for _, v := range *n.volumes.Load() {
		v.mu.Lock()
		for _, r := range v.missed.ended {
			s.drop(noteKey{v.id, r})
		}
		s.buf = v.missed.appendNotes(s.buf, v.id, s.failed)
		v.mu.Unlock()
	}
	if len(s.buf) == 0 {
		return notesEvery
	}
	var err error
	if s.size += len(s.buf); s.size <= s.most {
		err = s.book.Append(s.buf)
	} else {
		err = s.rewrite(func(id vol.ID) bool { return n.Volume(id) != nil })
	}
	if err != nil && !s.failed {
		n.log.Warn("cannot note down which blocks replicas miss: after a restart of this node whole chunks are "+
			"compared", "err", err)
	}
	if s.failed = err != nil; s.failed {
		s.most = 0 // a part may have been written
		return notesAgain
	}
	return notesEvery
}

// needless returns true if no resync will ask for a list of the last process. Its replica came back while another node
// was the owner, or the replica or the volume is gone.
func (n *Node) needless(k noteKey) bool {
	select {
	case <-n.start.looked:
		v := n.Volume(k.volume)
		return v == nil || !v.policy.names(k.replica) || v.policy.counts(k.replica)
	default:
		return false // the records are not known yet
	}
}

// drop forgets a list of the last process. Called with mu.
func (s *notes) drop(k noteKey) {
	if x := s.past[k]; x != nil {
		x.changed.free()
		delete(s.past, k)
	}
}

// rewrite writes the notebook without what has been replaced, and without volumes that are gone. Called with mu.
func (s *notes) rewrite(exists func(vol.ID) bool) error {
	old, err := s.book.Read()
	if err != nil {
		return err
	}
	var room atomic.Int64
	room.Store(missedRoom)
	lists := readNotes(old, &room)
	applyNotes(lists, s.buf, &room)
	b := []byte(notesBegin)
	for k, x := range lists {
		if exists(k.volume) {
			b = appendNote(b, noteList, k, x, x.appendTo)
		}
	}
	if err = s.book.Replace(b); err == nil {
		s.size, s.most = len(b), 2*len(b)+notesSpare
	}
	return err
}

// appendNotes appends what has come to the lists since the last call, or with anew all that they have. Called with mu
// of the volume.
func (m *missed) appendNotes(b []byte, id vol.ID, anew bool) []byte {
	for _, r := range m.ended {
		b = appendNote(b, noteEnd, noteKey{id, r}, &noted{last: m.last}, nil)
	}
	m.ended = nil
	for _, a := range m.away {
		if !a.extended() {
			continue
		}
		k, x := noteKey{id, a.replica}, &noted{a.since, m.last, a.changed}
		switch ended := a.changed.chunks == nil; {
		case ended && (anew || a.told != (vol.OpID{})):
			b, a.told = appendNote(b, noteEnd, k, x, nil), vol.OpID{}
		case ended:
		case anew || a.rewrite:
			b, a.told = appendNote(b, noteList, k, x, x.appendTo), m.last
		case len(a.news) > 0:
			b = appendNote(b, noteMore, k, x, func(b []byte) []byte {
				b = appendOpID(b, a.told)
				for _, s := range a.news {
					b = binary.LittleEndian.AppendUint64(b, uint64(s.start))
					b = binary.LittleEndian.AppendUint32(b, s.count)
				}
				return b
			})
			a.told = m.last
		}
		a.rewrite, a.news = false, a.news[:0]
	}
	return b
}

// extended returns true if extend is not at work.
func (a *absence) extended() bool {
	if a.past == nil {
		return true
	}
	select {
	case <-a.past:
		return true
	default:
		return false
	}
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func appendNote(b []byte, kind byte, k noteKey, x *noted, body func([]byte) []byte) []byte {
	at := len(b)
	b = append(b, 0, 0, 0, 0, 0, 0, 0, 0, kind, 0)
	if x.changed.full {
		b[at+9] = 1
	}
	b = binary.LittleEndian.AppendUint64(b, uint64(k.volume))
	b = appendOpID(append(b, k.replica[:]...), x.last)
	if body != nil {
		b = body(b)
	}
	binary.LittleEndian.PutUint32(b[at+4:], uint32(len(b)-at-8))
	binary.LittleEndian.PutUint32(b[at:], crc32.Checksum(b[at+4:], castagnoli))
	return b
}

func appendOpID(b []byte, id vol.OpID) []byte {
	b = binary.LittleEndian.AppendUint64(b, uint64(id.Epoch))
	return binary.LittleEndian.AppendUint64(b, uint64(id.Seq))
}

// appendTo encodes the whole list.
func (x *noted) appendTo(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, uint64(x.since))
	b = binary.LittleEndian.AppendUint32(b, uint32(len(x.changed.whole)))
	for _, r := range x.changed.whole {
		b = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(b, r.First), r.End)
	}
	for chunk, set := range x.changed.chunks {
		b = binary.LittleEndian.AppendUint32(b, chunk)
		for _, word := range set {
			b = binary.LittleEndian.AppendUint64(b, word)
		}
	}
	return b
}

// readNotes returns the lists of a notebook, with what stands before the first damaged note.
func readNotes(b []byte, room *atomic.Int64) map[noteKey]*noted {
	lists := map[noteKey]*noted{}
	if b, ok := bytes.CutPrefix(b, []byte(notesBegin)); ok {
		applyNotes(lists, b, room)
	}
	return lists
}

func applyNotes(lists map[noteKey]*noted, b []byte, room *atomic.Int64) {
	for len(b) >= noteHead {
		size := int64(binary.LittleEndian.Uint32(b[4:])) + 8
		if size < noteHead || int64(len(b)) < size ||
			binary.LittleEndian.Uint32(b) != crc32.Checksum(b[4:size], castagnoli) || !readNote(lists, b[:size], room) {
			return
		}
		b = b[size:]
	}
}

// readNote applies one note to the lists. It returns false if this program does not know such notes.
func readNote(lists map[noteKey]*noted, b []byte, room *atomic.Int64) bool {
	k := noteKey{volume: vol.ID(binary.LittleEndian.Uint64(b[10:])), replica: ReplicaID(b[18:34])}
	kind, full, last, b := b[8], b[9] != 0, opIDAt(b[34:]), b[noteHead:]
	x := lists[k]
	switch {
	case kind == noteMore && len(b) >= 16:
		// A note behind a gap says nothing about the operations in the gap.
		if x == nil || x.last != opIDAt(b) {
			return true
		}
		x.changed.full = x.changed.full || full
		for b = b[16:]; len(b) >= 12; b = b[12:] {
			x.changed.add(span{start: vol.BlockNo(binary.LittleEndian.Uint64(b)),
				count: binary.LittleEndian.Uint32(b[8:])})
		}
		x.last = last
		return true
	case kind != noteList && kind != noteEnd:
		return false
	}
	if x != nil {
		x.changed.free()
		delete(lists, k)
	}
	if kind == noteEnd {
		return true
	}
	if len(b) < 12 || uint64(len(b)-12) < 8*uint64(binary.LittleEndian.Uint32(b[8:])) {
		return false
	}
	x = &noted{since: vol.Seq(binary.LittleEndian.Uint64(b)), last: last, changed: newBlockSet(room)}
	runs := binary.LittleEndian.Uint32(b[8:])
	for b = b[12:]; runs > 0; runs-- {
		first, end := binary.LittleEndian.Uint32(b), binary.LittleEndian.Uint32(b[4:])
		if end <= first {
			return false
		}
		x.changed.whole.Add(first, end)
		b = b[8:]
	}
	for ; len(b) >= 4+8*len(blockBits{}); b = b[4+8*len(blockBits{}):] {
		if !x.changed.takes() {
			break
		}
		var set blockBits
		for i := range set {
			set[i] = binary.LittleEndian.Uint64(b[4+8*i:])
		}
		x.changed.chunks[binary.LittleEndian.Uint32(b)] = set
	}
	x.changed.full = x.changed.full || full
	lists[k] = x
	return true
}

func opIDAt(b []byte) vol.OpID {
	return vol.OpID{Epoch: vol.Epoch(binary.LittleEndian.Uint64(b)), Seq: vol.Seq(binary.LittleEndian.Uint64(b[8:]))}
}
