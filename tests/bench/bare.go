package main

import (
	"context"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/server/iscsi"
	"github.com/twinsan/twinsan/server/scsi"
	"github.com/twinsan/twinsan/server/scsi/memlu"
)

// The bare mirror is an iSCSI target that does the least for a write that twinsan's promises need. An owner takes the
// fingerprint and checksum of each block, tries to compress it, and sends it to a replica over TLS. Both append it to
// their disks durably, and then the host gets its answer. There are no maps, no references, no cleaner and no leases.
// A read gets whatever stands at its offset on the owner's disk, with one read and no cache. So its rates show what
// this machine leaves for a target that mirrors.

const bareName = "iqn.2026-11.io.twinsan:bare"

// bareMirror is a running one.
type bareMirror struct {
	URL  string
	PIDs string

	owner *part
}

// startBare starts the bare mirror on two disks.
func startBare(ctx context.Context, disks ...string) (*bareMirror, error) {
	owner, err := startPart(ctx, bareOwner, disks...)
	if err != nil {
		return nil, err
	}
	m := &bareMirror{owner: owner}
	if err := gob.NewDecoder(owner).Decode(m); err != nil {
		return nil, errors.Join(fmt.Errorf("the bare mirror did not start: %w", err), owner.end())
	}
	return m, nil
}

// playOwner serves hosts until the connection to its parent ends.
func playOwner(parent net.Conn, disks []string) (err error) {
	replica, err := startPart(context.Background(), bareReplica, disks[1])
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, replica.end()) }()
	v := &bareVolume{LU: memlu.New(1 << 40), reads: device.NewReadPool(0)}
	defer v.reads.Close()
	v.reducers.New = func() any { return &bareReducer{Reducer: dedup.NewReducer(dedup.Key{})} }
	if v.link, err = openLink(replica); err != nil {
		return err
	}
	if v.local, err = newBareCopy(disks[0], func(n uint64) { v.stored(0, n) }); err != nil {
		return err
	}
	target, err := v.export()
	if err != nil {
		return err
	}
	defer target.Close()
	ended := make(chan error, 3)
	go func() { ended <- v.local.run() }()
	go func() {
		ended <- v.link.receive(8, func(p []byte) { v.stored(1, binary.LittleEndian.Uint64(p[len(p)-8:])) }, func() {})
	}()
	go func() {
		err := gob.NewEncoder(parent).Encode(bareMirror{
			URL:  fmt.Sprintf("iscsi://%s/%s/0", target.Addrs()[0], bareName),
			PIDs: fmt.Sprintf("%d,%d", os.Getpid(), replica.pid),
		})
		if err == nil {
			_, err = io.Copy(io.Discard, parent)
		}
		ended <- err
	}()
	return <-ended
}

// playReplica stores what comes from the owner, and tells it how many blocks are durable.
func playReplica(owner net.Conn, disk string) error {
	l, err := acceptLink(owner)
	if err != nil {
		return err
	}
	c, err := newBareCopy(disk, func(n uint64) {
		_ = l.send(binary.LittleEndian.AppendUint64(nil, n)) // it fails when the owner has left
	})
	if err != nil {
		return err
	}
	ended := make(chan error, 2)
	go func() { ended <- c.run() }()
	go func() {
		ended <- l.receive(dedup.BlockSize, func(blocks []byte) {
			_ = dedup.Sum(blocks)
			c.add(blocks)
		}, c.kick)
	}()
	return <-ended
}

// bareVolume is the owner's volume. The volume in memory answers all requests but reads and writes.
type bareVolume struct {
	*memlu.LU
	local    *bareCopy
	link     *bareLink
	reads    *device.ReadPool
	answer   func() // sends the responses of completed requests
	reducers sync.Pool

	mu      sync.Mutex
	unsent  []byte
	spare   []byte // the other buffer of the pair
	sending bool
	blocks  uint64 // of all writes so far
	durable [2]uint64
	writes  []bareWrite // under way, in order
}

type bareWrite struct {
	request *scsi.Request
	end     uint64 // it is durable when so many blocks are
}

type bareReducer struct {
	*dedup.Reducer
	fingerprints [dedup.GroupBlocks]dedup.Fingerprint
	encoded      [dedup.EncodeRoom]byte
}

// export makes the volume LUN 0 of a target on loopback that admits every host.
func (v *bareVolume) export() (*iscsi.Target, error) {
	quiet := slog.New(slog.DiscardHandler)
	server := scsi.New(scsi.Config{Backend: v, NodePort: 1, PortGroup: 1, TargetName: bareName, Logger: quiet})
	t, err := iscsi.New(iscsi.Config{TargetName: bareName, PortGroup: 1, Listen: []string{"127.0.0.1:0"},
		Device: server, Directory: anyHost{}})
	if err != nil {
		return nil, err
	}
	v.answer = t.Send
	server.SetHooks(scsi.Hooks{Send: t.Send, AbortWaiting: t.AbortWaiting, DropSessions: t.DropSessions})
	server.SetAccess(0, scsi.Visibility{Any: true})
	err = server.SetLU(scsi.LUConfig{VolumeUUID: [16]byte{1}, Name: "bare", Serial: "bare000001",
		NAA: []byte{0x30, 1, 2, 3, 4, 5, 6, 7}, Volume: v})
	if err != nil {
		return nil, err
	}
	return t, t.Start(context.Background())
}

// TryRead implements scsi.Volume.
func (v *bareVolume) TryRead(uint64, []byte) bool { return false }

// Submit implements scsi.Volume. Rows read and write whole blocks only.
func (v *bareVolume) Submit(r *scsi.Request) {
	switch r.Op {
	case scsi.OpRead:
		go v.read(r)
	case scsi.OpWrite:
		v.write(r)
	default:
		v.LU.Submit(r)
	}
}

// read reads straight into the answer, and takes its checksum.
func (v *bareVolume) read(r *scsi.Request) {
	r.Err = v.reads.ReadAt(v.local.disk, r.Data, int64(r.Off))
	_ = dedup.Sum(r.Data)
	r.Done(r)
	v.answer()
}

func (v *bareVolume) write(r *scsi.Request) {
	reducer := v.reducers.Get().(*bareReducer)
	reducer.reduce(r.Data)
	v.reducers.Put(reducer)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.unsent = append(v.unsent, r.Data...)
	v.local.add(r.Data)
	v.blocks += uint64(len(r.Data) / dedup.BlockSize)
	v.writes = append(v.writes, bareWrite{r, v.blocks})
}

// reduce does a node's work on data that does not compress, and drops the results.
func (r *bareReducer) reduce(data []byte) {
	for group := range slices.Chunk(data, dedup.GroupBlocks*dedup.BlockSize) {
		r.Fingerprints(&r.fingerprints, group)
		for block := range slices.Chunk(group, dedup.BlockSize) {
			r.Encode(r.encoded[:0], block, true)
			_ = dedup.Sum(block)
		}
	}
}

// Kick implements scsi.Backend. One goroutine at a time sends, and it sends what others add meanwhile.
func (v *bareVolume) Kick() {
	v.local.kick()
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.sending {
		return
	}
	for v.sending = true; len(v.unsent) > 0; {
		out := v.unsent
		v.unsent = v.spare[:0]
		v.mu.Unlock()
		_ = v.link.send(out) // the link's reader meets the error too
		v.mu.Lock()
		v.spare = out
	}
	v.sending = false
}

// stored completes the writes that both copies have, now that one of them has so many blocks.
func (v *bareVolume) stored(copy int, blocks uint64) {
	v.mu.Lock()
	v.durable[copy] = blocks
	n := 0
	for n < len(v.writes) && v.writes[n].end <= min(v.durable[0], v.durable[1]) {
		n++
	}
	done := v.writes[:n:n]
	v.writes = v.writes[n:]
	v.mu.Unlock()
	for _, w := range done {
		w.request.Err = nil
		w.request.Done(w.request)
	}
	v.answer()
}

// anyHost is a directory that admits every initiator.
type anyHost struct{}

func (anyHost) Access(string) (iscsi.Access, bool)    { return iscsi.Access{}, true }
func (anyHost) Discovery(string) (iscsi.Access, bool) { return iscsi.Access{}, true }
func (anyHost) Portals(string) []iscsi.Portal         { return nil }
func (anyHost) Redirect(string) (string, bool)        { return "", false }
