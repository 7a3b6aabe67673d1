//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"
	"uuid"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"github.com/twinsan/twinsan/server/load"
	"github.com/twinsan/twinsan/server/scsi"
	"github.com/twinsan/twinsan/tests/lab"
)

// pages are the screens of the console, by the names of their pictures.
var pages = []struct{ name, path string }{
	{"overview", "/"}, {"volumes", "/volumes"}, {"volume", "/volumes/data"}, {"hosts", "/hosts"}, {"nodes", "/nodes"},
	{"replication", "/replication"}, {"snapshots", "/snapshots"}, {"backups", "/backups"},
	{"second-site", "/second-site"}, {"trash", "/trash"}, {"events", "/events"}, {"settings", "/settings"},
}

// TestScreens looks at all screens of a cluster with some content, on a desk and on a phone: none is wider than its
// window. With -shots it keeps pictures of them; "make screenshots" takes those of the documentation from there.
func TestScreens(t *testing.T) {
	scenario(t)
	r := up(t, lab.Options{DeviceSize: "8G", Volumes: []string{"demo:4G"}})
	const initiator = "iqn.1993-08.org.debian:01:0123456789ab"
	r.cli("host", "add", "hv1", initiator)
	r.cli("host", "add", "hv2", "iqn.1998-01.com.vmware:a-rather-long-name-of-a-host-in-the-cellar-6f3a1c20")
	r.cli("volume", "create", "data", "2T", "--host", "hv1")
	r.cli("volume", "create", "mail", "500G", "--host", "hv2")
	lun := r.volume("data").LUN
	size, schemes := "64m", []string{"light"}
	if *shots != "" {
		size, schemes = "1g", append(schemes, "dark")
	}
	r.load("--initiator", initiator, "--rw", "write", "--once", "--bs", "1m", "--iodepth", "4", "--size", size,
		"--compress", "40", "--dedupe", "30", r.c.URL("a", lun))
	r.yesterday("data")
	busy, err := lab.Start(r.ctx, r.iscsiload, "--initiator", initiator, "--rw", "randrw", "--rwmix", "70", "--size", size,
		"--compress", "40", "--dedupe", "30", "--ramp", "0", "--runtime", "3600", "--rate", fmt.Sprint(*rate),
		r.c.URL("a", lun), r.c.URL("b", lun))
	r.must(err, "load")
	r.Cleanup(busy.Kill)
	r.cli("snapshot", "create", "monday", "--volume", "data")
	r.cli("snapshot", "schedule", "set", "data", "--every", "24h", "--keep", "7")

	s := r.browse(r.c.Console)
	for _, window := range []struct {
		name          string
		width, height int64
	}{{"desk", 1400, 900}, {"phone", 390, 844}} {
		for _, scheme := range schemes {
			s.do(scheme, chromedp.EmulateViewport(window.width, window.height), prefers(scheme))
			for _, page := range pages {
				s.open(page.path)
				if page.name == "overview" || page.name == "volume" {
					s.do("the charts of "+page.path, draws())
				}
				wide, err := chromedp.Run(s.ctx, chromedp.Evaluate[int64]("document.documentElement.scrollWidth"))
				s.must(err, "width of %s", page.path)
				if wide > window.width {
					t.Errorf("%s is %d pixels wide, in a window of %d", page.path, wide, window.width)
				}
				s.shoot(page.name + "-" + window.name + "-" + scheme)
			}
		}
	}
	if *shots == "" {
		return
	}
	s.do("the pictures of the documentation", chromedp.EmulateViewport(1200, 800), prefers("light"))
	for _, page := range []string{"/", "/volumes/data"} {
		s.open(page)
		s.do("the charts of "+page, draws())
		png, err := chromedp.Run(s.ctx, chromedp.CaptureScreenshot())
		s.must(err, "screenshot")
		name := map[string]string{"/": "console-overview.png", "/volumes/data": "console-volume.png"}[page]
		s.must(os.WriteFile(filepath.Join(*shots, name), png, 0o644), "write the screenshot")
	}
}

// prefers lets the browser ask pages for light or dark colours.
func prefers(scheme string) step {
	return chromedp.Func(func(ctx context.Context, t *chromedp.Target) error {
		_, err := cdp.Call(ctx, t, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}})
		return err
	})
}

// yesterday gives the nodes a history of their load, which takes a day otherwise: quiet at night, busy by day.
func (r *rig) yesterday(volume string) {
	r.Helper()
	id, err := uuid.Parse(r.volume(volume).UUID)
	r.must(err, "volume %s", volume)
	pools, start := r.pools(), time.Now().Add(-24*time.Hour)
	for i, node := range []string{"a", "b"} {
		r.demo("stop", node)
		var day load.Recorder
		unit := scsi.LUStats{VolumeUUID: id}
		read, write := &unit.Classes[scsi.ClassRead], &unit.Classes[scsi.ClassWrite]
		for at := start; at.Before(time.Now()); at = at.Add(load.Step) {
			hour := float64(at.Hour()) + float64(at.Minute())/60
			busy := 1.2 - math.Cos((hour-2)/12*math.Pi) + 0.3*r.rand.Float64()
			reads, writes := uint64(150_000*busy), uint64(60_000*busy*float64(2-i))
			read.Good, read.Bytes, read.Nanoseconds = read.Good+reads, read.Bytes+reads<<14, read.Nanoseconds+reads*400_000
			write.Good, write.Bytes = write.Good+writes, write.Bytes+writes<<13
			write.Nanoseconds += writes * uint64(900_000+200_000*busy)
			live := float64(pools[node].Live) * (0.7 + 0.3*at.Sub(start).Hours()/24)
			day.Look([]scsi.LUStats{unit}, load.Fill{Live: uint64(live), Usable: uint64(pools[node].Usable)}, at)
		}
		r.must(day.Write(filepath.Join(r.c.Dir, node)), "history of node %s", node)
		r.demo("start", node)
		r.must(r.c.WaitHealthy(r.ctx, 2*time.Minute), "start of node %s", node)
	}
}
