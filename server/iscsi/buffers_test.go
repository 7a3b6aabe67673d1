package iscsi

import (
	"fmt"
	"testing"
	"time"

	"github.com/twinsan/twinsan/server/iscsi/pdu"
)

// TestShareOfOthers: an initiator that has used up its own share and waits keeps no other from free
// memory.
func TestShareOfOthers(t *testing.T) {
	p := newBufferPool(32<<20, 8<<20)
	var greedy, other account
	full, ok := p.try(&greedy, 8<<20)
	if !ok {
		t.Fatal("nothing to lend")
	}
	var w, second waiter
	if _, ok := p.wait(&w, nil, &greedy, 1<<20); ok {
		t.Fatal("more than a share")
	}
	l, ok := p.try(&other, 1<<20)
	if !ok {
		t.Error("refused, though there is memory and nobody waits for it")
	}
	l.release()
	if _, ok := p.try(&greedy, 4<<10); ok {
		t.Error("past the share")
	}
	// When memory is short, the longest waiter gets it.
	rest := make([]lease, 0, 2)
	for range 2 {
		l, ok := p.try(new(account), 8<<20)
		if !ok {
			t.Fatal("refused")
		}
		rest = append(rest, l)
	}
	if _, ok := p.wait(&second, nil, &other, 8<<20); ok {
		t.Fatal("more than there is")
	}
	rest[0].release()
	if _, ok := p.try(new(account), 4<<10); ok {
		t.Error("jumped the line")
	}
	if got, ok := p.serve(); !ok || got != &second {
		t.Fatal("not served")
	}
	second.got.release()
	rest[1].release()
	full.release()
	if got, ok := p.serve(); !ok || got != &w {
		t.Fatal("not served")
	}
	w.got.release()
	if n := p.inUse(); n != 0 {
		t.Errorf("%d bytes not returned", n)
	}
}

// TestStandingStill: initiators that ask for much data and then neither take answers nor send data
// keep only their own share, and nobody waits behind them.
func TestStandingStill(t *testing.T) {
	const sessions, asked = 4, 20
	b := newBench(t, func(c *Config) {
		c.Limits.Buffers, c.Limits.WriteTime = 64<<20, time.Hour
		c.Device.(*memoryDevice).cached = false
	})
	b.device.gate(true) // else a target that reads quickly stops taking commands
	for i := range sessions {
		c := dial(t, b).login(fmt.Sprintf("InitiatorName=iqn.2026-01.org.example:still%d", i), "ImmediateData=No",
			"InitialR2T=Yes")
		for range asked {
			if i%2 == 0 {
				c.command(pdu.SCSICommand{Final: true, Read: true, Expected: 1 << 20, CDB: read10(0, 2048)}, nil)
			} else {
				c.command(pdu.SCSICommand{Final: true, Write: true, Expected: 1 << 20, CDB: write10(0, 2048)}, nil)
			}
		}
	}
	eventually(t, "the commands have come", func() bool { return b.Stats().Commands == sessions*asked })
	b.device.gate(false)
	other := dial(t, b).login("ImmediateData=No", "InitialR2T=Yes")
	for i := range 100 {
		if data, r := other.read(i, 8, 4096); r.Status != statusGood || len(data) != 4096 {
			t.Fatalf("read %d: %d bytes, %+v", i, len(data), r)
		}
	}
	if data, r := other.read(0, 2048, 1<<20); r.Status != statusGood || len(data) != 1<<20 {
		t.Errorf("a long read: %d bytes, %+v", len(data), r)
	}
	if n := len(b.Sessions()); n != sessions+1 {
		t.Errorf("%d sessions are left of %d", n, sessions+1)
	}
}

// TestLineStops: a long transfer that finds no room stops the line for a moment, so that short ones
// do not starve it, but not for as long as others stand still.
func TestLineStops(t *testing.T) {
	p := newBufferPool(32<<20, 8<<20)
	var long, short account
	held := make([]lease, 3)
	for i := range held {
		l, ok := p.try(new(account), 8<<20)
		if !ok {
			t.Fatal("nothing to lend")
		}
		held[i] = l
	}
	var w waiter
	if _, ok := p.wait(&w, nil, &long, 8<<20); ok {
		t.Fatal("more than there is")
	}
	if _, ok := p.try(&short, 4<<10); ok {
		t.Error("jumped the line")
	}
	w.since = w.since.Add(-lineMax)
	l, ok := p.try(&short, 4<<10)
	if !ok {
		t.Error("waits behind one that stands still")
	}
	l.release()
	held[0].release()
	if got, ok := p.serve(); !ok || got != &w {
		t.Fatal("the long one is not served when there is room")
	}
	w.got.release()
	held[1].release()
	held[2].release()
}
