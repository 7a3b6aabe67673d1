package catalogue

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func goOn() error { return nil }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// rig is a catalogue, and a model of it.
type rig struct {
	*Catalogue
	t   testing.TB
	dir string
	rng *rand.Rand

	refs    uint64 // given out so far
	known   map[Key]uint64
	waiting []Block
	pairs   map[pair]bool
	marks   map[uint64]Mark // the last one of each group
}

func newRig(t testing.TB, seed uint64) *rig {
	r := &rig{t: t, dir: t.TempDir(), rng: rand.New(rand.NewPCG(seed, 1))}
	r.forget()
	r.open(1)
	t.Cleanup(func() { must(t, r.Close()) })
	return r
}

func (r *rig) forget() {
	r.known, r.waiting, r.pairs, r.marks = map[Key]uint64{}, nil, map[pair]bool{}, map[uint64]Mark{}
}

func (r *rig) open(pool byte) {
	r.t.Helper()
	var err error
	r.Catalogue, err = Open(r.dir, [16]byte{pool}, slog.New(slog.DiscardHandler))
	must(r.t, err)
}

// reopen closes the catalogue, calls between, and opens it again.
func (r *rig) reopen(between func()) {
	r.t.Helper()
	must(r.t, r.Close())
	between()
	r.open(1)
}

func (r *rig) files(pattern string) []string {
	paths, err := filepath.Glob(filepath.Join(r.dir, folderName, pattern))
	must(r.t, err)
	return paths
}

// blocks makes n new blocks, whose keys are some of so many.
func (r *rig) blocks(n int, keys uint64) (list []Block) {
	for range n {
		r.refs++
		list = append(list, Block{Key(r.rng.Uint64N(keys) * 0x9e3779b97f4a7c15), r.refs})
	}
	return list
}

// add adds new blocks, and new marks for half of the first groups.
func (r *rig) add(n int, keys, groups uint64) {
	r.t.Helper()
	blocks := r.blocks(n, keys)
	var marks []GroupMarks
	for g := range groups {
		if r.rng.IntN(2) == 0 {
			r.marks[g] = Mark{r.rng.Uint64(), r.rng.Uint64(), r.rng.Uint32(), uint16(r.rng.Uint32())}
			marks = append(marks, GroupMarks{g, [MarksPerGroup]Mark{MarksPerGroup - 1: r.marks[g]}})
		}
	}
	r.waiting = append(r.waiting, blocks...)
	must(r.t, r.Add(blocks, marks, goOn))
}

type pair struct{ ref, known uint64 }

// replace makes new blocks the known ones.
func (r *rig) replace(n int, keys uint64) {
	r.t.Helper()
	blocks := r.blocks(n, keys)
	for _, b := range blocks {
		r.known[b.Key] = b.Ref
	}
	r.waiting = append(r.waiting, blocks...)
	must(r.t, r.Replace(blocks, goOn))
}

// compare calls Compare.
func (r *rig) compare() {
	r.t.Helper()
	for _, b := range r.waiting {
		if r.known[b.Key] = cmp.Or(r.known[b.Key], b.Ref); r.known[b.Key] != b.Ref {
			r.pairs[pair{b.Ref, r.known[b.Key]}] = true
		}
	}
	r.waiting = nil
	must(r.t, r.Compare(goOn))
}

var errStopped = errors.New("stopped")

// read checks marks, known blocks and pairs against the model, and returns the first error of the catalogue.
func (r *rig) read() error {
	r.t.Helper()
	var marks [MarksPerGroup]Mark
	for g := range uint64(300) {
		if err := r.Marks(g, &marks); err != nil {
			return err
		}
		if marks != [MarksPerGroup]Mark{MarksPerGroup - 1: r.marks[g]} {
			r.t.Fatalf("group %d has the marks %v, want %v", g, marks, r.marks[g])
		}
	}
	for _, key := range slices.Sorted(maps.Keys(r.known)) {
		record, err := r.Catalogue.known.find(uint64(key))
		if err != nil {
			return err
		}
		if record == nil || refOf(record) != r.known[key] {
			r.t.Fatalf("key %x has the record %x, want %d", key, record, r.known[key])
		}
	}
	pairs, last := map[pair]bool{}, uint64(0)
	err := r.EachPair(func(ref, known uint64) error {
		if ref < last {
			r.t.Fatalf("pair %d comes after %d", ref, last)
		}
		pairs[pair{ref, known}], last = true, ref
		return nil
	}, goOn)
	if err == nil && !maps.Equal(pairs, r.pairs) {
		r.t.Fatalf("%d pairs differ from the %d of the model", len(pairs), len(r.pairs))
	}
	return err
}

// TestModel: with any order of calls and starts the catalogue finds the pairs that a map finds.
func TestModel(t *testing.T) {
	usual := pairsMost
	t.Cleanup(func() { pairsMost = usual })
	pairsMost = 3000
	for seed, keys := range []uint64{3, 5000, 1 << 15, 1 << 60} {
		t.Run(fmt.Sprint(keys), func(t *testing.T) {
			t.Parallel()
			r := newRig(t, uint64(seed))
			size := func() int { return []int{0, 1, 30, 30, 700, pageMost / blockBytes, 5000}[r.rng.IntN(7)] }
			for range 60 {
				switch r.rng.IntN(10) {
				case 0:
					r.reopen(func() {})
				case 1, 2:
					r.compare()
				case 3:
					r.replace(size(), keys)
				case 4:
					must(t, errors.Join(r.read(), r.DropPairs()))
					clear(r.pairs)
				default:
					r.add(size(), keys, r.rng.Uint64N(300))
				}
				if n := r.Waiting(); n != int64(len(r.waiting)) {
					t.Fatalf("%d blocks wait, want %d", n, len(r.waiting))
				}
			}
			r.compare()
			r.reopen(func() {})
			must(t, r.read())
		})
	}
}

// TestRunsAreJoined: equal runs are joined like the digits of a counter, and a joined run has each key once.
func TestRunsAreJoined(t *testing.T) {
	r := newRig(t, 1)
	for range 3*16 + 2*4 + 1 {
		r.add(100, 1<<60, 0)
		r.compare()
	}
	for range 2*16 + 8 {
		must(t, r.Add(r.blocks(100, 1<<60), []GroupMarks{{Group: 1}}, goOn))
	}
	if known, waiting := len(r.files("known-*")), len(r.files("waiting-*")); known != 3+2+1 || waiting != 2+8 {
		t.Errorf("%d runs of known blocks, %d of waiting ones", known, waiting)
	}
	if n := r.Bytes() - (57+40)*100*blockBytes; n > 3*groupBytes {
		t.Errorf("the marks of one group take %d bytes", n)
	}
	must(t, r.read())
}

// TestOldRunsStay: a crash keeps the runs that were joined or compared, and an unfinished one.
func TestOldRunsStay(t *testing.T) {
	r := newRig(t, 1)
	old := map[string][]byte{filepath.Join(r.dir, folderName, "known-999999999999"+unfinished): []byte("half")}
	for range 20 {
		r.add(50, 200, 20)
		for _, path := range r.files("*") {
			var err error
			old[path], err = os.ReadFile(path)
			must(t, err)
		}
		r.compare()
	}
	r.reopen(func() {
		for path, content := range old {
			if _, err := os.Stat(path); err != nil {
				must(t, os.WriteFile(path, content, 0o600))
			}
		}
	})
	must(t, r.read())
	if r.Waiting() != 20*50 || len(r.files("*"+unfinished)) > 0 {
		t.Errorf("%d blocks wait; files: %v", r.Waiting(), r.files("*"))
	}
}

// TestDamage: a catalogue with a damaged file gives no wrong answer, and is empty afterwards.
func TestDamage(t *testing.T) {
	flip := func(at func(size int) int) func([]byte) []byte {
		return func(b []byte) []byte { b[at(len(b))] ^= 4; return b }
	}
	for name, spoil := range map[string]func([]byte) []byte{
		"first page": flip(func(int) int { return 0 }),
		"last page":  flip(func(size int) int { return size - 100 }),
		"index":      flip(func(size int) int { return size - footerBytes - entryBytes }),
		"records":    flip(func(size int) int { return size - footerBytes + 7 }),
		"checksum":   flip(func(size int) int { return size - 1 }),
		"cut":        func(b []byte) []byte { return b[:len(b)/2] },
		"empty":      func([]byte) []byte { return nil },
		"zeros":      func(b []byte) []byte { return make([]byte, footerBytes) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, 1)
			for _, kind := range []string{"known", "marks", "pairs", "waiting"} {
				r.add(5000, 10_000, 300)
				r.compare()
				r.add(5000, 1<<60, 0)
				r.reopen(func() {
					path := r.files(kind + "-*")[0]
					content, err := os.ReadFile(path)
					must(t, errors.Join(err, os.WriteFile(path, spoil(content), 0o600)))
				})
				if r.Bytes() > 0 {
					if err := cmp.Or(r.read(), r.Compare(goOn)); !errors.Is(err, errDamaged) {
						t.Fatalf("%s: %v", kind, err)
					}
					r.reopen(func() {})
				}
				if r.forget(); r.Bytes() > 0 || len(r.files("*")) > 0 {
					t.Fatalf("%s: %d bytes are left in %v", kind, r.Bytes(), r.files("*"))
				}
			}
		})
	}
}

// TestOneOwner: a catalogue is open once, and for one pool.
func TestOneOwner(t *testing.T) {
	r := newRig(t, 1)
	r.add(10, 1<<60, 10)
	if _, err := Open(r.dir, [16]byte{1}, slog.New(slog.DiscardHandler)); err == nil {
		t.Fatal("it is open twice")
	}
	must(t, r.Close())
	if r.open(2); r.Bytes() > 0 {
		t.Errorf("another pool has %d bytes of it", r.Bytes())
	}
}

// TestFirstVersionGoes: the database of the first release is removed, and nothing else beside it.
func TestFirstVersionGoes(t *testing.T) {
	r := newRig(t, 1)
	r.reopen(func() {
		must(t, os.Mkdir(filepath.Join(r.dir, "fingerprints-1"), 0o700))
		for _, name := range []string{"fingerprints-1/000001.sst", "fingerprints-1.lock", "fingerprints-1.open", "notes"} {
			must(t, os.WriteFile(filepath.Join(r.dir, name), nil, 0o600))
		}
	})
	left, err := named(r.dir, "", "")
	if want := []string{filepath.Join(r.dir, folderName), filepath.Join(r.dir, "notes")}; !slices.Equal(left, want) {
		t.Errorf("%v are left: %v", left, err)
	}
}

// withFree makes the file system have the free bytes that f returns. The test must not run in parallel.
func withFree(t *testing.T, f func() int64) {
	usual := freeBytes
	t.Cleanup(func() { freeBytes = usual })
	freeBytes = func(string) (int64, error) { return f(), nil }
}

// TestLittleRoom: the catalogue leaves the last space to the node, and joins only the runs for which there is room.
func TestLittleRoom(t *testing.T) {
	free := int64(freeLeast + 1000)
	withFree(t, func() int64 { return free })
	r := newRig(t, 1)
	for range 8 {
		r.add(100, 1<<60, 0)
		r.compare()
	}
	if n := len(r.files("known-*")); n != 8 {
		t.Errorf("8 runs have become %d", n)
	}
	free = freeLeast - 1
	if err := r.Add(r.blocks(1, 1), nil, goOn); !errors.Is(err, errRoom) {
		t.Errorf("Add: %v", err)
	}
	r.reopen(func() {
		if _, err := Open(r.dir, [16]byte{1}, slog.New(slog.DiscardHandler)); !errors.Is(err, errRoom) {
			t.Errorf("Open: %v", err)
		}
		free = 2 * freeLeast
	})
	r.add(100, 1<<60, 0)
	r.compare()
	if n := len(r.files("*")); n != 1 {
		t.Errorf("with room 9 runs have become %d", n)
	}
	must(t, r.read())
}

// TestFailsAnywhere: whichever step of a pass fails, each block with a mark is known or in a pair after the next.
func TestFailsAnywhere(t *testing.T) {
	steps := -1 // that succeed
	step := func() error {
		if steps--; steps == -1 {
			return errStopped
		}
		return nil
	}
	withFree(t, func() int64 {
		if step() != nil {
			return 0
		}
		return 2 * freeLeast
	})
	marked := [MarksPerGroup]Mark{MarksPerGroup - 1: {Slots: 1}}
	for n := 0; steps < 0; n++ {
		r := newRig(t, 1)
		for range 3 { // the next pass joins runs
			r.add(10, 1<<60, 0)
			r.compare()
		}
		blocks := r.blocks(100, 60)
		r.waiting = slices.Clone(blocks)
		steps = n
		if r.Add(blocks, []GroupMarks{{1, marked}}, step) == nil {
			_ = r.Compare(step)
		}
		left := steps
		steps = -1
		r.reopen(func() {})
		var marks [MarksPerGroup]Mark
		if must(t, r.Marks(1, &marks)); marks == marked {
			r.marks[1] = marked[MarksPerGroup-1]
		} else if r.Waiting() == 0 {
			r.waiting = nil // the next pass adds them again
		}
		r.compare()
		must(t, r.read())
		steps = left
	}
}
