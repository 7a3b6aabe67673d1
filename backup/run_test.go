package backup

import (
	"errors"
	"strings"
	"testing"
	"time"
)

// A process is halted for so long that Prune ends its run, and removes the pack that it uses. It completes no backup.
func TestEndedRunCompletesNothing(t *testing.T) {
	inScene(t, func(x *scene) {
		w := x.begin("new")
		record, manifest := w.presence.name, manifestFolder+w.backup.ID
		x.beforePut(func(name string) error {
			if name == manifest {
				x.Error("the ended run writes its manifest")
			}
			if name == record {
				return errFault
			}
			return nil
		})
		x.delete(x.first)
		time.Sleep(time.Hour)
		if x.prune(); len(x.objects(packFolder)) > 0 {
			x.Error("Prune waits for a dead run")
		}
		if _, err := w.Commit(); !errors.Is(err, ErrExpired) {
			x.Errorf("Commit: %v", err)
		}
	})
}

// A run is ended while its manifest is on the way. It takes the manifest back.
func TestEndedAtTheManifest(t *testing.T) {
	inScene(t, func(x *scene) {
		w := x.begin("new")
		manifest, ended := manifestFolder+w.backup.ID, endedFolder+w.backup.ID
		x.beforePut(func(name string) error {
			if name == manifest {
				x.m.objects[ended] = memoryObject{}
			}
			return nil
		})
		if _, err := w.Commit(); !errors.Is(err, ErrExpired) || len(x.objects(manifest)) > 0 {
			x.Errorf("Commit: %v; %d manifests", err, len(x.objects(manifest)))
		}
	})
}

// A run whose record cannot be read counts as under way.
func TestUnreadableRecord(t *testing.T) {
	inScene(t, func(x *scene) {
		w := x.begin("new")
		x.m.set(func() { x.m.objects[w.presence.name].data[0] ^= 1 })
		second, err := r0(x.m).Begin(x.Context(), x.head("new"), nil)
		if err == nil {
			second.Close()
		}
		if !errors.Is(err, ErrBusy) {
			x.Errorf("a second run of the volume: %v", err)
		}
	})
}

// Prune leaves the packs of an interrupted run to the next one, for a week.
func TestLeftoversWait(t *testing.T) {
	inScene(t, func(x *scene) {
		x.data[0]++
		w := x.begin("new")
		x.beforePut(func(name string) error {
			if name == manifestFolder+w.backup.ID {
				return errFault
			}
			return nil
		})
		if _, err := w.Commit(); !errors.Is(err, errFault) {
			x.Fatalf("Commit: %v", err)
		}
		x.must(w.Close())
		for _, want := range []int{1, 0} {
			time.Sleep(resumeAge * 2 / 3)
			if x.prune(); len(x.objects(packFolder+w.backup.ID)) != want {
				x.Errorf("the run has not %d packs", want)
			}
		}
	})
}

// Changes are saved only onto a backup that they can follow.
func TestUnfitBase(t *testing.T) {
	inScene(t, func(x *scene) {
		refused := func(head Head, want string) {
			x.Helper()
			w, err := r0(x.m).Begin(x.Context(), head, &x.first)
			if err == nil {
				w.Close()
			}
			if err == nil || !strings.Contains(err.Error(), want) {
				x.Errorf("%v, and not %q", err, want)
			}
		}
		smaller := x.head("first")
		smaller.Size -= blockBytes
		refused(smaller, "is smaller")
		refused(x.head("other"), "of another volume")
		x.delete(x.first)
		refused(x.head("first"), ErrNoBackup.Error())
	})
}

// A range that is out of order, in a block or behind the volume is refused, and harms the backup in nothing.
func TestUnfitRanges(t *testing.T) {
	inScene(t, func(x *scene) {
		w, err := r0(x.m).Begin(x.Context(), x.head("new"), nil)
		x.must(err)
		defer w.Close()
		const done = 2 * blockBytes
		x.must(w.Data(0, x.data[:done]))
		size := uint64(len(x.data))
		for _, r := range []Range{{blockBytes, blockBytes}, {done + 512, blockBytes}, {done, 512}, {done, size},
			{size + blockBytes, 0}} {
			if w.Zeros(r.Offset, r.Length) == nil || w.Data(r.Offset, make([]byte, r.Length)) == nil {
				x.Errorf("%+v was taken", r)
			}
		}
		x.must(w.Data(done, x.data[done:]))
		x.verify(x.commit(w))
	})
}
