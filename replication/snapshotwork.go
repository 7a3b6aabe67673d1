package replication

import (
	"slices"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// snapshotWork has the estimated bytes of each snapshot that a resync has yet to forge. The true work is known only
// when a forging begins, and the snapshots may take longer than the volume (Y6).
type snapshotWork map[vol.ID]int64

const (
	// sealWork stands for the calls and commits that a forging takes if nothing differs.
	sealWork = chunkBytes
	// An estimate reads the versions of sampledSnapshots at most. It compares one chunk in sampleEach that have
	// changed, but sampledChunks of a snapshot at most.
	sampledSnapshots, sampledChunks, sampleEach = 16, 4, 64
)

func (w snapshotWork) sum() (bytes int64) {
	for _, one := range w {
		bytes += one
	}
	return bytes
}

// take removes the estimate of a snapshot, and returns it.
func (w snapshotWork) take(id vol.ID) int64 {
	defer delete(w, id)
	return w[id]
}

// missedWork estimates the work for the snapshots after from. Snapshots that follow each other share a sample.
func (s *resync) missedWork(c Copy, from vol.Seq) snapshotWork {
	missed := slices.DeleteFunc(snapshotsOf(s.v.node.pool, s.v.id),
		func(x SnapshotCopy) bool { return x.Point().Seq <= from })
	work, group := snapshotWork{}, (len(missed)+sampledSnapshots-1)/sampledSnapshots
	for first := 0; first < len(missed); first += group {
		end := min(first+group, len(missed))
		i, younger := (first+end-1)/2, youngerBase(c)
		if i+1 < len(missed) {
			younger = missed[i+1]
		}
		bytes := (&forgery{s: s, c: c, x: missed[i], live: true}).estimate(younger)
		for _, x := range missed[first:end] {
			work[x.ID()] = sealWork + bytes
		}
	}
	return work
}

// estimate returns about how many bytes differ from a younger base; 0 if its versions cannot be read.
func (f *forgery) estimate(younger youngerBase) int64 {
	d, _ := f.fromYounger(younger)
	count := d.chunks.Count()
	if count == 0 || !f.byBlocks() {
		return int64(count) * chunkBytes
	}
	blocks := 0
	for part := range d.chunks.Parts(uint32(max(sampleEach, (count+sampledChunks-1)/sampledChunks))) {
		middle := part[len(part)/2]
		blocks += part.Count() * f.differing(younger, (middle.First+middle.End)/2)
	}
	return int64(blocks) * blockSize
}

// differing returns how many blocks of a chunk are sent, as narrowByMaps finds them.
func (f *forgery) differing(base fingerprinted, chunk uint32) (n int) {
	start, end := chunkRange(chunk, f.x.Blocks())
	own, theirs := make([]dedup.Fingerprint, end-start), make([]dedup.Fingerprint, end-start)
	if f.x.Fingerprints(f.s.ctx, start, own) != nil || base.Fingerprints(f.s.ctx, start, theirs) != nil {
		return narrowedBlocks
	}
	for i := range own {
		if own[i] != theirs[i] {
			n++
		}
	}
	if n > mostListed {
		return wire.ChunkBlocks
	}
	return n
}
