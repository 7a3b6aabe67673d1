package state

import (
	"testing"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// The record takes the owner's word for how far a volume had come, of its present epoch, and forgets nothing but
// by a promotion by force.
func TestKeep(t *testing.T) {
	b, id := wide(t)
	r := b.record(id)
	says := func(by replication.NodeID, epoch vol.Epoch, seq vol.Seq) vol.OpID {
		t.Helper()
		x := &Keep{[]replication.Kept{{Volume: 999, Epoch: epoch},
			{Volume: id, Epoch: epoch, Op: vol.OpID{Epoch: r.Epoch, Seq: seq}}}}
		if got := b.by(by, x); got.Code != CodeOK {
			t.Errorf("%+v", got)
		}
		return b.record(id).Kept
	}
	for _, x := range []struct {
		what  string
		by    replication.NodeID
		epoch vol.Epoch
		seq   vol.Seq
		want  vol.Seq
	}{
		{"the owner", r.Owner, r.Epoch, 7, 7},
		{"another node", r.Owner%2 + 1, r.Epoch, 8, 7},
		{"an owner of before", r.Owner, r.Epoch - 1, 8, 7},
		{"less than it knew", r.Owner, r.Epoch, 6, 7},
		{"the owner again", r.Owner, r.Epoch, 9, 9},
	} {
		if got := says(x.by, x.epoch, x.seq); got != (vol.OpID{Epoch: r.Epoch, Seq: x.want}) {
			t.Errorf("%s: %+v", x.what, got)
		}
	}
	if again := must(Unmarshal(must(b.m.State.Marshal())(t)))(t); again.Volume(id).Record.Kept.Seq != 9 {
		t.Errorf("read again: %+v", again.Volume(id).Record)
	}
	// The only good copy may have come back older than it was: then it is for an administrator to take it as it is.
	b.ok(&ChangeRecord{replication.Change{Volume: id, Expect: r.Epoch, Owner: 1, InSync: []replication.NodeID{1}, By: 1}})
	b.ok(&Promote{Volume: id, Expect: r.Epoch + 1, Node: 1, Lineage: uuid.UUID{1},
		Others: []replication.Replica{{Node: 2, ID: replication.ReplicaID{0xee}}}, Why: "x"})
	if r := b.record(id); r.Kept != (vol.OpID{}) || !r.Forced {
		t.Errorf("promoted: %+v", r)
	}
}
