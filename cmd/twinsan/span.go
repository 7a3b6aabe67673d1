package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/twinsan/twinsan/api"
)

// span is the value of a flag that api.ParseSpan reads.
type span time.Duration

func (s *span) Set(text string) error {
	d, err := api.ParseSpan(text)
	*s = span(d)
	return err
}

func (s *span) String() string {
	if *s == 0 {
		return ""
	}
	return api.Span(time.Duration(*s))
}

// Type names the value in usage texts.
func (s *span) Type() string { return "time" }

func spanVar(c *cobra.Command, to *time.Duration, name string, usual time.Duration, help string) {
	*to = usual
	c.Flags().Var((*span)(to), name, help)
}
