package lsfs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// pageScrub proves and repairs metadata: superblocks, pages of maps and identities, the directory and the root.
type pageScrub struct {
	core metadataStore
	pass *scrubPass
	segs *disks.Segments
	news news
}

// metadataStore is what a scrub of metadata needs of the store. The scrub releases through segs what these methods
// hold.
type metadataStore interface {
	mendSuperblocks() (int, error)
	holdPage(id uint32) (e format.DirEntry, clean bool, end uint32)
	directory() []pages.DirectoryPlace
	holdDirectory(j int) format.Extent
	holdRoot() []format.Extent
	readPage(buf []byte, e format.DirEntry) error
	mendPage(id uint32, buf []byte, e format.DirEntry, why error) error
	rewriteDirectory(j int, at format.Addr)
	checkpoint() error
	report(e *CorruptError) error
}

// superblocks makes all copies equal and intact.
func (k *pageScrub) superblocks(context.Context) error {
	n, err := k.core.mendSuperblocks()
	if err != nil {
		return err
	}
	if n > 0 {
		k.news.event(Event{Code: "superblock-repaired",
			Text: fmt.Sprintf("%d copies of the superblock were damaged and are written anew", n)})
		k.pass.damaged(uint64(n), true)
	}
	return nil
}

// pages reads every page that the newest checkpoint names, the directory and the root.
func (k *pageScrub) pages(ctx context.Context) error {
	page := device.AlignedBuffer(format.PageSize)
	defer device.FreeAligned(page)
	for id := uint32(max(1, k.pass.next())); ; id++ {
		start := time.Now()
		read, end := k.page(id, page)
		if end <= id {
			return k.directory(ctx)
		}
		if !read {
			continue // a dirty page will be written anew
		}
		k.pass.note(func(r *ScrubResult) { r.Pages++ })
		if err := k.pass.throttle(ctx, format.PageSize, time.Since(start)); err != nil {
			return err
		}
		k.pass.at(uint64(id), progress(uint64(id), uint64(end), 0, donePages))
	}
}

// page reads one page, and has it repaired when it is damaged.
func (k *pageScrub) page(id uint32, page []byte) (read bool, end uint32) {
	e, clean, end := k.core.holdPage(id)
	if !clean {
		return false, end
	}
	defer k.segs.LetGo(e.Addr)
	err := k.core.readPage(page, e)
	if err == nil {
		return true, end
	}
	err = k.core.mendPage(id, page, e, err)
	k.pass.damaged(1, err == nil)
	if err != nil {
		k.pass.note(func(r *ScrubResult) { r.Lost++ })
		k.news.event(Event{Code: "metadata-lost",
			Text: fmt.Sprintf("page %d of the metadata cannot be made again: rebuild this node's replicas from "+
				"the others", id), Err: err})
	}
	return true, end
}

// directory reads the pages of the directory and the root. If any of them is damaged, a checkpoint writes it anew.
func (k *pageScrub) directory(ctx context.Context) error {
	page := device.AlignedBuffer(format.PageSize)
	defer device.FreeAligned(page)
	damaged := uint64(0)
	for _, d := range k.core.directory() {
		x := k.core.holdDirectory(d.Number)
		if x.Addr == 0 {
			continue
		}
		err := k.core.readPage(page, format.DirEntry{Addr: x.Addr, Sum: x.Sum})
		k.segs.LetGo(x.Addr)
		if err != nil {
			damaged++
			k.core.rewriteDirectory(d.Number, x.Addr)
		}
		if err := k.pass.throttle(ctx, format.PageSize, 0); err != nil {
			return err
		}
	}
	for _, x := range k.core.holdRoot() {
		sum, err := k.sum(x, page)
		if err != nil || sum != x.Sum {
			damaged++
			_ = k.core.report(corruptAt(k.segs, "root", x.Addr, x.Sum, sum, err))
		}
		k.segs.LetGo(x.Addr)
	}
	if damaged == 0 {
		return nil
	}
	k.pass.damaged(damaged, false)
	if err := k.core.checkpoint(); errors.Is(err, errNoRoom) {
		return nil // the pass must go on to the reference counts, which makes the room
	} else if err != nil {
		return err
	}
	k.pass.note(func(r *ScrubResult) { r.Repaired += damaged })
	return nil
}

// sum returns the checksum of a part of the root, as it is on the device.
func (k *pageScrub) sum(x format.Extent, page []byte) (sum uint32, err error) {
	for at := uint32(0); at < x.Len; at += format.PageSize {
		if err := k.segs.Read(page, x.Addr+format.Addr(at)); err != nil {
			return sum, err
		}
		sum = format.AddChecksum(sum, page[:min(format.PageSize, x.Len-at)])
	}
	return sum, nil
}
