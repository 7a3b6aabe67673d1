package api_test

import (
	"testing"
	"time"

	"github.com/twinsan/twinsan/api"
)

func TestSpans(t *testing.T) {
	for text, want := range map[string]time.Duration{"30d": 720 * time.Hour, "2w": 336 * time.Hour, "1h30m": 90 * time.Minute,
		"0": 0, "90": -1, "d": -1, "3 days": -1, "99999d": -1} {
		got, err := api.ParseSpan(text)
		if want < 0 && err == nil || want >= 0 && (err != nil || got != want) {
			t.Errorf("%q: got %v, %v", text, got, err)
		}
	}
}
