package replication

import (
	"bytes"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// memoryBook is a Notebook in RAM.
type memoryBook struct {
	mu   sync.Mutex
	text []byte
	full bool // writes fail, and leave a part
}

func (m *memoryBook) Read() ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return bytes.Clone(m.text), nil
}

func (m *memoryBook) Append(b []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.full {
		m.text = append(m.text, b[:len(b)/2]...)
		return errors.New("no space left")
	}
	m.text = append(m.text, b...)
	return nil
}

func (m *memoryBook) Replace(b []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.full {
		return errors.New("no space left")
	}
	m.text = bytes.Clone(b)
	return nil
}

// TestNotes (Y11): an owner is killed again and again while a replica is away. Its log loses operations that were noted
// down, and the notebook loses its end, or has no room for a while. The next process never has a chunk in its list of
// which it lacks a changed block. If nothing was lost, it has all changed chunks.
func TestNotes(t *testing.T) {
	t.Parallel()
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 1))
		book, away := &memoryBook{}, ReplicaID{2}
		record := &Record{InSync: []NodeID{1}, Replicas: []Replica{{Node: 1, ID: ReplicaID{1}}, {Node: 2, ID: away}}}
		type change struct {
			id vol.OpID
			at vol.BlockNo
		}
		var log []change
		var history []vol.OpID
		last, whole := vol.Seq(r.IntN(2*recentOps)), false
		for life := range vol.Epoch(6) {
			n := &Node{log: slog.New(slog.DiscardHandler)}
			n.missedRoom.Store([]int64{1 << 20, 40}[r.IntN(2)])
			room := n.missedRoom.Load()
			if err := n.notes.open(book, &n.missedRoom); err != nil {
				t.Fatal(err)
			}
			v := &Volume{node: n, id: 1}
			v.missed.room, v.missed.noted = &n.missedRoom, true
			v.policy.replicas.Store(&record.Replicas)
			v.policy.members.Store(&record.InSync)
			n.volumes.Store(&map[vol.ID]*Volume{1: v})
			extended := false
			v.missed.follow(0, record, 1, 0, last+1, func(peer NodeID, a *absence) {
				past := n.notes.before(noteKey{1, away}, history, last, &n.missedRoom)
				if life > 0 && whole && (past.last.Seq != last || past.since > log[0].id.Seq) {
					t.Fatalf("seed %d: the list knows the operations from %d to %d, and not to %d", seed, past.since,
						past.last.Seq, last)
				}
				var unsure []uint32
				for _, c := range log {
					if c.id.Seq > past.last.Seq {
						unsure = append(unsure, uint32(c.at/wire.ChunkBlocks))
					}
				}
				a.begin(past, vol.ChunksOf(unsure...))
				past.changed.free()
				close(a.past)
				extended = true
			})
			if a := v.missed.away[2]; !extended || a == nil {
				t.Fatal("there is no list with a past")
			}
			opens := vol.OpID{Epoch: life + 1, Seq: last + 1}
			history = append(history, opens)
			for i := range 1 + r.IntN(300) {
				last++
				op := lsfs.Op{Kind: lsfs.OpWrite, ID: vol.OpID{Epoch: life + 1, Seq: last},
					Start: vol.BlockNo(r.IntN(100 * wire.ChunkBlocks)), Count: uint32(r.IntN(4))}
				if i == 0 {
					op.Kind = lsfs.OpEpoch
				} else if r.IntN(300) == 0 {
					op.Kind, op.Count = lsfs.OpUnmap, uint32(r.IntN(2*runLeast*wire.ChunkBlocks))
				}
				v.missed.note(&op)
				for b := range vol.BlockNo(spanOf(&op).count) {
					log = append(log, change{op.ID, op.Start + b})
				}
				if r.IntN(20) == 0 {
					book.full = r.IntN(5) == 0
					if again := n.note() == notesAgain; again != book.full {
						t.Fatalf("seed %d: the next attempt is late: %t, the notebook is full: %t", seed, again, book.full)
					}
				}
			}
			a := v.missed.away[2]
			known := 0
			for _, c := range log {
				set, has := a.changed.chunks[uint32(c.at/wire.ChunkBlocks)]
				if has && c.id.Seq > a.since && !set.has(c.at%wire.ChunkBlocks) {
					t.Fatalf("seed %d, life %d: the list lacks block %d of operation %d", seed, life, c.at, c.id.Seq)
				}
				if has || a.changed.whole.Has(uint32(c.at/wire.ChunkBlocks)) {
					known++
				}
			}
			if whole && room > 40 && !a.changed.full && known < len(log) {
				t.Fatalf("seed %d, life %d: %d of %d changes are in the list", seed, life, known, len(log))
			}
			book.full = false
			whole = r.IntN(2) == 0
			n.note()
			if !whole { // power is lost
				book.text = book.text[:r.IntN(len(book.text)+1)]
				if len(book.text) > 0 && r.IntN(2) == 0 {
					book.text[r.IntN(len(book.text))] ^= 1
				}
				if last > opens.Seq {
					last -= vol.Seq(r.IntN(int(last - opens.Seq)))
				}
				log = slices.DeleteFunc(log, func(c change) bool { return last < c.id.Seq })
			}
			if len(log) == 0 {
				whole = false
			}
			v.missed.reset()
			if got := n.missedRoom.Load(); got != room {
				t.Fatalf("seed %d: room for %d chunks is lost", seed, room-got)
			}
		}
	}
}

// TestNeedlessNotes (Y11): a list of the last process that no resync will ask for takes no more room, here and in the
// notebook.
func TestNeedlessNotes(t *testing.T) {
	t.Parallel()
	own, other := Replica{Node: 1, ID: ReplicaID{1}}, Replica{Node: 2, ID: ReplicaID{2}}
	for name, c := range map[string]struct {
		early    bool      // the records are not known yet
		replicas []Replica // nil: the volume is deleted
		inSync   []NodeID
		kept     bool
	}{
		"before the records": {early: true, kept: true},
		"replica away":       {replicas: []Replica{own, other}, inSync: []NodeID{1}, kept: true},
		"replica back":       {replicas: []Replica{own, other}, inSync: []NodeID{1, 2}},
		"replica removed":    {replicas: []Replica{own}, inSync: []NodeID{1}},
		"replica replaced":   {replicas: []Replica{own, {Node: 2, ID: ReplicaID{3}}}, inSync: []NodeID{1}},
		"volume deleted":     {},
	} {
		x := &noted{last: vol.OpID{Epoch: 1, Seq: 9}, changed: blockSet{chunks: map[uint32]blockBits{7: {1}}}}
		book := &memoryBook{text: appendNote([]byte(notesBegin), noteList, noteKey{1, other.ID}, x, x.appendTo)}
		n := &Node{log: slog.New(slog.DiscardHandler)}
		n.missedRoom.Store(10)
		if err := n.notes.open(book, &n.missedRoom); err != nil || n.missedRoom.Load() != 9 {
			t.Fatalf("room for %d chunks, %v", n.missedRoom.Load(), err)
		}
		volumes := map[vol.ID]*Volume{}
		if c.replicas != nil {
			volumes[1] = &Volume{node: n, id: 1}
			volumes[1].policy.replicas.Store(&c.replicas)
			volumes[1].policy.members.Store(&c.inSync)
		}
		n.volumes.Store(&volumes)
		if n.start.looked = make(chan struct{}); !c.early {
			close(n.start.looked)
		}
		n.note()
		var room atomic.Int64
		room.Store(10)
		if left := readNotes(book.text, &room); (len(left) == 1) != c.kept || (n.missedRoom.Load() == 9) != c.kept {
			t.Errorf("%s: %d lists, room for %d chunks", name, len(left), n.missedRoom.Load())
		}
	}
}
