//go:build e2e

package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/twinsan/twinsan/tests/initiator"
	"github.com/twinsan/twinsan/tests/lab"
)

// admin is one of several administrators who work on volume demo at the same time.
type admin struct {
	r         *rig
	rand      *rand.Rand
	here, far []string // APIs of the two clusters
	past      *moments
	name      string
	names     int
}

// admin returns an administrator who asks nodes a and b.
func (r *rig) admin(name string, past *moments) *admin {
	own, c := *r, *r.c // the test changes its cluster meanwhile
	own.c = &c
	return &admin{r: &own, rand: rand.New(rand.NewPCG(r.rand.Uint64(), 0)), past: past, name: name,
		here: []string{c.Nodes[0].API, c.Nodes[1].API}}
}

// fresh returns a name that was not used before.
func (a *admin) fresh() string {
	a.names++
	return fmt.Sprintf("%s-%d", a.name, a.names)
}

// at runs a command at one of some APIs.
func (a *admin) at(apis []string, args ...string) ([]byte, error) {
	out, err := lab.Run(a.r.ctx, *program, append([]string{"--api", apis[a.rand.IntN(len(apis))]}, args...)...)
	if exit := new(lab.ExitError); errors.As(err, &exit) {
		if exit.Code == lab.ExitDegraded {
			return out, nil
		}
		err = fmt.Errorf("%s: %s", strings.Join(args, " "), strings.TrimSpace(exit.Stderr))
	}
	return out, err
}

func (a *admin) do(args ...string) error {
	_, err := a.at(a.here, args...)
	return err
}

// persist repeats try until it succeeds.
func (a *admin) persist(try func() error) {
	if a.r.Failed() {
		return
	}
	if err := lab.Until(a.r.ctx, 2*time.Minute, try); err != nil {
		a.r.Error(err)
	}
}

// insist repeats a command until it is done.
func (a *admin) insist(args ...string) {
	a.persist(func() error {
		err := a.do(args...)
		if err != nil {
			a.r.say("%v", err)
		}
		return err
	})
}

// dropVolume and dropSnapshot tidy up. What is left after a failure does no harm.
func (a *admin) dropVolume(name string) {
	_ = a.do("volume", "delete", name, "--now", "--with-snapshots", "--yes")
}

func (a *admin) dropSnapshot(name string) { _ = a.do("snapshot", "delete", "demo@"+name, "--yes") }

// imageFile has the content that look has exported last.
func (a *admin) imageFile() string { return filepath.Join(a.r.dir, a.name+".img") }

// look exports a volume or snapshot. The test fails unless demo had that content after step since, or later.
func (a *admin) look(apis []string, what string, since int) error {
	if _, err := a.at(apis, "volume", "export", what, a.imageFile(), "--force"); err != nil {
		return err
	}
	image, err := os.ReadFile(a.imageFile())
	if err != nil {
		return err
	}
	if err := a.past.check(image, since); err != nil {
		a.r.say("%s: %s: %v", a.name, what, err)
		a.r.Fail()
	}
	return nil
}

// chores are what administrators do. Each takes the content of demo on another way, and looks at it.
var chores = map[string]func(a *admin, since int) error{
	"export": func(a *admin, since int) error { return a.look(a.here, "demo", since) },
	"clone": func(a *admin, since int) error {
		name := a.fresh()
		defer a.dropSnapshot(name)
		if err := a.do("snapshot", "create", name, "--volume", "demo"); err != nil {
			return err
		}
		defer a.dropVolume(name)
		if err := a.do("volume", "clone", "demo@"+name, name); err != nil {
			return err
		}
		return a.look(a.here, name, since)
	},
	"differences": func(a *admin, since int) error {
		var files, after []string
		for range 3 {
			name := a.fresh()
			since = a.past.now()
			defer a.dropSnapshot(name)
			if err := a.do("snapshot", "create", name, "--volume", "demo"); err != nil {
				return err
			}
			file := filepath.Join(a.r.dir, name+".tws")
			defer os.Remove(file)
			if err := a.do(append([]string{"volume", "export", "demo@" + name, file}, after...)...); err != nil {
				return err
			}
			files, after = append(files, file), []string{"--since", name}
		}
		name := a.fresh()
		defer a.dropVolume(name)
		if err := a.do(append([]string{"volume", "import", name}, files...)...); err != nil {
			return err
		}
		return a.look(a.here, name, since)
	},
	"backup": func(a *admin, since int) error {
		if err := a.do("backup", "run", "demo"); err != nil {
			return err
		}
		name := a.fresh()
		defer a.dropVolume(name)
		if err := a.do("backup", "restore", "demo", "--as", name); err != nil {
			return err
		}
		return a.look(a.here, name, since)
	},
	"site": func(a *admin, since int) error {
		if err := a.do("replicate", "run", "demo"); err != nil {
			return err
		}
		out, err := a.at(a.far, "snapshot", "list", "demo", "-o", "json")
		if err != nil {
			return err
		}
		var list struct{ Snapshots []struct{ Name string } }
		if json.Unmarshal(out, &list) != nil || len(list.Snapshots) == 0 {
			return fmt.Errorf("the second site lists %s", out)
		}
		return a.look(a.far, "demo@"+list.Snapshots[len(list.Snapshots)-1].Name, since)
	},
}

// use does one thing as the user of demo: a write, an unmap, more room or a rollback. h is the user's host.
func (a *admin) use(h *host) {
	size := len(a.past.image)
	blocks := make([]byte, (1+a.rand.IntN(8))*blockBytes)
	offset := a.rand.IntN((size-len(blocks))/blockBytes) * blockBytes
	switch k := a.rand.IntN(1000); {
	case k < 2:
		a.rollBack(h)
		return
	case k < 20:
		offset = size
		a.past.image = append(a.past.image, blocks...)
		a.insist("volume", "resize", "demo", fmt.Sprint(len(a.past.image)))
	case k < 300:
		cdb, list := initiator.Unmap([2]uint64{uint64(offset / 512), uint64(len(blocks) / 512)})
		a.past.step(offset, blocks, func() { a.send(h, cdb, list) })
		return
	}
	lab.Fill(a.rand, blocks)
	write := initiator.Write16(uint64(offset/512), uint32(len(blocks)/512))
	a.past.step(offset, blocks, func() { a.send(h, write, blocks) })
}

// send repeats a command until it is done. A node may not know the new size yet.
func (a *admin) send(h *host, cdb, out []byte) {
	a.persist(func() error {
		res, _, err := h.do(a.r.ctx, cdb, out, 0)
		if err == nil && !res.OK() {
			err = fmt.Errorf("command %#x: %s", cdb[0], res)
		}
		return err
	})
}

// rollBack takes a snapshot, goes on for a while, and returns to it.
func (a *admin) rollBack(h *host) {
	name, then := a.fresh(), slices.Clone(a.past.image)
	defer a.dropSnapshot(name)
	if a.do("snapshot", "create", name, "--volume", "demo") != nil {
		return
	}
	for range 50 {
		a.use(h)
	}
	then = append(then, make([]byte, len(a.past.image)-len(then))...)
	a.past.step(0, then, func() { a.insist("volume", "rollback", "demo", "--snapshot", name, "--in-use", "--yes") })
}
