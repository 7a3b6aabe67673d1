package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/twinsan/twinsan/durable"
)

// segments are the files of the raft log. raft-wal 0.4 fills a file, and writes an index behind the last entries in the
// same append. Afterwards, in the background, it records that the file is full and which file follows. By itself it
// does not survive two events in between: the end of the process (see finish), and a disk without room for a whole new
// file (see Create).
type segments struct {
	*segment.Filer
	dir string
}

func newSegments(dir string, on types.VFS) *segments {
	return &segments{segment.NewFiler(dir, on), dir}
}

// Create implements types.SegmentFiler. Without room for a file of full size it begins a file that grows. A few more
// entries may fit; a write that does not fit returns an error.
func (f *segments) Create(info types.SegmentInfo) (types.SegmentWriter, error) {
	w, err := f.Filer.Create(info)
	if !errors.Is(err, syscall.ENOSPC) {
		return w, err
	}
	if w, err = f.RecoverTail(info); err != nil {
		return nil, err
	}
	if err := durable.FlushDir(f.dir); err != nil { // raft-wal takes the name of a recovered file for durable
		return nil, errors.Join(err, w.Close())
	}
	return w, nil
}

// finish completes an interrupted change of files. In that case the last file has an index, so it takes no more
// entries, but the metadata say that it is open. finish copies its entries to a new file and closes that one properly:
// if the append that wrote the index was torn, the index does not belong to these entries. raft-wal makes the next file
// when it opens the log.
func (f *segments) finish(meta *metadb.BoltMetaDB) error {
	st, err := meta.Load(f.dir)
	n := len(st.Segments) - 1
	if err != nil || n < 0 || !st.Segments[n].SealTime.IsZero() {
		return err
	}
	last := st.Segments[n]
	all := last
	all.MinIndex = all.BaseIndex // truncated entries too: an index counts from the first
	old, err := f.RecoverTail(all)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // raft-wal makes it
	}
	if err != nil {
		return err
	}
	defer old.Close()
	if full, _, err := old.Sealed(); err != nil || !full {
		return err
	}
	if more, err := f.beyond(last, old.LastIndex()); err != nil || more > 0 {
		return err // the disk has damaged the file: inspect reports it
	}
	var entries []types.LogEntry
	for i := last.BaseIndex; i <= old.LastIndex(); i++ {
		b, err := old.GetLog(i)
		if err != nil {
			return fmt.Errorf("read entry %d: %w", i, err)
		}
		entries = append(entries, types.LogEntry{Index: i, Data: append([]byte(nil), b.Bs...)})
		b.Close()
	}
	next := last
	next.CreateTime = time.Now()
	st.Segments = st.Segments[:n]
	if len(entries) > 0 {
		closed := last
		closed.ID = st.NextSegmentID
		st.NextSegmentID++
		if closed.IndexStart, err = f.write(closed, entries); err != nil {
			return err
		}
		closed.MaxIndex, closed.SealTime = old.LastIndex(), next.CreateTime
		st.Segments = append(st.Segments, closed)
		next.BaseIndex = closed.MaxIndex + 1
		next.MinIndex = next.BaseIndex
	}
	next.ID = st.NextSegmentID
	st.NextSegmentID++
	st.Segments = append(st.Segments, next)
	return meta.CommitState(st)
}

// write makes a file with these entries and closes it. It returns the offset of its index.
func (f *segments) write(info types.SegmentInfo, entries []types.LogEntry) (indexStart uint64, err error) {
	// An interrupted attempt may have left such a file; the metadata do not list it.
	if err := f.Delete(info.BaseIndex, info.ID); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}
	w, err := f.Create(info)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, w.Close()) }()
	if err := w.Append(entries); err != nil {
		return 0, err
	}
	return w.ForceSeal()
}

// beyond looks for entries behind a place that raft-wal could not read. raft-wal takes such a place for the end of the
// log, left by a write that a power loss cut short. But a write begins only when the write before is durable. So if
// another write ends directly in front of an entry, the log had acknowledged entries behind that place. beyond returns
// the index of such an entry, or 0.
func (f *segments) beyond(info types.SegmentInfo, last uint64) (uint64, error) {
	b, err := os.ReadFile(filepath.Join(f.dir, segment.FileName(info)))
	if err != nil {
		return 0, err
	}
	// Frames are aligned to 8 bytes and begin with their type, three zeros and their length. The entries of a write
	// follow each other, and a frame without content ends it.
	const frame = 8
	is := func(at int, kind byte) bool { return b[at] == kind && b[at+1]|b[at+2]|b[at+3] == 0 }
	var before uint64 // index of the last whole entry that was found
	var end int       // where it ends
	for at := frame; at+frame <= len(b); at += frame {
		if !is(at, segment.FrameEntry) {
			continue
		}
		body := b[at+frame:]
		n := int(binary.LittleEndian.Uint32(b[at+4:]))
		var l raft.Log
		if n > len(body) || decodeEntry(body[:n], &l) != nil || len(l.Extensions) == 0 {
			continue
		}
		if checkEntry(l.Index, &l) != nil {
			continue
		}
		if l.Index > last+1 && (is(at-frame, segment.FrameCommit) || before+1 == l.Index && end == at-frame) {
			return l.Index, nil
		}
		before, end = l.Index, at+frame+(n+frame-1)/frame*frame
	}
	return 0, nil
}

// decodeEntry decodes an entry as raft-wal stores it. raft-wal's own decoder panics at some lengths that no encoder
// writes.
func decodeEntry(b []byte, l *raft.Log) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("it is unreadable: %v", p)
		}
	}()
	return new(wal.BinaryCodec).Decode(b, l)
}
