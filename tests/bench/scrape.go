package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// scrape reads metrics without labels from a node, each into the place that values has for its name.
func scrape(ctx context.Context, url string, values map[string]*float64) error {
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	a, err := http.DefaultClient.Do(q)
	if err != nil {
		return err
	}
	defer a.Body.Close()
	text, err := io.ReadAll(a.Body)
	if err != nil {
		return err
	}
	for name, value := range values {
		_, rest, _ := strings.Cut(string(text), "\n"+name+" ")
		if _, err := fmt.Sscan(rest, value); err != nil {
			return fmt.Errorf("%s: %s: %w", url, name, err)
		}
	}
	return nil
}
