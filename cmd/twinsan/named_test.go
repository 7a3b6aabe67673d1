package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

var (
	// joined matches the places where a text in Go goes on in the next literal.
	joined = regexp.MustCompile(`"\s*\+\s*"`)
	// named matches a command in a text, up to the sign or the line break that ends it.
	named = regexp.MustCompile("(?:(another|one|other|a) )?\\btwinsan ((?:[^\n;|#`\"'()\\\\,:&<>])*)")
	// codeSpan matches code in a page that may be a command without "twinsan" before it.
	codeSpan = regexp.MustCompile("`([a-z]+ [a-z-]+[^`\n]*)`")
	word     = regexp.MustCompile(`^[a-z][a-z-]+$`)
)

// TestNamedCommands: the commands that pages, messages and alerts name exist, with their flags.
func TestNamedCommands(t *testing.T) {
	root := (&app{}).command()
	root.InitDefaultCompletionCmd()
	found := 0
	for _, file := range textFiles(t) {
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		text := string(b)
		if strings.HasSuffix(file, ".go") {
			text = joined.ReplaceAllString(text, "")
		}
		lines := [][]string{}
		for _, m := range named.FindAllStringSubmatch(text, -1) {
			// Prose, such as "another twinsan cluster", and a text that is hashed (lsfs/disks) are no commands.
			if m[1] == "" && m[2] != "pool key check" {
				lines = append(lines, strings.Fields(m[2]))
			}
		}
		if strings.HasSuffix(file, ".md") {
			for _, m := range codeSpan.FindAllStringSubmatch(text, -1) {
				if c, _, err := root.Find(strings.Fields(m[1])[:1]); err == nil && c.HasAvailableSubCommands() {
					lines = append(lines, strings.Fields(m[1]))
				}
			}
		}
		for _, line := range lines {
			if why := unknown(root, line); why != "" {
				t.Errorf("%s: twinsan %s: %s", file, strings.Join(line, " "), why)
			}
		}
		found += len(lines)
	}
	if found < 500 {
		t.Errorf("only %d commands were found", found)
	}
}

// textFiles returns the files whose texts people read.
func textFiles(t *testing.T) []string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "git", "-C", "../..", "ls-files", "*.md", "packaging", "cmd", "server",
		"web", "api", "doctor", "backup", "image", "support", "lsfs", "replication").Output()
	if err != nil {
		t.Skipf("this is no checkout: %v", err)
	}
	var files []string
	for f := range strings.FieldsSeq(string(out)) {
		switch filepath.Ext(f) {
		case ".go", ".md", ".yml", ".yaml", ".toml", ".sh", ".service", ".html", ".proto":
			if !strings.HasSuffix(f, "_test.go") && !strings.HasSuffix(f, ".pb.go") {
				files = append(files, filepath.Join("../..", f))
			}
		}
	}
	return files
}

// unknown names the first word of a command line that the program does not know. It returns nothing for prose.
func unknown(root *cobra.Command, words []string) string {
	c := root
	for i, w := range words {
		if i > 0 && strings.HasSuffix(words[i-1], ".") {
			return "" // the next sentence
		}
		w = strings.TrimRight(w, ".,")
		if !strings.HasPrefix(w, "-") {
			if next, _, err := c.Find([]string{w}); err == nil && next != c {
				c = next
				continue
			}
			switch {
			case c == root, c.HasAvailableSubCommands() && !word.MatchString(w):
				return "" // "twinsan keeps ..."
			case c.HasAvailableSubCommands():
				return w + " is no verb of " + c.CommandPath()
			}
			continue
		}
		name, _, _ := strings.Cut(strings.TrimLeft(w, "-"), "=")
		if !strings.HasPrefix(w, "--") || name == "" || name == "help" || strings.ContainsAny(name, "%{") {
			continue
		}
		if flagOf(c, name) == nil {
			return c.CommandPath() + " has no flag --" + name
		}
	}
	return ""
}

func flagOf(c *cobra.Command, name string) *pflag.Flag {
	if f := c.Flags().Lookup(name); f != nil {
		return f
	}
	return c.InheritedFlags().Lookup(name)
}
