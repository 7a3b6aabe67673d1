package main

import (
	"time"
)

func views[A, B any](list []A, f func(A) B) []B {
	out := make([]B, 0, len(list))
	for _, a := range list {
		out = append(out, f(a))
	}
	return out
}

func words(list []string) []string { return append([]string{}, list...) }

func moment(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	t = t.UTC().Truncate(time.Millisecond)
	return &t
}

func since(t *time.Time) string {
	if t == nil {
		return ""
	}
	return clock(*t)
}
