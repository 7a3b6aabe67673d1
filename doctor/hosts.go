package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"

	v1 "github.com/twinsan/twinsan/api/v1"
)

// paths compares the logins of each host with the nodes.
func (c *Cluster) paths(context.Context) []Finding {
	var nodes []string
	for _, n := range dataNodes(c.Status) {
		if n.State != v1.NodeState_NODE_STATE_DOWN && !n.Draining {
			nodes = append(nodes, n.Name)
		}
	}
	var list []Finding
	for _, h := range c.Hosts {
		missing := slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return slices.Contains(h.Paths, n) })
		switch {
		case len(h.Volumes) == 0:
			list = append(list, found(OK, h.Name, "", "it has no volume, and needs no path"))
		case len(h.Paths) == 0 && c.named:
			list = append(list, found(Wrong, h.Name, connect(h), "the host is not logged in"))
		case len(h.Paths) == 0: // it may be switched off
			list = append(list, found(Advice, h.Name, connect(h), "the host is not logged in"))
		case len(missing) > 0:
			list = append(list, found(Wrong, h.Name, connect(h),
				"no path through %s: the failure of %s stops the host", strings.Join(missing, ", "),
				strings.Join(h.Paths, " and ")))
		default:
			list = append(list, found(OK, h.Name, "", "logged in to %s", strings.Join(h.Paths, ", ")))
		}
	}
	return list
}

func connect(h *v1.Host) string {
	return fmt.Sprintf("twinsan connect %s %s prints what to type on the host", h.Volumes[0], h.Name)
}

// offload is one offload that a system uses when all is set up.
type offload struct {
	system, name string
	classes      []string // of commands, as in v1.ClassCount
	remedy       string
}

const vaai = "on the host: esxcli storage core device vaai status get; docs/hosts.md has the claim rules"

var offloads = []offload{
	{"esxi", "ATS", []string{"caw"}, vaai},
	{"esxi", "XCOPY", []string{"xcopy"}, vaai},
	{"esxi", "UNMAP", []string{"unmap"}, "on the host: esxcli storage vmfs reclaim config get --volume-label=NAME"},
	{"windows", "ODX", []string{"odx_populate", "odx_write"},
		"on the host: fsutil behavior query disableodx; it is used for copies of large files"},
	{"windows", "UNMAP", []string{"unmap"}, "on the host: Optimize-Volume -DriveLetter D -ReTrim"},
	{"linux", "UNMAP", []string{"unmap"}, "on the host: fstrim -av; systemctl enable --now fstrim.timer"},
}

// offloads says which offloads the volumes of each host use, or why they do not.
func (c *Cluster) offloads(context.Context) []Finding {
	var list []Finding
	for _, h := range c.Hosts {
		if len(h.Paths) == 0 {
			continue // paths says so
		}
		system := c.System(h.Initiators)
		for _, o := range offloads {
			if o.system == system || system == "proxmox" && o.system == "linux" {
				list = append(list, c.offload(h, &o)...)
			}
		}
	}
	return list
}

func (c *Cluster) offload(h *v1.Host, o *offload) []Finding {
	var used, unused, thick, refused []string
	for _, v := range c.Status.Volumes {
		if !slices.Contains(h.Volumes, v.Name) || v.Traffic.GetWriteOps() == 0 && len(v.Counts) == 0 {
			continue // nothing to offload yet
		}
		good, why := outcome(v, o.classes)
		switch {
		case good:
			used = append(used, v.Name)
		case why != "":
			refused = append(refused, v.Name+": "+why)
		case o.name == "UNMAP" && !v.Thin:
			thick = append(thick, v.Name)
		default:
			unused = append(unused, v.Name)
		}
	}
	var list []Finding
	if len(refused) > 0 {
		name, _, _ := strings.Cut(refused[0], ":")
		list = append(list, found(Advice, h.Name, "twinsan volume show "+name, "%s is refused: %s", o.name,
			strings.Join(refused, "; ")))
	}
	if len(unused) > 0 {
		list = append(list, found(Advice, h.Name, o.remedy, "%s is not used, the host has sent none: %s", o.name,
			strings.Join(unused, ", ")))
	}
	if len(thick) > 0 {
		list = append(list, found(OK, h.Name, "", "%s is not offered by volumes that were made with --thick: %s",
			o.name, strings.Join(thick, ", ")))
	}
	if len(used) > 0 {
		list = append(list, found(OK, h.Name, "", "%s is used: %s", o.name, strings.Join(used, ", ")))
	}
	return list
}

// unitAttention is the sense key of news for the host; the command is repeated.
const unitAttention = 6

// outcome returns whether a command of some classes has ended well, or else the most frequent reason against it.
func outcome(v *v1.Volume, classes []string) (good bool, why string) {
	most := uint64(0)
	for _, c := range v.Counts {
		if !slices.Contains(classes, c.Class) {
			continue
		}
		good = good || c.Good > 0
		for _, r := range c.Refused {
			if r.Key != unitAttention && r.Count > most {
				most, why = r.Count, r.Text
			}
		}
	}
	return good, why
}

func dataNodes(s *v1.Status) []*v1.Node {
	return slices.DeleteFunc(slices.Clone(s.Nodes), func(n *v1.Node) bool { return n.Role != v1.Role_ROLE_DATA })
}
