//go:build e2e

package e2e

import (
	"bytes"
	"fmt"
	"hash/maphash"
	"sync"
)

const blockBytes = 4096

// moments knows every content that a volume has had. One goroutine changes the volume, a step at a time; any may ask.
type moments struct {
	seed  maphash.Seed
	image []byte // the newest content
	sum   uint64 // of image

	mu    sync.Mutex
	done  int            // steps that have ended
	steps map[uint64]int // the newest step that has led to each sum
}

func newMoments(size int64) *moments {
	return &moments{seed: maphash.MakeSeed(), image: make([]byte, size), steps: map[uint64]int{0: 0}}
}

// sumOf adds up blocks with their offsets. Zeros count for nothing, so a volume keeps its sum when it grows.
func (m *moments) sumOf(offset int, blocks []byte) (sum uint64) {
	var zeros [blockBytes]byte
	for at := 0; at < len(blocks); at += blockBytes {
		if b := blocks[at : at+blockBytes]; !bytes.Equal(b, zeros[:]) {
			sum += maphash.Comparable(m.seed, [2]uint64{uint64(offset + at), maphash.Bytes(m.seed, b)})
		}
	}
	return sum
}

// step notes that do puts blocks at an offset of the volume, all at once.
func (m *moments) step(offset int, blocks []byte, do func()) {
	old := m.image[offset:][:len(blocks)]
	m.sum += m.sumOf(offset, blocks) - m.sumOf(offset, old)
	copy(old, blocks)
	m.mu.Lock()
	m.steps[m.sum] = m.done + 1
	m.mu.Unlock()
	do()
	m.mu.Lock()
	m.done++
	m.mu.Unlock()
}

// now returns the last step that has ended.
func (m *moments) now() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.done
}

// check fails unless the volume had this content after step since, or later.
func (m *moments) check(image []byte, since int) error {
	sum := m.sumOf(0, image)
	m.mu.Lock()
	defer m.mu.Unlock()
	switch step, known := m.steps[sum]; {
	case !known:
		return fmt.Errorf("the volume never had these %d bytes", len(image))
	case step < since:
		return fmt.Errorf("the content is that of step %d, and the command began after step %d", step, since)
	}
	return nil
}
