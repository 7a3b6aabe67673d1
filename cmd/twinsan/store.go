package main

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/twinsan/twinsan/quote"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/setup"
)

type storePage struct {
	version1
	Clean     bool               `json:"clean"`
	Devices   []string           `json:"devices"`
	Volumes   int                `json:"volumes"`
	Blocks    uint64             `json:"blocks"`
	Mapped    uint64             `json:"mapped_bytes"`
	Problems  []storeProblemView `json:"problems"` // the first hundred
	Count     int                `json:"problem_count"`
	Corrected uint64             `json:"counters_corrected"`
}

type storeProblemView struct {
	Kind   string `json:"kind"` // counter, damage or structure
	Text   string `json:"text"`
	Remedy string `json:"do"`
}

func (s *storePage) text(p *printer) {
	p.facts("devices", list(s.Devices), "volumes", fmt.Sprint(s.Volumes), "stored blocks", fmt.Sprint(s.Blocks),
		"mapped", p.size(s.Mapped))
	if s.Corrected > 0 {
		p.line("%d counters did not match the maps, and are corrected", s.Corrected)
	}
	last := ""
	for _, x := range s.Problems {
		p.line("! %s", x.Text)
		if x.Remedy != last {
			p.line("    do: %s", x.Remedy)
			last = x.Remedy
		}
	}
	if s.Clean {
		p.line("the store is clean: every checksum, fingerprint and reference count is right")
	} else {
		p.line("the store is NOT clean: %d findings", s.Count)
	}
}

// exitCannot: the check could not be made, which says nothing about the store.
const exitCannot = 2

// storeCommands makes the commands of "twinsan store".
type storeCommands struct{ *app }

func storeCommand(a *app) *cobra.Command {
	verbs := storeCommands{a}
	var repair bool
	check := &cobra.Command{
		Use: "check [DEVICE...]", Short: "Verify every checksum, fingerprint and reference count of this node's " +
			"stopped store",
		Long: `Verify every checksum, fingerprint and count of this node's store, offline: the
node must be stopped. Nothing is changed without --repair-counters. The devices are
those in the node's file, unless you name them: then name all of the pool, in any order.
Exit code 0: clean; 1: something is wrong; 2: the check could not be made.`,
		Args: cobra.ArbitraryArgs,
		RunE: func(c *cobra.Command, devices []string) error {
			file, err := config.Load(a.configPath())
			if err != nil {
				return &failure{exitCannot, err}
			}
			r, err := setup.CheckStore(c.Context(), file, devices, repair)
			if err != nil {
				return &failure{exitCannot, err}
			}
			page := &storePage{v1Header, r.Count == 0, words(r.Devices), r.Volumes, r.Blocks, r.Mapped,
				views(r.Problems, func(p setup.StoreProblem) storeProblemView {
					return storeProblemView(p)
				}), r.Count, r.Corrected}
			if err := a.print(page); err != nil {
				return err
			}
			if page.Clean {
				a.next("systemctl start twinsan")
				return nil
			}
			return &failure{exitFailed, nil}
		},
	}
	check.Flags().BoolVar(&repair, "repair-counters", false,
		"first correct reference counts and live bytes to match the maps")

	o := setup.NewDumpOptions()
	var segment int64
	var blocks string
	dump := &cobra.Command{
		Use: "dump [DEVICE...]", Short: "Print the metadata of this node's stopped store",
		Long: `Print superblocks, root and volumes of this node's store as text; the flags add more.
The node must be stopped. Nothing is changed.`,
		Args: cobra.ArbitraryArgs,
		RunE: func(c *cobra.Command, devices []string) error {
			if segment >= 0 {
				o.Segment = uint32(segment)
			}
			if blocks != "" {
				if err := parseBlocks(blocks, &o); err != nil {
					return err
				}
			}
			file, err := config.Load(a.configPath())
			if err != nil {
				return err
			}
			return setup.DumpStore(c.Context(), file, devices, o, a.out)
		},
	}
	dump.Flags().BoolVar(&o.Segments, "segments", false, "list the segments that are in use")
	dump.Flags().Int64Var(&segment, "segment", -1, "list the commits of this segment with their records")
	dump.Flags().StringVar(&blocks, "map", "",
		"print where blocks of a volume are stored: VOLUME:START:COUNT, the volume's number and blocks of 4 KiB")
	return noun("store", "The store of this node, offline", nil, check, dump, verbs.forget(), verbs.salvage(),
		verbs.rebuild())
}

// storeLoss are the flags of a verb that gives up data which this node stores.
type storeLoss struct {
	confirmation
	force bool
}

func (k *storeLoss) flags(c *cobra.Command) {
	k.confirmation.flags(c)
	c.Flags().BoolVar(&k.force, "force", false, "go on even if this node has the last good copy of a volume")
}

// agree shows the effect and asks for word. It refuses while this node has the last good copy of a volume, as far as it
// knows. With --dry-run it only shows.
func (k *storeLoss) agree(a *app, file *config.Config, effect, word string) error {
	warning, err := k.lastCopies(file)
	if err != nil {
		return err
	}
	if warning != "" {
		fmt.Fprintln(a.err, quote.Lines(warning))
	}
	if k.dryRun {
		fmt.Fprintln(a.err, effect)
		return nil
	}
	if err := a.confirmWord(k.confirmation, effect, word); err != nil || k.yes {
		return err
	}
	_, err = k.lastCopies(file) // the node may have run during the question
	return err
}

// lastCopies looks for volumes of which this node has the last good copy. It returns a warning if it cannot tell, or if
// it finds some in a dry run.
func (k *storeLoss) lastCopies(file *config.Config) (warning string, err error) {
	names, err := setup.OnlyCopies(file)
	switch {
	case errors.Is(err, setup.ErrRuns) && !k.dryRun:
		return "", err
	case k.force || err == nil && len(names) == 0:
		return "", nil
	case err != nil:
		// No refusal: these verbs are the way out after damage, which may have hit the data directory too.
		return fmt.Sprintf("node %s cannot tell whether it has the last good copy of a volume: %v\n  look at twinsan "+
			"status on another node first", file.Name, err), nil
	}
	text := fmt.Sprintf("as far as node %s knows, it has the last good copy of %s", file.Name,
		strings.Join(names, ", "))
	if k.dryRun {
		return text, nil
	}
	return "", refuse("%s\n  start the other nodes, and look at twinsan status there; put back a disk that is only "+
		"missing. To give that copy up: --force", text)
}

// parseBlocks reads VOLUME:START:COUNT.
func parseBlocks(s string, o *setup.DumpOptions) error {
	var n [3]uint64
	parts := strings.Split(s, ":")
	for i, p := range parts {
		v, err := strconv.ParseUint(p, 10, 64)
		if err != nil || len(parts) != len(n) {
			return usage("--map %s: want VOLUME:START:COUNT", s)
		}
		n[i] = v
	}
	if len(parts) != len(n) || n[0] == 0 || n[2] > 1<<20 {
		return usage("--map %s: want VOLUME:START:COUNT, at most %d blocks", s, 1<<20)
	}
	o.Range(n[0], n[1], n[2])
	return nil
}
