package catalogue

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/dgraph-io/badger/v4"

	"github.com/twinsan/twinsan/dedup"
)

func mustOpenCatalogue(t *testing.T, dir string, pool byte) *Badger {
	t.Helper()
	c, err := Open(dir, [16]byte{pool}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func (c *Badger) mustHold(t *testing.T, list []Block, want bool) {
	t.Helper()
	n := 0
	err := c.Lookup(list, func(i int, ref uint64, found bool) {
		if i != n || found != want || found && ref != list[i].Ref {
			t.Fatalf("entry %d: %d, %v", i, ref, found)
		}
		n++
	})
	if err != nil || n != len(list) {
		t.Fatal(n, err)
	}
}

// TestCatalogue: the catalogue keeps its blocks, also over a restart. It begins anew if it belongs
// to another pool, is damaged, or was open each time the process died.
func TestCatalogue(t *testing.T) {
	dir := t.TempDir()
	list := make([]Block, 20_000)
	r := dedup.NewReducer(dedup.Key{1})
	block := make([]byte, dedup.BlockSize)
	for i := range list {
		block[0], block[1], block[2] = byte(i), byte(i>>8), byte(i>>16)
		list[i] = Block{r.Fingerprint(block), 1<<60 + uint64(i)}
	}
	c := mustOpenCatalogue(t, dir, 1)
	c.mustHold(t, list[:10], false)
	put := func() {
		t.Helper()
		if err := c.Put(list); err != nil {
			t.Fatal(err)
		}
		if err := c.PutMarks([]GroupMarks{{Group: 3, Marks: [MarksPerGroup]Mark{0: {5, 6, 7}, 31: {Newest: 8}}}}); err != nil {
			t.Fatal(err)
		}
		c.mustHold(t, list, true)
	}
	put()
	if _, err := Open(dir, [16]byte{1}, slog.New(slog.DiscardHandler)); err == nil {
		t.Fatal("opened twice")
	}
	reopen := func(pool byte) {
		t.Helper()
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
		c = mustOpenCatalogue(t, dir, pool)
	}
	reopen(1)
	c.mustHold(t, list, true)
	var marks [MarksPerGroup]Mark
	if err := c.Marks(3, &marks); err != nil || marks != [MarksPerGroup]Mark{0: {5, 6, 7}, 31: {Newest: 8}} {
		t.Fatal(marks, err)
	}
	if err := c.Marks(4, &marks); err != nil || marks != [MarksPerGroup]Mark{} {
		t.Fatal(marks, err)
	}
	if c.Bytes() < 20_000*25 {
		t.Fatalf("%d bytes", c.Bytes())
	}

	reopen(2)
	c.mustHold(t, list, false)
	put()

	// Damage that opening a table finds, and damage that only reading its blocks finds.
	damage := func(change func(path string) error) {
		t.Helper()
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
		paths, err := filepath.Glob(filepath.Join(dir, dirName, "*.sst"))
		if err != nil || len(paths) == 0 {
			t.Fatal(paths, err)
		}
		for _, p := range paths {
			if err := change(p); err != nil {
				t.Fatal(err)
			}
		}
		c = mustOpenCatalogue(t, dir, 2)
	}
	damage(func(path string) error { return os.Truncate(path, 1000) })
	c.mustHold(t, list, false)
	put()
	flip := func(path string) error {
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		b[len(b)/3] ^= 1
		return os.WriteFile(path, b, 0o600)
	}
	damage(flip)
	found := 0
	err := c.Lookup(list, func(i int, ref uint64, ok bool) {
		if ok && ref != list[i].Ref {
			t.Fatalf("entry %d is %d", i, ref)
		}
		if ok {
			found++
		}
	})
	if err == nil && found == len(list) {
		t.Fatal("damaged blocks are read")
	}
	damage(func(path string) error {
		if err := flip(path); err != nil { // back
			return err
		}
		return os.WriteFile(filepath.Join(dir, dirName+".open"), []byte("1\n"), 0o600)
	})
	c.mustHold(t, list, true)
	damage(func(path string) error {
		if err := flip(path); err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(dir, dirName+".open"), []byte("1\n"), 0o600)
	})
	c.mustHold(t, list, false)
	put()
	damage(func(string) error {
		return os.WriteFile(filepath.Join(dir, dirName+".open"), []byte("3\n"), 0o600)
	})
	c.mustHold(t, list, false)
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(dir, dirName+".open")); !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
}

// TestDigestsAreNoMarks: the first release keeps 8 bytes for each page. Its pages count as not looked up.
func TestDigestsAreNoMarks(t *testing.T) {
	c := mustOpenCatalogue(t, t.TempDir(), 1)
	defer c.Close()
	digests := bytes.Repeat([]byte{0xff}, 8*MarksPerGroup)
	if err := c.db.Update(func(txn *badger.Txn) error { return txn.Set(groupKey(3), digests) }); err != nil {
		t.Fatal(err)
	}
	var marks [MarksPerGroup]Mark
	if err := c.Marks(3, &marks); err != nil || marks != [MarksPerGroup]Mark{} {
		t.Fatal(marks, err)
	}
}
