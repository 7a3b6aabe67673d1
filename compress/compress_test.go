package compress

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
)

// lengths lie on both sides of each length at which a frame's header or its number of blocks changes.
var lengths = []int{0, 1, 255, 256, 65791, 65792, step - 1, step, step + 1, window, 3*window + 5}

// words returns a text that compresses to less than half.
func words(n int) []byte {
	random := rand.New(rand.NewPCG(1, uint64(n)))
	var text []byte
	for len(text) < n {
		text = fmt.Appendf(text, "block %d is stored; ", random.Uint32())
	}
	return text[:n]
}

func checkFrame(t *testing.T, frame, text []byte) {
	t.Helper()
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := decoder.DecodeAll(frame, nil); err != nil || !bytes.Equal(got, text) {
		t.Errorf("the frame of %d bytes decodes to %d other bytes: %v", len(text), len(got), err)
	}
}

func TestFrame(t *testing.T) {
	c := New()
	for _, n := range lengths {
		text := words(n)
		frame := c.Frame(text)
		checkFrame(t, frame, text)
		if n > step && len(frame) > n/2 {
			t.Errorf("%d bytes take %d", n, len(frame))
		}
	}
}

func TestPlainFrame(t *testing.T) {
	for _, n := range lengths {
		checkFrame(t, plainFrame(words(n)), words(n))
	}
}

// TestWrongFrame: a byte of the frame changes while it is made. Then the frame cannot be decoded, or has another text.
func TestWrongFrame(t *testing.T) {
	text, c := words(window), New()
	for _, at := range []int{0, 5, 20, 1000, 20000} {
		steps := 0
		c.GiveWay = func(time.Duration) {
			if steps++; steps == 2 {
				c.frame.Bytes()[at] ^= 0x80
			}
		}
		checkFrame(t, c.Frame(text), text)
	}
	c.GiveWay = nil
	if frame := c.Frame(text); len(frame) >= len(text) {
		t.Error("the next text is not compressed")
	}
}
