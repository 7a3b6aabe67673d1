package backup

import (
	"context"
	"errors"
	"maps"
	"path"
	"reflect"
	"strings"
	"testing"
	"time"
)

// atEachRead runs a test for each read at which a Prune can stand still. halt starts the Prune, waits for an hour,
// and returns how to resume it.
func atEachRead(t *testing.T, slow bool, test func(x *scene, halt func() (resume func() (removed bool)))) {
	for reads, halted := 0, true; halted; reads++ {
		inScene(t, func(x *scene) {
			test(x, func() func() bool {
				h := newHalting(x.m, reads, slow)
				wait := x.beside(h)
				time.Sleep(time.Hour)
				halted = h.halted()
				return func() bool {
					close(h.resumed)
					wait() // it may fail
					return h.removed.Load()
				}
			})
		})
		if t.Failed() {
			t.Fatalf("halted at read %d", reads)
		}
	}
}

// While a Prune stands still, another one finds the listed pack in use, and drops the list. Then a new run uses the
// pack, and the earlier user goes. The pack stays.
func TestHaltedPrune(t *testing.T) {
	for name, c := range map[string]struct {
		slow bool
		days time.Duration
	}{"halted": {}, "slow": {slow: true}, "halted for days": {days: 2}} {
		t.Run(name, func(t *testing.T) {
			atEachRead(t, c.slow, func(x *scene, halt func() func() bool) {
				user := x.listPack()
				resume := halt()
				x.prune()
				time.Sleep(c.days * 24 * time.Hour)
				x.tidy()
				w := x.begin("new")
				x.delete(user)
				x.prune()
				resume()
				x.verify(x.commit(w))
			})
		})
	}
}

// A Prune ends a halted one before its own first wait, and a slow one before the second. That one then removes nothing,
// though its list is still there.
func TestEndedPrune(t *testing.T) {
	for _, slow := range []bool{false, true} {
		atEachRead(t, slow, func(x *scene, halt func() func() bool) {
			x.delete(x.first)
			resume := halt()
			other, until := Store(x.m), settleTime/2
			if slow {
				other, until = &unaware{memory: x.m}, settleTime*3/2
			}
			short, cancel := context.WithTimeout(x.Context(), until)
			defer cancel()
			pruneAs(short, other, lowID) // it ends in that wait
			if resume() {
				x.Errorf("the Prune has gone on; slow: %v", slow)
			}
		})
	}
}

// A Prune that is ended in one of its waits changes no list afterwards.
func TestEndedWhileWaiting(t *testing.T) {
	for _, first := range []bool{true, false} {
		inScene(t, func(x *scene) {
			if first {
				x.begin("busy") // the list would get its name
			}
			x.delete(x.first)
			wait := x.beside(x.m)
			if time.Sleep(settleTime / 2); !first {
				time.Sleep(settleTime)
			}
			lists := x.objects(avoidFolder)
			for name := range lists {
				x.must(x.m.Put(x.Context(), endedFolder+path.Base(name), nil))
			}
			if err := wait(); !errors.Is(err, ErrBusy) || !reflect.DeepEqual(lists, x.objects(avoidFolder)) {
				x.Errorf("ended in the first wait: %v; it returns %v, or has changed a list", first, err)
			}
		})
	}
}

// Of two Prunes that begin without seeing each other, the one with the lower ID does the work.
func TestTwoPrunes(t *testing.T) {
	inScene(t, func(x *scene) {
		x.delete(x.first)
		wait := x.beside(x.m)
		time.Sleep(time.Second)
		x.prune()
		if err := wait(); !errors.Is(err, ErrBusy) || len(x.objects(packFolder)) > 0 {
			x.Errorf("the higher ID: %v; %d packs stay", err, len(x.objects(packFolder)))
		}
	})
}

// A Prune begins right after another one has dropped a list, and still sees it. A run that does not see it uses the
// pack, and its earlier user is deleted. The pack stays.
func TestPruneSeesDroppedList(t *testing.T) {
	inScene(t, func(x *scene) {
		user := x.listPack()
		dropped := x.objects(avoidFolder)
		x.prune()
		w := x.begin("new")
		x.delete(user)
		x.m.set(func() { maps.Copy(x.m.objects, dropped) })
		wait := x.beside(x.m)
		time.Sleep(time.Minute)
		for name := range dropped {
			x.must(x.m.Delete(x.Context(), name))
		}
		x.must(wait())
		x.verify(x.commit(w))
	})
}

// A target lists the pack of a new backup, and neither the backup nor its run. Prune removes nothing.
func TestPruneOfUnexplainedPack(t *testing.T) {
	inScene(t, func(x *scene) {
		x.data[0]++
		b := x.commit(x.begin("new"))
		_, err := r0(hiding{x.m, func(o Object) bool { return strings.HasSuffix(o.Name, b.ID) }}).Prune(x.Context())
		if err == nil || !strings.Contains(err.Error(), b.ID) {
			x.Errorf("Prune: %v", err)
		}
		x.verify(b)
	})
}

// A run uses a listed pack, and completes while Prune waits. Its backup is not listed for minutes, and the pack stays.
func TestPruneBesideUnlistedBackup(t *testing.T) {
	inScene(t, func(x *scene) {
		w := x.begin("new")
		x.delete(x.first)
		manifest, record := manifestFolder+w.backup.ID, w.presence.name
		wait := x.beside(hiding{x.m, func(o Object) bool { return o.Name == manifest }})
		time.Sleep(time.Minute)
		b := x.commit(w)
		x.must(wait())
		x.verify(b)
		if len(x.objects(record)) != 1 {
			x.Error("the record of the run is gone, and nothing tells the next Prune of the backup")
		}
	})
}

// Without the key nobody deletes a backup: an object that only has the name of a deletion counts for nothing.
func TestForgedDeletion(t *testing.T) {
	inScene(t, func(x *scene) {
		other := x.commit(x.begin("other"))
		x.delete(other)
		x.must(x.m.Put(x.Context(), deletedFolder+x.first.ID, x.objects(deletedFolder)[deletedFolder+other.ID].data))
		x.prune()
		if list, err := r0(x.m).List(x.Context()); err != nil || len(list) != 1 {
			x.Errorf("%+v, %v", list, err)
		}
		x.verify(x.first)
	})
}

// Prune removes nothing while a backup's map is unreadable: any pack may belong to that backup.
func TestPruneBesideDamagedMap(t *testing.T) {
	inScene(t, func(x *scene) {
		r := r0(x.m)
		b := x.commit(x.begin("new"))
		x.delete(x.first)
		_, m, err := r.open(x.Context(), b.ID)
		x.must(err)
		l := m.sections[0].layers[0]
		name := r.packs.id(l.pack).name()
		bad := &x.m.objects[name].data[inSegment(x.T, r, name, int(l.segment))]
		*bad ^= 1
		if _, err := r0(x.m).Prune(x.Context()); err == nil || !strings.Contains(err.Error(), b.ID) {
			x.Errorf("Prune: %v", err)
		}
		*bad ^= 1
		x.verify(b)
	})
}

// The mark of a damaged pack stays as long as the pack.
func TestPruneKeepsMarks(t *testing.T) {
	inScene(t, func(x *scene) {
		name := packOf(x.T, x.m, x.first)
		x.m.objects[name].data[inSegment(x.T, r0(x.m), name, 0)] ^= 1
		_, err := r0(x.m).Verify(x.Context(), x.first.ID, nil)
		x.must(err)
		x.tidy()
		if ids, err := r0(x.m).Damaged(x.Context()); err != nil || !ids[x.first.ID] {
			x.Errorf("damaged: %v, %v", ids, err)
		}
		x.delete(x.first)
		if x.prune(); len(x.objects(damagedFolder)) > 0 {
			x.Error("the mark outlasts its pack")
		}
	})
}

// A deleted backup never counts as lost, however long a later one knows it: while that is made, and afterwards.
func TestDeletionIsRemembered(t *testing.T) {
	inScene(t, func(x *scene) {
		x.delete(x.first)
		x.prune()
		empty := save(x, r0(x.m), "volume", make([]byte, blockBytes), nil, nil) // no pack explains its deletion
		w := x.begin("volume")
		x.delete(empty)
		tidyTwice := func() {
			x.tidy()
			time.Sleep(25 * time.Hour)
			x.tidy()
		}
		tidyTwice()
		x.commit(w)
		tidyTwice()
		if lost, err := r0(x.m).Lost(x.Context()); err != nil || len(lost) > 0 {
			x.Errorf("lost: %v, %v", lost, err)
		}
	})
}
