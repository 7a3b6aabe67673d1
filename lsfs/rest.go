package lsfs

import (
	"bytes"
	"slices"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// resting is a store at rest, with all its counters: no operation commits, and no checkpoint is written.
type resting struct {
	segs       *disks.Segments
	identities pages.Tree
	end        BID             // the slot behind the last one in use
	dormant    map[uint64]bool // slots of identities that pins alone keep alive, or may keep alive
	ids        uint32          // page ids given out, in use or free
	directory  []pages.DirectoryPlace
	root       []format.Extent

	stored uint64 // identities
	pages  uint64
	shared int64 // pages with several parents
}

// atRest runs f while operations wait.
func (c core) atRest(f func(st *resting) error) error {
	c.enter()
	defer c.leave()
	c.ckpt.wait()
	if err := c.Failure(); err != nil {
		return err
	}
	c.mu.RLock()
	st := &resting{segs: c.segs, identities: c.identities, end: c.nextBID, dormant: map[uint64]bool{}, ids: c.pg.End(),
		directory: c.pg.Directory(), root: slices.Clone(c.ckpt.rootAt), stored: uint64(c.stored.Load()),
		pages: uint64(c.pg.Pages()), shared: c.pg.SharedPages()}
	c.mu.RUnlock()
	for _, b := range c.pins.dormant(nil) {
		st.dormant[BID(b).slot()] = true
	}
	c.queue.mu.Lock()
	for _, b := range c.queue.dormant {
		st.dormant[b.slot()] = true
	}
	c.queue.mu.Unlock()
	return f(st)
}

// pageOf returns what the store notes about a page. ok is false if no page has that id.
func (c core) pageOf(id uint64) (p pages.Info, ok bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if !c.pg.Known(id) {
		return p, false
	}
	return c.pg.Info(uint32(id)), true
}

// placeOf is pageOf with the page's entry of the directory. It works for deleted pages, too.
func (c core) placeOf(id uint32) (pages.Info, format.DirEntry) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.pg.Info(id), c.pg.Entry(id)
}

// agrees applies a page's patches to stored, and compares the result with the page in RAM. A dirty or missing page
// always agrees.
func (c core) agrees(id uint32, stored []byte) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	c.pg.Patches.Apply(id, stored)
	return !c.pg.Resident(id) || c.pg.Info(id).Dirty || bytes.Equal(stored, c.pg.Data(id))
}

// loadPage copies the content of a page to buf, and returns what the store notes about it.
func (c core) loadPage(id uint32, buf []byte) (pages.Info, error) {
	for {
		c.mu.RLock()
		p, data := c.pg.Info(id), c.pg.Data(id)
		copy(buf, data)
		c.mu.RUnlock()
		if data != nil {
			return p, nil
		}
		if err := c.pg.Fault(id, false); err != nil {
			return p, err
		}
	}
}
