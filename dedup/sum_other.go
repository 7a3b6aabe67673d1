//go:build !amd64

package dedup

const folds = false

func fold(uint32, []byte) uint32 { panic("dedup: no kernel for checksums here") }
