package main

import (
	"os"
	"path/filepath"
	"testing"
)

// Secrets come from editors and shells of all systems.
func TestSecretFiles(t *testing.T) {
	for name, x := range map[string]struct{ in, want string }{
		"plain":              {"geheim ß 1\n", "geheim ß 1"},
		"Windows":            {"\xef\xbb\xbfgeheim\r\n", "geheim"},
		"PowerShell":         {"\xff\xfeg\x00\xdf\x00\r\x00\n\x00", "gß"},
		"big endian":         {"\xfe\xff\x00g\x00\xdf", "gß"},
		"empty":              {"\xef\xbb\xbf\r\n", ""},
		"another code table": {"gehei\xdf", ""},
	} {
		file := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(file, []byte(x.in), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := (&app{}).readSecret("--password-file", file, "password")
		if got != x.want || (err == nil) != (x.want != "") {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}
