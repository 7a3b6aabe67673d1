package disks

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

var errNoPool = errors.New("it is blank, or has other data")

// readSuperblock returns the newest superblock of which the device has two equal copies.
func readSuperblock(d device.Device) (*format.Superblock, error) {
	sb, _, err := readCopies(d)
	return sb, err
}

// readCopies is readSuperblock, and also returns the bytes of that superblock as they are stored.
func readCopies(d device.Device) (best *format.Superblock, stored []byte, err error) {
	page := device.AlignedBuffer(format.PageSize)
	defer device.FreeAligned(page)
	var found [len(format.SuperblockOffsets)]*format.Superblock
	var raw [len(format.SuperblockOffsets)][format.PageSize]byte
	var firstErr error
	others := 0 // pages with something else
	for i, off := range format.SuperblockOffsets {
		err := d.ReadAt(page, off)
		if err == nil {
			found[i], err = format.ParseSuperblock(page)
			copy(raw[i][:], page)
		}
		if errors.Is(err, format.ErrNoSuperblock) {
			others++
		} else if err != nil && firstErr == nil {
			firstErr = err
		}
	}
	if others == len(found) {
		return nil, nil, errNoPool
	}
	valid := 0
	for i, a := range found {
		if a == nil {
			continue
		}
		valid++
		for j := i + 1; j < len(found); j++ {
			if found[j] != nil && raw[i] == raw[j] && (best == nil || best.Sequence < a.Sequence) {
				best, stored = a, raw[i][:]
			}
		}
	}
	if best == nil {
		if firstErr == nil {
			firstErr = format.ErrInvalid
		}
		return nil, nil, fmt.Errorf("no two of four superblocks agree (%d readable): %w", valid, firstErr)
	}
	return best, stored, nil
}

// writeSuperblock writes the four copies of a device in two pairs, so that a crash
// leaves one pair whole.
func writeSuperblock(d device.Device, index int, sb format.Superblock) error {
	page := device.AlignedBuffer(format.PageSize)
	defer device.FreeAligned(page)
	sb.Index, sb.Device = index, sb.Members[index].Device
	sb.Put(page)
	return writeCopies(d, page)
}

func writeCopies(d device.Device, page []byte) error {
	for n, off := range format.SuperblockOffsets {
		if err := d.WriteAt(page, off); err != nil {
			return fmt.Errorf("write superblock: %w", err)
		}
		if n%2 == 1 {
			if err := d.Flush(); err != nil {
				return fmt.Errorf("flush superblock: %w", err)
			}
		}
	}
	return nil
}

// wipeSuperblocks makes a device look empty to Format and AddDevice.
func wipeSuperblocks(d device.Device) error {
	page := device.AlignedBuffer(format.PageSize)
	defer device.FreeAligned(page)
	return writeCopies(d, page)
}

// healCopies makes the copies on one device equal.
func healCopies(d device.Device, want, page []byte) (healed int, err error) {
	have, best, err := readCopies(d)
	if err != nil {
		return 0, err
	}
	write := func(content []byte, copies []int64) error {
		n := 0
		for _, off := range copies {
			if err := d.ReadAt(page, off); err == nil && bytes.Equal(page, content) {
				continue
			}
			copy(page, content)
			if err := d.WriteAt(page, off); err != nil {
				return err
			}
			n++
		}
		if healed += n; n == 0 {
			return nil
		}
		return d.Flush()
	}
	all := format.SuperblockOffsets[:]
	if err := write(best, all); err != nil {
		return healed, err
	}
	if have.Sequence == 0 || bytes.Equal(best, want) {
		return healed, nil
	}
	for _, copies := range [][]int64{all[:2], all[2:]} {
		if err := write(want, copies); err != nil {
			return healed, err
		}
	}
	return healed, nil
}
