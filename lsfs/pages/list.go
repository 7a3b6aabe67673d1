package pages

// List is a slice that grows by parts, for an element per page or per frame. Appending to a plain slice of that length
// would now and then copy hundreds of MiB, while all operations wait for the lock.
type List[T any] struct {
	parts [][]T // slices: the nil check of a pointer to an array would load one more cache line
	n     uint32
}

const listPart = 1024

// Len counts the elements.
func (l *List[T]) Len() int { return int(l.n) }

// At returns element i, which never moves.
func (l *List[T]) At(i uint32) *T { return &l.parts[i/listPart][i%listPart] }

// Grow appends zero values until there are at least n elements.
func (l *List[T]) Grow(n uint32) {
	for len(l.parts)*listPart < int(n) {
		l.parts = append(l.parts, make([]T, listPart))
	}
	l.n = max(l.n, n)
}

// push appends an element.
func (l *List[T]) push(x T) {
	l.Grow(l.n + 1)
	*l.At(l.n - 1) = x
}

// pop removes the last element, and returns it.
func (l *List[T]) pop() (x T) {
	l.n--
	last := l.At(l.n)
	x, *last = *last, x
	return x
}
