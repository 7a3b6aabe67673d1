package catalogue

import (
	"encoding/binary"

	"github.com/twinsan/twinsan/dedup"
)

// Key is the beginning of a fingerprint. Two of the blocks of 16 TiB may have the same key and different contents. That
// costs at most the merging of their duplicates.
type Key uint64

// KeyOf returns the key of a fingerprint.
func KeyOf(fp *dedup.Fingerprint) Key { return Key(binary.LittleEndian.Uint64(fp[:])) }

// Block is the key of a stored block and its reference. Its record has both as u64. The record of a pair has the same
// form: the reference of the new block in place of the key, then that of the known one.
type Block struct {
	Key Key
	Ref uint64
}

const blockBytes = 16

func refOf(record []byte) uint64 { return binary.LittleEndian.Uint64(record[keyBytes:]) }

// pushBlocks sorts blocks, and adds them to a stack as one run.
func pushBlocks(s *stack, blocks []Block, pause Pause) error {
	if err := sortBlocks(blocks, pause); err != nil {
		return err
	}
	return s.push(pause, func(w *runWriter) (err error) {
		var record [blockBytes]byte
		for i := 0; i < len(blocks) && err == nil; i++ {
			binary.LittleEndian.PutUint64(record[:], uint64(blocks[i].Key))
			binary.LittleEndian.PutUint64(record[keyBytes:], blocks[i].Ref)
			err = w.add(record[:])
		}
		return err
	})
}
