package lsfs

import (
	"slices"
	"sync"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// logAhead reads the next segment of the log while a start replays the one before, so that device and processor work
// at the same time. It only saves time: a segment that it could not read whole is left to the logReader.
type logAhead struct {
	segs  *disks.Segments
	reads *device.ReadPool
	slots [2]segmentRead // the current segment and the next one
	begun int
}

// segmentRead is a whole segment in RAM, or on its way there.
type segmentRead struct {
	segment uint32
	buf     []byte // aligned; nil: nothing was read yet
	reading sync.WaitGroup
	err     error // valid when reading has ended
}

// begin starts to read a segment, in the place of the older one. Nothing may write to the segment until close.
func (a *logAhead) begin(segment uint32) {
	s := &a.slots[a.begun%len(a.slots)]
	a.begun++
	s.reading.Wait()
	if s.segment = segment; s.buf == nil {
		s.buf = device.AlignedBuffer(int(a.segs.Bytes))
	}
	d, at := a.segs.Locate(format.MakeAddr(segment, 0))
	var batch []*device.Read
	for part := range slices.Chunk(s.buf, readOn) {
		batch = append(batch, &device.Read{Device: d, P: part, Off: at})
		at += readOn
	}
	s.reading.Go(func() { s.err = a.reads.ReadBatch(batch) })
}

// content waits for a segment and returns it; nil: it was not begun, or cannot be read. The bytes are valid until the
// next begin.
func (a *logAhead) content(segment uint32) []byte {
	for i := range a.slots {
		if s := &a.slots[i]; s.buf != nil && s.segment == segment {
			if s.reading.Wait(); s.err == nil {
				return s.buf
			}
		}
	}
	return nil
}

// close waits for the reads and frees the memory.
func (a *logAhead) close() {
	for i := range a.slots {
		a.slots[i].reading.Wait()
		device.FreeAligned(a.slots[i].buf)
	}
}
