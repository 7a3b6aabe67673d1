package doctor

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/server/config"
)

// planned is a machine before init, with files of its own for /proc and the disks.
func planned(t *testing.T) *Machine {
	t.Helper()
	m := &Machine{Config: config.Default(), Root: t.TempDir()}
	m.Config.DataDir = filepath.Join(m.Root, "var/lib/twinsan") // does not exist yet
	m.Config.Store.MergeMinutes = 0
	write(t, filepath.Join(m.Root, "proc/meminfo"), "MemTotal:       16777216 kB\nMemAvailable:    8388608 kB\n")
	return m
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// expect compares verdict and text of the findings of a check, in their order: "verdict: part of the text".
func expect(t *testing.T, what string, got []Finding, want ...string) {
	t.Helper()
	if len(got) != len(want) {
		t.Errorf("%s: %+v, want %q", what, got, want)
		return
	}
	for i, w := range want {
		verdict, text, _ := strings.Cut(w, ": ")
		all := got[i].Subject + ": " + got[i].Found
		if string(got[i].Verdict) != verdict || !strings.Contains(all, text) {
			t.Errorf("%s: %s: %s, want %s", what, got[i].Verdict, all, w)
		}
		if got[i].Verdict == Wrong && got[i].Remedy == "" {
			t.Errorf("%s: a problem without a remedy: %s", what, all)
		}
	}
}

func TestMemory(t *testing.T) {
	m := planned(t)
	expect(t, "defaults", m.memory(t.Context()), "ok: 16 GiB, of which the node takes 2 GiB")
	m.Config.Store.Cache = 9 << 30
	expect(t, "large cache", m.memory(t.Context()), "problem: takes 10 GiB for cache and metadata, and 8 GiB of 16 GiB")
	m.Running = true
	expect(t, "large cache in use", m.memory(t.Context()), "ok: 10 GiB")
	m.Running, m.Config.Store.Cache = false, 1<<30
	m.Config.Store.Devices, m.Config.Store.DeviceSize = []string{filepath.Join(m.Root, "d")}, 4<<40
	expect(t, "large disk", m.memory(t.Context()), "advice: enough for 1 TiB of unique data, and the disks have 4 TiB")
	m.Root = filepath.Join(m.Root, "nowhere")
	expect(t, "unknown", m.memory(t.Context()), "unknown: no such file")
}

func TestDisks(t *testing.T) {
	m := planned(t)
	blank, ext4 := filepath.Join(m.Root, "blank"), filepath.Join(m.Root, "ext4")
	missing := filepath.Join(m.Root, "none")
	write(t, blank, strings.Repeat("\x00", 1<<20))
	write(t, ext4, strings.Repeat("\x00", 1080)+"\x53\xef"+strings.Repeat("\x00", 1<<20-1082))
	m.Config.Store.Devices = []string{blank, ext4, missing}
	expect(t, "disks", m.disks(t.Context()), "ok: free, 1 MiB", "problem: holds data", "problem: there is no such device")
	m.Config.Store.DeviceSize = 64 << 20
	expect(t, "files are made", m.disks(t.Context())[2:], "ok: a file that is made")
	m.Witness = true
	expect(t, "witness", m.disks(t.Context()), "ok: a witness needs none")
	if _, err := os.Stat(missing); err == nil {
		t.Error("the check has made a file")
	}
}

func TestWear(t *testing.T) {
	for text, want := range map[string]string{
		`{"smart_status":{"passed":true},"nvme_smart_health_information_log":{"percentage_used":3}}`: "ok: 3 %",
		`{"smart_status":{"passed":true},"endurance_used":{"current_percent":95}}`:                   "advice: 95 %",
		`{"smart_status":{"passed":true}}`:                                                           "ok: healthy",
		`{"smart_status":{"passed":false}}`:                                                          "problem: failing",
		`{"smartctl":{"messages":[{"string":"Permission denied"}]}}`:                                 "unknown: Permission denied",
		``: "unknown: it has no SMART data",
	} {
		expect(t, text, []Finding{judgeWear("/dev/x", "replace it", []byte(text), nil)}, want)
	}
}

func TestClock(t *testing.T) {
	expect(t, "set", []Finding{judgeClock(0, nil)}, "ok: set")
	expect(t, "never set", []Finding{judgeClock(5, nil)}, "advice: no time service")
	expect(t, "forbidden", []Finding{judgeClock(0, os.ErrPermission)}, "unknown: permission")
}

func TestPorts(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	m := planned(t)
	m.Config.Sync.Address, m.Config.API.Address = taken.Addr().String(), "127.0.0.1:0"
	expect(t, "taken", m.ports(t.Context()), "problem: another program listens there")
	m.Running = true
	expect(t, "by the node itself", m.ports(t.Context()), "ok: the node listens")
	m.Running, m.Config.Sync.Address = false, ""
	expect(t, "free", m.ports(t.Context()), "ok: free: 127.0.0.1:0")
}

func TestReach(t *testing.T) {
	open, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer open.Close()
	m := planned(t)
	m.Others = []string{open.Addr().String()}
	expect(t, "open", m.reach(t.Context()), "ok: it answers")
	open.Close()
	expect(t, "before the other node runs", m.reach(t.Context()), "ok: no node runs there yet")
	m.Running = true
	expect(t, "a closed port of a node", m.reach(t.Context()), "problem: refused")
}

// A packet to a closed port is answered, whatever its size. An open port keeps silent.
func TestFullPackets(t *testing.T) {
	c, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	port := c.LocalAddr().(*net.UDPAddr).Port
	expect(t, "open", []Finding{fullPackets("127.0.0.1", port)}, "unknown: does not answer to UDP")
	c.Close()
	expect(t, "closed", []Finding{fullPackets("127.0.0.1", port)}, "ok: bytes arrive")
}
