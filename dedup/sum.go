package dedup

import "hash/crc32"

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// The kernel takes whole vectors, and four of them at least.
const foldUnit, foldMin = 64, 256

// Sum is the CRC-32C (Castagnoli) of the stored bytes of a block.
func Sum(stored []byte) uint32 { return AddSum(0, stored) }

// AddSum continues a Sum with more bytes.
func AddSum(sum uint32, p []byte) uint32 {
	if folds && len(p) >= foldMin {
		n := len(p) &^ (foldUnit - 1)
		if sum, p = fold(sum, p[:n]), p[n:]; len(p) == 0 {
			return sum
		}
	}
	return crc32.Update(sum, castagnoli, p)
}
