package device

import "time"

// directFile is a device whose reads the pool may give to the kernel itself.
type directFile interface {
	Device
	// readsDirectly is false if beginRead refuses every request.
	readsDirectly() bool
	// beginRead checks a request and keeps the descriptor open until endRead, which gets the time
	// of the beginning and whether the read was performed. Neither waits.
	beginRead(p []byte, off int64) (fd int, ok bool)
	endRead(begun time.Time, ok bool)
}

// readsDirectly implements directFile. The kernel gets direct reads only: it may perform others on
// the caller's time.
func (f *file) readsDirectly() bool { return f.direct }

func (f *file) beginRead(p []byte, off int64) (fd int, ok bool) {
	// Close may be waiting for reads that only the caller can complete, so the caller must not wait
	// for Close.
	if !f.direct || CheckRange(p, off, f.size) != nil || !f.life.TryRLock() {
		return 0, false
	}
	if f.fd < 0 {
		f.life.RUnlock()
		return 0, false
	}
	return f.fd, true
}

func (f *file) endRead(time.Time, bool) { f.life.RUnlock() }

// readsDirectly implements directFile, for any device.
func (m *Metered) readsDirectly() bool {
	f, ok := m.Device.(directFile)
	return ok && f.readsDirectly()
}

func (m *Metered) beginRead(p []byte, off int64) (fd int, ok bool) {
	f, ok := m.Device.(directFile)
	if !ok {
		return 0, false
	}
	if fd, ok = f.beginRead(p, off); ok {
		m.reading.Add(1)
	}
	return fd, ok
}

// endRead counts a performed read; any other is repeated, and counts then.
func (m *Metered) endRead(begun time.Time, ok bool) {
	m.Device.(directFile).endRead(begun, ok)
	m.reading.Add(-1)
	if ok {
		_ = m.reads.observe(begun, 0, nil)
	}
}
