package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/pelletier/go-toml/v2"
)

// Error is a mistake in a configuration file.
type Error struct {
	Path string
	Line int    // 1 and up; 0: the file as a whole
	Key  string // "store.cache"; may be empty
	Text string
}

// Error names file, line and key.
func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString(e.Path)
	if e.Line > 0 {
		fmt.Fprintf(&b, ":%d", e.Line)
	}
	b.WriteString(": ")
	if e.Key != "" {
		b.WriteString(e.Key + ": ")
	}
	b.WriteString(e.Text)
	return b.String()
}

// maxConfigBytes bounds the file, so that a wrong path is not read into memory.
const maxConfigBytes = 1 << 20

// Load reads and validates the file of a node. Every mistake is a
// *Error; several are joined.
func Load(path string) (*Config, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxConfigBytes+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxConfigBytes {
		return nil, &Error{Path: path, Text: "larger than 1 MiB, so this is no configuration file"}
	}
	return Parse(path, text)
}

// Parse reads a configuration that came from path.
func Parse(path string, text []byte) (*Config, error) {
	text, err := PlainText(path, text)
	if err != nil {
		return nil, err
	}
	c := Default()
	decoder := toml.NewDecoder(bytes.NewReader(text)).DisallowUnknownFields()
	if err := decoder.Decode(c); err != nil {
		return nil, decodeError(path, text, err)
	}
	if err := c.complete(path, text); err != nil {
		return nil, err
	}
	return c, nil
}

func decodeError(path string, text []byte, err error) error {
	if missing, ok := errors.AsType[*toml.StrictMissingError](err); ok {
		var all []error
		for _, e := range missing.Errors {
			line, _ := e.Position()
			all = append(all, &Error{Path: path, Line: line, Key: strings.Join(e.Key(), "."),
				Text: "unknown key"})
		}
		return errors.Join(all...)
	}
	if decode, ok := errors.AsType[*toml.DecodeError](err); ok {
		line, _ := decode.Position()
		return &Error{Path: path, Line: line, Key: strings.Join(decode.Key(), "."),
			Text: strings.TrimPrefix(decode.Error(), "toml: ") + lookalike(text, line)}
	}
	return &Error{Path: path, Text: err.Error()}
}

// lineOf finds the line where key ("table.key" or "key") is set, or 0. It is
// for messages only: the decoder has accepted the text before.
func lineOf(text []byte, key string) int {
	table, name, found := strings.Cut(key, ".")
	if !found {
		table, name = "", key
	}
	current := ""
	for i, line := range strings.Split(string(text), "\n") {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "[") && !strings.HasPrefix(line, "[[") {
			if end := strings.IndexByte(line, ']'); end > 0 {
				current = strings.TrimSpace(line[1:end])
			}
			continue
		}
		k, _, ok := strings.Cut(line, "=")
		if ok && ((current == table && strings.TrimSpace(k) == name) ||
			(current == "" && strings.TrimSpace(k) == key)) {
			return i + 1
		}
	}
	return 0
}

// TOML writes the configuration as a file that Load accepts.
func (c *Config) TOML() ([]byte, error) {
	var b bytes.Buffer
	encoder := toml.NewEncoder(&b)
	encoder.SetTablesInline(false)
	encoder.SetArraysMultiline(false)
	if err := encoder.Encode(c); err != nil {
		return nil, err
	}
	return b.Bytes(), nil
}
