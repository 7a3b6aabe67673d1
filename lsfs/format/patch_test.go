package format

import (
	"bytes"
	"encoding/hex"
	"errors"
	"testing"
)

// samplePatch clears word 0 of line 3 and sets word 7.
const samplePatch = "09000000" + "41010000" + "03058180" + "0201000000000000"

func TestPatchBytes(t *testing.T) {
	page, head := make([]byte, PageSize), PatchHead{Page: 9, Previous: Link(0).Then(20), Line: 3, Live: 5}
	*LineAt(page, 3) = Line{0: 1, 8: 2}
	to, b := Line{8: 2, 56: 2, 57: 1}, make([]byte, PatchMax)
	p := Patch(b[:PutPatch(b, head, LineAt(page, 3), &to)])
	if n, err := p.Check(); hex.EncodeToString(p) != samplePatch || n != len(p) || err != nil || p.Head() != head {
		t.Fatalf("%x has %d bytes and head %+v: %v", p, n, p.Head(), err)
	}
	if p.Apply(page); *LineAt(page, 3) != to {
		t.Errorf("the line is %x", *LineAt(page, 3))
	}
}

func TestInvalidPatches(t *testing.T) {
	for name, change := range map[string]func(p Patch){
		"line behind the page":       func(p Patch) { p[8] = 64 },
		"too many live entries":      func(p Patch) { p[9] = 65 },
		"value of an unchanged word": func(p Patch) { p[10] = 1 },
		"value behind the end":       func(p Patch) { p[11] = 0x81 },
		"chain too long":             func(p Patch) { p[4] = ChainMax },
	} {
		p, _ := hex.DecodeString(samplePatch)
		change(p)
		if _, err := Patch(p).Check(); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// FuzzPatch: a patch that passes its check changes only its line, and encoding that change gives the same line.
func FuzzPatch(f *testing.F) {
	sample, _ := hex.DecodeString(samplePatch)
	f.Add(sample)
	f.Fuzz(func(t *testing.T, b []byte) {
		p := Patch(b)
		if n, _ := p.Check(); n == 0 || p.Head().Line == VoidLine {
			return
		}
		changed, page := bytes.Repeat([]byte{7}, PageSize), bytes.Repeat([]byte{7}, PageSize)
		p.Apply(changed)
		again, line := make(Patch, PatchMax), int(p.Head().Line)
		PutPatch(again, p.Head(), LineAt(page, line), LineAt(changed, line))
		if again.Apply(page); !bytes.Equal(page, changed) {
			t.Errorf("%x and %x make different pages", p, again)
		}
	})
}
