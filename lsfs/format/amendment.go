package format

import (
	"encoding/binary"
	"fmt"
)

// Amendment is an entry of the page directory that a root carries, since root version 9. It replaces the entry in the
// stored page of the directory. A root lists them by rising id. Part of the format, do not change.
//
//	0  page  u32   its id
//	4  entry [16]  see DirEntry
type Amendment struct {
	Page  uint32
	Entry DirEntry
}

// AmendmentSize is the length of a stored amendment.
const AmendmentSize = 4 + dirEntrySize

func appendAmendments(b []byte, list []Amendment) []byte {
	b = binary.LittleEndian.AppendUint32(b, uint32(len(list)))
	for i := range list {
		var entry [dirEntrySize]byte
		list[i].Entry.put(entry[:])
		b = append(binary.LittleEndian.AppendUint32(b, list[i].Page), entry[:]...)
	}
	return b
}

func (r *reader) amendments() []Amendment {
	list := make([]Amendment, r.list(AmendmentSize))
	for i := range list {
		list[i] = Amendment{r.u32(), parseDirEntry(r.take(dirEntrySize))}
	}
	return list
}

// checkAmendments refuses ids that do not rise, or that the directory does not have.
func (r *Root) checkAmendments() error {
	last := uint32(0)
	for _, a := range r.Amendments {
		if a.Page <= last || r.Pages <= a.Page {
			return fmt.Errorf("root: page %d of %d is amended after page %d: %w", a.Page, r.Pages, last, ErrInvalid)
		}
		last = a.Page
	}
	return nil
}
