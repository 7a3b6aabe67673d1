package lsfs

import (
	"syscall"
	"testing"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// TestTextOfDamage: an event names a place and checksums only if there are any.
func TestTextOfDamage(t *testing.T) {
	refusal := &device.Error{Err: syscall.EIO}
	for want, e := range map[string]CorruptError{
		"corrupt page on sda segment 3 offset 4096: checksum 00000001, expected 00000002": {
			What: "page", Device: "sda", Segment: 3, Offset: 4096, Found: 1, Expected: 2},
		"corrupt page on sda segment 3 offset 0: " + refusal.Error(): {
			What: "page", Device: "sda", Segment: 3, Expected: 2, Err: refusal},
		"corrupt identity (bid 9, volume 1 block 7): " + format.ErrInvalid.Error(): {
			What: "identity", Device: noDevice, BID: 9, Volume: 1, Block: 7, Err: format.ErrInvalid},
		"corrupt map (volume 1 block 7): the block's metadata was lost": {
			What: "map", Device: noDevice, BID: unknownBlock, Volume: 1, Block: 7, Err: format.ErrInvalid},
	} {
		if got := e.Error(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
