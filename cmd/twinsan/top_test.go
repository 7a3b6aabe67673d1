package main

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// terminal is a pseudo terminal: a person's side (host) and the program's (tty).
type terminal struct {
	*testing.T
	host, tty *os.File

	mu    sync.Mutex
	shown bytes.Buffer // since the last key
}

func newTerminal(t *testing.T) *terminal {
	t.Helper()
	host, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Skipf("there are no pseudo terminals here: %v", err)
	}
	if err := unix.IoctlSetPointerInt(int(host.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetInt(int(host.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	tty, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	x := &terminal{T: t, host: host, tty: tty}
	x.resize(100, 10)
	var reader sync.WaitGroup
	reader.Go(func() {
		part := make([]byte, 4096)
		for {
			n, err := host.Read(part)
			x.mu.Lock()
			x.shown.Write(part[:n])
			x.mu.Unlock()
			if err != nil {
				return // the program's side is closed
			}
		}
	})
	t.Cleanup(func() { tty.Close(); reader.Wait(); host.Close() })
	return x
}

func (x *terminal) resize(width, height uint16) {
	x.Helper()
	if err := unix.IoctlSetWinsize(int(x.host.Fd()), unix.TIOCSWINSZ,
		&unix.Winsize{Col: width, Row: height}); err != nil {
		x.Fatal(err)
	}
}

// forget drops what was shown so far.
func (x *terminal) forget() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.shown.Reset()
}

// press types a key.
func (x *terminal) press(key string) {
	x.Helper()
	x.forget()
	if _, err := x.host.WriteString(key); err != nil {
		x.Fatal(err)
	}
}

// shows waits for texts in this order.
func (x *terminal) shows(texts ...string) string {
	x.Helper()
	for begun := time.Now(); ; time.Sleep(5 * time.Millisecond) {
		x.mu.Lock()
		all := x.shown.String()
		x.mu.Unlock()
		rest, found := all, true
		for _, text := range texts {
			if found {
				_, rest, found = strings.Cut(rest, text)
			}
		}
		if found {
			return all
		}
		if time.Since(begun) > time.Minute {
			x.Fatalf("the terminal does not show %q but %q", texts, all)
		}
	}
}

// In a terminal the picture is live, keys sort it, it fits the window, and the terminal is as before afterwards.
func TestTopLive(t *testing.T) {
	x := newTerminal(t)
	c := newCLI(t)
	changes["load"](c)
	before, err := unix.IoctlGetTermios(int(x.tty.Fd()), unix.TCGETS)
	if err != nil {
		t.Fatal(err)
	}
	a := &app{in: x.tty, out: x.tty, err: x.tty, getenv: func(key string) string {
		return map[string]string{"TWINSAN_API": c.address}[key]
	}}
	ended := make(chan int)
	go func() { ended <- a.run(t.Context(), []string{"top", "--every", "1s"}) }()
	x.shows("IOPS", "VOLUME", "csv1", "1200", "mail", "quiet")
	x.press("l")
	x.shows("LATENCY", "mail", "csv1")
	x.forget()
	c.backend.Mu.Lock()
	c.backend.State.Volumes[2].Load.Read.Ops = 77777
	c.backend.Mu.Unlock()
	x.shows("quiet", "77777")
	x.forget()
	x.resize(30, 3)
	small := x.shows("\x1b[H", "VOLUME")
	small = small[strings.LastIndex(small, "\x1b[H"):] // the end of the large picture may come first
	for line := range strings.SplitSeq(small, "\r\n") {
		if len(strings.NewReplacer("\x1b[H", "", "\x1b[K", "", "\x1b[J", "").Replace(line)) > 30 {
			t.Errorf("a line is wider than the window: %q", line)
		}
	}
	if strings.Contains(small, "quiet") {
		t.Errorf("a window of three lines shows %q", small)
	}
	x.press("q")
	if code := <-ended; code != exitDone {
		t.Errorf("exit code %d", code)
	}
	x.shows("\x1b[?25h", "\x1b[?1049l")
	if after, err := unix.IoctlGetTermios(int(x.tty.Fd()), unix.TCGETS); err != nil || *after != *before {
		t.Errorf("the terminal is left in another mode: %v", err)
	}
}

// The time of the measurement may be longer than that of a call.
func TestTopMeasuresLongerThanACall(t *testing.T) {
	t.Parallel()
	c := newCLI(t)
	if out, errs, code := c.run(t.Context(), "top", "--every", "5s", "--timeout", "4s"); code != exitDone {
		t.Errorf("exit code %d: %s%s", code, out, errs)
	}
}
