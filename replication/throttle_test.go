package replication

import (
	"math"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/replication/link"
)

// drive lets a resync send as fast as the throttle allows for a while, while commands take the time that latency
// returns for the rate, and returns the bytes a second of the last second.
func drive(t *throttle, at *Instant, d time.Duration, link float64, latency func(rate float64) time.Duration) float64 {
	const piece = 256 << 10
	last, sent := 0.0, 0.0
	for end, next := at.After(d), at.After(time.Second); *at < end; *at += Instant(time.Millisecond) {
		for n := 0.0; n < link/1000 && t.delay(*at) == 0; n += piece {
			t.charge(piece)
			sent += piece
		}
		if *at%Instant(100*time.Millisecond) == 0 && latency != nil {
			t.mu.Lock()
			t.write.observe(*at, latency(last), copying)
			t.mu.Unlock()
		}
		t.judge(*at, t.bearable.Load() > 0)
		if *at >= next {
			last, sent, next = sent, 0, next.After(time.Second)
		}
	}
	return last
}

func TestThrottle(t *testing.T) {
	const link = float64(1 << 30)
	at := 100 * second
	th := &throttle{}
	if got := drive(th, &at, 5*time.Second, link, nil); got < 0.95*link {
		t.Errorf("Y6: without initiators %.0f MiB/s of %.0f are used", got/(1<<20), link/(1<<20))
	}
	th.ceiling.Store(100 << 20)
	if got := drive(th, &at, 5*time.Second, link, nil); got < 95<<20 || 105<<20 < got {
		t.Errorf("a ceiling of 100 MiB/s: %.0f MiB/s", got/(1<<20))
	}
	th.ceiling.Store(0)
	// The throttle learns the usual latency.
	th.mu.Lock()
	for range 100 {
		at += second / 10
		th.write.observe(at, 2*time.Millisecond, ordinary)
	}
	th.mu.Unlock()
	// A device on which every 50 MiB/s of resync make a write 1 ms slower.
	shared := func(rate float64) time.Duration {
		return 2*time.Millisecond + time.Duration(rate/(50<<20)*1e6)
	}
	got := drive(th, &at, 120*time.Second, link, shared)
	if took := shared(got); 2*2*time.Millisecond < took || got < 20<<20 {
		t.Errorf("Y6: at the end %.0f MiB/s, a write takes %s", got/(1<<20), took)
	}
	// Nothing helps: the floor.
	if got := drive(th, &at, 60*time.Second, link, func(float64) time.Duration {
		return time.Second
	}); got < 0.9*ResyncFloor || 1.5*ResyncFloor < got {
		t.Errorf("Y6: the floor is %.1f MiB/s", got/(1<<20))
	}
	if got := drive(th, &at, 5*time.Second, link, nil); got < 0.9*link {
		t.Errorf("Y6: when the initiators have gone, %.0f MiB/s", got/(1<<20))
	}
	// With one good copy writes may take as long as hosts bear.
	mean := func() float64 { // of two minutes, after two others
		sum := 0.0
		for i := range 240 {
			if got := drive(th, &at, time.Second, link, shared); i >= 120 {
				sum += got / 120
			}
		}
		return sum
	}
	before := mean()
	th.bearable.Store(int64(10 * time.Millisecond))
	if got := mean(); got < 2*before || 20*time.Millisecond < shared(got) {
		t.Errorf("Y6: with one good copy %.0f MiB/s instead of %.0f", got/(1<<20), before/(1<<20))
	}
}

// A moment in which hosts wait does not slow a resync down for long, and not at all if the resync was not its cause.
func TestThrottleRecovers(t *testing.T) {
	const link = float64(200 << 20)
	takes := func(d time.Duration) func(float64) time.Duration { return func(float64) time.Duration { return d } }
	at := 100 * second
	th := &throttle{}
	th.bearable.Store(int64(BearableLatency))
	drive(th, &at, time.Second, 0, takes(time.Second/10))
	if th.rate != 0 {
		t.Errorf("a resync that has sent nothing is limited to %.0f MiB/s", th.rate/(1<<20))
	}
	drive(th, &at, 5*time.Second, link, takes(time.Second/10))
	if th.rate != ResyncFloor {
		t.Fatalf("Y6: the limit is %.0f MiB/s while hosts wait", th.rate/(1<<20))
	}
	if got := drive(th, &at, 5*time.Second, link, takes(3*time.Millisecond)); got < 0.9*link {
		t.Errorf("%.0f MiB/s, seconds after hosts have stopped waiting", got/(1<<20))
	}
}

// Hosts with long queues wait twice as long as soon as a returning replica takes the stream. That is not the fault of
// the resync, which must not fall to the floor for it (Y6).
func TestThrottleExpectsMirror(t *testing.T) {
	const link, alone = float64(100 << 20), 40 * time.Millisecond
	for _, c := range []struct {
		name             string
		mirrored, beside time.Duration // latency before the absence, and beside the resync
		limited          bool
	}{
		{"as before the absence", 2 * alone, 3 * alone, false},
		{"much longer", 2 * alone, 4 * alone, true},
		{"the mirror costs nothing", alone, 2 * alone, true},
		{"a new owner", 0, 3 * alone, false},
		{"the load has fallen", 10 * alone, 4 * alone, true},
		{"the load has risen", alone / 10, 3 * alone / 2, false},
	} {
		at := 100 * second
		th := &throttle{}
		th.bearable.Store(int64(BearableLatency))
		if c.mirrored > 0 {
			th.write.observe(at, c.mirrored, ordinary)
		}
		for range 1000 {
			at += second / 10
			th.write.observe(at, alone, oneCopy)
		}
		th.rest(at)
		drive(th, &at, 10*time.Second, link, func(float64) time.Duration { return c.beside })
		if limited := th.rate > 0; limited != c.limited {
			t.Errorf("%s: the limit is %.0f MiB/s", c.name, th.rate/(1<<20))
		}
	}
}

// TestThrottleBesideStream (Y6): with one good copy a resync may send as much as hosts write, however long they wait.
func TestThrottleBesideStream(t *testing.T) {
	const stream = 60 << 20
	for name, c := range map[string]struct {
		lone     bool
		bearable time.Duration
		want     float64
	}{
		"one copy":                     {true, BearableLatency, stream},
		"two copies":                   {false, BearableLatency, ResyncFloor},
		"the administrator wants less": {true, BearableLatency / 2, ResyncFloor},
	} {
		at := 100 * second
		th := &throttle{judged: at, rate: 2 * stream}
		th.bearable.Store(int64(c.bearable))
		for range 20 {
			at += judgeEvery
			th.written.Add(stream * int64(judgeEvery) / int64(second))
			th.write.observe(at, time.Second, copying)
			th.judge(at, c.lone)
		}
		if th.rate != c.want {
			t.Errorf("%s: the limit is %.0f MiB/s", name, th.rate/(1<<20))
		}
	}
}

// TestThrottleBesideOtherVolumes (Y6): writes to all volumes count for that, not only those to the one being copied.
func TestThrottleBesideOtherVolumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const written = 3 * ResyncFloor
		b := newBench(t)
		b.inVirtualTime()
		_, start, _ := b.onDisks(2)
		a, _ := b.pairBy(start, chunkBytes)
		defer b.stopAll()
		a.SetResyncLatency(BearableLatency)
		elsewhere := &turn{copies: 1}
		a.resyncs.add(elsewhere)
		if err := a.resyncs.enter(t.Context(), elsewhere); err != nil {
			t.Fatal(err)
		}
		a.throttle.mu.Lock()
		a.throttle.rate = ResyncFloor
		a.throttle.mu.Unlock()
		for i := range uint64(written / chunkBytes) {
			a.write(t, 0, pattern(i, chunkBytes))
			a.sampled(&a.throttle.read, a.now()-second, copying)
			time.Sleep(time.Second * chunkBytes / written)
		}
		if limit := a.Resyncs().LimitBytes; limit < 2*ResyncFloor {
			t.Errorf("the limit is %d MiB/s", limit>>20)
		}
	})
}

// The first limit follows the rate of the last second, not that of a gap between two bursts.
func TestThrottleBursts(t *testing.T) {
	at := 100 * second
	th := &throttle{judged: at}
	th.write.observe(at, time.Millisecond, ordinary)
	for i, mib := range []int{10, 10, 10, 10, 10, 3} {
		at += judgeEvery
		th.charge(mib << 20)
		th.write.observe(at, time.Millisecond+time.Duration(i/5)*time.Second, copying)
		th.judge(at, false)
	}
	if th.rate < 2*ResyncFloor || 40<<20 < th.rate {
		t.Errorf("the limit is %.0f MiB/s after 50, and 15 for a moment", th.rate/(1<<20))
	}
}

// The limit of a resync ends with it, however busy hosts are.
func TestLimitEndsWithResync(t *testing.T) {
	var n Node
	n.fetches.init(&n)
	at := 100 * second
	slow := func(float64) time.Duration { return time.Second / 10 }
	n.resyncs.active.Store(1)
	drive(&n.throttle, &at, 5*time.Second, 200<<20, slow)
	if n.adjustResyncs(at); n.Resyncs().LimitBytes != ResyncFloor {
		t.Fatalf("Y6: the limit is %d MiB/s while hosts wait", n.Resyncs().LimitBytes>>20)
	}
	n.resyncs.leave()
	if n.adjustResyncs(at); n.Resyncs().LimitBytes != 0 {
		t.Errorf("the next resync begins with a limit of %d MiB/s", n.Resyncs().LimitBytes>>20)
	}
}

// A running node adjusts the limit by itself.
func TestTickAdjustsResyncs(t *testing.T) {
	t.Parallel()
	n := newBench(t).startOn(1, t.TempDir()+"/1", true)
	n.throttle.mu.Lock()
	n.throttle.rate = ResyncFloor
	n.throttle.mu.Unlock()
	eventually(t, "the limit is lifted", func() bool { return n.Resyncs().LimitBytes == 0 })
}

// A chunk waits for its place while a resync is gentle, and goes when that time is over.
func TestGateIsGentle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const gentle = 300 * time.Millisecond
		began := time.Now()
		n := &Node{cfg: Config{Clock: func() Instant { return second + Instant(time.Since(began)) }}}
		n.SetResyncLatency(BearableLatency)
		n.throttle.write.observe(second, time.Millisecond, ordinary)
		n.throttle.write.observe(second, 10*time.Millisecond, copying)
		s := newResync(&Volume{node: n}, 2, nil, 1)
		s.ctx = t.Context()
		s.follow(schedule{second, second + Instant(gentle)})
		for chunk := range parallelChunks {
			if _, err := s.lane.enter(s.ctx, 0); err != nil {
				t.Fatal(err)
			}
			if waited := time.Since(began); (gentle <= waited) != (gentleChunks <= chunk) || 2*gentle < waited {
				t.Errorf("Y6: chunk %d goes after %v", chunk, waited)
			}
		}
	})
}

// TestPlaces (Y6): a resync is gentle while hosts feel it, but only while it keeps its schedule.
func TestPlaces(t *testing.T) {
	const left, back = 100 * second, 105 * second
	m := missed{room: new(atomic.Int64)}
	record := &Record{InSync: []NodeID{1}, Replicas: []Replica{{Node: 1}, {Node: 2}}}
	m.follow(left, record, 1, 0, 1, func(NodeID, *absence) {})
	for _, c := range []struct {
		name        string
		away        *absence
		at          Instant
		done        int64         // of 100
		read, write time.Duration // latency now; it is usually 1 ms
		want        int32
	}{
		{"no host", m.away[2], back, 0, 0, 0, quietChunks},
		{"hosts do not feel it", m.away[2], back, 0, time.Millisecond, time.Millisecond, parallelChunks},
		{"reads feel it", m.away[2], back, 0, 3 * time.Millisecond, time.Millisecond, gentleChunks},
		{"a slow beginning", m.away[2], back + second, 0, 0, 3 * time.Millisecond, gentleChunks},
		{"on time", m.away[2], back + 5*second, 51, 0, 3 * time.Millisecond, gentleChunks},
		{"behind", m.away[2], back + 5*second, 49, 0, 3 * time.Millisecond, sentChunks},
		{"too late", m.away[2], back + 9*second, 100, 0, 3 * time.Millisecond, sentChunks},
		{"no list", nil, back, 0, 0, 3 * time.Millisecond, parallelChunks},
	} {
		n := &Node{cfg: Config{Clock: func() Instant { return back }}}
		n.SetResyncLatency(BearableLatency)
		for f, took := range map[*foreground]time.Duration{&n.throttle.read: c.read, &n.throttle.write: c.write} {
			if f.usual = float64(time.Millisecond); took > 0 {
				f.observe(c.at, took, copying)
			}
		}
		s := newResync(&Volume{node: n}, 2, &link.Link{}, 1)
		s.queued, s.sum = back, &n.resyncs.forecast.running
		s.sum.expect(1000) // earlier resyncs do not count
		s.sum.advance(1000)
		n.resyncs.add(&s.turn)
		s.begins(0, difference{}, c.away, nil)
		s.expect(100)
		s.advance(c.done)
		if got := s.places(c.at).lane; got != c.want {
			t.Errorf("%s: %d chunks at a time, want %d", c.name, got, c.want)
		}
		if n.SetResyncLatency(2 * BearableLatency); s.places(c.at).lane == gentleChunks {
			t.Errorf("%s: gentle although the administrator lets hosts wait longer", c.name)
		}
	}
}

// TestPlacesRest (Y6): a gentle resync rests half of the time while writes take twice as long as with two copies.
func TestPlacesRest(t *testing.T) {
	const looks = 20
	for took, want := range map[time.Duration]int32{3 * time.Millisecond: looks, 4 * time.Millisecond: looks / 2} {
		n := &Node{}
		n.throttle.write = foreground{usual: float64(time.Millisecond), mirrored: float64(2 * time.Millisecond)}
		n.throttle.write.observe(second, took, copying)
		s := newResync(&Volume{node: n}, 2, nil, 1)
		s.follow(schedule{second, 10 * second})
		var got int32
		for i := range Instant(looks) {
			got += s.places(second + i*gentleRest).lane
		}
		if got != want {
			t.Errorf("writes take %v: a chunk may begin at %d of %d looks", took, got, looks)
		}
	}
}

// TestPlacesOfDozens (Y6): dozens of resyncs take no more places than two would, and gentle ones share theirs.
func TestPlacesOfDozens(t *testing.T) {
	for _, c := range []struct {
		name  string
		write time.Duration // latency now; it is usually 1 ms
		plan  schedule
		want  int
	}{
		{"no host", 0, schedule{}, resyncsAtOnce * quietChunks},
		{"beside hosts", time.Millisecond, schedule{}, resyncsAtOnce * parallelChunks},
		{"late", time.Millisecond, schedule{1, 2}, resyncsAtOnce * sentChunks},
		{"gentle", 2 * time.Millisecond, schedule{second, 10 * second}, gentleChunks},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := &Node{cfg: Config{Clock: func() Instant { return second }}}
			if n.throttle.write.usual = float64(time.Millisecond); c.write > 0 {
				n.throttle.write.observe(second, c.write, copying)
			}
			passed := make(chan passage, shortAtOnce*quietChunks)
			for range shortAtOnce {
				s := newResync(&Volume{node: n}, 2, nil, 1)
				if c.plan != (schedule{}) {
					s.follow(c.plan)
				}
				arrive(t.Context(), s.lane, 2, passed)
			}
			if len(passed) != c.want {
				t.Errorf("%s: %d chunks are under way, want %d", c.name, len(passed), c.want)
			}
		})
	}
}

// TestPlacesBesideQueues (Y6): the longer writes usually wait, the more chunks wait with them.
func TestPlacesBesideQueues(t *testing.T) {
	for usual, want := range map[time.Duration]int32{
		time.Millisecond: parallelChunks, 10 * chunkWait: 10, time.Minute: sentChunks,
	} {
		n := &Node{}
		n.throttle.write.observe(second, usual, oneCopy)
		if got := newResync(&Volume{node: n}, 2, &link.Link{}, 1).places(second).lane; got != want {
			t.Errorf("writes take %v: %d chunks at a time, want %d", usual, got, want)
		}
	}
}

// TestStep (Y6): beside writes, a step of a resync takes about as long as these usually do.
func TestStep(t *testing.T) {
	for _, c := range []struct {
		name            string
		usual, bearable time.Duration
		at              Instant
		want            uint32
	}{
		{"quick writes", 100 * time.Microsecond, BearableLatency, second, 16},
		{"writes of 10 ms", 10 * time.Millisecond, BearableLatency, second, 32},
		{"slow writes", time.Second, BearableLatency, second, 64},
		{"the writes have ended", time.Millisecond, BearableLatency, second + foreQuiet, 64},
		{"the second copy comes first", time.Millisecond, 2 * BearableLatency, second, 64},
	} {
		var th throttle
		th.bearable.Store(int64(c.bearable))
		th.write.observe(second, c.usual, oneCopy)
		if got := th.step(c.at, 64); got != c.want {
			t.Errorf("%s: %d chunks, want %d", c.name, got, c.want)
		}
	}
}

// The latency that an export causes does not become the usual one: the export would never give way again.
func TestThrottleExport(t *testing.T) {
	at := second
	n := &Node{cfg: Config{Clock: func() Instant { return at }}}
	for export := range 2 {
		for range 1000 {
			if at += second / 100; export == 1 {
				n.throttle.exporting(at)
			}
			n.sampled(&n.throttle.write, at.After(-time.Duration(1+50*export)*time.Millisecond), ordinary)
		}
	}
	if n.throttle.write.judge(at, 0) != strainTooMuch {
		t.Errorf("usual are %.1f ms", n.throttle.write.usual/1e6)
	}
}

// TestManyVolumesSampled (Y6): the latency follows a change equally fast, however many volumes are measured.
func TestManyVolumesSampled(t *testing.T) {
	after := func(volumes int) (f foreground) {
		at := second
		for tick := range 12 {
			took := time.Millisecond
			if at += second / 10; tick >= 10 {
				took *= 10
			}
			for i := range volumes {
				f.observe(at+Instant(i), took, ordinary)
			}
		}
		return f
	}
	one, many := after(1), after(200)
	if math.Abs(many.now/one.now-1) > 0.15 || math.Abs(many.usual/one.usual-1) > 0.15 {
		t.Errorf("many volumes: %+v; one: %+v", many, one)
	}
}

// Initiators are at work from a command on until they have been quiet for a second.
func TestThrottleWorking(t *testing.T) {
	var th throttle
	at := Instant(time.Hour)
	if th.working(at) {
		t.Error("nobody has come yet")
	}
	for _, f := range []*foreground{&th.read, &th.write} {
		at += Instant(time.Minute)
		f.observe(at, time.Millisecond, copying)
		if !th.working(at+foreQuiet-1) || th.working(at+foreQuiet) {
			t.Error("quiet at the wrong time")
		}
	}
}

// TestResyncMovesWhatChanged (G10): after an absence of one node, and after both were
// gone, a resync sends little more than what changed.
func TestResyncMovesWhatChanged(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	dir := t.TempDir()
	a, c := b.startOn(1, dir+"/1", true), b.startOn(2, dir+"/2", true)
	b.create(64<<20, 1)
	b.inSync(1, 2)
	fill := func(n *testNode, off, size uint64) {
		t.Helper()
		data := make([]byte, 64<<10)
		for end := off + size; off < end; off += uint64(len(data)) {
			for i := range data {
				data[i] = byte(rand.Uint32())
			}
			n.write(t, off, data)
		}
	}
	fill(a, 0, 32<<20)
	b.stop(2, c)
	b.inSync(1)
	const changed = 4 << 20
	fill(a, 3<<20, changed/2)
	fill(a, 40<<20, changed/2)
	c = b.startOn(2, dir+"/2", false)
	b.inSync(1, 2)
	sent := a.Resyncs().SentBytes
	t.Logf("away: %d of %d KiB", sent>>10, changed>>10)
	if sent < changed || changed+changed/10 < sent {
		t.Errorf("after an absence %d KiB were sent, %d changed", sent>>10, changed>>10)
	}
	// One dies, then the other; both come back.
	b.stop(2, c)
	b.inSync(1)
	fill(a, 50<<20, changed)
	b.stop(1, a)
	b.startOn(2, dir+"/2", false)
	a = b.startOn(1, dir+"/1", false)
	b.inSync(1, 2)
	sent = a.Resyncs().SentBytes
	t.Logf("both away: %d of %d KiB", sent>>10, changed>>10)
	if sent < changed || changed+changed/10 < sent {
		t.Errorf("after both were gone %d KiB were sent, %d changed", sent>>10, changed>>10)
	}
}
