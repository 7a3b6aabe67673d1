package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/doctor"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/setup"
)

type doctorPage struct {
	version1
	Well   bool          `json:"well"` // no check has found a problem
	Checks []findingView `json:"checks"`
}

type findingView struct {
	Check   string `json:"check"`
	Subject string `json:"subject,omitempty"`
	Verdict string `json:"verdict"` // ok, unknown, advice, problem
	Found   string `json:"found"`
	Remedy  string `json:"do,omitempty"`
}

func newDoctorPage(list []doctor.Finding) *doctorPage {
	return &doctorPage{v1Header, doctor.Well(list), views(list, func(f doctor.Finding) findingView {
		return findingView{f.Check, f.Subject, string(f.Verdict), f.Found, f.Remedy}
	})}
}

func (d *doctorPage) text(p *printer) {
	count := map[string]int{}
	for _, f := range d.Checks {
		count[f.Verdict]++
		text := f.Found
		if f.Subject != "" {
			text = f.Subject + ": " + text
		}
		verdict, check := f.Verdict, f.Check
		for line := range strings.SplitSeq(text, "\n") {
			p.line("%-7s  %-14s  %s", verdict, check, strings.TrimSpace(line))
			verdict, check = "", ""
		}
		if f.Remedy != "" {
			p.line("%-7s  %-14s  do: %s", "", "", f.Remedy)
		}
	}
	p.line("ok: %d, advice: %d, problems: %d, not known: %d", count[string(doctor.OK)], count[string(doctor.Advice)],
		count[string(doctor.Wrong)], count[string(doctor.Unknown)])
}

// doctorFlags describe a node that does not exist yet, as the flags of init do.
type doctorFlags struct {
	devices, portals, others []string
	sync, management         string
	witness                  bool
	host                     string
}

// examiner gathers and checks the facts that "twinsan doctor" shows.
type examiner struct{ *app }

func doctorCommand(a *app) *cobra.Command {
	x := examiner{a}
	var f doctorFlags
	c := &cobra.Command{
		Use: "doctor", Short: "Check this machine before init, and a running cluster; change nothing",
		Long: `Check this machine, and the cluster if it is a node already. Each line has a check,
what was found, and what to do. Nothing is changed.

Before "init" and "join": clock, RAM, free disks, addresses, ports, and with --peer the
link to the other machine. With the same --devices, --sync and --iscsi as for "init" it
checks exactly these.

Later also: versions, certificates, clocks, disks, portals, the paths of each host, and
whether hosts use ATS, XCOPY, UNMAP and ODX.

Exit code 0: no problem; 3: there is one. Advice, and checks that could not be made, do
not count.`,
		Example: `  sudo twinsan doctor
  sudo twinsan doctor --devices /dev/nvme1n1 --sync 10.0.1.11 --iscsi 10.0.2.11 --peer 10.0.1.12
  twinsan doctor --host hv1`,
		Args: arguments(),
		RunE: func(c *cobra.Command, _ []string) error {
			list, fresh, err := x.examine(c, &f)
			if err != nil {
				return err
			}
			page := newDoctorPage(list)
			if err := a.print(page); err != nil {
				return err
			}
			if !page.Well {
				return &failure{exitDegraded, nil}
			}
			if fresh {
				a.next("twinsan init CLUSTER --devices DISK,... --sync IP --iscsi IP, or on further machines: " +
					"twinsan join")
			}
			return nil
		},
	}
	flags := c.Flags()
	flags.StringSliceVar(&f.devices, "devices", nil, "planned disks of the pool")
	flags.StringVar(&f.sync, "sync", "", "planned IP[:port] of the data path between nodes")
	flags.StringVar(&f.management, "management", "", "planned IP[:port] for votes and calls between nodes")
	flags.StringSliceVar(&f.portals, "iscsi", nil, "planned IP[:port] where initiators log in")
	flags.StringSliceVar(&f.others, "peer", nil, "IP[:port] of other machines, to test the links to them")
	flags.BoolVar(&f.witness, "witness", false, "check for a witness, which needs no disks")
	flags.StringVar(&f.host, "host", "", "check only the paths and offloads of this host")
	return c
}

// local returns whether commands go to the node of this machine, and not to that of another one or of a demo.
func (a *app) local() bool {
	return a.address == "" && (a.config != "" || a.getenv("TWINSAN_API") == "")
}

// examine makes all checks that make sense here. fresh: this machine is no node yet.
func (a examiner) examine(c *cobra.Command, f *doctorFlags) (list []doctor.Finding, fresh bool, err error) {
	if f.host != "" {
		cluster, err := a.clusterFacts(c)
		if err != nil {
			return nil, false, err
		}
		cluster.Hosts = slices.DeleteFunc(cluster.Hosts, func(h *v1.Host) bool { return h.Name != f.host })
		if len(cluster.Hosts) == 0 {
			return nil, false, fmt.Errorf("there is no host %q\n  see: twinsan host list", f.host)
		}
		return cluster.ExamineHosts(c.Context()), false, nil
	}
	if !a.local() {
		cluster, err := a.clusterFacts(c)
		if err != nil {
			return nil, false, err
		}
		return cluster.Examine(c.Context()), false, nil
	}
	machine, err := a.machine(f)
	if err != nil {
		return nil, false, err
	}
	var cluster *doctor.Cluster
	if machine.Node {
		if cluster, err = a.clusterFacts(c); err != nil {
			_, text := explain(err)
			text, _, _ = strings.Cut(text, "\n")
			list = append(list, doctor.Finding{Check: "node", Verdict: doctor.Wrong,
				Found:  "the node of this machine does not answer: " + text,
				Remedy: "systemctl start twinsan; its log: journalctl -u twinsan"})
		} else {
			machine.Running, machine.Others = true, append(machine.Others, others(cluster.Status)...)
		}
	}
	list = append(list, machine.Examine(c.Context())...)
	if cluster != nil {
		list = append(list, cluster.Examine(c.Context())...)
	}
	return list, !machine.Node, nil
}

// others returns the sync addresses of the other nodes that are up, and of their portals.
func others(s *v1.Status) []string {
	var list []string
	for _, n := range s.Nodes {
		if n.Name != s.AnsweredBy && n.State != v1.NodeState_NODE_STATE_DOWN && n.SyncAddress != "" {
			list = append(list, n.SyncAddress)
			list = append(list, n.Portals...)
		}
	}
	return list
}

// machine describes this machine by its node's file, or by flags where it has none.
func (a examiner) machine(f *doctorFlags) (*doctor.Machine, error) {
	m := &doctor.Machine{Witness: f.witness, Others: f.others}
	file, err := config.Load(a.configPath())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		file = config.Default()
	case err != nil:
		return nil, err
	}
	if _, err := os.Stat(filepath.Join(file.DataDir, setup.IdentityFile)); !errors.Is(err, fs.ErrNotExist) {
		m.Node, m.Config = true, file
		m.Witness = len(file.Store.Paths()) == 0
		return m, nil
	}
	if m.Config, err = f.planned(file); err != nil {
		return nil, usage("%w", err)
	}
	return m, nil
}

// planned completes the file of a node by the flags. Addresses may be missing.
func (f *doctorFlags) planned(file *config.Config) (*config.Config, error) {
	if len(f.devices) > 0 {
		file.Store.Devices, file.Store.CapacityDevices = f.devices, nil
	}
	for _, d := range file.Store.Paths() {
		if !filepath.IsAbs(d) {
			return nil, fmt.Errorf("--devices: %q is not an absolute path", d)
		}
	}
	control := ""
	for _, set := range []struct {
		to   *string
		from string
	}{{&file.Sync.Address, f.sync}, {&file.Management.Address, f.management}} {
		if set.from != "" {
			full, err := config.CompleteAddress(set.from, config.SyncPort, false)
			if err != nil {
				return nil, err
			}
			*set.to = full
			control, _, _ = net.SplitHostPort(full)
		}
	}
	if control != "" {
		file.API.Address = net.JoinHostPort(control, strconv.Itoa(config.APIPort))
	}
	if len(f.portals) > 0 {
		file.ISCSI.Portals = nil
	}
	for _, p := range f.portals {
		full, err := config.CompleteAddress(p, config.PortalPort, true)
		if err != nil {
			return nil, err
		}
		file.ISCSI.Portals = append(file.ISCSI.Portals, full)
	}
	return file, nil
}

// clusterFacts asks a node for everything that the checks need.
func (a examiner) clusterFacts(c *cobra.Command) (*doctor.Cluster, error) {
	out := &doctor.Cluster{System: guessSystem, Now: time.Now(), Greet: a.greet}
	err := a.call(c, func(ctx context.Context, client *api.Client) error {
		s, err := client.Cluster.GetStatus(ctx, &v1.GetStatusRequest{})
		if err != nil {
			return err
		}
		hosts, err := client.Hosts.ListHosts(ctx, &v1.ListHostsRequest{})
		if err != nil {
			return err
		}
		devices, err := client.Devices.ListDevices(ctx, &v1.ListDevicesRequest{})
		if err != nil {
			return err
		}
		if out.Info, err = client.Cluster.GetCluster(ctx, &v1.GetClusterRequest{}); err != nil {
			return err
		}
		out.Status, out.Hosts, out.Devices = s, hosts.Hosts, devices.Devices
		if admins, err := client.Cluster.ListAdministrators(ctx, &v1.ListAdministratorsRequest{}); err == nil {
			out.Admins = admins.Administrators // only administrators may see them
		}
		return nil
	})
	if out.Status != nil {
		return out, nil // an old answer says so among its problems
	}
	return nil, err
}
