package state

import (
	"fmt"
	"strings"
)

// Hosts may use a volume that is restored for use now, while its blocks still come from the backup. Until a block has
// come it has a mark in its place; package arrival reads and writes these marks. Volume.Filling says how far it is:
//
//	marking   the marks are being written; no host may see the volume
//	   | OpenRestored
//	arriving  hosts may use it
//	   | EndBackupJob
//	arrived   all blocks have come; a copy that was out of sync by then may still have marks
//	   | every copy is in sync
//	""        the volume is like any other
//
// Part of the formats, do not change.
const (
	stageMarking  = " marking"
	stageArriving = " arriving"
	stageArrived  = " arrived"
)

// MarkedFilling is the Volume.Filling of a new volume that hosts are to use while it is restored from a backup.
func MarkedFilling(target, backup string) string {
	return RestoreFilling(target, backup) + stageMarking
}

// stage returns how far the volume is; empty: it is not restored for use now.
func (v *Volume) stage() string { return stageOf(v.Filling) }

func stageOf(filling string) string {
	if strings.HasPrefix(filling, restorePrefix) {
		for _, s := range []string{stageMarking, stageArriving, stageArrived} {
			if strings.HasSuffix(filling, s) {
				return s
			}
		}
	}
	return ""
}

// enter returns a copy of the volume in another stage.
func (v *Volume) enter(stage string) *Volume {
	w := *v
	w.Filling = strings.TrimSuffix(v.Filling, v.stage()) + stage
	return &w
}

// Incomplete returns whether some content of the volume is still to come.
func (v *Volume) Incomplete() bool { return v.Filling != "" && v.stage() != stageArrived }

// Marking returns whether marks are being written. Meanwhile no host may use the volume.
func (v *Volume) Marking() bool { return v.stage() == stageMarking }

// Arriving returns whether hosts may use the volume although it is incomplete.
func (v *Volume) Arriving() bool { return v.stage() == stageArriving }

// LacksContent returns why the outdated copy on a node cannot be promoted: it may still have marks, or not even these.
// It is empty if the volume is not restored for use now.
func (v *Volume) LacksContent(node string) string {
	if v.stage() != stageArriving && v.stage() != stageArrived {
		return ""
	}
	target, backup, _ := v.RestoredFrom()
	return fmt.Sprintf("the copy on %s lacks content of volume %s that had not come from its backup when the copy "+
		"fell out of sync\n  restore the backup again: twinsan backup restore %s --target %s --as NEWNAME --use-now",
		node, v.Name, backup, target)
}

// settle ends the last stage when no copy can have marks any more.
func (v *Volume) settle() {
	if v.stage() == stageArrived && len(v.Record.InSync) == len(v.Record.Replicas) {
		v.Filling = ""
	}
}

// OpenRestored lets hosts use a volume whose blocks are still to come. All marks are written, and no request that
// writes a mark can take effect any more.
type OpenRestored struct {
	Job  uint64
	Beat uint64 // the last one that the node knows; see WorkOnBackup
}

func (*OpenRestored) Kind() kind { return kindOpenRestored }
func (x *OpenRestored) walk(c *codec) {
	c.u64(&x.Job)
	c.u64(&x.Beat)
}

func (x *OpenRestored) apply(e *edit) Result {
	j, r := e.job(x.Job, x.Beat)
	if j == nil {
		return r
	}
	v, r := e.volume(j.Volume)
	switch {
	case v == nil:
		return r
	case !v.Marking():
		return refuse(CodeRefused, "volume %s is not being prepared for hosts", v.Name)
	}
	j.Beat++
	e.setJob(j)
	e.setVolume(v.enter(stageArriving))
	e.event(Info, "volume-arriving", "hosts can use volume %s; what they read first comes first from %s", v.Name,
		j.Target)
	return Result{ID: j.Beat}
}
