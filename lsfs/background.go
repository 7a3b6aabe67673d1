package lsfs

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/lsfs/catalogue"
)

// fingerprintCatalogue stores the fingerprints of all blocks. It is only a hint: its answers are verified, and an
// entry that it has lost only costs savings. A reference stands for a BID (refOf). One goroutine uses it.
type fingerprintCatalogue interface {
	// Marks returns the marks of a group of identity pages, zero at first.
	Marks(group uint64, dst *[catalogue.MarksPerGroup]catalogue.Mark) error
	// Add stores blocks for the next Compare, and the marks of their pages, durably.
	Add(blocks []catalogue.Block, marks []catalogue.GroupMarks, pause catalogue.Pause) error
	// Replace is Add for blocks that take the places of the known ones with their keys.
	Replace(blocks []catalogue.Block, pause catalogue.Pause) error
	// Compare makes a pair of each added block whose key it knows.
	Compare(pause catalogue.Pause) error
	// EachPair calls use for the pairs in the order of ref. They stay until DropPairs.
	EachPair(use func(ref, known uint64) error, pause catalogue.Pause) error
	DropPairs() error
	// Waiting is the number of blocks for the next Compare.
	Waiting() int64
	// Reset empties it.
	Reset() error
	// Bytes is its size on disk.
	Bytes() int64
	Close() error
}

// merger is the second stage of deduplication: from time to time it looks for blocks that are stored twice and merges
// them (duplicates.go, merge.go). Such blocks exist because the index in RAM had forgotten the first one, or could
// not verify it without I/O.
//
// The catalogue is open only while a pass runs, so that it takes no RAM between passes.
type merger struct {
	open     func() (fingerprintCatalogue, error) // nil: none
	pass     func(ctx context.Context, c fingerprintCatalogue) error
	interval time.Duration
	stored   func() int64 // blocks since the store was opened
	usage    func() usage
	failure  func() error
	news     news

	wake   signal
	blocks atomic.Int64 // removed by merging, since the start
	bytes  atomic.Int64 // their stored bytes
	size   atomic.Int64 // bytes of the catalogue on disk, when it was last open

	mu      sync.Mutex
	cond    sync.Cond // signals the end of a pass
	asked   bool
	running bool
	urgent  bool // the running pass is due to the pool's growth
	ended   bool
	cancel  context.CancelFunc
	begun   time.Time     // begin of the last pass, or of the store
	found   int64         // value of stored at that time; -1: a part of the pool is still to be looked at
	retry   time.Duration // from begun until a pass that met an unreadable page is repeated; 0: it met none
	growth  growth
	done    float64
	current MergeResult
	last    MergeResult
}

// MergeResult is what a pass that merges duplicates found and did.
type MergeResult struct {
	Started, Finished time.Time
	Looked            int64 // identities whose fingerprints were looked up: new ones, and duplicates not merged yet
	Found             int64 // identities of these whose content was already stored elsewhere
	Blocks            int64 // stored blocks that were removed
	Bytes             int64 // their stored bytes
	Err               error // why the pass ended early, nil if it did not
}

// MergeStatus is the state of the background part of deduplication.
type MergeStatus struct {
	On      bool // a directory for the catalogue is configured
	Running bool
	Done    float64 // part of the pass, while one runs
	Current MergeResult
	Last    MergeResult // the last pass that ended
	Blocks  int64       // stored blocks that were removed, since Open
	Bytes   int64       // their stored bytes
	// CatalogueBytes is the size of the catalogue on disk.
	CatalogueBytes int64
}

func (m *merger) init(interval time.Duration) {
	m.wake = make(signal, 1)
	m.cond.L = &m.mu
	m.begun, m.found, m.interval = time.Now(), -1, interval
}

func (m *merger) stopNow() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ended = true
	if m.cancel != nil {
		m.cancel()
	}
	m.cond.Broadcast()
}

func (m *merger) start() {
	m.mu.Lock()
	if m.asked = m.open != nil && !m.running; m.asked {
		m.done = 0
	}
	m.mu.Unlock()
	m.wake.raise()
}

func (m *merger) stop() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.asked = false
	if m.cancel != nil {
		m.cancel()
	}
	m.cond.Broadcast()
}

func (m *merger) wait(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() {
		m.mu.Lock()
		m.cond.Broadcast()
		m.mu.Unlock()
	})()
	m.mu.Lock()
	defer m.mu.Unlock()
	for (m.asked || m.running) && !m.ended {
		if err := ctx.Err(); err != nil {
			return err
		}
		m.cond.Wait()
	}
	return errors.Join(m.failure(), m.last.Err)
}

func (m *merger) status() MergeStatus {
	m.mu.Lock()
	defer m.mu.Unlock()
	return MergeStatus{
		On: m.open != nil, Running: m.asked || m.running, Done: m.done, Current: m.current, Last: m.last,
		Blocks: m.blocks.Load(), Bytes: m.bytes.Load(), CatalogueBytes: m.size.Load(),
	}
}

// due says whether a pass should begin: when one was asked for, or if blocks were stored since the last one began. Then
// it waits for its interval, unless the pool fills: that is urgent. A retry is due too. Without a catalogue none
// begins. The caller has m.mu.
func (m *merger) due(u usage) (due, urgent bool) {
	fills := m.growth.due(u, m.bytes.Load())
	news := m.open != nil && m.interval > 0 && m.found != m.stored()
	since := time.Since(m.begun)
	return m.asked || news && (fills || since >= m.interval) || m.retry > 0 && since >= m.retry, news && fills
}

// retryMost is the longest wait for a retry, in intervals.
const retryMost = 24

// planNext sets what is left to do after a pass. A page stays unreadable until a scrub has replaced it, and each pass
// may walk all maps. So the wait for a retry doubles. The caller has m.mu.
func (m *merger) planNext(err error) {
	if unreadable(err) {
		m.retry = min(max(2*m.retry, m.interval), retryMost*m.interval)
		return
	}
	if m.retry = 0; err != nil {
		m.found = -1
	}
}

// hurry begins an urgent pass that is due. It returns true until that pass has ended.
func (m *merger) hurry(u usage) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, urgent := m.due(u)
	if urgent {
		m.wake.raise()
	}
	return !m.ended && (urgent || m.running && m.urgent)
}

// mergeTick is how often the merger looks whether a pass is due.
const mergeTick = 5 * time.Second

// loop runs passes when they are due or asked for, until stop is closed.
func (m *merger) loop(stop <-chan struct{}) {
	tick := time.NewTicker(mergeTick)
	defer tick.Stop()
	for {
		u := m.usage()
		m.mu.Lock()
		var ctx context.Context
		due, urgent := m.due(u)
		begin := due && !m.ended
		if begin {
			ctx, m.cancel = context.WithCancel(context.Background())
			m.asked, m.running, m.done, m.begun = false, true, 0, time.Now()
			m.found, m.urgent = m.stored(), urgent
			m.growth.begin(u, m.bytes.Load())
			m.current = MergeResult{Started: m.begun}
		}
		m.mu.Unlock()
		if begin {
			err := m.run(ctx)
			m.mu.Lock()
			m.cancel()
			m.running, m.cancel = false, nil
			m.current.Finished, m.current.Err = time.Now(), err
			m.planNext(err)
			m.last, m.current = m.current, MergeResult{}
			r := m.last
			m.cond.Broadcast()
			m.mu.Unlock()
			switch {
			case err != nil && !errors.Is(err, context.Canceled) && m.failure() == nil:
				m.news.Warn("merging of duplicates stopped", "err", err)
			case r.Blocks > 0:
				m.news.Info("duplicates merged", "looked", r.Looked, "found", r.Found, "blocks", r.Blocks, "bytes",
					r.Bytes)
			}
		}
		select {
		case <-m.wake:
		case <-tick.C:
		case <-stop:
			return
		}
	}
}

// run opens the catalogue for one pass.
func (m *merger) run(ctx context.Context) error {
	c, err := m.open()
	if err != nil {
		return err
	}
	err = m.pass(ctx, c)
	m.size.Store(c.Bytes())
	return errors.Join(err, c.Close())
}

// merged counts merged blocks.
func (m *merger) merged(n merged) {
	m.blocks.Add(n.blocks)
	m.bytes.Add(n.bytes)
	m.note(func(r *MergeResult) { r.Blocks += n.blocks; r.Bytes += n.bytes })
}

// note updates the result of the running pass.
func (m *merger) note(f func(*MergeResult)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f(&m.current)
}

// at sets how much of the pass is done.
func (m *merger) at(done float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.done = done
}
