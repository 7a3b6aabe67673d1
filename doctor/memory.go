package doctor

import (
	"context"
	"strconv"
	"strings"

	"github.com/twinsan/twinsan/vol"
)

// gibibyte is the RAM for metadata that is recommended for a TiB of unique data.
const gibibyte = vol.Size(1 << 30)

func (m *Machine) memory(context.Context) []Finding {
	text, err := m.read("proc/meminfo")
	if err != nil {
		return []Finding{found(Unknown, "", "", "%v", err)}
	}
	total, available := memoryField(text, "MemTotal"), memoryField(text, "MemAvailable")
	if m.Witness {
		return []Finding{found(OK, "", "", "%s; a witness takes some tens of MiB", total)}
	}
	s := &m.Config.Store
	metadata := s.MetadataRAM
	switch {
	case metadata == 0 && s.Metadata+s.Index == 0:
		metadata = m.MetadataRAM() // there is no file yet
	case metadata == 0:
		metadata = max(s.Metadata+s.Index, gibibyte)
	}
	wants := s.Cache + metadata
	limit := available
	if m.Running {
		limit = total // the node has its share already
	}
	if wants > limit {
		return []Finding{found(Wrong, "", "a smaller cache or metadata-ram in the node's file, or more RAM",
			"the node takes %s for cache and metadata, and %s of %s are free", wants, limit, total)}
	}
	size := poolSize(s.Paths(), s.DeviceSize)
	if full := size / 1024; full > metadata {
		return []Finding{found(Advice, "",
			"when the pool fills: metadata-ram = \""+full.String()+"\" in the node's file",
			"%s of metadata-ram is enough for %s of unique data, and the disks have %s", metadata, metadata*1024,
			size)}
	}
	return []Finding{found(OK, "", "", "%s, of which the node takes %s for cache and metadata", total, wants)}
}

const (
	// poolPerRAM is the bytes of disks for each byte of RAM with which all metadata of a full pool is in RAM, where
	// blocks compress to two thirds.
	poolPerRAM = 32
	// freePerRAM leaves seven eighths of the free RAM to the cache, and to virtual machines on the same server.
	freePerRAM = 8
	ramStep    = 256 << 20
)

// MetadataRAM chooses the RAM for metadata of a new node: as much as keeps all metadata of its disks in RAM, but at
// most an eighth of the free RAM, and at least 1 GiB.
func (m *Machine) MetadataRAM() vol.Size {
	text, _ := m.read("proc/meminfo") // without it no RAM counts as free
	free := memoryField(text, "MemAvailable")
	// The limit of a container. The file is missing outside of one, and says "max" where there is no limit.
	text, _ = m.read("sys/fs/cgroup/memory.max")
	if limit, err := strconv.ParseUint(text, 10, 63); err == nil {
		free = min(free, vol.Size(limit))
	}
	s := &m.Config.Store
	return max(min(poolSize(s.Paths(), s.DeviceSize)/poolPerRAM, free/freePerRAM)/ramStep*ramStep, gibibyte)
}

// memoryField reads a field of /proc/meminfo.
func memoryField(text, name string) vol.Size {
	for line := range strings.Lines(text) {
		if value, ok := strings.CutPrefix(line, name+":"); ok {
			n, _ := strconv.ParseUint(strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(value), "kB")), 10, 53)
			return vol.Size(n << 10)
		}
	}
	return 0
}
