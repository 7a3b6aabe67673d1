package dedup

import (
	"testing"

	"golang.org/x/sys/cpu"
)

// TestKernels: a kernel whose results differ from the library's is not used.
func TestKernels(t *testing.T) {
	if !cpu.X86.HasAVX2 {
		t.Skip("this processor has no wide kernel")
	}
	if wide == narrow || cpu.X86.HasAVX512F && wide != avx512 {
		t.Fatalf("kernel %d is in use: a wider one gives wrong results", wide)
	}
	defer func(was [lanes]uint32) { chunkNumbers = was }(chunkNumbers)
	if !wide.agrees() {
		t.Fatal("the kernel in use disagrees")
	}
	chunkNumbers[7]++ // the last chunk of the second block
	for k := avx2; k <= wide; k++ {
		if k.agrees() {
			t.Errorf("kernel %d is believed although it counts chunks wrongly", k)
		}
	}
}
