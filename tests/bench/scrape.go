package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// get returns the body of a node's answer to an HTTP request.
func get(ctx context.Context, url string) ([]byte, error) {
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	a, err := http.DefaultClient.Do(q)
	if err != nil {
		return nil, err
	}
	defer a.Body.Close()
	if a.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", url, a.Status)
	}
	return io.ReadAll(a.Body)
}

// scrape reads metrics without labels from a node, each into the place that values has for its name.
func scrape(ctx context.Context, url string, values map[string]*float64) error {
	text, err := get(ctx, url)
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
