package main

import (
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
)

// The models of disks. Rates are in MiB a second.
const (
	// SATA flash: its rate, and the time of a flush.
	flashMiB, flashFlush = 450, 50 * time.Microsecond
	// rotation is the time of a seek, and of a flush: a turn of a disk with 7,200 rpm.
	rotatingMiB, rotation = 150, 8 * time.Millisecond
)

// paceExactly returns a disk that can wait for less than a millisecond. Call addProcessors once before using any.
func paceExactly(file device.Device) *devicetest.Paced {
	paced := devicetest.Pace(file)
	paced.Sleep = sleepExactly
	return paced
}

// sleepExactly sleeps in a system call. A timer of Go may take a millisecond longer.
func sleepExactly(d time.Duration) {
	for left := unix.NsecToTimespec(int64(d)); d > 0 && unix.Nanosleep(&left, &left) == unix.EINTR; {
	}
}

// addProcessors raises GOMAXPROCS. A modelled disk blocks a processor while it sleeps; real writes are asynchronous.
func addProcessors() { runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + 8) }
