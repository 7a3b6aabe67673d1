package sim

import (
	"encoding/binary"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// Options are the settings of a run beside its seed.
type Options struct {
	Seed    uint64
	Length  time.Duration // of the phase with faults, virtual
	Verbose io.Writer     // receives every event; nil: none
	Only    []string      // kinds of faults; nil: a random subset
	Plain   bool          // no volume begins as a snapshot: for older seeds
	Hard    bool          // many faults and busy hosts: to find a known bug soon
}

// Result is the result of a run.
type Result struct {
	Seed    uint64
	Hash    uint64        // of everything that happened
	Virtual time.Duration // simulated time
	Good    int           // acknowledged writes
	Reads   int
	Struck  int    // faults
	Faults  string // kinds that were on
	Err     string // the first violation, or ""
	Unequal bool   // a second run had another hash
}

// world is one run: a cluster, its hosts and their events.
type world struct {
	plan
	seed   uint64
	began  time.Time
	count  atomic.Int32 // of volumes; it rises when one is born
	timing replication.Timing
	key    dedup.Key

	faultRandom, netRandom, storeRandom, courtRandom, clientRandom, checkRandom, bookRandom, fullRandom *random

	texts   texts
	net     *network
	court   *court
	clients []*client
	shared  [][]byte
	lockOf  []lockState

	small    [birthsMax + 1]atomic.Bool // by volume: it has not grown yet
	turn     chan struct{}              // a volume has begun another epoch
	step     chan struct{}              // a store waits in a step of a resync, for the administrator
	leapt    [maxNodes + 1]atomic.Int64 // nanoseconds by which clocks have leapt
	violated func(err string)           // told of the first violation, or nil
	levels   chan vol.ID                // a copy that counts is being made equal (M3)
	floods   []*flood                   // hosts with many commands under way

	crowding crowding
	struck   int                        // faults; of strike
	amnesia  atomic.Bool                // a disk has lost its memory: copies are not checked
	replaced atomic.Uint32              // the node of that disk; 0: none
	restore  [birthsMax + 1]atomic.Bool // by volume: blocks of it are lost for good and have to be written again
	faulty   atomic.Int32               // open faults
	resyncs  atomic.Int32               // that were begun

	mu      sync.Mutex
	disks   [maxNodes + 1]*disk
	books   [maxNodes + 1]book
	procs   [maxNodes + 1]*process
	hostUp  [maxNodes + 1]bool
	hostCut [floodHost + floodHosts][maxNodes + 1]int
	hosts   *quiet
	links   map[uint64]uint64           // written by chain: by the sum of a block
	slow    [maxNodes + 1]time.Duration // delay of each write and flush of a node's disk
	drags   [maxNodes + 1]time.Duration // the same of reads
	touched [maxNodes + 1]time.Time     // until when a fault affects a node
	ids     uint64
	hash    uint64
	good    int
	reads   int
	err     string
	born    *born                              // or nil
	frozen  map[frozen]uint64                  // content of every snapshot
	named   map[operation]uint64               // the operation of every number (ORDERED)
	opened  map[operation]uint64               // content of the copies at the beginning of an epoch (M3)
	lossy   [maxNodes + 1]map[vol.ID]vol.Epoch // the epoch in which a node has lost acknowledged operations (W6)
	last    [maxNodes + 1][]replication.Record // the records that a node was told last

	dark func(n int) int // from a scenario: how many unflushed operations the power loss takes, instead of n

	stop      chan struct{} // closed at the end, or at the first failure
	healing   chan struct{} // closed when all faults heal
	open      sync.WaitGroup
	inspected chan struct{} // closed when the inspector has gone
	group     sync.WaitGroup
}

type lockState struct {
	sync.Mutex
	holder int
}

const (
	volumeBlocks = 1024 // four chunks
	lockBlock    = 3
	clientCount  = 3
	readerCount  = 2
)

// Run executes one seed. It must be called inside of a synctest bubble, or it takes its virtual
// time in real time.
func Run(opt Options) Result {
	w := newWorld(opt)
	w.play()
	w.mu.Lock()
	defer w.mu.Unlock()
	var on []string
	for _, k := range kinds {
		if w.enabled[k.name] {
			on = append(on, k.name)
		}
	}
	return Result{Seed: w.seed, Hash: w.hash, Virtual: time.Since(w.began), Good: w.good, Reads: w.reads,
		Struck: w.struck, Faults: strings.Join(on, " "), Err: w.err}
}

func newWorld(opt Options) *world {
	seed := opt.Seed
	w := &world{
		plan: draw(opt), seed: seed, began: time.Now(), timing: replication.DefaultTiming, hash: 14695981039346656037,
		faultRandom: newRandom(seed, 1), netRandom: newRandom(seed, 2), storeRandom: newRandom(seed, 3),
		courtRandom:  newRandom(seed, 4),
		clientRandom: newRandom(seed, 5), checkRandom: newRandom(seed, 6), bookRandom: newRandom(seed, 22),
		fullRandom: newRandom(seed, 24),
		stop:       make(chan struct{}), healing: make(chan struct{}), turn: make(chan struct{}, 1),
		step:   make(chan struct{}),
		levels: make(chan vol.ID, 1), named: map[operation]uint64{},
		opened: map[operation]uint64{}, frozen: map[frozen]uint64{}, links: map[uint64]uint64{},
		texts: texts{known: map[dedup.Fingerprint]*text{}}, hosts: newQuiet(),
	}
	binary.LittleEndian.PutUint64(w.key[:], seed)
	w.count.Store(int32(w.first))
	w.net = &network{w: w, delay: w.delay, rate: w.rate}
	w.court = newCourt(w)
	for i := range 6 {
		w.shared = append(w.shared, stamp(seed+uint64(i), i%2 == 0))
	}
	w.shared = append(w.shared, hole)
	w.lockOf = make([]lockState, birthsMax+1)
	return w
}

// prepare makes disks, records and hosts; launch starts the nodes; shut ends everything.
func (w *world) prepare() {
	for id := replication.NodeID(1); int(id) <= w.nodes; id++ {
		w.disks[id] = newDisk()
		w.lossy[id] = map[vol.ID]vol.Epoch{}
	}
	for v := vol.ID(1); int(v) <= w.volumes(); v++ {
		owner := replication.NodeID(1 + (int(v)-1)%w.nodes)
		away := replication.NodeID(0)
		if w.placing {
			away = owner%replication.NodeID(w.nodes) + 1
		}
		size := uint64(volumeBlocks)
		if w.growing {
			size = smallBlocks
			w.small[v].Store(true)
		}
		rec := &replication.Record{Volume: v, SizeBytes: size * blockBytes, Epoch: 1, Owner: owner,
			InSync: []replication.NodeID{owner}, Dedup: v == 1, Compress: true, MirroredRAM: w.ram[v],
			StrictReads: w.strict}
		for id := replication.NodeID(1); int(id) <= w.nodes; id++ {
			if id != away {
				rec.Replicas = append(rec.Replicas,
					replication.Replica{Node: id, ID: replication.ReplicaID{byte(id), byte(v), 1}})
			}
		}
		w.court.records[v] = rec
	}
	for i := range clientCount {
		w.clients = append(w.clients, newClient(w, i))
	}
	if w.busy {
		for i := range floodHosts {
			w.floods = append(w.floods, newFlood(w, i))
		}
	}
}

func (w *world) launch() {
	for id := replication.NodeID(1); int(id) <= w.nodes; id++ {
		w.start(id)
	}
	w.inspected = make(chan struct{})
	go w.inspect(w.inspected)
}

func (w *world) shut() {
	w.finish()
	for id := replication.NodeID(1); int(id) <= w.nodes; id++ {
		if p, _ := w.processAt(id); p != nil {
			p.unpause()
			p.kill(false)
		}
	}
	<-w.inspected
	w.open.Wait()
	w.group.Wait()
}

// play is the whole run.
func (w *world) play() {
	w.prepare()
	w.launch()
	if !w.waitHealthy(2*time.Minute) && !w.over() {
		w.fail("I20: a new cluster does not come in sync within two minutes")
	}
	for _, c := range w.clients {
		w.group.Go(c.run)
	}
	readers := readerCount
	if w.opt.Hard {
		readers *= 2
	}
	for i := range readers {
		w.group.Go(newClient(w, clientCount+1+i).watch)
	}
	if w.fences {
		w.group.Go(w.fence)
	}
	if w.snapshots {
		w.group.Go(w.keep)
	}
	if w.groups {
		w.group.Go(w.chain)
	}
	if w.placing {
		w.group.Go(w.arrange)
	}
	if w.strict {
		w.group.Go(w.leap)
	}
	if w.growing {
		w.group.Go(w.grow)
	}
	for _, f := range w.floods {
		w.group.Go(f.run)
		w.group.Go(f.look)
	}
	w.strike(time.Now().Add(w.opt.Length))
	w.pause(time.Until(w.began.Add(w.opt.Length)))

	// Everything heals; then everything works again.
	w.note("healing")
	close(w.healing)
	w.open.Wait()
	healed := time.Now()
	if !w.eventually(healed.Add(liveWithin), func() bool {
		return w.healthy() && w.served(healed) && w.recorded()
	}) && !w.over() {
		w.fail("I20: %s after the last fault was healed: %s", liveWithin, w.state(healed))
	}
	w.finish()
	w.pause(w.faultRandom.between(3*time.Second, 5*time.Second)) // running commands end, long writes too
	done := func() bool { return w.recorded() && w.quiet() }
	for end := time.Now().Add(liveWithin); w.failure() == "" && !done() && time.Now().Before(end); {
		w.pause(time.Second) // a replica that was struck meanwhile deletes its fallback only when it is in sync again
	}
	if w.failure() == "" {
		w.compare()
		w.unchanged()
	}
	w.shut()
}

// volumes is the number of volumes. Their ids are one and up.
func (w *world) volumes() int { return int(w.count.Load()) }

// liveWithin bounds the time to full health: grace and boot waits, one conversation of
// a host given up, and the copying.
const liveWithin = 60 * time.Second

// pause lets time pass, also when the run is over, but not after a failure.
func (w *world) pause(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end) && w.failure() == ""; {
		time.Sleep(min(100*time.Millisecond, time.Until(end)))
	}
}

func (w *world) eventually(until time.Time, ok func() bool) bool {
	for !ok() {
		if w.over() || time.Now().After(until) {
			return false
		}
		time.Sleep(50 * time.Millisecond)
	}
	return true
}

func (w *world) isHealing() bool {
	select {
	case <-w.healing:
		return true
	default:
		return false
	}
}

// reaches reports whether a host's network reaches a node.
func (w *world) reaches(c *client, id replication.NodeID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.hostUp[id] && w.hostCut[c.id][id] == 0
}

func (w *world) flushDelay(id replication.NodeID) time.Duration {
	w.mu.Lock()
	slow := w.slow[id]
	w.mu.Unlock()
	return w.storeRandom.between(w.flush/2, w.flush*2) + slow
}

func (w *world) readDelay(id replication.NodeID) time.Duration {
	w.mu.Lock()
	slow := w.slow[id]/4 + w.drags[id]
	w.mu.Unlock()
	return w.storeRandom.between(0, w.flush) + slow
}

func (w *world) nextID() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ids++
	return w.ids
}

// finish ends the hosts' work.
func (w *world) finish() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.over() {
		close(w.stop)
	}
}

func (w *world) over() bool {
	select {
	case <-w.stop:
		return true
	default:
		return false
	}
}
