package backup

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/tests/lab"
)

// Listing a million objects takes longer than a storage may be silent.
func TestLongList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := OpenDirectory(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		create(t, s)
		for _, name := range []string{"a", "b", "c"} {
			if err := s.Put(t.Context(), name, nil); err != nil {
				t.Fatal(err)
			}
		}
		d := s.(*directory)
		for pause, want := range map[time.Duration]error{silentMax - time.Second: nil, silentMax + time.Second: ErrSilent} {
			err := d.walk(t.Context(), "", func(*os.Root, Object, bool) error {
				time.Sleep(pause)
				return nil
			})
			if !errors.Is(err, want) {
				t.Errorf("%s for each entry: %v", pause, err)
			}
		}
		time.Sleep(time.Hour) // what was given up ends
	})
}

// A backup does not take the last room of a directory: what deletes backups is written there too.
func TestFullDirectory(t *testing.T) {
	s, err := OpenDirectory(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	r := create(t, s)
	r.limits.settle = 0
	data := make([]byte, 2<<20)
	lab.Fill(rand.New(rand.NewPCG(13, 1)), data)
	old := save(t, r, "old", data, nil, nil)
	lab.Fill(rand.New(rand.NewPCG(13, 2)), data)
	s.(*directory).available = func(*os.Root) uint64 { return 33 << 20 }
	if _, err := trySave(t, r, "new", data, nil, nil); !errors.Is(err, errFull) {
		t.Errorf("a backup without room: %v", err)
	}
	if err := r.Delete(t.Context(), old.ID); err != nil {
		t.Error(err)
	}
	if freed, err := r.Prune(t.Context()); err != nil || freed < 2<<20 {
		t.Errorf("%d freed, %v", freed, err)
	}
}

// An object outlives a power cut as soon as Put has returned, also the first one in its folder. The test needs root.
func TestPutIsDurable(t *testing.T) {
	dir, cut := devicetest.Ext4(t)
	s, err := OpenDirectory(dir)
	if err != nil {
		t.Fatal(err)
	}
	create(t, s)
	const name = "new/folder/object"
	if err := s.Put(t.Context(), name, []byte("content")); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(filepath.Join(cut(), name)); string(got) != "content" {
		t.Errorf("after a power cut the object holds %q: %v", got, err)
	}
}
