package main

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
)

// Values of -device.
const (
	loopDevices = "loop"
	fullFiles   = "full"
)

// deviceBytes is the size of a node's disk in most rows.
func (b *bench) deviceBytes() int64 { return max(8*b.sizeMiB, 8192) << 20 }

// disks makes disks of these names, if -device asks for others than sparse files.
func (b *bench) disks(size int64, names ...string) (paths []string, err error) {
	for _, name := range names {
		path := ""
		if b.device == fullFiles {
			path, err = b.fullFile(name, size)
		} else {
			path, err = b.blockDevice(name, size)
		}
		if err != nil {
			return nil, err
		}
		if path != "" {
			paths = append(paths, path)
		}
	}
	return paths, nil
}

// fullFile makes a file whose blocks were all written. A node writes to it as to a disk: the file system has no more
// space to find.
func (b *bench) fullFile(name string, size int64) (path string, err error) {
	path = filepath.Join(b.dir, name+".disk")
	b.say("filling a disk of %d MiB", size>>20)
	f, err := os.Create(path)
	if err != nil {
		return "", err
	}
	b.files = append(b.files, path)
	zeros := make([]byte, 4<<20)
	for at := int64(0); at < size && err == nil; at += int64(len(zeros)) {
		_, err = f.WriteAt(zeros[:min(size-at, int64(len(zeros)))], at)
	}
	if err == nil {
		err = f.Sync()
	}
	return path, errors.Join(err, f.Close())
}

// blockDevice makes a loop device over a full file, if -device asks for it; otherwise the path is empty. The device
// goes with the last process that has it open.
func (b *bench) blockDevice(name string, size int64) (path string, err error) {
	if b.device != loopDevices {
		return "", nil
	}
	file, err := b.fullFile(name, size)
	if err != nil {
		return "", err
	}
	loop, err := devicetest.Attach(file, true)
	if err != nil {
		return "", err
	}
	b.loops = append(b.loops, loop)
	return loop.Name(), nil
}
