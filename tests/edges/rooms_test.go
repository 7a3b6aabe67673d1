package edges

import (
	"cmp"
	"encoding/json"
	"errors"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A type beyond these sizes has two things in it: give the younger one a type of its own.
const methodsMost, fieldsMost = 120, 30

// source is a package of the product, checked by the compiler's rules. Generated files are not in files.
type source struct {
	path  string
	fset  *token.FileSet
	files map[string]bool
	types *types.Package
	uses  map[*ast.Ident]types.Object
}

func (s *source) fileOf(pos token.Pos) string { return s.fset.File(pos).Name() }

// product reads the packages of the program.
func product(t *testing.T) (all []*source) {
	t.Helper()
	// With the tag of the other tests, which have compiled the packages already.
	c := exec.Command("go", "list", "-tags", "invariants", "-deps", "-export", "-json=ImportPath,Dir,GoFiles,Export",
		module+"/cmd/twinsan")
	c.Stderr = t.Output()
	out, err := c.Output()
	if err != nil {
		t.Fatalf("%s: %v", c, err)
	}
	fset, compiled := token.NewFileSet(), map[string]string{}
	config := types.Config{Importer: importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(compiled[path])
	})}
	for d := json.NewDecoder(strings.NewReader(string(out))); ; { // a package comes after its imports
		var p struct {
			ImportPath, Dir, Export string
			GoFiles                 []string
		}
		if err := d.Decode(&p); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatal(err)
		}
		compiled[p.ImportPath] = p.Export
		path, ours := short(p.ImportPath)
		if !ours {
			continue
		}
		s := &source{path: path, fset: fset, files: map[string]bool{}, uses: map[*ast.Ident]types.Object{}}
		var files []*ast.File
		for _, name := range p.GoFiles {
			f, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.ParseComments)
			if err != nil {
				t.Fatal(err)
			}
			if files = append(files, f); !ast.IsGenerated(f) {
				s.files[s.fileOf(f.Pos())] = true
			}
		}
		if s.types, err = config.Check(p.ImportPath, fset, files, &types.Info{Uses: s.uses}); err != nil {
			t.Fatal(err)
		}
		all = append(all, s)
	}
}

// TestRooms keeps the inside of packages readable: no type grows too large, and the files of a package have an order in
// which nine of ten calls between them go down, or all but one. With -v it prints the numbers.
func TestRooms(t *testing.T) {
	for _, s := range product(t) {
		t.Run(s.path, func(t *testing.T) {
			checkTypes(t, s)
			calls := s.calls()
			against := calls.against(calls.order())
			t.Logf("%d of %d calls between files go up", len(against), len(calls))
			if len(against) <= 1 || 10*len(against) < len(calls) {
				return
			}
			for _, c := range against {
				t.Errorf("%s calls up to %s: %v", c.from, c.to, slices.Compact(slices.Sorted(slices.Values(calls[c]))))
			}
		})
	}
}

func checkTypes(t *testing.T, s *source) {
	for _, name := range s.types.Scope().Names() {
		object := s.types.Scope().Lookup(name)
		named, ok := object.Type().(*types.Named)
		if !ok || named.Obj() != object || !s.files[s.fileOf(object.Pos())] {
			continue
		}
		methods, fields := named.NumMethods(), 0
		if x, ok := named.Underlying().(*types.Struct); ok {
			fields = x.NumFields()
		}
		if methods > methodsMost || fields > fieldsMost {
			t.Errorf("%s has %d methods and %d fields, at most %d and %d", name, methods, fields, methodsMost, fieldsMost)
		} else if methods > methodsMost*2/3 {
			t.Logf("%s has %d methods and %d fields", name, methods, fields)
		}
	}
}

// call says that one file uses functions or methods of another. Calls through interfaces do not count: they are how a
// lower file reaches a higher one.
type call struct{ from, to string }

// callSet has the names of the functions for each call.
type callSet map[call][]string

func (s *source) calls() callSet {
	calls := callSet{}
	for use, object := range s.uses {
		f, ok := object.(*types.Func)
		if !ok || f.Pkg() != s.types {
			continue
		}
		if receiver := f.Signature().Recv(); receiver != nil && types.IsInterface(receiver.Type()) {
			continue
		}
		if from, to := s.fileOf(use.Pos()), s.fileOf(f.Pos()); from != to && s.files[from] && s.files[to] {
			c := call{filepath.Base(from), filepath.Base(to)}
			calls[c] = append(calls[c], f.Name())
		}
	}
	return calls
}

// against lists the calls to files that come earlier in an order.
func (calls callSet) against(order []string) (list []call) {
	for i, from := range order {
		for _, to := range order[:i] {
			if calls[call{from, to}] != nil {
				list = append(list, call{from, to})
			}
		}
	}
	return list
}

// order searches a good order to read the files in. It begins with the files that call most and are called least, and
// then moves one file at a time to its best place, as long as that helps.
func (calls callSet) order() []string {
	balance := map[string]int{}
	for c := range calls {
		balance[c.from]--
		balance[c.to]++
	}
	order := slices.SortedFunc(maps.Keys(balance), func(a, b string) int {
		return cmp.Or(balance[a]-balance[b], strings.Compare(a, b))
	})
	for was := len(calls) + 1; len(calls.against(order)) < was; {
		was = len(calls.against(order))
		for _, file := range slices.Clone(order) {
			order = slices.DeleteFunc(order, func(f string) bool { return f == file })
			order = slices.Insert(order, calls.bestPlace(file, order), file)
		}
	}
	return order
}

// bestPlace is the place among the other files at which the fewest calls of a file, and to it, go up.
func (calls callSet) bestPlace(file string, others []string) (place int) {
	up, least := 0, 0 // compared with the first place
	for i, passed := range others {
		if calls[call{file, passed}] != nil {
			up++
		}
		if calls[call{passed, file}] != nil {
			up--
		}
		if up <= least {
			place, least = i+1, up
		}
	}
	return place
}
