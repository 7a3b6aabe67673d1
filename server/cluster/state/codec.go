package state

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"
)

// The encoding of commands, snapshots and messages between nodes. Integers are
// big endian and of fixed size, a string or a byte slice is a 32-bit length and
// the bytes, a list is a 32-bit count and the items. There are no optional
// fields and no alternative forms: a value has exactly one encoding, so equal
// states have equal bytes. Part of the raft log and snapshot format, do not
// change; a change takes a new version in the envelope that holds it.
//
// The version of the encoding is one number for commands and snapshots:
//
//	1  the first
//	2  a volume's physical block and read-only hosts, a node that is drained, the
//	   credentials of discovery
//	3  replicas that are added, removed and moved, with their operations; the mode
//	   of a node, the settings of the cluster, the preferred owner of a volume and
//	   the history of its replicas; snapshots, their schedules, a volume's origin
//	   and rollbacks
//	4  the rate of resyncs
//	5  a node's management address; the write policy of a volume
//	6  strict reads of a volume; when the replicas of a lost node are rebuilt on others
//	7  an operation up to which a volume is durable on every replica in sync (Keep)
//	8  room that is kept for a volume; admitted administrators; who asked for a change, in its command and its event
//	9  the keys of the cluster are replaced; users and access tokens
//	10 receivers of alerts, and what they were told; deleted volumes that can be restored;
//	   locks of snapshots
//	11 the content with which a volume is being filled; temporary snapshots;
//	   other clusters, and the volumes that are replicated there;
//	   backups: targets, schedules and what is under way
//
// A walk for an older version leaves out the fields that this version did not have. When it reads, it sets them to what
// the older version meant. A command has the oldest version that can express it. Snapshots, and messages between nodes
// (EncodeMessage), have version 7 or a later one: each of these is written from the feature level with the same number
// on (see level.go).
const codecVersion = 11

// Limits of the encoding. Encoder and decoder both refuse a larger value.
const (
	MaxText  = 4 << 10  // bytes of a name, an address, an event text
	maxBlob  = 64 << 10 // bytes of a certificate, a sealed secret
	maxItems = 1 << 16  // items of a list
)

var ErrEncoding = errors.New("malformed encoding")

// codec walks a value once, either writing it to buf or reading it from there.
// One walk method per type serves both directions, so they cannot drift apart.
// The first failure sticks; later steps do nothing.
type codec struct {
	buf      []byte
	version  byte
	decoding bool
	err      error
}

func (c *codec) fail(what string) {
	if c.err == nil {
		c.err = fmt.Errorf("%w: %s", ErrEncoding, what)
	}
}

// take returns the next n bytes to read, or nil.
func (c *codec) take(n int) []byte {
	if c.err != nil {
		return nil
	}
	if len(c.buf) < n {
		c.fail("short")
		return nil
	}
	p := c.buf[:n]
	c.buf = c.buf[n:]
	return p
}

// raw walks a fixed number of bytes.
func (c *codec) raw(p []byte) {
	if !c.decoding {
		c.buf = append(c.buf, p...)
		return
	}
	if b := c.take(len(p)); b != nil {
		copy(p, b)
	}
}

func (c *codec) flag(v *bool) {
	var b uint8
	if *v {
		b = 1
	}
	c.u8(&b)
	if b > 1 {
		c.fail("flag")
	}
	if c.decoding { // an encoder must not write here: others may read the state
		*v = b == 1
	}
}

// time walks a point in time with nanoseconds, in UTC. The zero time is zero.
func (c *codec) time(t *time.Time) {
	var n uint64
	if !c.decoding && !t.IsZero() {
		n = uint64(t.UnixNano())
	}
	c.u64(&n)
	if c.decoding {
		*t = time.Time{}
		if n != 0 {
			*t = time.Unix(0, int64(n)).UTC()
		}
	}
}

// length walks the length of the value that follows. Each item takes at least one byte, so a decoded length above the
// number of remaining bytes is refused: a false length cannot cause a large allocation.
func (c *codec) length(n, limit int, what string) int {
	v := uint32(n)
	if !c.decoding && n > limit {
		c.fail(what + " too long")
		return 0
	}
	c.u32(&v)
	if c.err != nil {
		return 0
	}
	if c.decoding && (int64(v) > int64(limit) || int64(v) > int64(len(c.buf))) {
		c.fail(what + " too long")
		return 0
	}
	return int(v)
}

func (c *codec) u8[T ~uint8](v *T) {
	if !c.decoding {
		c.buf = append(c.buf, byte(*v))
	} else if b := c.take(1); b != nil {
		*v = T(b[0])
	}
}

func (c *codec) u16[T ~uint16](v *T) {
	if !c.decoding {
		c.buf = binary.BigEndian.AppendUint16(c.buf, uint16(*v))
	} else if b := c.take(2); b != nil {
		*v = T(binary.BigEndian.Uint16(b))
	}
}

func (c *codec) u32[T ~uint32](v *T) {
	if !c.decoding {
		c.buf = binary.BigEndian.AppendUint32(c.buf, uint32(*v))
	} else if b := c.take(4); b != nil {
		*v = T(binary.BigEndian.Uint32(b))
	}
}

func (c *codec) u64[T ~uint64](v *T) {
	if !c.decoding {
		c.buf = binary.BigEndian.AppendUint64(c.buf, uint64(*v))
	} else if b := c.take(8); b != nil {
		*v = T(binary.BigEndian.Uint64(b))
	}
}

func (c *codec) text[T ~string](v *T) {
	n := c.length(len(*v), MaxText, "text")
	if c.err != nil {
		return
	}
	if !c.decoding {
		c.buf = append(c.buf, *v...)
	} else {
		*v = T(c.take(n))
	}
}

func (c *codec) blob[T ~[]byte](v *T) {
	n := c.length(len(*v), maxBlob, "bytes")
	if c.err != nil {
		return
	}
	if !c.decoding {
		c.buf = append(c.buf, *v...)
		return
	}
	*v = nil
	if n > 0 {
		*v = append(T(nil), c.take(n)...)
	}
}

func (c *codec) list[T any](v *[]T, item func(*codec, *T)) {
	n := c.length(len(*v), maxItems, "list")
	if c.err != nil {
		return
	}
	if c.decoding {
		*v = nil
	}
	for i := 0; i < n && c.err == nil; i++ {
		if !c.decoding {
			item(c, &(*v)[i])
			continue
		}
		var x T
		item(c, &x)
		*v = append(*v, x)
	}
}

// walker is a type with one walk for both directions.
type walker interface{ walk(*codec) }

// pointers walks a list of pointers to T.
func (c *codec) pointers[T any, P interface {
	*T
	walker
}](v *[]P) {
	c.list(v, func(c *codec, p *P) {
		if c.decoding {
			*p = new(T)
		}
		(*p).walk(c)
	})
}

// encode returns the encoding of v.
func encode(v walker) ([]byte, error) { return encodeVersion(v, codecVersion) }

// encodeVersion is encode for a reader of an older version.
func encodeVersion(v walker, version byte) ([]byte, error) {
	c := codec{version: version}
	v.walk(&c)
	return c.buf, c.err
}

// decode fills v from b, which must hold nothing else.
func decode(b []byte, v walker) error { return decodeVersion(b, codecVersion, v) }

// decodeVersion is decode for data of an older version.
func decodeVersion(b []byte, version byte, v walker) error {
	c := codec{buf: b, version: version, decoding: true}
	v.walk(&c)
	if c.err == nil && len(c.buf) != 0 {
		c.fail("trailing bytes")
	}
	return c.err
}
