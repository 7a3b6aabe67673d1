package main

import (
	"strings"

	"github.com/spf13/cobra"
)

// noun makes a command that only holds verbs.
func noun(name, short string, aliases []string, verbs ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{Use: name, Short: short, Aliases: aliases, Args: noArguments,
		RunE: func(c *cobra.Command, _ []string) error { return c.Help() }}
	c.AddCommand(verbs...)
	return c
}

func noArguments(c *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	c.SuggestionsMinimumDistance = 2
	if like := c.SuggestionsFor(args[0]); len(like) > 0 {
		return usage("unknown command %q: did you mean %s %s?", args[0], c.CommandPath(), strings.Join(like, " or "))
	}
	return usage("unknown command or argument %q\n  see: %s --help", args[0], c.CommandPath())
}

// arguments accepts exactly these arguments, named as in the usage line.
func arguments(names ...string) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		if len(args) < len(names) {
			are := "is"
			if len(names)-len(args) > 1 {
				are = "are"
			}
			return usage("%s %s missing\n  usage: %s", strings.Join(names[len(args):], " and "), are, c.UseLine())
		}
		if len(args) > len(names) {
			return usage("unexpected %q\n  usage: %s", args[len(names)], c.UseLine())
		}
		return nil
	}
}
