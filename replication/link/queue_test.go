package link

import (
	"bytes"
	"net"
	"sync"
	"testing"
)

// TestAttachments: data is sent in its place in the stream. The link reads a buffer until it has written it, and no
// longer.
func TestAttachments(t *testing.T) {
	g := &gate{permits: make(chan struct{}), writes: make(chan []byte, 1)}
	l := New(2, g, noClock, 0)
	var first, second Readers
	long := bytes.Repeat([]byte("b"), writePiece)
	l.QueueWith(append(l.Begin(), 'A'), []byte("a"), &first)
	l.QueueWith(append(l.Begin(), 'B'), long, &second)
	l.Queue(append(l.Begin(), 'C'))
	var group sync.WaitGroup
	group.Go(l.Write)
	defer group.Wait()
	defer l.Fail(net.ErrClosed)
	defer close(g.permits)
	l.Send()
	var sent []byte
	upTo := func(n int) {
		for len(sent) < n {
			g.permits <- struct{}{}
			sent = append(sent, <-g.writes...)
		}
	}
	if upTo(1); !first.Any() {
		t.Error("a buffer is free before it is written")
	}
	if upTo(4); first.Any() || !second.Any() {
		t.Errorf("in the middle of the second buffer, the first is read: %v, the second: %v", first.Any(), second.Any())
	}
	if upTo(4 + len(long)); second.Any() || string(sent) != "AaB"+string(long)+"C" {
		t.Errorf("%d bytes were sent: %.8s ... %s; still read: %v", len(sent), sent, sent[len(sent)-8:], second.Any())
	}
}

// TestAttachmentsAreBounded (BOUNDED): they count as unsent bytes, and a closed link takes none.
func TestAttachmentsAreBounded(t *testing.T) {
	l := New(2, &gate{}, noClock, 0)
	data := make([]byte, 1<<20)
	var readers, late Readers
	for i := range maxUnsent/len(data) + 1 {
		if open := l.QueueWith(l.Begin(), data, &readers); open != (i < maxUnsent/len(data)) {
			t.Fatalf("with %d MiB the link is open: %v", i+1, open)
		}
	}
	if l.QueueWith(l.Begin(), data, &late) || late.Any() {
		t.Error("a closed link has taken a buffer")
	}
}
