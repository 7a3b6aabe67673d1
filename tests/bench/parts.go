package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/tests/lab"
)

// partRows names the table of what the parts of a write take here: the disk, and the way between two processes. No
// target that stores two copies on this machine can be faster than their sum.
const partRows = "parts"

const (
	partWrites = 4000
	partSize   = 1 << 30 // of each file
	mixedBytes = 64 << 10
	mixedDepth = 16
	mixedReads = 70      // percent
	longBytes  = 4 << 20 // like the longest commits of a node
	echoBytes  = 64
)

// partTable measures with nothing else running.
func (b *bench) partTable(ctx context.Context) (string, error) {
	var copies []*device.Metered
	defer func() {
		for _, d := range copies {
			_ = d.Close() // nothing on them is needed
		}
	}()
	for _, name := range []string{"first", "second"} {
		path, err := b.fullFile(name, partSize)
		if err != nil {
			return "", err
		}
		d, err := device.Open(path, device.Options{})
		if err != nil {
			return "", err
		}
		copies = append(copies, device.Meter(d))
	}
	one, err := durableWrite(copies[:1])
	if err != nil {
		return "", err
	}
	two, err := durableWrite(copies)
	if err != nil {
		return "", err
	}
	trip, err := roundTrip(ctx)
	if err != nil {
		return "", err
	}
	page, err := pageRead(copies[0])
	if err != nil {
		return "", err
	}
	var t strings.Builder
	t.WriteString("| part | us, mean |\n|---|--:|\n")
	for _, row := range []struct {
		name string
		took time.Duration
	}{
		{"4 KiB written and flushed", one},
		{"the same in two files at once", two},
		{"round trip between two processes", trip},
		{"one copy: a trip and a flush", trip + one},
		{"two copies: two trips and both flushes", 2*trip + two},
		{fmt.Sprintf("processor time of a random read of 4 KiB, %d at once", mixedDepth), page},
	} {
		fmt.Fprintf(&t, "| %s | %d |\n", row.name, row.took.Microseconds())
	}
	fmt.Fprintf(&t, "\n| copies | 64K random, %d %% reads, %d at once, IOPS "+
		"| durable writes of %d MiB in order, MiB/s | the same beside busy processors "+
		"| us that these are stopped for each MiB |\n|--:|--:|--:|--:|--:|\n", mixedReads, mixedDepth, longBytes>>20)
	for n := 1; n <= len(copies); n++ {
		mixed, err := mixedRate(copies[:n], b.runtime)
		if err != nil {
			return "", err
		}
		long, err := longRate(copies[:n], b.runtime)
		if err != nil {
			return "", err
		}
		busy, charge, err := longBesideBusy(copies[:n], b.runtime)
		if err != nil {
			return "", err
		}
		fmt.Fprintf(&t, "| %d | %.0f | %.0f | %.0f | %d |\n", n, mixed, long, busy, charge.Microseconds())
	}
	return t.String(), nil
}

// durable makes one write durable on all copies, at the same time.
func durable(copies []*device.Metered, buf []byte, at int64) error {
	failed := make([]error, len(copies))
	var all sync.WaitGroup
	for i, d := range copies[1:] {
		all.Go(func() { failed[i+1] = d.WriteThrough(buf, at) })
	}
	failed[0] = copies[0].WriteThrough(buf, at)
	all.Wait()
	return errors.Join(failed...)
}

// durableWrite is the mean time of a durable write of 4 KiB to all copies, one after the other.
func durableWrite(copies []*device.Metered) (time.Duration, error) {
	buf := device.AlignedBuffer(device.Align)
	defer device.FreeAligned(buf)
	began := time.Now()
	for i := range int64(partWrites) {
		if err := durable(copies, buf, i*device.Align); err != nil {
			return 0, err
		}
	}
	return time.Since(began) / partWrites, nil
}

// pageRead is the processor time of this process for each read of a page, where a commit reads many together.
func pageRead(d device.Device) (time.Duration, error) {
	pool := device.NewReadPool(0)
	defer pool.Close()
	buf := device.AlignedBuffer(mixedDepth * device.Align)
	defer device.FreeAligned(buf)
	reads := make([]*device.Read, mixedDepth)
	for i := range reads {
		reads[i] = &device.Read{Device: d, P: buf[i*device.Align:][:device.Align]}
	}
	began := lab.OwnCPU()
	for range partWrites {
		for _, r := range reads {
			r.Off = rand.Int64N(partSize/device.Align) * device.Align
		}
		if err := pool.ReadBatch(reads); err != nil {
			return 0, err
		}
	}
	return (lab.OwnCPU() - began) / (partWrites * mixedDepth), nil
}

// mixedRate is the number of reads from the first copy and durable writes to all of them in a second.
func mixedRate(copies []*device.Metered, length time.Duration) (float64, error) {
	var done atomic.Int64
	failed := make([]error, mixedDepth)
	var all sync.WaitGroup
	began := time.Now()
	for i := range failed {
		all.Go(func() {
			buf := device.AlignedBuffer(mixedBytes)
			defer device.FreeAligned(buf)
			for failed[i] == nil && time.Since(began) < length {
				at := rand.Int64N(partSize/mixedBytes) * mixedBytes
				if rand.IntN(100) < mixedReads {
					failed[i] = copies[0].ReadAt(buf, at)
				} else {
					failed[i] = durable(copies, buf, at)
				}
				done.Add(1)
			}
		})
	}
	all.Wait()
	return float64(done.Load()) / time.Since(began).Seconds(), errors.Join(failed...)
}

// longRate is the MiB that become durable on all copies in a second, by long writes in order.
func longRate(copies []*device.Metered, length time.Duration) (float64, error) {
	buf := device.AlignedBuffer(longBytes)
	defer device.FreeAligned(buf)
	_, _ = rand.NewChaCha8([32]byte{}).Read(buf) // a virtual disk may skip zeros
	began, written := time.Now(), int64(0)
	for ; time.Since(began) < length; written += longBytes {
		if err := durable(copies, buf, written%partSize); err != nil {
			return 0, err
		}
	}
	return float64(written>>20) / time.Since(began).Seconds(), nil
}

// longBesideBusy is longRate while all processors are busy. charge is how long the host stops them for each MiB. Stops
// that also occur without writes are subtracted.
func longBesideBusy(copies []*device.Metered, length time.Duration) (rate float64, charge time.Duration, err error) {
	usual := stoppedDuring(func() { time.Sleep(length) })
	stopped := stoppedDuring(func() { rate, err = longRate(copies, length) })
	if err != nil {
		return 0, 0, err
	}
	return rate, time.Duration(float64(max(stopped-usual, 0)) / (rate * length.Seconds())), nil
}

// roundTrip is the mean time until another process has answered a short message over loopback.
func roundTrip(ctx context.Context) (time.Duration, error) {
	c, err := startPart(ctx, echoPart)
	if err != nil {
		return 0, err
	}
	message := make([]byte, echoBytes)
	began := time.Now()
	for range partWrites {
		if _, err = c.Write(message); err == nil {
			_, err = io.ReadFull(c, message)
		}
		if err != nil {
			break
		}
	}
	took := time.Since(began) / partWrites
	return took, errors.Join(err, c.end())
}

// echo answers each message of roundTrip.
func echo(c net.Conn) error {
	_, err := io.CopyBuffer(struct{ io.Writer }{c}, struct{ io.Reader }{c}, make([]byte, echoBytes))
	return err
}
