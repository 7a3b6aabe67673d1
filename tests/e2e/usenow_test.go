//go:build e2e

package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/twinsan/twinsan/tests/initiator"
	"github.com/twinsan/twinsan/tests/lab"
)

// TestRestoreForUse restores a volume for use now. A host reads, writes and discards at once, and the owner is killed
// meanwhile. At the end the volume is the backup with the changes of the host.
func TestRestoreForUse(t *testing.T) {
	t.Parallel()
	scenario(t)
	const size = 512
	r := up(t, lab.Options{DeviceSize: "4G", Volumes: []string{"other:64M"}})
	want := make([]byte, size*mib)
	lab.Fill(r.rand, want[:len(want)*7/8]) // the rest is zeros
	file := filepath.Join(r.dir, "first.img")
	r.must(os.WriteFile(file, want, 0o600), "write the image")
	r.cli("volume", "import", "data", file)
	place := filepath.Join(r.dir, "backups")
	r.must(os.Mkdir(place, 0o700), "make the target")
	r.cli("backup", "target", "add", "nas", place)
	r.cli("backup", "run", "data")

	start := time.Now()
	r.cli("backup", "restore", "data", "--as", "again", "--use-now")
	r.cli("volume", "hosts", "again", "--any-host")
	v := r.volume("again")
	h := r.host("user", v.LUN, "a", "b")
	first := h.good("READ", initiator.Read16(uint64(400*mib/512), 8), nil, 4096)
	r.Logf("the first block was there after %.1f s", time.Since(start).Seconds())
	if !bytes.Equal(first, want[400*mib:][:4096]) {
		t.Fatal("the first block is another one")
	}

	change := func(n int) {
		t.Helper()
		for i := range n {
			lba := r.rand.Uint64N(uint64(size*mib/512 - 64))
			old := want[lba*512:]
			switch i % 4 {
			case 0, 1: // parts of blocks too
				data := bytes.Repeat(fmt.Appendf(nil, "%08x", r.rand.Uint32()), 64*(1+i%60))
				h.good("WRITE", initiator.Write16(lba, uint32(len(data)/512)), data, 0)
				copy(old, data)
			case 2:
				cdb, list := initiator.Unmap([2]uint64{lba, 40})
				h.good("UNMAP", cdb, list, 0)
				clear(old[:40*512])
			default:
				if got := h.good("READ", initiator.Read16(lba, 64), nil, 64*512); !bytes.Equal(got, old[:64*512]) {
					t.Fatalf("another content at %d", lba)
				}
			}
		}
	}
	change(8)
	var arriving struct {
		Volume struct {
			Arriving bool `json:"arriving"`
		} `json:"volume"`
	}
	r.must(r.c.JSON(r.ctx, &arriving, "volume", "show", "again"), "volume show")
	if !arriving.Volume.Arriving {
		t.Error("everything had come before the owner was killed")
	}
	dead := r.volume("again").Owner
	r.demo("kill", dead)
	r.must(r.c.Reload(), "reload")
	change(200)
	r.demo("start", dead)
	for until := time.Now().Add(5 * time.Minute); arriving.Volume.Arriving; time.Sleep(200 * time.Millisecond) {
		change(20)
		arriving.Volume.Arriving = false
		r.must(r.c.JSON(r.ctx, &arriving, "volume", "show", "again"), "volume show")
		if time.Now().After(until) {
			t.Fatal("the rest of the content does not come")
		}
	}
	r.Logf("everything was there after %.0f s", time.Since(start).Seconds())
	change(20)
	r.must(r.c.WaitHealthy(r.ctx, 2*time.Minute), "healthy")
	r.must(r.c.CheckEqual(r.ctx, "again"), "the copies are equal")
	out := filepath.Join(r.dir, "again.img")
	r.cli("volume", "export", "again", out)
	got, err := os.ReadFile(out)
	r.must(err, "read")
	for at := 0; at < len(want); at += 4096 {
		if !bytes.Equal(got[at:at+4096], want[at:at+4096]) {
			t.Fatalf("the block at %d is another one", at)
		}
	}
}
