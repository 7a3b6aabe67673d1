package iscsi

import (
	"testing"

	"github.com/twinsan/twinsan/server/iscsi/pdu"
	"github.com/twinsan/twinsan/server/scsi"
)

// firstBurstsOfOne fit in the session of withoutMemory: it gets half of the seven eighths for long buffers.
const firstBurstsOfOne = 28

// withoutMemory returns a session whose share for long transfers is taken by a read, until the device's gate opens.
func withoutMemory(t *testing.T) (b *bench, c *client, read uint32) {
	b = newBench(t, func(c *Config) { c.Limits.Buffers, c.Limits.FirstBursts = 8<<20, 16<<20 })
	b.device.cached = false
	c = dial(t, b).login()
	b.device.gate(true)
	read = c.command(pdu.SCSICommand{Final: true, Read: true, Expected: 8 << 20, CDB: read10(0, 16384)}, nil)
	eventually(t, "the read", func() bool { return b.device.queued() == 1 })
	return b, c, read
}

// beginWrite sends a write with its immediate data, and more unsolicited data up to the offset burst.
func (c *client) beginWrite(lba int, data []byte, immediate, burst int) uint32 {
	itt := c.command(pdu.SCSICommand{Final: burst == immediate, Write: true, Expected: uint32(len(data)),
		CDB: write10(lba, len(data)/testBlock)}, data[:immediate])
	if burst > immediate {
		c.dataOut(pdu.DataOut{Final: true, ITT: itt, TTT: pdu.NoTag, Offset: uint32(immediate)}, data[immediate:burst])
	}
	return itt
}

// TestWriteWaitsForMemory: a write that finds no buffer keeps its unsolicited data, and is asked for the rest later.
func TestWriteWaitsForMemory(t *testing.T) {
	for name, x := range map[string]struct{ immediate, burst int }{
		"nothing unsolicited": {0, 0},
		"immediate data":      {5120, 5120},
		"Data-Out":            {0, firstBurst},
		"both":                {8192, firstBurst},
	} {
		t.Run(name, func(t *testing.T) {
			b, c, read := withoutMemory(t)
			data := [2][]byte{pattern(1<<20, 1), pattern(1<<20, 2)}
			itt := [2]uint32{c.beginWrite(0, data[0], x.immediate, x.burst), c.beginWrite(2048, data[1], x.immediate, x.burst)}
			c.quiet()
			b.device.gate(false)
			c.collect(read)
			for i, r := range [2]pdu.R2T{c.r2t(itt[0]), c.r2t(itt[1])} {
				if int(r.Offset) != x.burst {
					t.Errorf("data from %d are asked for", r.Offset)
				}
				c.answerR2T(r, data[i], maxRecvSegment)
				if p, _ := c.response(itt[i]); p.Status != statusGood {
					t.Errorf("%+v", p)
				}
				got, _ := c.read(i*2048, 2048, 1<<20)
				equal(t, got, data[i])
			}
			if st := b.Stats(); st.MemoryWaits != 2 || st.MemoryRefusals != 0 {
				t.Errorf("%+v", st)
			}
		})
	}
}

// TestReadsWaitForMemory: long reads get their buffers in order. A connection may end while they stand in line.
func TestReadsWaitForMemory(t *testing.T) {
	for name, closes := range map[string]bool{"served": false, "closed": true} {
		t.Run(name, func(t *testing.T) {
			b, c, first := withoutMemory(t)
			reads := []uint32{first}
			for range 3 {
				reads = append(reads,
					c.command(pdu.SCSICommand{Final: true, Read: true, Expected: 1 << 20, CDB: read10(0, 2048)}, nil))
			}
			if c.quiet(); b.device.queued() != 1 || b.Stats().MemoryWaits != 3 {
				t.Fatalf("%d reads run: %+v", b.device.queued(), b.Stats())
			}
			if closes {
				_ = c.conn.Close()
				reads = nil
			}
			b.device.gate(false)
			for _, itt := range reads {
				if _, p := c.collect(itt); p.Status != statusGood {
					t.Errorf("%+v", p)
				}
			}
			eventually(t, "memory back", func() bool { return b.Stats().BuffersInUse == 0 })
		})
	}
}

// TestPastTheLine: short transfers, and writes whose data all come unsolicited, do not wait behind long ones.
func TestPastTheLine(t *testing.T) {
	b, c, read := withoutMemory(t)
	long := c.command(pdu.SCSICommand{Final: true, Read: true, Expected: 1 << 20, CDB: read10(0, 2048)}, nil)
	short := c.command(pdu.SCSICommand{Final: true, Read: true, Expected: 4096, CDB: read10(0, 8)}, nil)
	data := pattern(firstBurst, 1)
	writes := []uint32{c.beginWrite(1024, data, firstBurst, firstBurst), c.beginWrite(0, data, 4096, firstBurst)}
	if c.quiet(); b.device.queued() != 4 {
		t.Fatalf("%d commands run, want all but the second long read", b.device.queued())
	}
	b.device.gate(false)
	c.collect(read)
	c.collect(short)
	for _, itt := range writes {
		c.response(itt)
	}
	got, _ := c.collect(long)
	equal(t, got[:firstBurst], data)
}

// TestFirstBurstsAreBounded: without room for its unsolicited data a write is refused. Waiting writes return their
// memory when they are aborted, or when their connection ends.
func TestFirstBurstsAreBounded(t *testing.T) {
	for name, end := range map[string]func(*client){
		"abort": func(c *client) { c.manage(scsi.AbortTaskSet, 0, pdu.NoTag, 0) },
		"close": func(c *client) { _ = c.conn.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			b, c, _ := withoutMemory(t)
			data := make([]byte, 1<<20)
			for range firstBurstsOfOne {
				c.beginWrite(0, data, firstBurst, firstBurst)
			}
			for _, immediate := range []int{firstBurst, 4096} {
				if p, _ := c.response(c.beginWrite(0, data, immediate, firstBurst)); p.Status != statusTaskSetFull {
					t.Errorf("%+v", p)
				}
			}
			if st := b.Stats(); st.MemoryRefusals != 2 || st.BuffersInUse != 8<<20+firstBurstsOfOne*firstBurst {
				t.Errorf("%+v", st)
			}
			end(c)
			eventually(t, "only the read has memory", func() bool { return b.Stats().BuffersInUse == 8<<20 })
		})
	}
}

// TestRefusalsShrinkWindow: a host that repeats a refused write at once is soon stopped by its window.
func TestRefusalsShrinkWindow(t *testing.T) {
	b, c, _ := withoutMemory(t)
	data := make([]byte, 1<<20)
	for range firstBurstsOfOne {
		c.beginWrite(0, data, firstBurst, firstBurst)
	}
	refused := 0
	for c.quiet(); c.last.MaxCmdSN+1 != c.cmdSN; refused++ {
		if p, _ := c.response(c.beginWrite(0, data, 512, firstBurst)); p.Status != statusTaskSetFull || refused > 200 {
			t.Fatalf("attempt %d: %+v", refused, p)
		}
	}
	if want := b.limits.Window - firstBurstsOfOne - 1; refused != want {
		t.Errorf("%d refusals, want %d", refused, want)
	}
}
