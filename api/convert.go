package api

import (
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
)

// enum converts a word of package server to the value of an enum with that prefix. A word that the enum lacks becomes
// its zero, "unspecified".
func enum[E ~int32](values map[string]int32, prefix, word string) E {
	return E(values[prefix+strings.ToUpper(word)])
}

// Word converts a value of an enum to the word of package server, which people and scripts also see; "unknown" for a
// value that this program does not know.
func Word(value interface{ String() string }, prefix string) string {
	word, ok := strings.CutPrefix(value.String(), prefix)
	if !ok || word == "UNSPECIFIED" {
		return "unknown"
	}
	return strings.ToLower(word)
}

func stamp(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}

// Time returns the time of an optional timestamp: zero when absent.
func Time(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}

func each[A, B any](list []A, f func(*A) B) []B {
	out := make([]B, len(list))
	for i := range list {
		out[i] = f(&list[i])
	}
	return out
}
