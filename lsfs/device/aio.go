package device

import (
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The part of Linux's asynchronous I/O that this package needs (include/uapi/linux/aio_abi.h).
const (
	aioRead      = 0
	aioWrite     = 1
	aioDataSync  = 3
	aioTellEvent = 1 << 0
)

type aioRequest struct {
	index uint64 // copied to the result
	_     uint32
	how   uint32 // flags of pwritev2 and preadv2
	op    uint16
	_     int16
	fd    uint32
	buf   uint64
	bytes uint64
	off   int64
	_     uint64
	flags uint32
	event uint32
}

type aioResult struct {
	index uint64
	_     uint64
	res   int64 // bytes, or the negated number of an error
	_     int64
}

// aio performs the operations of one goroutine without a thread that waits for them: the goroutine parks, and the
// kernel wakes it through an eventfd and the runtime's poller. A thread in pwrite or fdatasync keeps its processor
// until the runtime takes it away and wakes another thread for it. On two cores that cost more than the write.
//
// io_uring would end an operation on the thread that began it, which may be asleep or at other work by then.
type aio struct {
	context  uintptr
	event    *os.File
	conn     syscall.RawConn
	requests []aioRequest
	list     []*aioRequest // what io_submit reads
	results  []aioResult
	left     int                // requests that the kernel has taken, and whose results have not come
	each     func(aioResult)    // see wait
	ready    func(uintptr) bool // conn.Read calls it until it is true
}

// aioMost bounds the contexts of a file or a pool. Further operations take another way. Contexts that are made for them
// and destroyed afterwards would be worse: the kernel takes some 30 ms to destroy one.
const aioMost = 8

// aios are the contexts of a file or a pool. They stay until it is closed.
type aios struct {
	size    int         // requests that each takes at once
	refused func(error) // see Options.Refused; may be nil

	mu   sync.Mutex
	free []*aio
	made int // aioMost as well if the kernel has no more, or forbids them
}

func (s *aios) take() *aio {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.free); n > 0 {
		a := s.free[n-1]
		s.free = s.free[:n-1]
		return a
	}
	if s.made == aioMost {
		return nil
	}
	a, err := newAIO(s.size)
	if err != nil {
		s.made = aioMost
		if s.refused != nil {
			s.refused(err)
		}
		return nil
	}
	s.made++
	return a
}

func (s *aios) put(a *aio) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free = append(s.free, a)
}

// close returns when the kernel has let go of the file. The kernel may hold the file for a while after the result of a
// write has come, and the next Open would then find the file in use.
func (s *aios) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all sync.WaitGroup
	for _, a := range s.free {
		all.Go(a.close)
	}
	all.Wait()
	s.free, s.made = nil, aioMost
}

// ioSetup makes a context for so many operations at a time. Tests replace it.
var ioSetup = func(size int, context *uintptr) syscall.Errno {
	_, _, e := unix.Syscall(unix.SYS_IO_SETUP, uintptr(size), uintptr(unsafe.Pointer(context)), 0)
	return e
}

func newAIO(size int) (*aio, error) {
	a := &aio{requests: make([]aioRequest, size), results: make([]aioResult, size)}
	switch e := ioSetup(size, &a.context); e {
	case 0:
	case unix.EAGAIN:
		return nil, fmt.Errorf("all programs together have reached the limit of this machine (%w)\n  raise it, then "+
			"restart the node: sysctl -w fs.aio-max-nr=1048576", e)
	default:
		return nil, fmt.Errorf("io_setup: %w", e)
	}
	event, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err == nil {
		a.event = os.NewFile(uintptr(event), "aio")
		a.conn, err = a.event.SyscallConn()
	}
	// Once the kernel has a request, it cannot be taken back. So everything that wait needs is tried here: the
	// runtime's poller knows the eventfd (it may be out of watches), and results can be fetched.
	if err == nil {
		err = a.event.SetReadDeadline(time.Time{})
	}
	if err == nil {
		if _, e := a.fetch(); e != 0 && e != unix.EINTR {
			err = e
		}
	}
	if err != nil {
		a.close()
		return nil, err
	}
	for i := range a.requests {
		a.requests[i] = aioRequest{index: uint64(i), flags: aioTellEvent, event: uint32(event)}
		a.list = append(a.list, &a.requests[i])
	}
	a.ready = a.collect
	return a, nil
}

// set fills in request i. The caller keeps p alive until its result has come.
func (a *aio) set(i int, op uint16, how uint32, fd int, p []byte, off int64) {
	r := &a.requests[i]
	r.op, r.how, r.fd, r.off = op, how, uint32(fd), off
	r.buf, r.bytes = uint64(uintptr(unsafe.Pointer(unsafe.SliceData(p)))), uint64(len(p))
}

// submit gives the first n requests to the kernel, and returns how many it has taken. It stops at the first one that it
// refuses. The caller then calls wait.
func (a *aio) submit(n int) (taken int) {
	count, _, e := unix.Syscall(unix.SYS_IO_SUBMIT, a.context, uintptr(n), uintptr(unsafe.Pointer(&a.list[0])))
	if e == 0 {
		a.left = int(count)
	}
	return a.left
}

// wait returns when all taken requests have ended. It calls each, unless that is nil, as soon as a result comes.
func (a *aio) wait(each func(aioResult)) {
	a.each = each
	if err := a.conn.Read(a.ready); err != nil {
		panic("device: the event of a request: " + err.Error()) // nobody closes it: the kernel may still use the memory
	}
}

// collect handles the results that have come, and says whether these were the last ones.
func (a *aio) collect(uintptr) bool {
	results, _ := a.fetch()
	if a.left -= len(results); a.each != nil {
		for _, r := range results {
			a.each(r)
		}
	}
	return a.left == 0
}

// fetch returns the results that have come, at the beginning of a.results. It does not wait.
func (a *aio) fetch() ([]aioResult, syscall.Errno) {
	var now unix.Timespec
	n, _, e := unix.RawSyscall6(unix.SYS_IO_GETEVENTS, a.context, 0, uintptr(len(a.results)),
		uintptr(unsafe.Pointer(&a.results[0])), uintptr(unsafe.Pointer(&now)), 0)
	if e != 0 {
		return nil, e
	}
	return a.results[:n], 0
}

func (a *aio) close() {
	_, _, _ = unix.Syscall(unix.SYS_IO_DESTROY, a.context, 0, 0)
	if a.event != nil {
		_ = a.event.Close()
	}
}
