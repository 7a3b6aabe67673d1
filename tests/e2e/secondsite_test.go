//go:build e2e

package e2e

import (
	"cmp"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
)

// other starts a second cluster, which ends with the first. It has one node unless o asks for more.
func (r *rig) other(o lab.Options) *rig {
	r.Helper()
	o.Binary, o.Dir, o.DataNodes = cmp.Or(o.Binary, *program), filepath.Join(r.dir, "other"), max(o.DataNodes, 1)
	c, err := lab.Up(r.ctx, o)
	r.must(err, "the second cluster")
	far := *r
	far.c = c
	r.Cleanup(func() {
		if r.Failed() {
			r.Log(c.Logs(30))
		}
		if err := c.Clean(); err != nil {
			r.Errorf("clean: %v", err)
		}
	})
	return &far
}

// knows makes another cluster known.
func (r *rig) knows(far *rig, name string) {
	r.Helper()
	var made struct {
		Token       string `json:"token"`
		Fingerprint string `json:"ca_fingerprint"`
	}
	r.must(far.c.JSON(r.ctx, &made, "token", "create", "for-"+name, "--role", "operator"), "token")
	args := []string{"remote", "add", name, "--token", made.Token, "--fingerprint", made.Fingerprint}
	for i, n := range far.c.Nodes {
		if n.Portal != "" {
			args = append(args, fmt.Sprintf("127.0.0.1:%d", far.c.BasePort+300+i))
		}
	}
	r.cli(args...)
}

// TestSecondSite replicates a volume under load to another cluster whose node dies in the middle, loses the first
// cluster, goes on in the second one, and comes home without loss.
func TestSecondSite(t *testing.T) {
	t.Parallel()
	scenario(t)
	r := up(t, lab.Options{DeviceSize: "4G", Volumes: []string{"demo:256M"}, DataNodes: 1})
	far := r.other(lab.Options{DeviceSize: "4G", Volumes: []string{"own:64M"}})
	r.knows(far, "site2")
	far.knows(r, "site1")

	lun := r.volume("demo").LUN
	load := r.verify([]string{r.c.URL("a", lun)}, 0, 32*mib, "--iodepth", "8")
	r.cli("replicate", "add", "demo", "--to", "site2", "--every", "10s")
	for range *rounds {
		load.progress(500, 30*time.Second)
		time.Sleep(time.Duration(r.rand.IntN(500)) * time.Millisecond) // into the middle of something
		far.demo("kill", "a")
		far.demo("start", "a")
	}
	r.must(lab.Until(r.ctx, time.Minute, func() error {
		_, err := r.c.CLI(r.ctx, "replicate", "run", "demo")
		return err
	}), "replication goes on")
	copied := load.at(func() { r.cli("replicate", "run", "demo") })
	if why := far.refused("volume", "hosts", "demo", "--any-host"); why == "" {
		r.Error("a host could use the copy")
	}

	// The first site is lost under load.
	load.progress(200, 30*time.Second)
	r.must(load.Stop(), "stop the load")
	if _, err := load.Wait(); err != nil {
		r.Fatal(err)
	}
	r.demo("kill", "a")
	var was struct {
		Replication struct {
			Newest time.Time `json:"newest"`
			Lag    float64   `json:"lag_seconds"`
		} `json:"replication"`
	}
	r.must(far.c.JSON(r.ctx, &was, "replicate", "failover", "demo", "--yes"), "failover")
	if was.Replication.Newest.IsZero() {
		r.Errorf("the failover does not say what it has: %+v", was)
	}
	far.cli("volume", "hosts", "demo", "--any-host", "--yes")
	there := far.volume("demo").LUN
	if was.Replication.Lag < 8 { // no later content can have arrived by itself
		copied.again(far.c.URL("a", there))
	}

	// Work goes on there, and comes home.
	moved := far.verify([]string{far.c.URL("a", there)}, 64*mib, 32*mib, "--iodepth", "8")
	r.demo("start", "a")
	r.must(lab.Until(r.ctx, time.Minute, func() error {
		_, err := r.c.CLI(r.ctx, "volume", "hosts", "demo", "--none", "--yes")
		return err
	}), "the first cluster is back")
	far.cli("replicate", "reverse", "demo", "--yes")
	moved.progress(500, 30*time.Second)
	moved.stop()
	far.cli("volume", "hosts", "demo", "--none", "--yes")
	far.cli("replicate", "switch", "demo", "--yes")
	r.cli("volume", "hosts", "demo", "--any-host", "--yes")
	moved.check(r.c.URL("a", r.volume("demo").LUN))
}
