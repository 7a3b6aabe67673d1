// Package rules says which rules of replication are switched off, for the proof that the
// simulator would notice (make mutants). The product knows nothing of it: command overlay
// builds the switches into copies of its sources.
package rules

import (
	"slices"
	"strings"
)

// Built says that the binary has the switches. The code of the switches sets it.
var Built bool

var off []string

// Switch switches rules off, joined by "+"; "" none. It is called before anything runs.
func Switch(names string) { off = strings.Split(names, "+") }

// Off says whether a rule is switched off.
func Off(name string) bool { return slices.Contains(off, name) }
