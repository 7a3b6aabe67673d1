package lsfs

import (
	"errors"
	"fmt"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/vol"
)

// falsify gives block 0 of volume 1 other bytes with a right checksum, as bad RAM may.
func falsify(t *testing.T, s *Store, enc dedup.Encoding, data []byte) {
	t.Helper()
	moveFirst(t, s, enc, data)
	if err := (core{s}).turnTheLog(); err != nil {
		t.Fatal(err)
	}
}

// TestRightChecksumWrongBytes: only its fingerprint shows that a block is wrong. Once a scrub has found that, no read
// returns the block: not from the cache, and not after the cleaner has come by. An intact copy replaces it.
func TestRightChecksumWrongBytes(t *testing.T) {
	const blocks = 2 * dedup.PackedBlocks
	_, packed := dedup.NewReducer(testKey).Encode(make([]byte, 0, dedup.EncodeRoom), prose(99), true)
	for name, spoil := range map[string]func(*testing.T, *Store){
		"raw":         func(t *testing.T, s *Store) { falsify(t, s, dedup.Raw, noise(99)) },
		"compressed":  func(t *testing.T, s *Store) { falsify(t, s, dedup.S2, packed) },
		"undecodable": func(t *testing.T, s *Store) { falsify(t, s, dedup.S2, noise(99)[:1000]) },
		"in a group": func(t *testing.T, s *Store) {
			falsify(t, s, dedup.S2, packed)
			for range 4 {
				cleanAll(t, s)
			}
			if _, groups := censusOf(t, s).on("disk0"); groups != blocks {
				t.Fatalf("%d of %d blocks are in groups", groups, blocks)
			}
		},
	} {
		for _, alone := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, alone %v", name, alone), func(t *testing.T) {
				s := newRig(t, 1, 24<<20).start()
				defer mustClose(t, s)
				v := mustCreate(t, s, 1, blocks)
				fill(newClient(t, s), 1, new(vol.Seq), blocks, prose)
				spoil(t, s)
				read := func() error { return v.Read(t.Context(), 0, make([]byte, dedup.BlockSize)) }
				_ = read() // the cache has the wrong content
				if alone {
					if res := mustScrub(t, s); res.Lost != 1 {
						t.Fatalf("the scrub finds %+v", res)
					}
					for _, after := range []string{"the scrub", "cleaning"} {
						if _, isDamage := errors.AsType[*CorruptError](read()); !isDamage {
							t.Errorf("after %s a read returns %v", after, read())
						}
						cleanAll(t, s)
					}
				}
				s.setBlockDonor(byPlaceOnly(func(_ vol.ID, block uint64) []byte { return prose(block) }))
				mustScrub(t, s)
				mustHold(t, v, 0, blocks, prose)
			})
		}
	}
}
