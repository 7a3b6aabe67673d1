package server

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/backups"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/cluster/raftstore"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/load"
	"github.com/twinsan/twinsan/server/pool"
	"github.com/twinsan/twinsan/server/setup"
	"github.com/twinsan/twinsan/server/status"
	testlab "github.com/twinsan/twinsan/tests/lab"
)

func TestMain(m *testing.M) {
	testlab.AtOnce(8, 4)
	raftstore.SegmentBytes = 256 << 10
	testlab.NoLeaks(m)
}

// lab is a cluster of real nodes in this process.
type lab struct {
	t     *testing.T
	nodes sync.Map     // replication.NodeID to *Node: who is open; nodes ask one another at any time
	asked sync.RWMutex // held while a node reports: as the API does, a closing node lets its answers end first
}

// node is an open node, or nil.
func (l *lab) node(id replication.NodeID) *Node {
	n, _ := l.nodes.Load(id)
	open, _ := n.(*Node)
	return open
}

// labPeers asks nodes without a network; a node that is closed does not answer.
type labPeers struct{ *lab }

func (p labPeers) Report(ctx context.Context, node replication.NodeID, _ string) (*status.Report, error) {
	p.asked.RLock()
	defer p.asked.RUnlock()
	if n := p.node(node); n != nil {
		return n.Report(ctx)
	}
	return nil, errors.New("connection refused")
}

func (p labPeers) MoveVolume(ctx context.Context, node replication.NodeID, _, volume, to string) error {
	if n := p.node(node); n != nil {
		_, err := n.Volumes.MoveVolume(ctx, volume, to, true)
		return err
	}
	return errors.New("connection refused")
}

func (p labPeers) History(ctx context.Context, node replication.NodeID, _, volume string) ([]load.Point, error) {
	if n := p.node(node); n != nil {
		points, _, err := n.History(ctx, volume, true)
		return points, err
	}
	return nil, errors.New("connection refused")
}

func (p labPeers) SnapshotStep(ctx context.Context, node replication.NodeID, _ string,
	step SnapshotStep) (bool, error) {
	if n := p.node(node); n != nil {
		return n.Snapshots.SnapshotStep(ctx, step)
	}
	return false, fmt.Errorf("%w: connection refused", ErrNotReady)
}

func (p labPeers) Snapshots(ctx context.Context, node replication.NodeID, _ string) ([]Snapshot, error) {
	if n := p.node(node); n != nil {
		return n.Snapshots.Snapshots(ctx, "", true)
	}
	return nil, errors.New("connection refused")
}

func (p labPeers) ReachBackups(ctx context.Context, node replication.NodeID, _, target string) error {
	if n := p.node(node); n != nil {
		_, silent, err := n.Backups.Backups(ctx, backups.Filter{Target: target})
		if err == nil && len(silent) > 0 {
			err = errors.New(silent[0].Error)
		}
		return err
	}
	return errors.New("connection refused")
}

func (p labPeers) ReadSnapshot(ctx context.Context, node replication.NodeID, _ string, spec ChangesSpec,
	send func(ContentPart) error) error {
	if n := p.node(node); n != nil {
		return n.Transfers.ReadSnapshot(ctx, spec, func(*ContentHead) error { return nil }, send)
	}
	return errors.New("connection refused")
}

// follow calls f on a node, and as the API does on the other node that has to answer instead.
func (l *lab) follow[T any](n *Node, f func(n *Node, here bool) (T, error)) (out T, err error) {
	l.t.Helper()
	err = l.ask(func() (err error) {
		out, err = f(n, false)
		var other *Elsewhere
		if !errors.As(err, &other) {
			return err
		}
		there := l.node(other.Node)
		if there == nil {
			return errors.New("connection refused")
		}
		return other.Call(l.t.Context(), func(context.Context) (err error) {
			out, err = f(there, true)
			return err
		})
	})
	return out, err
}

// check compares the copies of a volume.
func (l *lab) check(n *Node, volume string) ([]status.Digest, bool, error) {
	l.t.Helper()
	equal := false
	digests, err := l.follow(n, func(n *Node, here bool) (digests []status.Digest, err error) {
		digests, equal, err = n.Volumes.CheckVolume(l.t.Context(), volume, here)
		return digests, err
	})
	return digests, equal, err
}

// ask repeats a call while the quorum does not answer it in time, as on a busy machine.
func (l *lab) ask(call func() error) error {
	for end := time.Now().Add(4 * time.Minute); ; time.Sleep(20 * time.Millisecond) {
		err := call()
		if !errors.Is(err, ErrNoQuorum) && !errors.Is(err, context.DeadlineExceeded) || time.Now().After(end) {
			return err
		}
	}
}

func newLab(t *testing.T) *lab {
	l := &lab{t: t}
	t.TempDir() // directories are removed after the nodes have closed: cleanups run last to first
	t.Cleanup(func() {
		l.nodes.Range(func(_, n any) bool {
			l.close(n.(*Node))
			return true
		})
	})
	return l
}

func freeAddress(t *testing.T) string {
	t.Helper()
	address, err := testlab.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	return address
}

func (l *lab) config(name string, witness bool) *config.Config {
	l.t.Helper()
	dir := filepath.Join(l.t.TempDir(), name)
	c := config.Default()
	c.Name, c.DataDir = name, dir
	c.Sync.Address, c.API.Address, c.Metrics.Address = freeAddress(l.t), freeAddress(l.t), freeAddress(l.t)
	c.API.Socket = filepath.Join(dir, "api.sock")
	if !witness {
		c.Store = config.Store{Devices: []string{filepath.Join(dir, "disk")}, DeviceSize: 256 << 20, Cache: 16 << 20,
			Metadata: 16 << 20, Index: 4 << 20}
		c.ISCSI.Portals = []string{freeAddress(l.t)}
	} else {
		c.Store = config.Store{Cache: 16 << 20, Metadata: 16 << 20, Index: 4 << 20}
	}
	return c
}

func (l *lab) open(c *config.Config) *Node {
	l.t.Helper()
	return l.openLogged(c, slog.DiscardHandler)
}

func (l *lab) openLogged(c *config.Config, log slog.Handler) *Node {
	l.t.Helper()
	n, err := Open(l.t.Context(), c, Options{Logger: slog.New(log)})
	if err != nil {
		l.t.Fatal(err)
	}
	n.SetPeers(labPeers{l})
	l.nodes.Store(n.id.Node, n)
	l.await("ready", func() error {
		select {
		case err := <-n.Failed():
			l.t.Fatalf("node %s failed: %v", c.Name, err)
		default:
		}
		if !n.Ready() {
			return errors.New("not ready")
		}
		return nil
	})
	return n
}

// solo is a cluster of one data node.
func solo(t *testing.T) (*lab, *config.Config, *Node) {
	t.Helper()
	l := newLab(t)
	c := l.config("a", false)
	if _, err := setup.Init(t.Context(), c, setup.InitOptions{Cluster: "lab"}); err != nil {
		t.Fatal(err)
	}
	return l, c, l.open(c)
}

// online waits until the first volume is online.
func (l *lab) online(n *Node) (v *status.Volume) {
	l.t.Helper()
	l.await("online", func() error {
		s, err := n.Status(l.t.Context())
		if err != nil || len(s.Volumes) == 0 || s.Volumes[0].State != status.VolumeOnline {
			return fmt.Errorf("%+v, %v", s, err)
		}
		v = &s.Volumes[0]
		return nil
	})
	return v
}

func (l *lab) close(n *Node) {
	l.asked.Lock()
	l.nodes.Delete(n.id.Node)
	l.asked.Unlock()
	n.Close()
}

// await waits for a condition. Checks of several nodes belong here: on a busy machine one of them may not answer in
// time, and is missing from a status.
func (l *lab) await(what string, f func() error) {
	l.t.Helper()
	deadline := time.NewTimer(4 * time.Minute)
	defer deadline.Stop()
	for {
		err := f()
		if err == nil {
			return
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-deadline.C:
			l.t.Fatalf("%s: %v", what, err)
		}
	}
}

func (l *lab) awaitVolume(n *Node, name string, state status.VolumeState, servedBy ...string) *status.Volume {
	l.t.Helper()
	var out *status.Volume
	l.await("volume "+name, func() error {
		s, err := n.Status(l.t.Context())
		if err != nil {
			return err
		}
		for i := range s.Volumes {
			v := &s.Volumes[i]
			if v.Name == name && v.State == state && slices.Equal(v.ServedBy, servedBy) {
				out = v
				return nil
			}
		}
		return fmt.Errorf("volumes %+v, problems %+v", s.Volumes, s.Problems)
	})
	return out
}

// One data node from init to delete, with a restart.
func TestOneNode(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	ctx := t.Context()
	c := l.config("a", false)
	tokens, err := setup.Init(ctx, c, setup.InitOptions{Cluster: "lab"})
	if err != nil {
		t.Fatal(err)
	}
	if tokens.Data == "" || tokens.Witness == "" {
		t.Errorf("tokens %+v", tokens)
	}
	if _, err := setup.Init(ctx, c, setup.InitOptions{Cluster: "lab", Wipe: true}); !errors.Is(err, ErrRefused) {
		t.Errorf("second init: %v", err)
	}
	if _, err := Open(ctx, c, Options{Witness: true}); !errors.Is(err, ErrInvalid) {
		t.Errorf("a data node as a witness: %v", err)
	}
	renamed := *c
	renamed.Name = "z"
	if _, err := Open(ctx, &renamed, Options{}); !errors.Is(err, ErrInvalid) {
		t.Errorf("another name: %v", err)
	}

	n := l.open(c)
	if _, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: "odd", Size: 1000}); !errors.Is(err, ErrInvalid) {
		t.Errorf("odd size: %v", err)
	}
	spec := VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true, Dedup: true, Compress: true, RequestID: "r1"}
	v, err := n.Volumes.CreateVolume(ctx, spec)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := n.Volumes.CreateVolume(ctx, spec); err != nil || again.UUID != v.UUID {
		t.Errorf("the same request again: %+v, %v", again, err)
	}
	spec.RequestID = "r2"
	if _, err := n.Volumes.CreateVolume(ctx, spec); !errors.Is(err, ErrExists) {
		t.Errorf("the same name again: %v", err)
	}
	l.awaitVolume(n, "vm", status.VolumeOnline, "a")
	if v, err := n.Volumes.ResizeVolume(ctx, "vm", 128<<20); err != nil || v.Size != 128<<20 {
		t.Errorf("resize: %+v, %v", v, err)
	}
	var long []string
	for i := range 64 {
		long = append(long, fmt.Sprintf("iqn.2026-11.example:%02d%s", i, strings.Repeat("ü", 89)))
	}
	if _, err := n.Hosts.AddHost(ctx, HostSpec{Name: "long", Initiators: long}); err != nil {
		t.Error(err)
	}
	if err := n.Events(ctx, 0, false, func(e status.Event) error {
		if !utf8.ValidString(e.Text) {
			return fmt.Errorf("event %s is cut in the middle of a letter", e.Code)
		}
		return nil
	}); err != nil {
		t.Error(err)
	}
	if _, err := n.Volumes.ResizeVolume(ctx, v.UUID, 64<<20); !errors.Is(err, ErrRefused) {
		t.Errorf("shrink: %v", err)
	}
	s, err := n.Status(ctx)
	if err != nil || s.Health != status.Healthy || s.Leader != "a" || s.VotersUp != 1 || len(s.Problems) != 1 ||
		s.Problems[0].Code != "not-mirrored" {
		t.Errorf("status %+v, %v", s, err)
	}
	devices, missing, err := n.Devices(ctx, "a")
	if err != nil || len(missing) != 0 || len(devices) != 1 || devices[0].Size != 256<<20 ||
		len(devices[0].UUID) != 36 {
		t.Errorf("devices %+v, %v, %v", devices, missing, err)
	}
	conn, err := net.Dial("tcp", c.ISCSI.Portals[0])
	if err != nil {
		t.Errorf("portal: %v", err)
	} else {
		conn.Close()
	}
	checkMetrics(t, c.Metrics.Address, "twinsan_cluster_quorum 1", "twinsan_node_ready 1",
		`twinsan_volume_owner{node="a",volume="vm"} 1`,
		`twinsan_volume_provisioned_bytes{volume="vm"} 1.34217728e+08`, `twinsan_raft_leader{node="a"} 1`,
		"twinsan_iscsi_sessions 0",
		`twinsan_volume_write_seconds_count{volume="vm"} 0`,
		`twinsan_volume_commands_total{class="caw",result="good",volume="vm"} 0`)

	l.close(n)
	n = l.open(c)
	l.awaitVolume(n, "vm", status.VolumeOnline, "a")
	if digests, equal, err := l.check(n, "vm"); err != nil || !equal || len(digests) != 1 {
		t.Errorf("check %+v, %v, %v", digests, equal, err)
	}
	if _, _, err := n.Volumes.DeleteVolume(ctx, Deletion{Name: "nothing", Now: true}); !errors.Is(err, ErrNotFound) {
		t.Errorf("delete nothing: %v", err)
	}
	if v, _, err := n.Volumes.DeleteVolume(ctx, Deletion{Name: "vm", DryRun: true}); err != nil || v.Name != "vm" {
		t.Errorf("dry run: %v", err)
	}
	if _, _, err := n.Volumes.DeleteVolume(ctx, Deletion{Name: "vm", Now: true}); err != nil {
		t.Fatal(err)
	}
	// The replica is freed, the cluster is told, and the volume leaves the state.
	l.await("freed", func() error {
		if len(n.cluster.State().Volumes) > 0 || len(n.store.Volumes()) > 0 {
			return fmt.Errorf("state has %d volumes, the store %d", len(n.cluster.State().Volumes),
				len(n.store.Volumes()))
		}
		return nil
	})
	l.close(n)
	if r, err := setup.CheckStore(ctx, c, nil, false); err != nil || r.Count != 0 {
		t.Errorf("offline check: %+v, %v", r, err)
	}
}

// A scrape may outlive its connection: it holds up the end of the node, or leaves the closed one alone.
func TestScrapeWhileTheNodeCloses(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	c := l.config("a", false)
	if _, err := setup.Init(t.Context(), c, setup.InitOptions{Cluster: "lab"}); err != nil {
		t.Fatal(err)
	}
	n := l.open(c)
	scrape := func() <-chan prometheus.Metric {
		out := make(chan prometheus.Metric)
		go func() { defer close(out); collector{n, n.metrics}.Collect(out) }()
		return out
	}
	running := scrape()
	<-running // the scrape waits until the next metric is taken
	if n.metrics.scrapes.TryLock() {
		t.Error("the node could close while a scrape reads its counters")
	}
	for range running {
	}
	l.close(n)
	for m := range scrape() {
		t.Errorf("a closed node has the metric %s", m.Desc())
	}
}

func checkMetrics(t *testing.T, address string, want ...string) {
	t.Helper()
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	r, err := client.Get("http://" + address + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	have := map[string]bool{}
	for lines := bufio.NewScanner(r.Body); lines.Scan(); {
		have[lines.Text()] = true
	}
	for _, w := range want {
		if !have[w] {
			t.Errorf("metrics lack %s", w)
		}
	}
}

// Two nodes and a witness: mirrored, served by both, degraded and healed again.
func TestThreeNodes(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	ctx := t.Context()
	ca, cb, cw := l.config("a", false), l.config("b", false), l.config("w", true)
	tokens, err := setup.Init(ctx, ca, setup.InitOptions{Cluster: "lab"})
	if err != nil {
		t.Fatal(err)
	}
	a := l.open(ca)
	if err := setup.Join(ctx, cb, setup.JoinOptions{Address: ca.Sync.Address, Token: tokens.Witness}); err == nil {
		t.Error("joined with a token for another role")
	}
	if err := setup.Join(ctx, cb, setup.JoinOptions{Address: ca.Sync.Address, Token: tokens.Data}); err != nil {
		t.Fatal(err)
	}
	b := l.open(cb)
	if err := setup.Join(ctx, cw, setup.JoinOptions{Address: ca.Sync.Address, Token: tokens.Witness,
		Witness: true}); err != nil {
		t.Fatal(err)
	}
	w := l.open(cw)
	if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, Hosts: []string{"hv1"}}); !errors.Is(err,
		ErrNotFound) {
		t.Errorf("an unknown host: %v", err)
	}
	if _, err := b.Hosts.AddHost(ctx, HostSpec{Name: "hv1", Initiators: []string{"iqn.2026-01.x:HV1"}, CHAPUser: "u",
		CHAPSecret: "twelve-chars"}); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, Hosts: []string{"hv1"},
		Dedup: true}); err != nil {
		t.Fatal(err)
	}
	l.awaitVolume(a, "vm", status.VolumeOnline, "a", "b")
	l.await("three voters", func() error {
		s, err := w.Status(ctx) // a witness can be asked as well
		if err == nil && (s.VotersUp != 3 || s.Health != status.Healthy) {
			err = fmt.Errorf("status %+v", s)
		}
		return err
	})
	for _, n := range []*Node{a, b} {
		d := n.directory()
		access, ok := d.Access("iqn.2026-01.x:hv1")
		if !ok || access.User != "u" || access.Secret != "twelve-chars" {
			t.Errorf("access %+v, %v", access, ok)
		}
		if _, ok := d.Access("iqn.2026-01.x:other"); ok {
			t.Error("an initiator of no host may log in")
		}
		if p := d.Portals(""); len(p) != 2 || p[0].Group != 1 || p[1].Group != 2 {
			t.Errorf("portals %+v", p)
		}
	}
	for _, n := range []*Node{a, b} {
		if digests, equal, err := l.check(n, "vm"); err != nil || !equal || len(digests) != 2 {
			t.Errorf("check through %s: %+v, %v, %v", n.id.Name, digests, equal, err)
		}
	}

	// The owner goes; the other takes over and says what is wrong.
	v := l.awaitVolume(a, "vm", status.VolumeOnline, "a", "b")
	owner, other := a, b
	if v.Owner == "b" {
		owner, other = b, a
	}
	l.close(owner)
	l.awaitVolume(other, "vm", status.VolumeDegraded, other.id.Name)
	l.await("it says so", func() error {
		s, err := other.Status(ctx)
		if err != nil || s.Health != status.Degraded || !slices.ContainsFunc(s.Problems, func(p status.Problem) bool {
			return p.Code == "node-down"
		}) {
			return fmt.Errorf("status %+v, %v", s, err)
		}
		return nil
	})
	if _, equal, err := l.check(other, "vm"); err != nil || equal {
		t.Errorf("check of a degraded volume: %v, %v", equal, err)
	}
	reopened := l.open(owner.config)
	l.awaitVolume(reopened, "vm", status.VolumeOnline, "a", "b")

	// The events tell the story.
	seen := map[string]bool{}
	if err := reopened.Events(ctx, 0, false, func(e status.Event) error {
		seen[e.Code] = true
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	for _, code := range []string{"cluster-created", "node-joined", "volume-created", "host-added"} {
		if !seen[code] {
			t.Errorf("no event %s in %v", code, seen)
		}
	}
	if _, err := reopened.Hosts.RemoveHost(ctx, "hv1", false, false); err != nil {
		t.Error(err)
	}
	if hosts, err := reopened.Hosts.Hosts(ctx); err != nil || len(hosts) != 0 {
		t.Errorf("hosts %+v, %v", hosts, err)
	}
}

// Devices with data are refused before anything is changed.
func TestInitRefusesDevicesWithData(t *testing.T) {
	l := newLab(t)
	for _, test := range []struct {
		name, text, want string
		at               int64
	}{
		{"ext4", "\x53\xef", "an ext file system", 1080},
		{"MBR", "\x55\xaa", "a partition table", 510},
		{"anything", "x", "holds data", 1<<20 - 1},
		{"XFS", "XFSB", "an XFS file system", 0},
		{"RAID", "Intel Raid ISM Cfg Sig. ", "a member of an Intel RAID at byte 268434432", 256<<20 - 1024},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := l.config("a", false)
			if err := os.MkdirAll(c.DataDir, 0o700); err != nil {
				t.Fatal(err)
			}
			f, err := os.Create(c.Store.Devices[0])
			if err != nil {
				t.Fatal(err)
			}
			if _, err := f.WriteAt([]byte(test.text), test.at); err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(f.Truncate(256<<20), f.Close()); err != nil {
				t.Fatal(err)
			}
			_, err = setup.Init(t.Context(), c, setup.InitOptions{Cluster: "lab"})
			if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), test.want) ||
				!strings.Contains(err.Error(), "--wipe") {
				t.Errorf("got %v", err)
			}
			if _, err := cluster.ReadIdentity(c.DataDir); err == nil {
				t.Error("a cluster was made all the same")
			}
			if _, err := setup.Init(t.Context(), c, setup.InitOptions{Cluster: "lab", Wipe: true}); err != nil {
				t.Errorf("with wipe: %v", err)
			}
		})
	}
}

// A setup that was interrupted between identity and format is finished by the same command.
func TestInitIsFinishedByRepeating(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	c := l.config("a", false)
	devices := c.Store.Devices
	if _, err := setup.Init(t.Context(), c, setup.InitOptions{Cluster: "lab"}); err != nil {
		t.Fatal(err)
	}
	// As after a crash before the format.
	if err := errors.Join(os.Remove(filepath.Join(c.DataDir, pool.File)), os.Remove(devices[0])); err != nil {
		t.Fatal(err)
	}
	if _, err := setup.Init(t.Context(), c, setup.InitOptions{Cluster: "other"}); !errors.Is(err, ErrRefused) {
		t.Errorf("as another cluster: %v", err)
	}
	if _, err := setup.Init(t.Context(), c, setup.InitOptions{Cluster: "lab"}); err != nil {
		t.Fatal(err)
	}
	l.open(c)
}

func TestOpenSaysWhatIsMissing(t *testing.T) {
	l := newLab(t)
	c := l.config("a", false)
	if _, err := Open(t.Context(), c, Options{}); err == nil || !strings.Contains(err.Error(), "twinsan init") {
		t.Errorf("no identity: %v", err)
	}
	if _, err := setup.Init(t.Context(), c, setup.InitOptions{Cluster: "lab"}); err != nil {
		t.Fatal(err)
	}
	greedy := *c
	greedy.Store.Index = 128 << 40 // more than a process can map
	greedy.Store.MetadataRAM = 0
	if _, err := Open(t.Context(), &greedy, Options{}); err == nil || !strings.Contains(err.Error(), "lower cache") {
		t.Errorf("too little memory: %v", err)
	}
	if err := os.Remove(c.Store.Devices[0]); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(t.Context(), c, Options{}); err == nil || !strings.Contains(err.Error(), c.Store.Devices[0]) {
		t.Errorf("no device: %v", err)
	}
}

// pair is a cluster of two data nodes, a and b, without a witness.
func (l *lab) pair() (a, b *Node) {
	l.t.Helper()
	return l.join(l.config("a", false), l.config("b", false))
}

// join starts a cluster of two nodes.
func (l *lab) join(ca, cb *config.Config) (a, b *Node) {
	l.t.Helper()
	a, add := l.first(ca)
	add(cb)
	return a, l.open(cb)
}

// first starts the first node of a cluster. add joins a data node to it, but does not start that node.
func (l *lab) first(c *config.Config) (n *Node, add func(*config.Config)) {
	l.t.Helper()
	tokens, err := setup.Init(l.t.Context(), c, setup.InitOptions{Cluster: "lab"})
	if err != nil {
		l.t.Fatal(err)
	}
	return l.open(c), func(other *config.Config) {
		l.t.Helper()
		err := setup.Join(l.t.Context(), other, setup.JoinOptions{Address: c.Sync.Address, Token: tokens.Data})
		if err != nil {
			l.t.Fatal(err)
		}
	}
}

// fill makes volume vm on nodes a and b, which begins with data.
func (l *lab) fill(a, b *Node, data []byte) {
	l.t.Helper()
	if _, err := a.Volumes.CreateVolume(l.t.Context(), VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true, Dedup: true,
		Compress: true}); err != nil {
		l.t.Fatal(err)
	}
	v := l.awaitVolume(a, "vm", status.VolumeOnline, "a", "b")
	owner := a
	if v.Owner == "b" {
		owner = b
	}
	volumeIO(l.t, owner, v.ID, replication.OpWrite, 0, data)
	l.awaitVolume(a, "vm", status.VolumeOnline, "a", "b") // both have it
}

// Block profiles, read-only hosts and the policy of discovery reach the parts that act by them.
func TestProfilesAndAccess(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l, _, n := solo(t)
	for _, h := range []HostSpec{{Name: "hv1", Initiators: []string{"iqn.2026-01.x:hv1"}, CHAPUser: "u",
		CHAPSecret: "twelve-chars"}, {Name: "hv2", Initiators: []string{"iqn.2026-01.x:hv2"}}} {
		if _, err := n.Hosts.AddHost(ctx, h); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: "bad", Size: 64 << 20, LogicalBlock: 4096,
		PhysicalBlock: 512}); !errors.Is(err, ErrInvalid) {
		t.Errorf("a physical block below the logical one: %v", err)
	}
	v, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, PhysicalBlock: 512, Thick: true,
		Hosts: []string{"hv1"}})
	if err != nil || v.PhysicalBlock != 512 || v.LogicalBlock != 512 || v.Thin {
		t.Fatalf("volume %+v, %v", v, err)
	}
	if v, err = n.Volumes.MapVolume(ctx, "vm", []string{"hv2"}, true); err != nil ||
		!slices.Equal(v.Hosts, []string{"hv1", "hv2"}) || !slices.Equal(v.ReadOnly, []string{"hv2"}) {
		t.Fatalf("mapped: %+v, %v", v, err)
	}
	l.await("export of the mapping", func() error {
		n.mu.Lock()
		defer n.mu.Unlock()
		x := n.mu.exports[v.LUN]
		if x == nil || !slices.Equal(x.readOnly, []string{"iqn.2026-01.x:hv2"}) || len(x.initiators) != 2 {
			return fmt.Errorf("export %+v", x)
		}
		return nil
	})
	if v, err = n.Volumes.UnmapVolume(ctx, "vm", []string{"hv1", "hv2"}); err != nil || len(v.Hosts)+len(v.ReadOnly) != 0 {
		t.Errorf("unmapped: %+v, %v", v, err)
	}
	if _, err := n.Volumes.MapVolume(ctx, "vm", []string{"hv9"}, false); !errors.Is(err, ErrNotFound) {
		t.Errorf("map to an unknown host: %v", err)
	}

	d := n.directory()
	if a, ok := d.Discovery("iqn.2026-01.x:hv1"); !ok || a.Secret != "twelve-chars" {
		t.Errorf("discovery as for a login: %+v, %v", a, ok)
	}
	for what, spec := range map[string]DiscoverySpec{
		"short":   {Mode: status.DiscoveryCHAP, User: "d", Secret: "short"},
		"no user": {Mode: status.DiscoveryCHAP, Secret: "discovery-secret"},
		"one secret for both": {Mode: status.DiscoveryCHAP, User: "d", Secret: "discovery-secret", MutualUser: "t",
			MutualSecret: "discovery-secret"},
		"the target's is a host's": {Mode: status.DiscoveryCHAP, User: "d", Secret: "discovery-secret", MutualUser: "t",
			MutualSecret: "twelve-chars"},
		"no such mode":        {Mode: "sometimes"},
		"secret without chap": {Mode: status.DiscoveryNone, User: "d", Secret: "discovery-secret"},
	} {
		if err := n.Hosts.SetDiscovery(ctx, spec); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: %v", what, err)
		}
	}
	if err := n.Hosts.SetDiscovery(ctx, DiscoverySpec{Mode: status.DiscoveryCHAP, User: "d", Secret: "discovery-secret",
		MutualUser: "t", MutualSecret: "targets-secret"}); err != nil {
		t.Fatal(err)
	}
	if a, ok := d.Discovery("iqn.2026-01.x:hv1"); !ok || a.User != "d" || a.Secret != "discovery-secret" ||
		a.MutualUser != "t" || a.MutualSecret != "targets-secret" {
		t.Errorf("discovery by CHAP: %+v, %v", a, ok)
	}
	if _, ok := d.Discovery("iqn.2026-01.x:stranger"); ok {
		t.Error("a stranger may ask for the portals")
	}
	// A host may not have the secret with which the target proves itself for discovery.
	if _, err := n.Hosts.AddHost(ctx, HostSpec{Name: "hv3", Initiators: []string{"iqn.2026-01.x:hv3"}, CHAPUser: "u",
		CHAPSecret: "targets-secret"}); !errors.Is(err, ErrInvalid) {
		t.Errorf("a host with the target's secret: %v", err)
	}
	if i, err := n.Info(ctx); err != nil || i.Discovery != status.DiscoveryCHAP || i.DiscoveryUser != "d" ||
		i.DiscoveryMutual != "t" {
		t.Errorf("info %+v, %v", i, err)
	}
	if err := n.Hosts.SetDiscovery(ctx, DiscoverySpec{Mode: status.DiscoveryNone}); err != nil {
		t.Fatal(err)
	}
	// Nothing is reserved, and clearing that is recorded all the same.
	if _, was, err := n.Volumes.ClearReservations(ctx, "vm", false, false); err != nil || was != nil {
		t.Errorf("clear: %+v, %v", was, err)
	}
	cleared := false
	if err := n.Events(ctx, 0, false, func(e status.Event) error {
		cleared = cleared || e.Code == "reservations-cleared"
		return nil
	}); err != nil || !cleared {
		t.Errorf("no event of the clearing, %v", err)
	}
	if a, ok := d.Discovery("iqn.2026-01.x:hv1"); !ok || a.User != "" {
		t.Errorf("open discovery: %+v, %v", a, ok)
	}
	l.await("room", func() error {
		s, err := n.Status(ctx)
		if err != nil {
			return err
		}
		if v := s.Volumes[0]; v.Room == 0 || v.Room > 256<<20 || len(v.Paths) != 1 ||
			v.Paths[0].State != status.PathOptimized {
			return fmt.Errorf("volume %+v", v)
		}
		return nil
	})
	if s := n.space(v.ID); s.Total == 0 || s.Free > s.Total || s.Used != 0 {
		t.Errorf("space %+v", s)
	}
}

// A node is drained when the other one can take over, redirects logins, and serves again after resume.
func TestDrain(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	ctx := t.Context()
	a, b := l.pair()
	if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true}); err != nil {
		t.Fatal(err)
	}
	v := l.awaitVolume(a, "vm", status.VolumeOnline, "a", "b")
	owner, other := a, b
	if v.Owner == "b" {
		owner, other = b, a
	}
	if _, ok := owner.directory().Redirect("iqn.x"); ok {
		t.Error("a node that is not drained redirects")
	}
	if _, err := a.Maintenance.DrainNode(ctx, "z", true); !errors.Is(err, ErrNotFound) {
		t.Errorf("drain of an unknown node: %v", err)
	}
	if _, err := a.Volumes.MoveVolume(ctx, "vm", "z", false); !errors.Is(err, ErrNotFound) {
		t.Errorf("move to an unknown node: %v", err)
	}
	if m, err := a.Volumes.MoveVolume(ctx, "vm", owner.id.Name, false); err != nil || m.Owner != owner.id.Name {
		t.Errorf("move to the owner: %+v, %v", m, err)
	}
	// The request reaches the owner, wherever it is made.
	l.await("move", func() error {
		m, err := other.Volumes.MoveVolume(ctx, "vm", other.id.Name, false)
		if err == nil && m.Owner != other.id.Name {
			err = fmt.Errorf("%+v", m)
		}
		return err
	})
	l.awaitVolume(a, "vm", status.VolumeOnline, "a", "b")
	l.await("drain", func() error {
		m, err := other.Maintenance.DrainNode(ctx, owner.id.Name, true)
		if err == nil && !m.Draining {
			err = fmt.Errorf("%+v", m)
		}
		return err
	})
	if _, err := owner.Maintenance.DrainNode(ctx, other.id.Name, true); !errors.Is(err, ErrRefused) {
		t.Errorf("drain of the other node as well: %v", err)
	}
	l.await("redirect", func() error {
		if to, ok := owner.directory().Redirect("iqn.x"); !ok || to != other.config.ISCSI.Portals[0] {
			return fmt.Errorf("redirected to %q, %v", to, ok)
		}
		return nil
	})
	if _, ok := other.directory().Redirect("iqn.x"); ok {
		t.Error("redirects go on")
	}
	if _, err := other.Volumes.MoveVolume(ctx, "vm", owner.id.Name, false); !errors.Is(err, ErrRefused) {
		t.Errorf("move to a drained node: %v", err)
	}
	l.await("volumes to leave", func() error {
		if o := l.awaitVolume(other, "vm", status.VolumeOnline, "a", "b").Owner; o != other.id.Name {
			return fmt.Errorf("owner %s", o)
		}
		return nil
	})
	l.await("the event of it", func() error {
		found := false
		err := other.Events(ctx, 0, false, func(e status.Event) error {
			found = found || e.Code == "node-drained"
			return nil
		})
		if err == nil && !found {
			err = errors.New("none")
		}
		return err
	})
	if m, err := owner.Maintenance.DrainNode(ctx, owner.id.Name, false); err != nil || m.Draining {
		t.Errorf("resume: %+v, %v", m, err)
	}
	l.await("no redirect", func() error {
		if _, ok := owner.directory().Redirect("iqn.x"); ok {
			return errors.New("redirects")
		}
		return nil
	})

	// With the other node gone there is nowhere to go. The quorum of two nodes is
	// gone along unless the preferred one stays, so only the refusal is looked at.
	if owner == a {
		l.close(b)
		l.await("refusal", func() error {
			if _, err := a.Maintenance.DrainNode(ctx, "a", true); !errors.Is(err, ErrRefused) {
				return fmt.Errorf("drain with the other node down: %v", err)
			}
			return nil
		})
	}
	seen := map[string]bool{}
	if err := a.Events(ctx, 0, false, func(e status.Event) error {
		seen[e.Code] = true
		return nil
	}); err != nil || !seen["node-draining"] || !seen["node-resumed"] {
		t.Errorf("events %v, %v", seen, err)
	}
}
