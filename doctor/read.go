package doctor

import (
	"os"
	"path/filepath"
	"strings"
)

// read returns the text of a file of the machine, such as one below /proc or /sys.
func (m *Machine) read(path string) (string, error) {
	text, err := os.ReadFile(filepath.Join("/", m.Root, path))
	return strings.TrimSpace(string(text)), err
}
