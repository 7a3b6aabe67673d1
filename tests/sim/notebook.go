package sim

import (
	"bytes"
	"sync"

	"github.com/twinsan/twinsan/lsfs"
)

// book is what a node has noted down of replicas that are away (Y11). It survives the process.
type book struct {
	mu   sync.Mutex
	text []byte
}

// cut is the effect of a loss of power: what was not flushed is gone.
func (b *book) cut(r *random) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.text = b.text[:r.n(len(b.text)+1)]
}

// lose empties the book, as if its file were deleted.
func (b *book) lose() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.text = nil
}

// notebook is a process's access to the book of its node.
type notebook struct{ p *process }

func (n notebook) Read() ([]byte, error) {
	b := &n.p.w.books[n.p.id]
	b.mu.Lock()
	defer b.mu.Unlock()
	return bytes.Clone(b.text), nil
}

func (n notebook) Append(text []byte) error {
	return n.write(func(old []byte) []byte { return append(old, text...) })
}

func (n notebook) Replace(text []byte) error {
	return n.write(func([]byte) []byte { return bytes.Clone(text) })
}

func (n notebook) write(f func([]byte) []byte) error {
	n.p.gate()
	b := &n.p.w.books[n.p.id]
	b.mu.Lock()
	defer b.mu.Unlock()
	if n.p.isDead() {
		return lsfs.ErrClosed
	}
	b.text = f(b.text)
	return nil
}
