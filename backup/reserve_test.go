package backup

import (
	"errors"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
)

// Somebody deletes a backup while it is restored, perhaps in another cluster. Its content stays until the end.
func TestDeletedWhileRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		r := create(t, m)
		data := make([]byte, 2<<20)
		lab.Fill(rand.New(rand.NewPCG(12, 1)), data)
		b := save(t, r, "data", data, nil, nil)
		time.Sleep(time.Hour)
		reader := r0(m)
		if err := reader.Reserve(t.Context(), "new volume", b.ID); err != nil {
			t.Fatal(err)
		}
		if err := r.Delete(t.Context(), b.ID); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			if _, err := r0(m).Prune(t.Context()); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * 24 * time.Hour)
		}
		verifyContent(t, r0(m), b, data)

		// Nothing else waits for the restore.
		other := make([]byte, 2<<20)
		lab.Fill(rand.New(rand.NewPCG(12, 2)), other)
		if err := r.Delete(t.Context(), save(t, r, "other", other, nil, nil).ID); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if freed, err := r.Prune(t.Context()); err != nil || freed < 2<<20 || freed > 3<<20 {
			t.Errorf("%d freed beside the restore, %v", freed, err)
		}
		if err := reader.Release(t.Context(), "new volume"); err != nil {
			t.Fatal(err)
		}
		if freed, err := r.Prune(t.Context()); err != nil || freed < 2<<20 {
			t.Errorf("%d freed after the restore, %v", freed, err)
		}
		if err := reader.Reserve(t.Context(), "late", b.ID); !errors.Is(err, ErrNoBackup) {
			t.Errorf("a backup that is deleted already: %v", err)
		}
	})
}

// A Prune has died after it removed the packs of a deleted backup. A restore that was refused then leaves its record.
// That holds up the next Prune for a week, and not for ever.
func TestRefusedRestoreExpires(t *testing.T) {
	inScene(t, func(x *scene) {
		x.delete(x.first)
		x.must(x.m.Delete(x.Context(), packOf(x.T, x.m, x.first)))
		if err := r0(x.m).Reserve(x.Context(), "late", x.first.ID); !errors.Is(err, ErrNoBackup) {
			x.Fatal(err)
		}
		time.Sleep(resumeAge + time.Hour)
		if x.prune(); len(x.objects(manifestFolder)) > 0 {
			x.Error("the backup stays")
		}
	})
}
