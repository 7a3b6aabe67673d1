package link

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"testing"
)

// trickle is a connection whose reads return pieces of random length.
type trickle struct {
	net.Conn
	text []byte
	r    *rand.Rand
}

func (c *trickle) Read(p []byte) (int, error) {
	if len(c.text) == 0 {
		return 0, io.EOF
	}
	n := min(len(p), 1+c.r.IntN(len(c.text)), len(c.text))
	n = copy(p[:n], c.text)
	c.text = c.text[n:]
	return n, nil
}

// Whatever pieces the socket gives, TLS reads the same bytes, never across the end of a
// record, and More tells the truth.
func TestRecordConn(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 1))
		var text []byte
		var ends []int
		for range 1 + r.IntN(20) {
			n := r.IntN(1 << r.IntN(15))
			text = append(text, 23, 3, 3, byte(n>>8), byte(n))
			for range n {
				text = append(text, byte(r.Uint32()))
			}
			ends = append(ends, len(text))
		}
		c := &recordConn{Conn: &trickle{text: text, r: r}}
		var got []byte
		p := make([]byte, 40<<10)
		for {
			end := 0
			for _, e := range ends {
				if end == 0 && e > len(got) {
					end = e
				}
			}
			more := c.More()
			held := c.have - c.at
			if want := end > 0 && len(got)+held >= end; more != want {
				t.Fatalf("seed %d: at %d of a record that ends at %d, %d held: more is %v", seed, len(got), end, held,
					more)
			}
			n, err := c.Read(p[:1+r.IntN(len(p))])
			got = append(got, p[:n]...)
			if end > 0 && len(got) > end {
				t.Fatalf("seed %d: read beyond the end of a record", seed)
			}
			if err == io.EOF {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if !bytes.Equal(got, text) {
			t.Fatalf("seed %d: %d bytes became %d", seed, len(text), len(got))
		}
	}
}

// sink is a connection that remembers the writes.
type sink struct {
	net.Conn
	writes [][]byte
	err    error
}

func (c *sink) Write(p []byte) (int, error) {
	if c.err != nil {
		return 0, c.err
	}
	c.writes = append(c.writes, bytes.Clone(p))
	return len(p), nil
}

// Collected records leave in order and in few writes, and an error of any of these is reported.
func TestRecordConnGathers(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 2))
		out := &sink{}
		c := &recordConn{Conn: out}
		var text []byte
		for range 1 + r.IntN(4) {
			before, sent := len(out.writes), 0
			c.Gather()
			for range 1 + r.IntN(20) {
				p := make([]byte, 1+r.IntN(16<<10))
				p[0] = byte(r.Uint32())
				if n, err := c.Write(p); n != len(p) || err != nil {
					t.Fatal(n, err)
				}
				text = append(text, p...)
				sent += len(p)
			}
			if _, err := c.Release(); err != nil {
				t.Fatal(err)
			}
			if n, most := len(out.writes)-before, 1+sent/(gatherMax-16<<10); n > most {
				t.Fatalf("seed %d: %d bytes took %d writes", seed, sent, n)
			}
		}
		_, _ = c.Write(text[:1]) // without Gather nothing waits
		if got := bytes.Join(out.writes, nil); !bytes.Equal(got, append(text, text[0])) {
			t.Fatalf("seed %d: %d bytes became %d", seed, len(text)+1, len(got))
		}
		out.err = io.ErrClosedPipe
		c.Gather()
		if _, err := c.Write(text[:1]); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Release(); err != io.ErrClosedPipe {
			t.Fatal("the error of a write is lost")
		}
	}
}

// TLS writes alerts on the goroutine that reads, while the other one collects records. Nothing is lost or torn.
func TestRecordConnWritesOnBothGoroutines(t *testing.T) {
	const rounds = 2000
	out := &sink{}
	c := &recordConn{Conn: out}
	write := func(text string) {
		if _, err := c.Write([]byte(text)); err != nil {
			t.Error(err)
		}
	}
	var reader sync.WaitGroup
	reader.Go(func() {
		for range rounds {
			write("alert.")
		}
	})
	for range rounds {
		c.Gather()
		write("data.")
		write("data.")
		if _, err := c.Release(); err != nil {
			t.Error(err)
		}
	}
	reader.Wait()
	all := string(bytes.Join(out.writes, nil))
	alerts, data := strings.Count(all, "alert."), strings.Count(all, "data.")
	if alerts != rounds || data != 2*rounds || len(all) != rounds*len("alert.data.data.") {
		t.Errorf("%d alerts and %d records left in %d bytes, want %d and %d", alerts, data, len(all), rounds, 2*rounds)
	}
}
