package image

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// foreign is an image that qemu-img has converted into a sparse temporary file.
type foreign struct{ Image }

// openForeign converts an image of a format that this package does not read. The copy takes as much room as the data.
func openForeign(ctx context.Context, f *os.File, format string) (Image, error) {
	tool, err := exec.LookPath("qemu-img")
	if err != nil {
		return nil, fmt.Errorf(
			"images of the format %s need the program qemu-img: install it (Debian: qemu-utils), or "+
				"convert the image to qcow2 on another machine", format)
	}
	// An absolute path is never taken for an option or for the address of a server.
	path, err := filepath.Abs(f.Name())
	if err != nil {
		return nil, err
	}
	if err := alone(ctx, tool, f, path, format); err != nil {
		return nil, err
	}
	copied, err := os.CreateTemp(cmp.Or(os.Getenv("TMPDIR"), "/var/tmp"), "twinsan-import-*")
	if err != nil {
		return nil, err
	}
	defer os.Remove(copied.Name()) // the open file stays usable
	if _, err := run(ctx, tool, "convert", "-f", format, "-O", "raw", path, copied.Name()); err != nil {
		copied.Close()
		return nil, err
	}
	size, err := copied.Seek(0, 2)
	if err == nil {
		var image Image
		if image, err = openRaw(copied, size); err == nil {
			f.Close()
			return foreign{image}, nil
		}
	}
	copied.Close()
	return nil, err
}

// extent matches a line of a VMDK descriptor that names a file with data.
var extent = regexp.MustCompile(`(?m)^\s*(?:RW|RDONLY)\s+\S+\s+\S+\s+"([^"]*)"`)

// description returns the text of a VMDK image. It stands in a file of its own, or in one with data at a place that the
// header names. qemu-img reads 1 MiB of it.
func description(f io.ReaderAt) []byte {
	b := make([]byte, 1<<20)
	n, _ := f.ReadAt(b, 0) // qemu-img reports what cannot be read
	if n >= 36 && string(b[:4]) == "KDMV" {
		n, _ = f.ReadAt(b, int64(binary.LittleEndian.Uint64(b[28:])&(1<<53-1)*sector))
	}
	text, _, _ := bytes.Cut(b[:n], []byte{0})
	return text
}

// alone refuses an image that brings in files outside of its own folder, or that is only the changes to another image.
func alone(ctx context.Context, tool string, f *os.File, path, format string) error {
	if format == vmdk {
		for _, m := range extent.FindAllSubmatch(description(f), -1) {
			if strings.ContainsAny(string(m[1]), `/\:`) {
				return fmt.Errorf(
					"the image takes its data from %q, outside of its folder: put that file beside it, and "+
						"name it without a path in the image's description", m[1])
			}
		}
	}
	out, err := run(ctx, tool, "info", "-f", format, "--output=json", path)
	if err != nil {
		return err
	}
	var info struct {
		Backing string `json:"backing-filename"`
	}
	if err := json.Unmarshal(out, &info); err != nil {
		return fmt.Errorf("the answer of qemu-img info: %w", err)
	}
	if info.Backing != "" {
		return fmt.Errorf("the image has only the changes to %q: %s", info.Backing, convertFirst)
	}
	return nil
}

func run(ctx context.Context, tool string, args ...string) ([]byte, error) {
	out, err := exec.CommandContext(ctx, tool, args...).Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok {
		return nil, fmt.Errorf("qemu-img %s: %s", args[0], strings.TrimSpace(string(failed.Stderr)))
	}
	return out, err
}
