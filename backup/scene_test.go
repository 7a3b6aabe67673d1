package backup

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
)

// scene is a target with one backup, whose blocks fill a part of one pack. Each step is done by a new process.
type scene struct {
	*testing.T
	m     *memory
	data  []byte
	first Backup
}

// inScene runs a test in simulated time.
func inScene(t *testing.T, test func(x *scene)) {
	synctest.Test(t, func(t *testing.T) {
		x := &scene{T: t, m: newMemory(), data: make([]byte, 512<<10)}
		lab.Fill(rand.New(rand.NewPCG(13, 1)), x.data)
		x.first = save(t, create(t, x.m), "first", x.data, nil, nil)
		time.Sleep(time.Hour)
		test(x)
	})
}

func (x *scene) must(err error) {
	x.Helper()
	if err != nil {
		x.Fatal(err)
	}
}

func (x *scene) head(volume string) Head {
	return Head{Volume: volume, VolumeID: volume, Size: uint64(len(x.data))}
}

// begin begins a backup of the data. It uses the stored blocks again if it may.
func (x *scene) begin(volume string) *Writer {
	x.Helper()
	w, err := r0(x.m).Begin(x.Context(), x.head(volume), nil)
	x.must(err)
	x.Cleanup(func() { w.Close() })
	x.must(w.Data(0, x.data))
	return w
}

func (x *scene) commit(w *Writer) Backup {
	x.Helper()
	b, err := w.Commit()
	x.must(err)
	return b
}

func (x *scene) verify(b Backup) {
	x.Helper()
	verifyContent(x, r0(x.m), b, x.data)
}

func (x *scene) delete(b Backup) {
	x.Helper()
	x.must(r0(x.m).Delete(x.Context(), b.ID))
}

// pruneAs prunes with an ID of a rank.
func pruneAs(ctx context.Context, s Store, rank rank) error {
	r := r0(&ranking{Store: s, rank: rank})
	for {
		if _, err := r.Prune(ctx); !errors.Is(err, errRank) {
			return err
		}
	}
}

// prune prunes, also beside a Prune that beside has begun.
func (x *scene) prune() {
	x.Helper()
	x.must(pruneAs(x.Context(), &unaware{memory: x.m}, lowID))
}

// tidy deletes a new backup and prunes: only a Prune with work removes the small objects.
func (x *scene) tidy() {
	x.Helper()
	x.delete(save(x, r0(x.m), "empty", make([]byte, blockBytes), nil, nil))
	x.prune()
}

// beside prunes beside the test. The result waits for the end.
func (x *scene) beside(s Store) (wait func() error) {
	ended := make(chan error, 1)
	go func() { ended <- pruneAs(x.Context(), s, highID) }()
	return func() error { return <-ended }
}

// listPack leaves a list with the pack, and returns a backup that has kept its Prune from removing it.
func (x *scene) listPack() (user Backup) {
	w := x.begin("user")
	x.delete(x.first)
	x.prune()
	user = x.commit(w)
	time.Sleep(time.Hour)
	return user
}

// beforePut has the target call f before it stores an object. An error makes the request fail.
func (x *scene) beforePut(f func(name string) error) {
	x.m.set(func() {
		x.m.before = func(op, name string) error {
			if op != "put" {
				return nil
			}
			return f(name)
		}
	})
}

// objects returns the objects of a folder.
func (x *scene) objects(folder string) (all map[string]memoryObject) {
	x.m.set(func() { all = maps.Clone(x.m.objects) })
	maps.DeleteFunc(all, func(name string, _ memoryObject) bool { return !strings.HasPrefix(name, folder) })
	return all
}
