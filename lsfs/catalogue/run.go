package catalogue

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sort"

	"github.com/twinsan/twinsan/dedup"
)

// A run is a file of at least one record. All records have one length, begin with a key u64, and are sorted by it.
//
//	pages    as many whole records as fit 64 KiB; the last page may have fewer
//	index    for each page: its first key u64, its checksum u32
//	footer   records u64, pool [16], checksum of the index and the footer up to here u32
//
// Integers are little endian, checksums CRC32C. A reader that finds a wrong one empties the catalogue. This is part of
// the format: a change takes another folderName.
const (
	keyBytes    = 8
	pageMost    = 64 << 10
	entryBytes  = 12
	footerBytes = 28
)

func keyOf(record []byte) uint64 { return binary.LittleEndian.Uint64(record) }

// pageBytes is the length of a whole page.
func pageBytes(recordBytes int) int { return pageMost / recordBytes * recordBytes }

// run reads a run. It keeps the index in RAM, 1 MiB for a TiB of blocks, and one page.
type run struct {
	folder      *folder
	path        string
	file        *os.File
	recordBytes int
	records     int64
	index       []entry

	buf    []byte
	loaded int // the page in buf; -1: none
}

// entry describes a page.
type entry struct {
	first uint64
	sum   uint32
}

var (
	errDamaged = errors.New("it is damaged, so all blocks are looked up again")
	errForeign = errors.New("it belongs to another pool")
)

func openRun(f *folder, path string, recordBytes int) (*run, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	r := &run{folder: f, path: path, file: file, recordBytes: recordBytes, loaded: -1}
	if err := r.readIndex(); err != nil {
		r.close()
		return nil, r.damaged(err)
	}
	return r, nil
}

func (r *run) readIndex() error {
	info, err := r.file.Stat()
	if err != nil {
		return err
	}
	size, footer := info.Size(), make([]byte, footerBytes)
	if size < footerBytes {
		return errDamaged
	}
	if _, err := r.file.ReadAt(footer, size-footerBytes); err != nil {
		return err
	}
	le, whole := binary.LittleEndian, int64(pageBytes(r.recordBytes))
	r.records = int64(min(le.Uint64(footer), uint64(size)))
	pages := (r.bytes() + whole - 1) / whole
	if pages == 0 || size != r.bytes()+pages*entryBytes+footerBytes {
		return errDamaged
	}
	end := make([]byte, size-r.bytes())
	if _, err := r.file.ReadAt(end, r.bytes()); err != nil {
		return err
	}
	if covered := len(end) - 4; dedup.Sum(end[:covered]) != le.Uint32(end[covered:]) {
		return errDamaged
	}
	if [16]byte(footer[8:]) != r.folder.pool {
		return errForeign
	}
	r.index = make([]entry, pages)
	for i := range r.index {
		r.index[i] = entry{le.Uint64(end[i*entryBytes:]), le.Uint32(end[i*entryBytes+keyBytes:])}
	}
	return nil
}

// damaged notes that the catalogue has to be made anew, and returns why.
func (r *run) damaged(cause error) error {
	r.folder.damage = fmt.Errorf("%s: %w", r.path, cause)
	return r.folder.damage
}

// bytes is the length of all records.
func (r *run) bytes() int64 { return r.records * int64(r.recordBytes) }

// page returns the records of page i. They are valid until another page is asked for.
func (r *run) page(i int) ([]byte, error) {
	if i == r.loaded {
		return r.buf, nil
	}
	whole := int64(pageBytes(r.recordBytes))
	if r.buf == nil {
		r.buf = make([]byte, min(whole, r.bytes()))
	}
	at := int64(i) * whole
	r.buf, r.loaded = r.buf[:min(whole, r.bytes()-at)], -1
	if _, err := r.file.ReadAt(r.buf, at); err != nil {
		return nil, r.damaged(err)
	}
	if dedup.Sum(r.buf) != r.index[i].sum {
		return nil, r.damaged(errDamaged)
	}
	r.loaded = i
	return r.buf, nil
}

// find returns the record with a key, or nil. No key of the run may repeat. Keys in rising order read each page at most
// once.
func (r *run) find(key uint64) ([]byte, error) {
	i := r.loaded
	if i < 0 || key < r.index[i].first || i+1 < len(r.index) && r.index[i+1].first <= key {
		if i = sort.Search(len(r.index), func(i int) bool { return key < r.index[i].first }) - 1; i < 0 {
			return nil, nil
		}
	}
	page, err := r.page(i)
	if err != nil {
		return nil, err
	}
	n := r.recordBytes
	at := n * sort.Search(len(page)/n, func(k int) bool { return key <= keyOf(page[k*n:]) })
	if at == len(page) || keyOf(page[at:]) != key {
		return nil, nil
	}
	return page[at:][:n], nil
}

func (r *run) close() { _ = r.file.Close() } // it was only read
