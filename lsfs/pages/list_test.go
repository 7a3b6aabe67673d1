package pages

import "testing"

// TestList: elements keep their values and places while the list grows, and new ones are zero.
func TestList(t *testing.T) {
	var l List[int]
	l.push(1)
	first := l.At(0)
	for l.Len() < 3*listPart+1 {
		l.push(l.Len() + 1)
	}
	if l.Grow(5); l.Len() != 3*listPart+1 || l.At(0) != first {
		t.Fatalf("%d elements; the first one went from %p to %p", l.Len(), first, l.At(0))
	}
	for want := l.Len(); want > 0; want-- {
		if got := l.pop(); got != want {
			t.Fatalf("took %d, want %d", got, want)
		}
	}
	if l.Grow(1); *first != 0 {
		t.Errorf("a new element is %d", *first)
	}
}
