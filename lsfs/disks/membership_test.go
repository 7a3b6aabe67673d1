package disks

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"uuid"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
)

// TestMembership adds, drains, keeps and removes disks.
func TestMembership(t *testing.T) {
	ctx := t.Context()
	m := machine{}
	m.add("a", 30)
	m.add("b", 10)
	m.format(t, "a")
	p := m.start(t, "a")
	p.room = 20
	first := p.disk("a").ID
	if _, err := p.members.Add(ctx, "a", NewDisk{}); !errors.Is(err, ErrDevice) {
		t.Errorf("added twice: %v", err)
	}
	if err := p.members.Drain(ctx, first); !errors.Is(err, errFull) || p.states()["a"] != OK {
		t.Errorf("the only disk is drained: %v", err)
	}
	added, err := p.members.Add(ctx, "b", NewDisk{Class: Capacity})
	if err != nil || added.State != OK || added.SizeBytes != 10*format.SegmentMin || p.usable != 40 || p.woken != 1 {
		t.Fatalf("%+v, %d segments in use: %v", added, p.usable, err)
	}
	if err := p.members.Remove(ctx, added.ID); !errors.Is(err, ErrDevice) || !strings.Contains(err.Error(), "drain it") {
		t.Errorf("removed while in use: %v", err)
	}

	// A disk with data is emptied first.
	b := p.disk("b")
	n := p.segs.Take(Capacity)
	if err := p.members.Drain(ctx, b.ID); err != nil || b.InUse() || p.usable != 30 || p.segs.Idle() != 9 {
		t.Fatalf("%v, %d segments are idle", err, p.segs.Idle())
	}
	if p.members.Emptied(b) || p.states()["b"] != Draining {
		t.Error("drained while a segment is in use")
	}
	if p.segs.TakeOf(Capacity) != format.NoSegment {
		t.Error("new data goes to a disk that is drained")
	}
	p.segs.Release(n)
	if !p.members.Emptied(b) || p.states()["b"] != Drained {
		t.Error("not drained")
	}
	if err := p.members.Keep(ctx, b.ID); err != nil || !b.InUse() || p.usable != 40 {
		t.Errorf("kept: %v, %d segments in use", err, p.usable)
	}

	// The first disk leaves; its numbers are not used again.
	if err := p.members.Drain(ctx, first); !errors.Is(err, errFull) {
		t.Errorf("%v", err)
	}
	p.room = 5
	if err := p.members.Drain(ctx, first); err != nil || !p.members.Emptied(p.disk("a")) {
		t.Fatal(err)
	}
	if err := p.members.Remove(ctx, first); err != nil {
		t.Fatal(err)
	}
	if got := p.states(); !maps.Equal(got, map[string]State{"b": OK}) || p.segs.At(0).State() != SegmentGone {
		t.Errorf("%v", got)
	}
	if _, err := p.members.Add(ctx, "a", NewDisk{}); err != nil || p.disk("a").First != 40 || p.disk("a").ID == first {
		t.Errorf("the wiped disk is not empty: %v", err)
	}
	want := []string{"device-drained", "device-drained", "device-removed"}
	if !slices.Equal(p.events, want) {
		t.Errorf("events %q", p.events)
	}
	told := []string{"2: a ok b joining", "3: b ok", "4: b ok a joining"}
	if !slices.Equal(p.persisted, told) {
		t.Errorf("persisted %q, want %q", p.persisted, told)
	}
	p.failure = errors.New("poisoned")
	if err := p.members.Drain(ctx, b.ID); !errors.Is(err, p.failure) {
		t.Errorf("a store that is stopped changes its disks: %v", err)
	}
	if err := p.members.Keep(ctx, ID(uuid.New())); err == nil {
		t.Error("an unknown disk is kept")
	}
}

// TestEmptiedIsShownWhenDurable: a disk is pulled as soon as the list allows it, and the power fails. The pool opens.
func TestEmptiedIsShownWhenDurable(t *testing.T) {
	for _, replace := range []bool{false, true} {
		m := machine{}
		m.add("a", 30)
		m.add("b", 10)
		m.add("c", 10)
		m.format(t, "a", "b")
		p := m.start(t, "a", "b")
		var err error
		if id := p.disk("b").ID; replace {
			_, err = p.members.Add(t.Context(), "c", NewDisk{Replaces: id})
		} else {
			err = p.members.Drain(t.Context(), id)
		}
		if err != nil {
			t.Fatal(err)
		}
		var pulled []machine
		look := func(devicetest.Op) {
			if state, listed := p.states()["b"]; !listed || state == Drained {
				pulled = append(pulled, m.crash(devicetest.CrashOptions{}))
			}
		}
		m["a"].Observe(look)
		p.members.Emptied(p.disk("b"))
		if look(devicetest.Op{}); len(pulled) == 0 {
			t.Fatalf("the drain has not ended: %v", p.states())
		}
		for _, after := range pulled {
			after.start(t, "a", "c")
		}
	}
}

// TestMembershipFails: a new disk that fails at any of its first operations leaves the pool as it was.
func TestMembershipFails(t *testing.T) {
	for nth := 1; ; nth++ {
		m := machine{}
		m.add("a", 30)
		m.add("b", 10)
		m.format(t, "a")
		p := m.start(t, "a")
		m["b"].FailNth(devicetest.Write, nth, nil)
		before := m["b"].Counts(devicetest.Write)
		_, err := p.members.Add(t.Context(), "b", NewDisk{})
		if err == nil {
			if m["b"].Counts(devicetest.Write)-before >= nth {
				t.Errorf("write %d failed, and the disk was added", nth)
			}
			break
		}
		if got := p.states(); !maps.Equal(got, map[string]State{"a": OK}) && got["b"] != OK {
			t.Errorf("write %d failed: %v", nth, got)
		}
		if p.segs.Free() != 30 {
			t.Errorf("write %d failed, and %d segments are free", nth, p.segs.Free())
		}
		if nth == 1000 {
			t.Fatal("it never ends")
		}
	}
}

// TestMembershipCrash cuts the power after each write and flush of a replacement. The pool opens each time, with the old
// disk as long as that may hold data.
func TestMembershipCrash(t *testing.T) {
	m := machine{}
	m.add("a", 30)
	m.add("b", 40)
	m.format(t, "a")
	p := m.start(t, "a")
	var mu sync.Mutex // disks are written side by side
	var after []machine
	for _, d := range m {
		d.Observe(func(o devicetest.Op) {
			if o.Kind == devicetest.Write || o.Kind == devicetest.Flush {
				mu.Lock()
				defer mu.Unlock()
				after = append(after, m.crash(devicetest.CrashOptions{Seed: uint64(len(after)), Keep: 0.5, Tear: true}))
			}
		})
	}
	if _, err := p.members.Add(t.Context(), "b", NewDisk{Replaces: p.disk("a").ID}); err != nil {
		t.Fatal(err)
	}
	replaced := len(after)
	if !p.members.Emptied(p.disk("a")) {
		t.Fatal("an empty disk is not removed")
	}
	for _, d := range m {
		d.Observe(nil)
	}
	if replaced < 10 || len(after)-replaced < 6 {
		t.Fatalf("%d crashes, %d before the removal", len(after), replaced)
	}
	seen := map[string]int{}
	for i, x := range after {
		disks, sb, err := x.search("a", "b").Import()
		if err != nil {
			t.Fatalf("crash %d of %d: %v", i, replaced, err)
		}
		list := ""
		for _, d := range disks {
			list += fmt.Sprintf("%s %s ", d.Path(), states[d.state])
			_ = d.Close()
		}
		if seen[list]++; i < replaced && disks[0].Path() != "a" {
			t.Errorf("crash %d: the old disk is gone before it is empty: %s at %d", i, list, sb.Sequence)
		}
	}
	for _, want := range []string{"a ok ", "a ok b ok ", "a leaving b ok ", "b ok "} {
		if seen[want] == 0 {
			t.Errorf("no crash left %q: %v", want, seen)
		}
	}
}

// TestEmptyDiskFails: a disk fails when it is drained, so nothing is lost. It is not used again, and it can be replaced.
// Neither stops the store: a checkpoint that fails would.
func TestEmptyDiskFails(t *testing.T) {
	ctx := t.Context()
	m := machine{}
	m.add("a", 30)
	m.add("b", 10)
	m.add("c", 10)
	m.format(t, "a", "b")
	p := m.start(t, "a", "b")
	b := p.disk("b")
	if err := p.members.Drain(ctx, b.ID); err != nil || !p.members.Emptied(b) {
		t.Fatalf("not drained: %v", err)
	}
	m["b"].Fail(unix.EIO)
	if err := p.members.Keep(ctx, b.ID); !errors.Is(err, ErrDevice) || b.InUse() || p.usable != 30 {
		t.Errorf("kept: %v, %d segments in use", err, p.usable)
	}
	if err := p.Checkpoint(); err != nil {
		t.Errorf("after an attempt to keep it: %v", err)
	}
	if _, err := p.members.Add(ctx, "c", NewDisk{Replaces: b.ID}); err != nil {
		t.Errorf("replaced: %v", err)
	}
	if err := p.Checkpoint(); err != nil {
		t.Errorf("after its replacement: %v", err)
	}
	if got := p.states(); !maps.Equal(got, map[string]State{"a": OK, "c": OK}) {
		t.Errorf("%v", got)
	}
}

// TestEmptyDiskFailsToFlush: the pool opens with a drained disk that takes superblocks and cannot flush them.
func TestEmptyDiskFailsToFlush(t *testing.T) {
	m := machine{}
	m.add("a", 30)
	m.add("b", 10)
	m.format(t, "a", "b")
	p := m.start(t, "a", "b")
	b := p.disk("b")
	if err := p.members.Drain(t.Context(), b.ID); err != nil || !p.members.Emptied(b) {
		t.Fatalf("not drained: %v", err)
	}
	for nth := 1; nth <= 2; nth++ {
		m["b"].FailNth(devicetest.Flush, nth, nil)
	}
	if err := p.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	p = m.start(t, "a", "b")
	if got := p.states(); !maps.Equal(got, map[string]State{"a": OK, "b": Drained}) {
		t.Errorf("%v", got)
	}
	if err := p.segs.Flush(); err != nil {
		t.Error(err)
	}
}
