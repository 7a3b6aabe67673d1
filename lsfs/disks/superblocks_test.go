package disks

import (
	"bytes"
	"testing"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
)

// TestHealCutOff repairs a device on which a crash has cut off a repair. That one followed a fallback to the
// previous root, which keeps the sequence: so both pairs have the same, but only the first pair names the new root.
func TestHealCutOff(t *testing.T) {
	disk, id := devicetest.New(1, format.SuperblockArea), [16]byte{1}
	sb := format.Superblock{Device: id, Sequence: 7, Checkpoint: 4, SegmentBytes: format.SegmentMin, Segments: 9,
		Members: []format.Member{{Device: id, Segments: 9}}}
	page := device.AlignedBuffer(format.PageSize)
	defer device.FreeAligned(page)
	for i, off := range format.SuperblockOffsets {
		if i == 2 {
			sb.Checkpoint = 5
		}
		sb.Put(page)
		disk.Overwrite(off, page)
	}
	want := make([]byte, format.PageSize)
	disk.Peek(want, 0)
	if healed, err := healCopies(disk, want, page); healed != 2 || err != nil {
		t.Fatalf("%d copies were written: %v", healed, err)
	}
	for i, off := range format.SuperblockOffsets {
		if disk.Peek(page, off); !bytes.Equal(page, want) {
			t.Errorf("copy %d differs", i)
		}
	}
}

// TestSuperblockIsTorn cuts the power after each write of a superblock, and destroys all writes that were not flushed.
// One pair of copies is left, with the old content or the new one.
func TestSuperblockIsTorn(t *testing.T) {
	disk, id := devicetest.New(1, format.SuperblockArea), [16]byte{1}
	sb := format.Superblock{Sequence: 7, SegmentBytes: format.SegmentMin, Segments: 9,
		Members: []format.Member{{Device: id, Segments: 9}}}
	if err := writeSuperblock(disk, 0, sb); err != nil {
		t.Fatal(err)
	}
	var unflushed []int64
	disk.Observe(func(op devicetest.Op) {
		if op.Kind == devicetest.Flush {
			unflushed = nil
			return
		}
		unflushed = append(unflushed, op.Off)
		cut := disk.Crash(devicetest.CrashOptions{})
		for _, off := range unflushed {
			cut.FlipBit(off, 777)
		}
		if _, _, err := readCopies(cut); err != nil {
			t.Errorf("with torn copies at %d: %v", unflushed, err)
		}
	})
	sb.Sequence++
	if err := writeSuperblock(disk, 0, sb); err != nil || len(unflushed) > 0 {
		t.Errorf("the copies at %d are not flushed: %v", unflushed, err)
	}
}
