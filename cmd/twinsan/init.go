package main

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/twinsan/twinsan/doctor"
	"github.com/twinsan/twinsan/durable"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/setup"
	"github.com/twinsan/twinsan/vol"
)

// setupCommands makes "twinsan init" and "twinsan join".
type setupCommands struct{ *app }

// nodeFlags are the flags from which init and join write the file of a node
// that has none yet.
type nodeFlags struct {
	name, data, sync, management, apiAddress, metrics, socket string
	devices, capacity, portals                                []string
	l2                                                        string
	deviceSize, l2Size, metadataRAM                           vol.Size
	wipe                                                      bool
}

// fileFlags are the flags of nodeFlags whose values are in the file, too.
var fileFlags = []string{"name", "data-dir", "devices", "capacity-devices", "device-size", "l2", "l2-size",
	"metadata-ram", "sync", "management", "iscsi", "api-address", "socket", "metrics"}

func (n *nodeFlags) register(c *cobra.Command) {
	f := c.Flags()
	f.StringVar(&n.name, "name", "", "name of this node (default: the host name)")
	f.StringVar(&n.data, "data-dir", "", "directory for certificates and raft (default "+config.DefaultDataDir+")")
	f.StringSliceVar(&n.devices, "devices", nil, "disks of the pool: block devices or files")
	f.StringSliceVar(&n.capacity, "capacity-devices", nil,
		"more disks, for cold data (rotating disks among --devices hold cold data, too)")
	f.Var(&n.deviceSize, "device-size", "create missing devices as files of this size")
	f.StringVar(&n.l2, "l2", "", "flash device or file for the second level of the cache, where the pool's disks are "+
		"slower")
	f.Var(&n.l2Size, "l2-size", "create the file of --l2 with this size if it is missing")
	f.Var(&n.metadataRAM, "metadata-ram",
		"RAM for the metadata of the pool (default: by the size of the disks, up to an eighth of the free RAM)")
	f.StringVar(&n.sync, "sync", "", "IP[:port] of the data path between nodes: replication and leases")
	f.StringVar(&n.management, "management", "",
		"IP[:port] for votes and calls between nodes (default: the sync address)")
	f.StringSliceVar(&n.portals, "iscsi", nil, "IP[:port] where initiators log in")
	f.StringVar(&n.apiAddress, "api-address", "", "IP[:port] of the API (default: the management address, port 7443)")
	f.StringVar(&n.socket, "socket", "", "path of the API's unix socket (default "+config.DefaultSocket+")")
	f.StringVar(&n.metrics, "metrics", "", "IP[:port] for Prometheus (default: none)")
	f.BoolVar(&n.wipe, "wipe", false, "format devices even if they hold data, which is lost")
}

// nodeFile is the node's file. It exists, or is written when the node is made.
type nodeFile struct {
	config *config.Config
	path   string
	// pending is the new file until commit; nil: the file exists.
	pending *durable.File
}

// nodeFile loads the node's file, or makes one from the flags. It refuses flags that
// contradict an existing file.
func (a setupCommands) nodeFile(c *cobra.Command, n *nodeFlags, witness bool) (*nodeFile, error) {
	f := &nodeFile{path: a.configPath()}
	var given []string
	for _, name := range fileFlags {
		if c.Flags().Changed(name) {
			given = append(given, "--"+name)
		}
	}
	old, err := os.ReadFile(f.path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, err
	case len(given) == 0:
		f.config, err = config.Parse(f.path, old)
		return f, err
	}
	inUse := old != nil && !abandoned(f.path, old)
	if was, err := config.Parse(f.path, old); inUse && err == nil && n.metadataRAM == 0 {
		n.metadataRAM = was.Store.MetadataRAM // the command is repeated, and the free RAM may be another by now
	}
	if f.config, err = n.made(f.path, witness); err != nil {
		return nil, err
	}
	// The completed form, so that the file says what runs.
	text, err := f.config.TOML()
	if err != nil {
		return nil, err
	}
	if old != nil {
		if bytes.Equal(old, text) {
			return f, nil
		}
		if inUse {
			return nil, usage("%s exists: leave out %s, or change the file", f.path, strings.Join(given, " "))
		}
	}
	if err := os.MkdirAll(filepath.Dir(f.path), 0o755); err != nil {
		return nil, err
	}
	if f.pending, err = durable.Prepare(f.path, text, 0o644); err != nil {
		return nil, err
	}
	return f, nil
}

// abandoned returns whether this program wrote a node's file, word for word, for a node that was never made.
func abandoned(path string, text []byte) bool {
	old, err := config.Parse(path, text)
	if err != nil {
		return false
	}
	own, err := old.TOML()
	if err != nil || !bytes.Equal(own, text) {
		return false
	}
	_, err = os.Stat(filepath.Join(old.DataDir, setup.IdentityFile))
	return errors.Is(err, fs.ErrNotExist)
}

// discard removes a new file that was not committed.
func (f *nodeFile) discard() {
	if f.pending != nil {
		f.pending.Discard()
	}
}

// commit writes the new file, after the node was made.
func (f *nodeFile) commit(a *app) error {
	if f.pending == nil {
		return nil
	}
	if err := f.pending.Commit(); err != nil {
		return fmt.Errorf("the node is made, but its file is not written: repeat the command: %w", err)
	}
	fmt.Fprintln(a.err, "wrote", f.path)
	if s := &f.config.Store; len(s.Paths()) > 0 {
		fmt.Fprintf(a.err, "it gives the node up to %s of RAM for metadata, and %s for its cache\n", s.MetadataRAM,
			s.Cache)
	}
	return nil
}

// made returns the configuration that the flags describe; path is for messages.
func (n nodeFlags) made(path string, witness bool) (*config.Config, error) {
	if n.sync == "" && witness {
		n.sync, n.management = n.management, "" // a witness has no data path
	}
	var missing []string
	if n.sync == "" {
		missing = append(missing, "--sync IP")
	}
	if !witness && len(n.devices)+len(n.capacity) == 0 {
		missing = append(missing, "--devices DISK,...")
	}
	if !witness && len(n.portals) == 0 {
		missing = append(missing, "--iscsi IP")
	}
	switch len(missing) {
	case 0:
	case 1:
		return nil, usage("%s is missing (or write %s first)", missing[0], path)
	default:
		return nil, usage("%s are missing (or write %s first)", strings.Join(missing, " and "), path)
	}
	file := config.Default()
	file.Name = n.name
	if file.Name == "" {
		host, err := os.Hostname()
		if err != nil {
			return nil, err
		}
		file.Name, _, _ = strings.Cut(strings.ToLower(host), ".")
	}
	for _, set := range []struct {
		to   *string
		from string
	}{{&file.DataDir, n.data}, {&file.Management.Address, n.management}, {&file.API.Address, n.apiAddress},
		{&file.API.Socket, n.socket}, {&file.Metrics.Address, n.metrics}} {
		if set.from != "" {
			*set.to = set.from
		}
	}
	file.Sync.Address, file.ISCSI.Portals = n.sync, n.portals
	file.Store.Devices, file.Store.CapacityDevices, file.Store.DeviceSize = n.devices, n.capacity, n.deviceSize
	file.Store.L2, file.Store.L2Size = n.l2, n.l2Size
	if file.Store.MetadataRAM = n.metadataRAM; n.metadataRAM == 0 {
		file.Store.MetadataRAM = (&doctor.Machine{Config: file}).MetadataRAM()
	}
	for range 2 { // once more in its completed form, as the file has it
		text, err := file.TOML()
		if err != nil {
			return nil, err
		}
		if file, err = config.Parse("the flags", text); err != nil {
			return nil, usage("%w", err)
		}
	}
	return file, nil
}

type setupPage struct {
	version1
	Cluster string   `json:"cluster,omitempty"`
	Node    string   `json:"node"`
	Role    string   `json:"role"`
	DataDir string   `json:"data_dir"`
	Devices []string `json:"devices"`
	Config  string   `json:"config"`
	// After init: tokens with which the next nodes join, shown once.
	Join         string     `json:"join_address,omitempty"`
	DataToken    string     `json:"data_token,omitempty"`
	WitnessToken string     `json:"witness_token,omitempty"`
	Expires      *time.Time `json:"tokens_expire,omitempty"`
}

func (s *setupPage) text(p *printer) {
	if s.Cluster != "" {
		p.line("cluster %s is created with node %s", s.Cluster, s.Node)
	} else {
		p.line("node %s (%s) has joined", s.Node, s.Role)
	}
	for _, d := range s.Devices {
		p.line("  formatted %s", d)
	}
	if s.DataToken != "" {
		p.line("When this node runs, join a second node and a witness, until %s:", since(s.Expires))
		p.line("  sudo twinsan join %s --token %s --devices DISK,... --sync IP --iscsi IP", s.Join, s.DataToken)
		p.line("  sudo twinsan join %s --token %s --witness --sync IP", s.Join, s.WitnessToken)
	}
}

// nextServe tells how to start the node.
func (a *app) nextServe() {
	if _, err := os.Stat("/run/systemd/system"); err == nil && os.Geteuid() == 0 &&
		a.configPath() == config.DefaultPath {
		a.next("systemctl enable --now twinsan")
		return
	}
	a.next("twinsan serve --config %s", a.configPath())
}

func (a setupCommands) init() *cobra.Command {
	var n nodeFlags
	c := &cobra.Command{
		Use: "init CLUSTER", Short: "Make a cluster with this machine as its first node",
		Long: `Make a cluster with this machine as its first node: format the devices, make
the cluster's certificates and write the node's file if there is none. Devices
that are not blank are refused without --wipe. Nothing is started.`,
		Example: `  sudo twinsan init lab --devices /dev/nvme1n1,/dev/sdb --sync 10.0.1.11 --iscsi 10.0.2.11
  sudo twinsan init lab --devices /dev/nvme1n1 --sync 10.0.1.11 --management 10.0.3.11 --iscsi 10.0.2.11`,
		Args: arguments("CLUSTER"),
		RunE: func(c *cobra.Command, args []string) error {
			if !config.ValidName(args[0]) {
				return usage("%q cannot name a cluster: want 1 to 63 lower case letters, digits and hyphens", args[0])
			}
			made, err := a.nodeFile(c, &n, false)
			if err != nil {
				return err
			}
			defer made.discard()
			file, tokens := made.config, &setup.Tokens{}
			if shared := file.SharedNetwork(); shared != "" {
				fmt.Fprintln(a.err, "warning: "+shared)
			}
			if made.pending == nil || !setup.IsNode(file, args[0], false) {
				if tokens, err = setup.Init(c.Context(), file, setup.InitOptions{Cluster: args[0],
					Wipe: n.wipe}); err != nil {
					return err
				}
			}
			if err := made.commit(a.app); err != nil {
				return err
			}
			if err := a.print(&setupPage{
				version1: v1Header, Cluster: args[0], Node: file.Name, Role: "data", DataDir: file.DataDir,
				Devices: words(slices.Concat(file.Store.Devices, file.Store.CapacityDevices)),
				Config:  a.configPath(), Join: file.JoinAddress(), DataToken: tokens.Data,
				WitnessToken: tokens.Witness, Expires: moment(tokens.Expires),
			}); err != nil {
				return err
			}
			a.nextServe()
			return nil
		},
	}
	n.register(c)
	return c
}

func (a setupCommands) join() *cobra.Command {
	var n nodeFlags
	var token, tokenFile string
	var witness bool
	c := &cobra.Command{
		Use: "join ADDRESS", Short: "Add this machine to a cluster",
		Long: `Add this machine to a cluster: ADDRESS is the management address of any of its
data nodes (the sync address, unless --management was set), and the token comes from
"twinsan cluster token create" there. The token carries the fingerprint of the
cluster's CA, so you need not copy certificates. With --witness the machine only
votes: no disks, little memory.`,
		Example: "  sudo twinsan join 10.0.1.11 --token tw1-... --devices /dev/nvme1n1,/dev/sdb --sync 10.0.1.12 " +
			"--iscsi 10.0.2.12",
		Args: arguments("ADDRESS"),
		RunE: func(c *cobra.Command, args []string) error {
			address, err := config.CompleteAddress(args[0], config.SyncPort, false)
			if err != nil {
				return usage("%w", err)
			}
			if token, err = a.joinToken(token, tokenFile); err != nil {
				return err
			}
			if token == "" {
				return usage("--token is missing: make one with \"twinsan cluster token create\" on a node of the " +
					"cluster")
			}
			made, err := a.nodeFile(c, &n, witness)
			if err != nil {
				return err
			}
			defer made.discard()
			file := made.config
			if made.pending == nil || !setup.IsNode(file, "", witness) {
				err = setup.Join(c.Context(), file, setup.JoinOptions{Address: address, Token: token,
					Witness: witness,
					Wipe:    n.wipe})
			}
			if errors.Is(err, syscall.ECONNREFUSED) {
				return fmt.Errorf("%w\n  is that the management address of a running node?  twinsan node list", err)
			}
			if err != nil {
				return err
			}
			if err := made.commit(a.app); err != nil {
				return err
			}
			role := "data"
			if witness {
				role = "witness"
			}
			page := &setupPage{version1: v1Header, Node: file.Name, Role: role, DataDir: file.DataDir,
				Devices: []string{}, Config: a.configPath()}
			if !witness {
				page.Devices = words(slices.Concat(file.Store.Devices, file.Store.CapacityDevices))
			}
			if err := a.print(page); err != nil {
				return err
			}
			a.nextServe()
			return nil
		},
	}
	n.register(c)
	c.Flags().StringVar(&token, "token", "", "join token; - reads it from standard input")
	c.Flags().StringVar(&tokenFile, "token-file", "",
		"file with the join token, so that no list of processes shows it; - is stdin")
	c.Flags().BoolVar(&witness, "witness", false, "vote only, store nothing")
	return c
}
