package state

import (
	"time"

	"github.com/twinsan/twinsan/vol"
)

// A volume whose content comes from elsewhere is being filled until all of it is there. No host may see it before.
//
//	CreateVolume with Filling --+
//	                            +--> being filled --FillVolume with Whole--> whole
//	whole --FillVolume----------+

// maxFilling is how many bytes the name of a content may have.
const maxFilling = 200

// FillVolume records that a volume is about to be filled, or that it is whole.
type FillVolume struct {
	Volume vol.ID
	// Content is what the volume is filled with, as in Volume.Filling.
	Content string
	// Whole: all of the content is there.
	Whole bool
}

func (*FillVolume) Kind() kind { return kindFillVolume }
func (x *FillVolume) walk(c *codec) {
	c.u64(&x.Volume)
	c.text(&x.Content)
	c.flag(&x.Whole)
}

func (x *FillVolume) apply(e *edit) Result {
	v, r := e.volume(x.Volume)
	if v == nil {
		return r
	}
	w := *v
	switch {
	case x.Content == "" || len(x.Content) > maxFilling:
		return refuse(CodeInvalid, "the name of a content has 1 to %d bytes", maxFilling)
	case stageOf(x.Content) != "":
		return refuse(CodeInvalid, "%q is the name of a backup", x.Content)
	case v.Incomplete() && v.stage() != "":
		return v.whole()
	case v.stage() == stageArrived:
		return refuse(CodeRefused, "volume %s was restored, and a copy of it is not in sync since then\n  wait for "+
			"that copy, or remove it: twinsan volume show %[1]s", v.Name)
	case v.Filling != "" && v.Filling != x.Content:
		return refuse(CodeRefused, "volume %s is being filled with another content (%s)", v.Name, v.Filling)
	case x.Whole && e.s.restoring(v.ID) != nil:
		return refuse(CodeRefused, "volume %s is being restored from a backup, and is not complete", v.Name)
	case x.Whole == (v.Filling == ""):
		return Result{ID: uint64(v.ID)}
	case x.Whole:
		w.Filling = ""
		e.event(Info, "volume-filled", "the content of volume %s is complete", v.Name)
	case v.AnyHost || len(v.Hosts) > 0:
		return refuse(CodeRefused, "volume %s is seen by %s, and would be half filled for a while\n  take it away "+
			"from them first: twinsan volume unmap %[1]s", v.Name, v.audience())
	case v.Restoring != 0:
		return refuse(CodeRefused, "volume %s is being rolled back; try again in a moment", v.Name)
	default:
		w.Filling = x.Content
		e.event(Info, "volume-filling", "volume %s is being filled; no host can see it until it is complete", v.Name)
	}
	e.setVolume(&w)
	return Result{ID: uint64(v.ID)}
}

// whole refuses if a volume is being filled.
func (v *Volume) whole() Result {
	if !v.Incomplete() {
		return Result{}
	}
	if target, _, restored := v.RestoredFrom(); restored {
		return refuse(CodeRefused, "volume %s is not complete: it is being restored from %s\n  how far it is: twinsan "+
			"op list", v.Name, target)
	}
	return refuse(CodeRefused, "volume %s is not complete: it is being filled\n  wait until that has ended; an import "+
		"that was interrupted goes on with: twinsan volume import %[1]s --continue FILE", v.Name)
}

// usable refuses if no host may see a volume yet.
func (v *Volume) usable() Result {
	switch {
	case v.Arriving():
		return Result{}
	case v.Marking():
		return refuse(CodeRefused, "volume %s is being prepared, which takes some seconds; try again then", v.Name)
	}
	return v.whole()
}

// KeepSnapshots changes until when temporary snapshots stay. It ignores the others, and ids that do not exist.
type KeepSnapshots struct {
	IDs   []vol.ID
	Until time.Time
}

func (*KeepSnapshots) Kind() kind { return kindKeepSnapshots }
func (x *KeepSnapshots) walk(c *codec) {
	c.list(&x.IDs, (*codec).u64)
	c.time(&x.Until)
}

func (x *KeepSnapshots) apply(e *edit) Result {
	for _, id := range x.IDs {
		old := e.s.Snapshot(id)
		if old == nil || old.Until.IsZero() || !x.Until.After(old.Until) {
			continue
		}
		s := *old
		s.Until = x.Until
		e.s.Snapshots = replace(e.s.Snapshots, &s, func(o *Snapshot) bool { return o.ID == id })
	}
	return Result{}
}
