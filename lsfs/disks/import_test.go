package disks

import (
	"errors"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
)

// TestImport: disks that do not belong together are named, not used.
func TestImport(t *testing.T) {
	m := machine{}
	m.add("disk0", 60)
	m.add("disk1", 28)
	m.format(t, "disk0", "disk1")
	old := m["disk1"].Clone()
	p := m.start(t, "disk1", "disk0")
	for range 3 {
		if err := p.Checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
	err := Format(t.Context(), FormatConfig{Pool: [16]byte{8}, Devices: []string{"disk0", "disk1"}, OpenDevice: m.open})
	if !errors.Is(err, ErrInUse) {
		t.Fatalf("format over a pool: %v", err)
	}
	refused := func(name, want string, change func(c *Search)) {
		t.Helper()
		c := m.search("disk0", "disk1")
		change(c)
		found, _, err := c.Import()
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %d disks are opened: %v, want %q", name, len(found), err, want)
		}
	}
	paths := func(p ...string) func(c *Search) { return func(c *Search) { c.Paths = p } }
	refused("missing", "missing", paths("disk0"))
	refused("key", "key of another cluster", func(c *Search) { c.Key[5]++ })
	refused("generation", "an older state of pool", func(c *Search) { c.Generation = 2 })
	other := machine{}
	other.add("disk0", 60)
	err = Format(t.Context(), FormatConfig{Pool: [16]byte{9}, Key: testKey, Devices: []string{"disk0"}, OpenDevice: other.open})
	if err != nil {
		t.Fatal(err)
	}
	m["foreign"] = other["disk0"]
	refused("foreign", "belongs to pool", paths("disk0", "foreign"))
	m["copy"] = m["disk0"].Clone()
	refused("twice", "same member", paths("disk0", "copy"))
	m["empty"] = devicetest.New(1, 16<<20)
	refused("empty", "it is blank", paths("disk0", "empty"))
	refused("only empty", "store rebuild --devices", paths("empty"))
	m["old"] = old
	refused("stale", "stale", paths("disk0", "old"))
	m["short"] = devicetest.New(1, m["disk1"].Size()-format.SegmentMin)
	head := make([]byte, format.SuperblockArea)
	m["disk1"].Peek(head, 0)
	m["short"].Overwrite(0, head)
	refused("short", "it was cut off", paths("disk0", "short"))
	stranger := m.search("disk0")
	stranger.Key[5]++
	if _, _, err := stranger.Remains(); err == nil || !strings.Contains(err.Error(), "key of another cluster") {
		t.Errorf("a salvage with another key: %v", err)
	}
	// A salvage takes whatever is there.
	found, sb, err := m.search("empty", "old", "foreign").Remains()
	if err != nil || len(found) != 1 || found[0].Path() != "old" || sb.Sequence != 1 {
		t.Errorf("%d disks remain: %v", len(found), err)
	}
	for _, off := range format.SuperblockOffsets[:3] {
		m["disk0"].FlipBit(off, 777)
	}
	refused("superblocks", "no two of four superblocks agree", func(*Search) {})
}

// TestForget: a pool does without a disk that was given up, and every read from that disk fails.
func TestForget(t *testing.T) {
	m := machine{}
	m.add("a", 30)
	m.add("b", 10)
	m.format(t, "a", "b")
	lost := m.start(t, "a", "b").disk("b").ID
	delete(m, "b")
	c, told := m.search("a", "b"), ""
	c.Forget, c.News.Event = []ID{lost}, func(_, text string) { told += text }
	found, _, err := c.Import()
	if err != nil || len(found) != 2 || !found[1].Lost() || found[1].ID != lost {
		t.Fatalf("%d disks: %v", len(found), err)
	}
	if !strings.Contains(told, "device b is not used: it cannot be opened") {
		t.Errorf("the reason is not told: %q", told)
	}
	if err := found[1].ReadAt(nil, 0); !errors.Is(err, ErrLost) {
		t.Errorf("a read from the lost disk: %v", err)
	}
	_ = found[0].Close()
}

// TestForgottenComesBack: a disk that is back before the start is used, also under another name.
func TestForgottenComesBack(t *testing.T) {
	m := machine{}
	m.add("a", 30)
	m.add("b", 10)
	m.format(t, "a", "b")
	back := m.start(t, "a", "b").disk("b").ID
	m["c"] = m["b"]
	delete(m, "b")
	c := m.search("a", "b")
	c.Forget, c.More = []ID{back}, func() []string { return []string{"c"} }
	found, _, err := c.Import()
	if err != nil || len(found) != 2 || found[1].Lost() {
		t.Fatalf("%d disks: %v", len(found), err)
	}
	for _, d := range found {
		_ = d.Close()
	}
}

// TestFormerPaths: a whole pool warns of a disk of another pool, but not of paths where replaced disks once were.
func TestFormerPaths(t *testing.T) {
	m := machine{}
	m.add("a", 30)
	m.add("wiped", 10)
	m.add("foreign", 30)
	m.format(t, "a")
	err := Format(t.Context(), FormatConfig{Pool: [16]byte{9}, Devices: []string{"foreign"}, OpenDevice: m.open})
	if err != nil {
		t.Fatal(err)
	}
	var told []string
	c := m.search("a", "wiped", "gone", "foreign")
	c.News.Event = func(_, text string) { told = append(told, text) }
	found, _, err := c.Import()
	if err != nil || len(told) != 1 || !strings.Contains(told[0], "foreign") {
		t.Fatalf("%q, %v", told, err)
	}
	_ = found[0].Close()
}
