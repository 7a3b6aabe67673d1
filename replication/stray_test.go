package replication

import (
	"bytes"
	"errors"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/tests/lab"
)

// forwardedBy has the owner read a write of a block that a process of a node has forwarded.
func (b *bench) forwardedBy(node NodeID, inc Incarnation, data []byte) (l *link.Link, answers func() int) {
	a := b.nodes[b.record().Owner]
	here, there := net.Pipe()
	b.t.Cleanup(func() { there.Close() })
	l = link.New(node, here, a.now, a.timing.Late)
	l.Incarnation = inc
	return l, b.forwardedOn(a, l, 0, data)
}

func (b *bench) forwardedOn(a *testNode, l *link.Link, off uint64, data []byte) (answers func() int) {
	body := wire.ForwardBody{Op: uint8(OpWrite), Off: off, Len: uint64(len(data)), Stamp: int64(a.now()),
		Sum: dedup.Sum(data)}
	h := wire.Header{Type: wire.Forward, Volume: 1, Epoch: uint64(b.record().Epoch)}
	if err := a.serveForward(l, h, wire.AppendForward(nil, &body), data); err != nil {
		b.t.Fatal(err)
	}
	a.Kick()
	return func() int {
		out := l.Begin()
		defer l.Queue(out)
		return len(out)
	}
}

// TestForwardedByThePreviousProcess (Z1, L5): a node starts anew so soon that nobody finds its
// port closed, and counts all the time. The owner reads a write that the last process had forwarded
// after its initiator has given it up.
func TestForwardedByThePreviousProcess(t *testing.T) {
	b := newBench(t)
	a, c := b.pair(4 << 20)
	data := pattern(1, 4096)
	a.write(t, 0, data)
	b.inSync(1, 2)
	for i, inc := range []Incarnation{c.cfg.Incarnation - 1, c.cfg.Incarnation} {
		_, answers := b.forwardedBy(2, inc, pattern(2, 4096))
		eventually(t, "it is answered", func() bool { return answers() > 0 })
		if got := a.read(t, 0, len(data)); bytes.Equal(got, data) != (i == 0) {
			t.Errorf("what process %d has forwarded, of which %d lives, has effect: %t", inc, c.cfg.Incarnation, i == 0)
		}
	}
}

// TestForwarderStandsStill (Z1): a node without a copy stands still after it has forwarded several
// writes of one block. Others wait for the block once, and not for each of them.
func TestForwarderStandsStill(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.timing = quick
	b.members = []NodeID{1, 2, 3}
	var still atomic.Bool
	end := make(chan struct{})
	b.wire = func(from, to NodeID, c net.Conn) net.Conn {
		if from == 1 && to == 3 {
			return newFrozen(c, &still, end)
		}
		return c
	}
	a, _ := b.pair(4 << 20)
	door := b.start(3)
	eventually(t, "there is a link", func() bool { return a.linkTo(3) != nil })
	defer close(end)
	still.Store(true)
	l, _ := b.forwardedBy(3, door.cfg.Incarnation, pattern(0, 4096))
	for i := range uint64(7) {
		b.forwardedOn(a, l, 0, pattern(i, 4096))
	}
	began := time.Now()
	a.write(t, 0, pattern(9, 4096))
	if took := time.Since(began); took > 6*b.timing.Fresh {
		t.Errorf("a write waited %s", took)
	}
	if got := a.read(t, 0, 4096); !bytes.Equal(got, pattern(9, 4096)) {
		t.Error("it was replaced")
	}
}

// doorTrip is the time from a question of the owner to the answer of a farDoor.
const doorTrip = 200 * time.Millisecond

// farDoor is a mirror of nodes 1 and 2 in virtual time, and node 3 without a copy.
type farDoor struct {
	*bench
	owner, door *testNode
	replica     *devicetest.Disk
	rate        atomic.Int64 // of the link to the replica
	questions   atomic.Int32
}

// withFarDoor runs a test, and then checks that no write stays counted or locked.
func withFarDoor(t *testing.T, test func(*testing.T, *farDoor)) {
	synctest.Test(t, func(t *testing.T) {
		b, line := &farDoor{bench: newBench(t)}, &lab.Line{}
		b.members = []NodeID{1, 2, 3}
		b.inVirtualTime()
		line.Set(0, doorTrip/2)
		b.rate.Store(math.MaxInt64)
		b.wire = func(from, to NodeID, c net.Conn) net.Conn {
			if from == 1 && to == 3 {
				return questioned{line.Put(c), &b.questions}
			}
			if from == 1 {
				return paced{c, &b.rate}
			}
			return c
		}
		disks, start, _ := b.onDisks(3)
		defer b.stopAll()
		b.owner, _ = b.pairBy(start, 16<<20)
		b.door, b.replica = start(3), disks[2]
		eventually(t, "the links", func() bool { return b.owner.linkTo(3) != nil && b.door.linkTo(1) != nil })
		b.door.read(t, 0, blockSize)
		v := b.owner.Volume(1)
		test(t, b)
		synctest.Wait()
		if long := b.owner.works.flood.bytes.Load(); long != 0 || !v.locks.clear(0, 16<<20/blockSize) {
			t.Errorf("%d bytes stay counted, or a range stays locked", long)
		}
	})
}

// questioned is a connection that counts the questions of lives.
type questioned struct {
	net.Conn
	count *atomic.Int32
}

func (c questioned) Write(p []byte) (int, error) {
	question := wire.AppendFrame(nil, wire.Header{Type: wire.Call, Flags: uint8(wire.StateSum)}, nil, nil)
	c.count.Add(int32(bytes.Count(p, question[:24]))) // up to its volume
	return c.Conn.Write(p)
}

// TestStraysShareQuestion (Z1): writes that get their ranges at one moment cause one question.
func TestStraysShareQuestion(t *testing.T) {
	withFarDoor(t, func(t *testing.T, b *farDoor) {
		const writes = 8
		v, all := b.owner.Volume(1), &hold{end: writes, exclusive: true}
		if err := v.lock(all, nil, nil); err != nil {
			t.Fatal(err)
		}
		data := pattern(1, writes*blockSize)
		var hosts sync.WaitGroup
		for i := range uint64(writes) {
			hosts.Go(func() { b.door.write(t, i*blockSize, data[i*blockSize:][:blockSize]) })
		}
		synctest.Wait()
		v.unlockRange(all)
		hosts.Wait()
		if n := b.questions.Load(); n != 1 {
			t.Errorf("%d questions", n)
		}
		if !bytes.Equal(b.owner.read(t, 0, len(data)), data) {
			t.Error("the volume has other content")
		}
	})
}

// TestStrayPartsTogether: no part of a long write waits for the commit of the one before.
func TestStrayPartsTogether(t *testing.T) {
	withFarDoor(t, func(t *testing.T, b *farDoor) {
		const parts = 3
		release := b.replica.Hold(devicetest.Write)
		var host sync.WaitGroup
		host.Go(func() { b.door.write(t, 0, pattern(1, parts*partBytes)) })
		time.Sleep(doorTrip * 3 / 2)
		if n := b.owner.Volume(1).Status().InFlight; n != parts {
			t.Errorf("%d parts are in flight", n)
		}
		release()
		host.Wait()
		b.equal()
	})
}

// TestAnswerIsForEarlierWrites (Z1): a node answers a question and ends. The owner reads another write of it while that
// answer is under way. Its initiator may have repeated that write already.
func TestAnswerIsForEarlierWrites(t *testing.T) {
	withFarDoor(t, func(t *testing.T, b *farDoor) {
		first, second := pattern(1, blockSize), pattern(2, blockSize)
		l, _ := b.forwardedBy(3, b.door.cfg.Incarnation, first)
		time.Sleep(doorTrip * 3 / 4)
		b.stop(3, b.door)
		b.forwardedOn(b.owner, l, blockSize, second)
		got := b.owner.read(t, 0, 2*blockSize)
		if !bytes.Equal(got[:blockSize], first) || !dedup.IsZero(got[blockSize:]) {
			t.Errorf("the first write has effect: %t, the second: %t", bytes.HasPrefix(got, first),
				bytes.HasSuffix(got, second))
		}
	})
}

// TestWhileSuspended (Z1, W1): a write gets no number if its link or its owner's reign ends before the answer comes.
func TestWhileSuspended(t *testing.T) {
	for name, meanwhile := range map[string]func(*farDoor, *link.Link){
		"the link ends": func(_ *farDoor, l *link.Link) { l.Fail(errors.New("cut")) },
		"the owner is deposed": func(b *farDoor, _ *link.Link) {
			b.amend(func(r *Record) { r.Owner, r.InSync = 2, []NodeID{2} })
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFarDoor(t, func(t *testing.T, b *farDoor) {
				before := b.owner.store.Stats().BlocksNew
				l, _ := b.forwardedBy(3, b.door.cfg.Incarnation, pattern(1, longBytes))
				time.Sleep(doorTrip / 2)
				meanwhile(b, l)
				time.Sleep(doorTrip)
				if b.owner.store.Stats().BlocksNew != before || !dedup.IsZero(b.door.read(t, 0, blockSize)) {
					t.Error("the write was stored")
				}
			})
		})
	}
}

// TestLongBesideSuspended (Z1, L7): long writes that wait for an answer hold up neither each other nor those of other
// nodes, even on a node that is flooded.
func TestLongBesideSuspended(t *testing.T) {
	withFarDoor(t, func(t *testing.T, b *farDoor) {
		b.owner.works.flood.bytes.Add(floodBytes)
		defer b.owner.works.flood.bytes.Add(-floodBytes)
		const parts = 32
		data := pattern(1, parts*partBytes)
		var hosts sync.WaitGroup
		began := time.Now()
		for i := range uint64(parts) {
			hosts.Go(func() { b.door.write(t, i*partBytes, data[i*partBytes:][:partBytes]) })
		}
		time.Sleep(doorTrip / 2)
		if b.owner.write(t, parts*partBytes, pattern(2, partBytes)); time.Since(began) > doorTrip*3/4 {
			t.Errorf("a write through the owner ended after %s", time.Since(began))
		}
		if hosts.Wait(); time.Since(began) > 3*doorTrip {
			t.Errorf("the writes through the door took %s", time.Since(began))
		}
		if !bytes.Equal(b.owner.read(t, 0, len(data)), data) {
			t.Error("the volume has other content")
		}
	})
}

// TestRepeatedBehindPostponed (Z1): a node answers and ends, and its long writes are still postponed. They do not
// replace what the initiator writes through another node.
func TestRepeatedBehindPostponed(t *testing.T) {
	withFarDoor(t, func(t *testing.T, b *farDoor) {
		b.owner.works.flood.bytes.Add(floodBytes)
		defer b.owner.works.flood.bytes.Add(-floodBytes)
		release := b.replica.Hold(devicetest.Write)
		const parts = floodBytes/floodShare/partBytes + 3 // two more than fill the share of the volume
		l, _ := b.forwardedBy(3, b.door.cfg.Incarnation, pattern(0, partBytes))
		for i := uint64(1); i < parts; i++ {
			b.forwardedOn(b.owner, l, i*partBytes, pattern(i, partBytes))
		}
		time.Sleep(doorTrip * 5 / 2)
		if n := b.owner.Volume(1).Status().InFlight; n != parts-2 {
			t.Errorf("%d of %d writes are in flight", n, parts)
		}
		b.stop(3, b.door)
		var hosts sync.WaitGroup
		newer := pattern(parts, blockSize)
		for i := range uint64(parts) {
			hosts.Go(func() { b.owner.write(t, i*partBytes, newer) })
		}
		synctest.Wait()
		release()
		hosts.Wait()
		for i := range uint64(parts) {
			got := b.owner.read(t, i*partBytes, 2*blockSize)
			if !bytes.HasPrefix(got, newer) || !bytes.HasSuffix(got, pattern(i, partBytes)[blockSize:2*blockSize]) {
				t.Errorf("write %d has replaced the newer one, or has no effect", i)
			}
		}
	})
}

// TestShortBesideStrays (L7): long writes do not fill a slow link all at once when their answer comes.
func TestShortBesideStrays(t *testing.T) {
	withFarDoor(t, func(t *testing.T, b *farDoor) {
		b.rate.Store(16 << 20)
		var hosts sync.WaitGroup
		for i := range uint64(48) {
			hosts.Go(func() { b.door.write(t, (i+1)*partBytes, pattern(i, partBytes)) })
		}
		for i := range uint64(10) {
			time.Sleep(doorTrip / 2)
			began := time.Now()
			if b.owner.write(t, 0, pattern(i, blockSize)); time.Since(began) > 200*time.Millisecond {
				t.Errorf("short write %d took %s", i, time.Since(began))
			}
		}
		hosts.Wait()
		b.equal()
	})
}
