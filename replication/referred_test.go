package replication

import (
	"bytes"
	"context"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
)

// forgetful is a pool that finds no block by its fingerprint, as after a start.
type forgetful struct{ Pool }

func (p forgetful) Pin(*dedup.Fingerprint) (lsfs.BID, bool) { return 0, false }

// decayed is a pool whose stored blocks turn out to be damaged when they are read by their fingerprints.
type decayed struct{ Pool }

func (decayed) ReadFingerprint(_ context.Context, fp *dedup.Fingerprint, _ []byte) (dedup.Block, error) {
	return dedup.Block{}, &lsfs.CorruptError{Fingerprint: *fp, What: "block"}
}

// TestReferenceToDamagedBlock (DURABLE): writes refer to blocks that are damaged at the owner, and that the replica does
// not find. The replica gets their contents all the same, and stays in sync.
func TestReferenceToDamagedBlock(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.timing = quick
	b.wrap = func(id NodeID, p Pool) Pool {
		if id == 2 {
			return forgetful{p}
		}
		return decayed{p}
	}
	a, c := b.pair(4 << 20)
	stored := pattern(1, partBytes)
	clear(stored[:blockSize/2]) // so that the first block is compressed
	a.write(t, 0, stored)
	eventually(t, "the owner looks for duplicates", a.Volume(1).policy.shares)
	epoch := b.record().Epoch
	fresh := func(seed uint64) []byte { return pattern(seed, blockSize) }
	for name, data := range map[string][]byte{
		"one block":       stored[:blockSize],
		"a whole part":    stored,
		"several parts":   slices.Concat(stored, stored),
		"a partial write": stored[:2*blockSize+sectorSize],
		"among others": slices.Concat(fresh(2), stored[:blockSize], make([]byte, blockSize),
			stored[3*blockSize:][:13*blockSize], fresh(3)),
	} {
		for i, borrowed := range []bool{false, true} {
			off := uint64(1+i) << 20
			if err := a.writeAndForget(off, data, borrowed); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			if r := b.record(); r.Epoch != epoch {
				t.Fatalf("%s: in sync are %v", name, r.InSync)
			}
			got := make([]byte, len(data))
			if err := c.store.Volume(1).Read(t.Context(), off, got); err != nil || !bytes.Equal(got, data) {
				t.Errorf("%s: the replica has other content (%v)", name, err)
			}
		}
	}
}

// writeAndForget writes data from a buffer that it clears as soon as the request allows that.
func (n *testNode) writeAndForget(off uint64, data []byte, borrowed bool) error {
	buf, done := bytes.Clone(data), make(chan error, 1)
	defer clear(buf)
	n.Volume(1).Submit(&Request{Op: OpWrite, Off: off, Len: uint64(len(buf)), Data: buf, Borrowed: borrowed,
		Done: func(r *Request) { done <- r.Err }})
	if borrowed {
		clear(buf)
	}
	n.Kick()
	return <-done
}
