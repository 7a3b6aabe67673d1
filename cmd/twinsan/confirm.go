package main

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/twinsan/twinsan/quote"
)

// confirmation are the flags of a verb that destroys something.
type confirmation struct {
	yes    bool
	dryRun bool
	// instead is the flag that answers the question; empty: --yes.
	instead string
}

func (k *confirmation) flags(c *cobra.Command) {
	c.Flags().BoolVar(&k.yes, "yes", false, "do not ask")
	c.Flags().BoolVar(&k.dryRun, "dry-run", false, "only show what would happen")
}

// confirm shows the effect and asks for a "yes". Without a terminal it refuses.
func (a *app) confirm(k confirmation, effect string) error { return a.confirmWord(k, effect, "yes") }

// confirmWord is confirm with an answer that nobody types by habit: the name of the object.
func (a *app) confirmWord(k confirmation, effect, word string) error {
	if k.yes {
		return nil
	}
	if !a.terminal() {
		return refuse("%s\n  nobody is here to confirm: repeat with %s", effect, cmp.Or(k.instead, "--yes"))
	}
	fmt.Fprintf(a.err, "%s\nType %s to go on: ", quote.Lines(effect), word)
	line, err := a.typed(func() (string, error) {
		return bufio.NewReader(io.LimitReader(a.in, 80)).ReadString('\n')
	})
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if strings.TrimSpace(line) != word {
		return refuse("nothing was changed")
	}
	return nil
}

// typed returns what somebody types, as read returns it, and an error after Ctrl-C.
func (a *app) typed(read func() (string, error)) (string, error) {
	var text string
	answered := make(chan error, 1)
	go func() {
		line, err := read()
		text = line
		answered <- err
	}()
	select {
	case err := <-answered:
		return text, err
	case <-a.interrupted: // the read goes on until the process ends
		return "", refuse("nothing was changed")
	}
}
