// Package compress makes the zstd frames of backups and exports. Their checksums and seals cover only the compressed
// bytes, so a wrong frame would show first in a restore. Therefore each frame is decoded once before it is used.
package compress

import (
	"bytes"
	"slices"
	"time"

	"github.com/klauspost/compress/zstd"
)

const (
	// window is how far back a frame refers to its text: a whole segment of a backup, or the data of an export's part.
	window = 1 << 20
	// step is the longest block of zstd. It takes about half a millisecond to compress.
	step = 128 << 10
	// slack is room behind a decoded text, without which the decoder takes its slower path.
	slack = 32
)

// Compressor compresses one text after another. It takes about 6 MiB, and is used by one goroutine.
type Compressor struct {
	// GiveWay may be set. It is called after each step of the work, and may wait to leave the processor to others.
	GiveWay func(took time.Duration)

	encoder *zstd.Encoder
	decoder *zstd.Decoder
	frame   bytes.Buffer
	room    []byte // empty; the decoder uses its capacity, and refuses a frame that needs more
}

// New returns a Compressor.
func New() *Compressor {
	// Only wrong options are errors.
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(window),
		zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false), zstd.WithLowerEncoderMem(true))
	if err != nil {
		panic(err)
	}
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecodeAllCapLimit(true))
	if err != nil {
		panic(err)
	}
	return &Compressor{encoder: encoder, decoder: decoder}
}

// Frame returns a frame that decodes to text. It is valid until the next call. If the encoder has made a mistake, the
// frame has the text as it is: another attempt would repeat the mistake.
func (c *Compressor) Frame(text []byte) []byte {
	c.frame.Reset()
	c.encoder.ResetContentSize(&c.frame, int64(len(text)))
	for part := range slices.Chunk(text, step) {
		began := time.Now()
		c.encoder.Write(part) // after an error the frame is incomplete, and fails the check
		c.worked(began)
	}
	c.encoder.Close()
	if !c.survives(text) {
		return plainFrame(text)
	}
	return c.frame.Bytes()
}

// survives says whether the frame decodes to text.
func (c *Compressor) survives(text []byte) bool {
	defer c.worked(time.Now())
	c.room = slices.Grow(c.room, len(text)+slack)
	decoded, err := c.decoder.DecodeAll(c.frame.Bytes(), c.room)
	return err == nil && bytes.Equal(decoded, text)
}

func (c *Compressor) worked(since time.Time) {
	if c.GiveWay != nil {
		c.GiveWay(time.Since(since))
	}
}

// plainFrame returns a frame of raw blocks (RFC 8878, 3.1.1.2). A block's header has its length from bit 3 on, and bit
// 0 marks the last block.
func plainFrame(text []byte) []byte {
	header := zstd.Header{WindowSize: window, FrameContentSize: uint64(len(text))}
	frame, _ := header.AppendTo(nil) // it has no errors
	for part := range slices.Chunk(text, step) {
		n := len(part) << 3
		frame = append(append(frame, byte(n), byte(n>>8), byte(n>>16)), part...)
	}
	return append(frame, 1, 0, 0)
}
