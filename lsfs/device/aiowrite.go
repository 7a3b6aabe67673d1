package device

import (
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// do performs one operation and returns the number of bytes. ok is false if the kernel did not take it.
func (a *aio) do(op uint16, how uint32, fd int, p []byte, off int64) (n int, ok bool, err error) {
	a.set(0, op, how, fd, p, off)
	if a.submit(1) == 0 {
		return 0, false, nil
	}
	a.wait(nil)
	runtime.KeepAlive(p)
	res := a.results[0].res
	if res < 0 {
		return 0, true, syscall.Errno(-res)
	}
	return int(res), true, nil
}

// pwrite is unix.Pwrite, by asynchronous I/O where there is any.
func (f *file) pwrite(p []byte, off int64) (int, error) {
	if f.direct {
		if a := f.aios.take(); a != nil {
			n, ok, err := a.do(aioWrite, 0, f.fd, p, off)
			f.aios.put(a)
			if ok {
				return n, err
			}
		}
	}
	waiting.Add(1)
	defer waiting.Add(-1)
	return unix.Pwrite(f.fd, p, off)
}

// pwriteDurably is one write that is durable when it ends. done is false if it has to be repeated by other means.
func (f *file) pwriteDurably(p []byte, off int64) (done bool, err error) {
	if !f.direct {
		return false, nil
	}
	a := f.aios.take()
	if a == nil {
		return false, nil
	}
	defer f.aios.put(a)
	n, ok, err := a.do(aioWrite, unix.RWF_DSYNC, f.fd, p, off)
	return ok && (err != nil || n == len(p)) && err != unix.EINTR, err
}

// fdatasync is unix.Fdatasync, by asynchronous I/O where there is any.
func (f *file) fdatasync() error {
	if f.direct {
		if a := f.aios.take(); a != nil {
			_, ok, err := a.do(aioDataSync, 0, f.fd, nil, 0)
			f.aios.put(a)
			if ok {
				return err
			}
		}
	}
	waiting.Add(1)
	defer waiting.Add(-1)
	return unix.Fdatasync(f.fd)
}
