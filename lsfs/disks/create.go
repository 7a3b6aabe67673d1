package disks

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// FormatConfig says how a pool is made.
type FormatConfig struct {
	// Pool is the pool's UUID.
	Pool [16]byte
	// Key is the cluster's fingerprint key; the pool will not open with another.
	Key dedup.Key
	// Devices are block devices or files. A file that does not exist is made with
	// the size at the same index of Sizes, in bytes.
	Devices []string
	Sizes   []int64
	// Classes are the devices' classes, at the same index. Default: flash.
	Classes []Class
	// SegmentBytes is a power of two from 256 KiB to 16 MiB. Default 16 MiB, less
	// where the pool would have fewer than 256 segments.
	SegmentBytes uint32
	// Force formats devices that are not empty. Their content is lost.
	Force bool
	// OpenDevice opens a device. Default: device.Open.
	OpenDevice func(path string) (device.Device, error)
}

// SegmentsMin is the least number of segments of a pool. It has room for the log, a reserve for the cleaner and
// checkpoints, and data.
const SegmentsMin = 24

// Format makes a pool of devices. Unless it is forced, it refuses a device that is not empty (ErrInUse), before it
// writes to any of them. If it is forced, it clears both ends of each device, so that no other program claims the
// device at the next boot.
func Format(ctx context.Context, c FormatConfig) error {
	if len(c.Devices) == 0 || format.DevicesMax < len(c.Devices) {
		return fmt.Errorf("format: %d devices, allowed are 1 to %d", len(c.Devices), format.DevicesMax)
	}
	if c.OpenDevice == nil {
		c.OpenDevice = func(path string) (device.Device, error) {
			return device.Open(path, device.Options{})
		}
		for i, path := range c.Devices {
			if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) || len(c.Sizes) <= i || c.Sizes[i] == 0 {
				continue
			}
			if err := device.Create(path, c.Sizes[i]); err != nil {
				return fmt.Errorf("format: %w", err)
			}
		}
	}
	devices, err := c.openAll(ctx)
	defer func() {
		for _, d := range devices {
			_ = d.Close()
		}
	}()
	if err != nil {
		return err
	}
	sb, disks, err := c.layout(devices)
	if err != nil {
		return err
	}
	if c.Force {
		for _, d := range devices {
			if err := device.Wipe(d); err != nil {
				return fmt.Errorf("format: %w", err)
			}
		}
	}
	return errors.Join(writeSuperblocks(disks, sb)...)
}

// openAll opens the devices. It refuses a device that is too small and, without force, a device that holds data. After
// an error it returns the devices that it has opened.
func (c *FormatConfig) openAll(ctx context.Context) (devices []device.Device, err error) {
	for _, path := range c.Devices {
		if err := ctx.Err(); err != nil {
			return devices, err
		}
		d, err := c.OpenDevice(path)
		if err != nil {
			return devices, fmt.Errorf("format: %w", err)
		}
		devices = append(devices, d)
		if d.Size() < format.SuperblockArea+format.SegmentMin {
			return devices, fmt.Errorf("format: %s has %d bytes, too small for a pool", path, d.Size())
		}
		if c.Force {
			continue
		}
		if err := MustBeEmpty(d); err != nil {
			return devices, fmt.Errorf("format: %w", err)
		}
	}
	return devices, nil
}

// layout divides the devices into segments.
func (c *FormatConfig) layout(devices []device.Device) (sb format.Superblock, disks []*Disk, err error) {
	var total int64
	for _, d := range devices {
		total += d.Size() - format.SuperblockArea
	}
	if c.SegmentBytes == 0 {
		c.SegmentBytes = format.SegmentMax
		for c.SegmentBytes > format.SegmentMin && total/int64(c.SegmentBytes) < 256 {
			c.SegmentBytes /= 2
		}
	}
	if n := c.SegmentBytes; n < format.SegmentMin || format.SegmentMax < n || n&(n-1) != 0 {
		return sb, nil, fmt.Errorf("format: segments of %d bytes: must be a power of two from %d to %d", n,
			format.SegmentMin, format.SegmentMax)
	}
	sb = format.Superblock{Sequence: 1, Generation: 1, Pool: c.Pool, SegmentBytes: c.SegmentBytes,
		KeyCheck: keyCheck(c.Key)}
	segments := int64(0)
	for i, d := range devices {
		n := (d.Size() - format.SuperblockArea) / int64(c.SegmentBytes)
		if int64(format.NoSegment) <= segments+n {
			return sb, nil, fmt.Errorf("format: more than %d segments of %d bytes", segments, c.SegmentBytes)
		}
		m := &Disk{Metered: device.Meter(d), First: uint32(segments), Count: uint32(n)}
		if i < len(c.Classes) {
			m.Class = c.Classes[i]
		}
		_, _ = rand.Read(m.ID[:])
		disks = append(disks, m)
		segments += n
	}
	if segments < SegmentsMin {
		return sb, nil, fmt.Errorf("format: %d segments of %d bytes: a pool needs at least %d", segments,
			c.SegmentBytes, SegmentsMin)
	}
	sb.Segments, sb.Members = uint32(segments), recordsOf(disks)
	return sb, disks, nil
}

// ErrInUse: something was found on a disk that should be empty.
var ErrInUse = errors.New("device is not empty")

// keyCheck is stored in the superblock to recognise the key without revealing it.
func keyCheck(k dedup.Key) (c [16]byte) {
	h := k.Hasher()
	_, _ = h.Write([]byte("twinsan pool key check"))
	copy(c[:], h.Sum(nil))
	return c
}

// MustBeEmpty returns ErrInUse for a device whose first MiB holds anything, or that has the signature of another
// program further behind.
func MustBeEmpty(d device.Device) error {
	buf := device.AlignedBuffer(int(min(format.SuperblockArea, d.Size())))
	defer device.FreeAligned(buf)
	if err := d.ReadAt(buf, 0); err != nil {
		return err
	}
	found, err := device.Signatures(d)
	if err != nil {
		return err
	}
	first := slices.IndexFunc(buf, func(b byte) bool { return b != 0 })
	if first < 0 && len(found) == 0 {
		return nil
	}
	what := fmt.Sprintf("foreign data at byte %d", first)
	if sb, err := format.ParseSuperblock(buf[:format.PageSize]); err == nil {
		what = fmt.Sprintf("a device of pool %x", sb.Pool)
	} else if len(found) > 0 {
		what = device.Names(found)
	}
	return fmt.Errorf("%s holds %s: %w", d.Path(), what, ErrInUse)
}
