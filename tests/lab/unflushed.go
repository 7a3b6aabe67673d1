package lab

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// Unflushed returns the number of pages of a file that are only in RAM, so that a power cut would lose them. The test
// is skipped where the kernel does not tell (before Linux 6.5).
func Unflushed(t testing.TB, path string) uint64 {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var pages unix.Cachestat_t
	if err := unix.Cachestat(uint(f.Fd()), &unix.CachestatRange{}, &pages, 0); err != nil {
		t.Skip("it needs cachestat: ", err)
	}
	return pages.Dirty + pages.Writeback
}
