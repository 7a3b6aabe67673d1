//go:build e2e

package e2e

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twinsan/twinsan/tests/initiator"
	"github.com/twinsan/twinsan/tests/lab"
)

// firewalls refuse packets of the other members to the owner, which lives and serves hosts: to them
// its ports look like those of a dead process.
var firewalls = []struct {
	name string
	what string // of the packets, besides their source
	how  string
	both bool // the other data node refuses the owner as well
}{
	{name: "the nodes' port, with a reset", what: "tcp dport 7400", how: "tcp reset"},
	{name: "all ports, with a reset", what: "meta l4proto tcp", how: "tcp reset"},
	{name: "all ports of both, with a reset", what: "meta l4proto tcp", how: "tcp reset", both: true},
	{name: "all ports, by ICMP", what: "meta l4proto tcp", how: "icmp port-unreachable"},
}

// newConnections chooses the packets that open a connection between nodes.
const newConnections = "tcp dport 7400 tcp flags & (syn | ack) == syn"

// upFirewalled is upNetwork for tests of firewalls.
func upFirewalled(t *testing.T) *netRig {
	t.Helper()
	if _, err := lab.Run(t.Context(), "nft", "--version"); err != nil {
		t.Skipf("firewalls need nftables (apt-get install nftables): %v", err)
	}
	return upNetwork(t, lab.NetworkOptions{DeviceSize: "4G", Nodes: []string{"a", "b"}, Volumes: []string{"demo:64M"}})
}

// nft changes the firewall of a member's machine.
func (r *netRig) nft(node string, rules ...string) {
	r.Helper()
	r.must(r.tryNft(node, rules...), "nft on node %s", node)
}

func (r *netRig) tryNft(node string, rules ...string) (err error) {
	r.Helper()
	r.must(r.n.DoOn(node, func() {
		_, err = lab.Run(r.ctx, "nft", strings.Join(rules, "; "))
	}), "network of node %s", node)
	return err
}

func (r *netRig) refuse(node, what, how string, from ...string) {
	r.Helper()
	r.wall(node, what, "reject with "+how, from...)
}

// wall gives a member's machine a rule for packets of other members.
func (r *netRig) wall(node, what, verdict string, from ...string) {
	r.Helper()
	for i, name := range from {
		from[i] = r.n.Address(name, lab.Data)
	}
	r.nft(node, "add table inet wall", "add chain inet wall in { type filter hook input priority 0; }",
		fmt.Sprintf("add rule inet wall in ip saddr { %s } %s %s", strings.Join(from, ", "), what, verdict))
}

// TestFirewall puts firewalls up between the members. A host writes rising numbers to one sector by
// any path, and another one reads it through the owner alone: it never gets a number older than the
// newest one acknowledged when it asked.
func TestFirewall(t *testing.T) {
	scenario(t)
	r := upFirewalled(t)
	for _, f := range firewalls {
		v := r.volume("demo")
		owner, other := v.Owner, v.Other()
		load := r.risingNumbers(v.LUN, owner, other)
		more := func(what string, n int64) {
			first := load.acked.Load()
			r.must(lab.Until(r.ctx, 40*time.Second, func() error {
				if err := load.failed.Load(); err != nil {
					r.Fatalf("%s: %v", f.name, *err)
				}
				if now := load.acked.Load(); now < first+n {
					return fmt.Errorf("%d of %d writes were acknowledged", now-first, n)
				}
				return nil
			}), "%s: writes %s", f.name, what)
		}
		more("before", 100)
		start := time.Now()
		r.refuse(owner, f.what, f.how, other, "w")
		if f.both {
			r.refuse(other, f.what, f.how, owner)
		}
		more("behind the firewall", 300)
		went := time.Since(start)
		r.nft(owner, "delete table inet wall")
		if f.both {
			r.nft(other, "delete table inet wall")
		}
		r.must(r.c.WaitHealthy(r.ctx, 2*time.Minute), "%s: recovery", f.name)
		more("afterwards", 100)
		load.stop()
		if err := load.failed.Load(); err != nil {
			r.Fatalf("%s: %v", f.name, *err)
		}
		r.must(r.c.CheckEqual(r.ctx, "demo"), "%s: volume check", f.name)
		r.Logf("%-35s owner %s -> %s, 300 writes took %.1f s, %d writes, %d reads, none stale", f.name, owner,
			r.volume("demo").Owner, went.Seconds(), load.acked.Load(), load.reads.Load())
	}
}

// TestHiddenFirewall spoils new connections between the two members that do not lead. Nothing needs them until the
// leader fails, so the status has to tell.
func TestHiddenFirewall(t *testing.T) {
	scenario(t)
	r := upFirewalled(t)
	told := func(reason string) {
		r.must(lab.Until(r.ctx, time.Minute, func() error {
			out, _ := r.n.On(r.ctx, "a", "status")
			for _, words := range []string{"node w runs, and node b cannot connect", reason, "failure of node a stops I/O"} {
				if !strings.Contains(string(out), words) {
					return fmt.Errorf("no %q in:\n%s", words, out)
				}
			}
			return nil
		}), "status")
		r.refused("node", "maintenance", "a", "enter")
		r.nft("w", "delete table inet wall")
		r.must(r.c.WaitHealthy(r.ctx, time.Minute), "without the firewall")
	}
	r.refuse("w", newConnections, "tcp reset", "b")
	told("connection refused")

	r.must(r.n.SetMTU(r.ctx, 9000), "jumbo frames")
	r.wall("w", "meta length > 8000", "drop", "b")
	told("long messages get no answer")
}

// TestFirewallForgets has the firewalls of all members lose their state: they drop the packets of open connections
// silently, and let new ones pass. Hosts wait as for a cut link, and no node is called gone.
func TestFirewallForgets(t *testing.T) {
	scenario(t)
	r := upFirewalled(t)
	const note = "tcp flags & (syn | ack) == syn ct mark set 1"
	if err := r.tryNft("w", "add table inet try", "add chain inet try c", "add rule inet try c "+note); err != nil {
		t.Skipf("the kernel does not track connections: %v", err)
	}
	load := r.verify(r.both(r.volume("demo").LUN), 0, 16*mib, "--failover", "--io-timeout", "20", "--iodepth", "1")
	load.progress(100, 30*time.Second)
	for _, node := range []string{"a", "b", "w"} {
		r.nft(node, "add table inet wall",
			"add chain inet wall out { type filter hook output priority 0; }", "add rule inet wall out "+note,
			"add chain inet wall in { type filter hook input priority 0; }", "add rule inet wall in "+note,
			"add rule inet wall in tcp dport != 3260 ct mark != 1 drop")
	}
	load.progress(100, 30*time.Second)
	if pause := load.stop().Failover.MaxGapMS; pause > 8000 {
		t.Errorf("the host waited %.0f ms", pause)
	}
	if *rounds > 3 {
		r.wait(16 * time.Second) // raft gives a heartbeat up after 3 s, and a node is gone 10 s later
	}
	r.must(r.c.WaitHealthy(r.ctx, time.Minute), "new connections")
	if events := r.cli("events"); strings.Contains(events, "node-gone") {
		t.Errorf("a node that answers is called gone:\n%s", events)
	}
}

// rising is a load of rising numbers in one sector.
type rising struct {
	acked  atomic.Int64 // the newest number that was acknowledged
	reads  atomic.Int64
	failed atomic.Pointer[error] // the first fault
	stop   func()
}

// risingNumbers writes 1, 2, 3... to the first sector, through other as long as that works, and reads through owner.
func (r *netRig) risingNumbers(lun int, owner, other string) *rising {
	ctx, cancel := context.WithCancel(r.ctx)
	load := new(rising)
	writer, reader := r.host("writer", lun, other, owner), r.host("reader", lun, owner)
	writer.good("WRITE", initiator.Write16(0, 1), make([]byte, 512), 0)
	var all sync.WaitGroup
	fail := func(err error) { load.failed.CompareAndSwap(nil, &err); cancel() }
	all.Go(func() {
		for n := int64(1); ctx.Err() == nil; {
			sector := make([]byte, 512)
			binary.BigEndian.PutUint64(sector, uint64(n))
			res, _, err := writer.do(ctx, initiator.Write16(0, 1), sector, 0)
			switch {
			case err == nil && res.OK():
				load.acked.Store(n)
				n++
			case err == nil:
				fail(fmt.Errorf("write %d: %s", n, res))
			case !errors.Is(err, errOutcome) && ctx.Err() == nil:
				fail(err)
			}
		}
	})
	all.Go(func() {
		for ctx.Err() == nil {
			least := load.acked.Load()
			res, data, err := reader.do(ctx, initiator.Read16(0, 1), nil, 512)
			if err != nil || !res.OK() {
				continue // a node that does not own the volume may fail its path
			}
			if got := int64(binary.BigEndian.Uint64(data)); got < least {
				fail(fmt.Errorf("node %s returned write %d when %d was acknowledged", owner, got, least))
			}
			load.reads.Add(1)
		}
	})
	load.stop = func() {
		cancel()
		all.Wait()
		writer.close()
		reader.close()
	}
	r.Cleanup(load.stop)
	return load
}
