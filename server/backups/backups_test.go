package backups

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	randv2 "math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/backup/backuptest"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/cluster/seal"
	"github.com/twinsan/twinsan/server/cluster/state"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

// quorum is the state that the nodes of a test share, decided by the real state machine.
type quorum struct {
	t      testing.TB
	mu     sync.Mutex
	m      *state.Machine
	index  uint64
	leader replication.NodeID
	ahead  time.Duration // of the clock of the node that leads
	// content is that of volumes and snapshots, which both nodes have.
	content map[vol.ID][]byte
}

func (q *quorum) apply(by replication.NodeID, x state.Command) (state.Result, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	env := state.Envelope{Now: time.Now().Add(q.ahead), By: by}
	rand.Read(env.Request[:])
	data, err := state.EncodeCommand(env, x)
	if err != nil {
		return state.Result{}, err
	}
	q.index++
	r, err := q.m.Apply(q.index, data)
	return r, errors.Join(err, r.Err())
}

func (q *quorum) must(x state.Command) uint64 {
	q.t.Helper()
	r, err := q.apply(1, x)
	if err != nil {
		q.t.Fatal(err)
	}
	return r.ID
}

func (q *quorum) State() *cluster.State {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.m.State
}

// seat is one node: its member of the quorum, and its volumes.
type seat struct {
	*quorum
	id replication.NodeID
	// cut: it reaches nobody. gate is called with the offset before each block that is read or written.
	cut  atomic.Bool
	gate func(offset uint64) error
	// silent are the volumes whose owners do not answer.
	silent []vol.ID
	// lacking are the nodes that do not reach a target.
	lacking []status.Unreachable

	room   *Room
	keeper *Keeper
}

func (s *seat) propose(x state.Command) (state.Result, error) {
	if s.cut.Load() {
		return state.Result{}, cluster.ErrNoQuorum
	}
	return s.apply(s.id, x)
}

func (s *seat) Self() replication.NodeID                     { return s.id }
func (s *seat) Leader() replication.NodeID                   { return s.leader }
func (s *seat) Sync(context.Context) (*cluster.State, error) { return s.State(), nil }
func (s *seat) BackupSecret(t *cluster.BackupTarget) (string, error) {
	return string(t.Secret), nil
}

func (s *seat) SetBackupTarget(_ context.Context, t cluster.BackupTarget, secret string, add bool) error {
	t.Secret = seal.Secret(secret)
	_, err := s.propose(&state.SetBackupTarget{Target: t, New: add})
	return err
}

func (s *seat) RemoveBackupTarget(_ context.Context, name string) error {
	_, err := s.propose(&state.RemoveBackupTarget{Name: name})
	return err
}

func (s *seat) CheckedBackupTarget(_ context.Context, name, trouble string) error {
	_, err := s.propose(&state.CheckedBackupTarget{Name: name, Trouble: trouble})
	return err
}

func (s *seat) SetBackupSchedule(_ context.Context, x cluster.BackupSchedule) error {
	_, err := s.propose(&state.SetBackupSchedule{Schedule: x})
	return err
}

func (s *seat) BeginBackups(_ context.Context, target string, group vol.ID, scheduled bool) (uint64, error) {
	r, err := s.propose(&state.BeginBackups{Target: target, Group: group, Scheduled: scheduled})
	return r.ID, err
}

func (s *seat) BeginRestore(_ context.Context, target, backup string, volume vol.ID, skipLost bool) (uint64, error) {
	r, err := s.propose(&state.BeginRestore{Target: target, Backup: backup, Volume: volume, SkipLost: skipLost})
	return r.ID, err
}

func (s *seat) WorkOnBackup(_ context.Context, job, beat uint64, p cluster.BackupProgress) (uint64, error) {
	r, err := s.propose(&state.WorkOnBackup{Job: job, Node: s.id, Beat: beat, Progress: p})
	return r.ID, err
}

func (s *seat) EndBackupJob(_ context.Context, x cluster.BackupOutcome) error {
	_, err := s.propose(&x)
	return err
}

func (s *seat) BackupScheduleTrouble(_ context.Context, target string, volume vol.ID, trouble string) error {
	_, err := s.propose(&state.BackupScheduleTrouble{Target: target, Volume: volume, Trouble: trouble})
	return err
}

func (s *seat) Silent(_ context.Context, volumes []vol.ID) map[vol.ID]error {
	out := map[vol.ID]error{}
	for _, id := range volumes {
		if slices.Contains(s.silent, id) {
			out[id] = errors.New("its owner is dead")
		}
	}
	return out
}

func (s *seat) Lacking(context.Context, string) []status.Unreachable { return s.lacking }

func (s *seat) CreateVolume(_ context.Context, spec cluster.VolumeSpec) (*cluster.Volume, error) {
	x := &state.CreateVolume{Name: spec.Name, UUID: uuid.New(), SizeBytes: spec.SizeBytes, BlockBytes: spec.BlockBytes,
		PhysicalBytes: spec.PhysicalBytes, Filling: spec.Filling}
	copy(x.NAA[:], x.UUID[:])
	r, err := s.propose(x)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	s.content[vol.ID(r.ID)] = make([]byte, spec.SizeBytes)
	s.mu.Unlock()
	v := s.State().Volume(vol.ID(r.ID))
	for _, p := range v.Record.Replicas {
		if !v.Record.Has(p.Node) {
			s.must(&state.ChangeRecord{Change: replication.Change{Volume: v.ID, Expect: v.Record.Epoch, Owner: v.Record.Owner,
				By: v.Record.Owner, InSync: []replication.NodeID{1, 2}, Grow: p.Node, GrowReplica: p.ID,
				GrowIncarnation: s.State().Node(p.Node).Incarnation}})
		}
	}
	return s.State().Volume(v.ID), nil
}

func (s *seat) DeleteVolume(_ context.Context, id vol.ID, snapshots bool) error {
	_, err := s.propose(&state.DeleteVolume{Volume: id, Snapshots: snapshots})
	return err
}

func (s *seat) AddEvent(_ context.Context, sev cluster.Severity, code, text string) error {
	_, err := s.propose(&state.AddEvent{Severity: sev, Code: code, Text: text})
	return err
}

func (s *seat) Take(_ context.Context, name string, volumes []vol.ID) (vol.ID, error) {
	r, err := s.propose(&state.TakeSnapshots{Name: name, Volumes: volumes, Until: time.Now().Add(time.Hour)})
	if err != nil {
		return 0, err
	}
	s.mu.Lock()
	for i, v := range volumes {
		s.content[vol.ID(r.ID)+vol.ID(i)] = bytes.Clone(s.content[v])
	}
	s.mu.Unlock()
	_, err = s.propose(&state.SnapshotsTaken{Group: vol.ID(r.ID)})
	return vol.ID(r.ID), err
}

func (s *seat) bytes(id vol.ID) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.content[id]
}

func (s *seat) GiveWay(context.Context, time.Duration) {}

func (s *seat) Has(snapshot vol.ID) bool { return s.State().Snapshot(snapshot) != nil }

func (s *seat) pass(offset uint64) error {
	if s.gate != nil {
		return s.gate(offset)
	}
	return nil
}

func (s *seat) Read(ctx context.Context, snapshot, since vol.ID, to backup.Taker) error {
	now, old := s.bytes(snapshot), s.bytes(since)
	for at := 0; at < len(now); at += 4096 {
		one := now[at : at+4096]
		if len(old) > at && bytes.Equal(one, old[at:at+4096]) {
			continue
		}
		if err := errors.Join(ctx.Err(), s.pass(uint64(at))); err != nil {
			return err
		}
		if err := to.Data(uint64(at), one); err != nil {
			return err
		}
	}
	return nil
}

// Fill goes on before the last block that is not zero, as a real volume does.
func (s *seat) Fill(_ context.Context, id vol.ID, from func(uint64, backup.Taker) error) error {
	begin := uint64(len(bytes.TrimRight(s.bytes(id), "\x00"))) &^ 4095
	return from(begin, writer{s, s.bytes(id)})
}

func (s *seat) OpenRestored(_ context.Context, job, beat uint64) (uint64, error) {
	r, err := s.propose(&state.OpenRestored{Job: job, Beat: beat})
	return r.ID, err
}

// mark is the content of a block that has not come.
var mark = bytes.Repeat([]byte("not here"), 512)

func (s *seat) Prepare(_ context.Context, id vol.ID, _ string, c *backup.Content, confirm func() error) error {
	if err := confirm(); err != nil {
		return err
	}
	for _, r := range c.Ranges() {
		copy(s.bytes(id)[r.Offset:], bytes.Repeat(mark, int(r.Length)/len(mark)))
	}
	return s.pass(0)
}

func (s *seat) Arrive(ctx context.Context, id vol.ID, _ string, c *backup.Content, from uint64, skip bool,
	done func(uint64, int)) (lost []backup.Range, err error) {
	one := make([]byte, len(mark))
	for to := s.bytes(id); from < uint64(len(to)); from += uint64(len(mark)) {
		gone, err := c.ReadAt(ctx, one, from)
		if err = errors.Join(err, s.pass(from)); err != nil {
			return lost, err
		}
		if lost = append(lost, gone...); bytes.Equal(to[from:][:len(mark)], mark) && (skip || len(gone) == 0) {
			copy(to[from:], one)
		}
		done(from+uint64(len(mark)), len(mark))
	}
	return lost, nil
}

type writer struct {
	*seat
	to []byte
}

func (w writer) Data(offset uint64, data []byte) error {
	copy(w.to[offset:], data)
	return w.pass(offset)
}

func (w writer) Zeros(uint64, uint64) error { return nil }

// pair returns two data nodes with the volumes vm1 and vm2, owned by the first, and a target in a directory.
func pair(t *testing.T) (a, b *seat, folder string) {
	q := &quorum{t: t, m: state.NewMachine(new(state.State)), leader: 1, content: map[vol.ID][]byte{}}
	q.must(&state.Init{Cluster: state.ClusterInfo{Name: "lab", UUID: uuid.New(), Target: "iqn.x",
		FeatureLevel: state.FeatureLevel}, Node: state.Node{ID: 1, Name: "a", Role: state.RoleData,
		Addresses: state.Addresses{Sync: "10.0.0.1:7"}}, Tokens: []state.JoinToken{{Hash: [32]byte{1},
		Role: state.RoleData, Expires: time.Now().Add(time.Hour)}}})
	q.must(&state.Join{Token: [32]byte{1}, Name: "b", Role: state.RoleData, Addresses: state.Addresses{Sync: "10.0.0.2:7"},
		KeyPrint: [32]byte{2}})
	seats := []*seat{{quorum: q, id: 1}, {quorum: q, id: 2}}
	for _, s := range seats {
		s.room, s.keeper = New(s, s, s, slog.New(slog.DiscardHandler))
	}
	random := randv2.New(randv2.NewPCG(1, 1))
	for _, name := range []string{"vm1", "vm2"} {
		v, err := seats[0].CreateVolume(t.Context(), cluster.VolumeSpec{Name: name, SizeBytes: 3 << 20, BlockBytes: 512,
			PhysicalBytes: 4096})
		if err != nil {
			t.Fatal(err)
		}
		lab.Fill(random, q.content[v.ID][:2<<20])
		if r := v.Record; r.Owner != 1 {
			q.must(&state.ChangeRecord{Change: replication.Change{Volume: v.ID, Expect: r.Epoch, Owner: 1, By: r.Owner,
				InSync: r.InSync}})
		}
	}
	folder = t.TempDir()
	if _, key, err := seats[0].room.AddBackupTarget(t.Context(), Target{Name: "nas", Directory: folder}, Secrets{}); err != nil ||
		key == "" {
		t.Fatal(key, err)
	}
	return seats[0], seats[1], folder
}

// live lets the nodes work for a while. It ends early when until returns true.
func live(t *testing.T, for_ time.Duration, until func() bool, nodes ...*seat) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer func() {
		cancel()
		for _, n := range nodes {
			n.keeper.Close()
		}
	}()
	for end := time.Now().Add(for_); time.Now().Before(end); time.Sleep(LookEvery) {
		for _, n := range nodes {
			n.keeper.Look(ctx)
		}
		if synctest.Wait(); until != nil && until() {
			return
		}
	}
	if until != nil {
		t.Errorf("after %s: jobs %+v", for_, nodes[0].State().BackupJobs)
	}
}

// restored returns the content of a backup.
func (s *seat) restored(t *testing.T, volume string) []byte {
	t.Helper()
	_, o, err := s.room.RestoreBackup(t.Context(), Filter{Volume: volume}, "again-"+uuid.New().String()[:8], false)
	if err != nil {
		t.Fatal(err)
	}
	v := s.State().VolumeNamed(o.Volume)
	live(t, time.Hour, func() bool { return s.State().Volume(v.ID).Filling == "" }, s)
	return s.bytes(v.ID)
}

// A schedule saves its volumes at one moment, then only what has changed, and keeps one snapshot as a base.
func TestSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, folder := pair(t)
		if _, err := a.room.SetBackupSchedule(t.Context(), Schedule{Volumes: []string{"vm1", "vm2"}, Every: time.Hour,
			Keep: backup.Policy{Hourly: 2}}); err != nil {
			t.Fatal(err)
		}
		saved := func(n int) func() bool {
			return func() bool {
				list, _, err := a.room.Backups(t.Context(), Filter{})
				return err == nil && len(list) == n && len(a.State().BackupJobs) == 0
			}
		}
		live(t, time.Minute, saved(2), a, b)
		first, _, _ := a.room.Backups(t.Context(), Filter{})
		if !first[0].Taken.Equal(first[1].Taken) {
			t.Errorf("they are of %s and %s", first[0].Taken, first[1].Taken)
		}
		copy(a.content[a.State().VolumeNamed("vm1").ID][1<<20:], "changed")
		live(t, 61*time.Minute, saved(4), a, b)
		list, _, err := a.room.Backups(t.Context(), Filter{Volume: "vm1"})
		if err != nil || len(list) != 2 || list[1].Since != list[0].ID || list[1].Changed != 4096 {
			t.Fatalf("%v, %+v", err, list)
		}
		if slices.ContainsFunc(a.State().Events, func(e cluster.Event) bool { return e.Code == "backup-failed" }) {
			t.Error("something has failed")
		}
		if n := len(a.State().Snapshots); n != 2 {
			t.Errorf("%d snapshots are kept for two volumes", n)
		}
		for _, name := range []string{"vm1", "vm2"} {
			if !bytes.Equal(a.restored(t, name), a.bytes(a.State().VolumeNamed(name).ID)) {
				t.Errorf("%s has another content", name)
			}
		}
		live(t, 3*time.Hour, nil, a, b)
		if !saved(4)() {
			t.Error("more stays than the schedule keeps")
		}

		// The target loses what nobody has deleted.
		check := func() string {
			target := a.State().BackupTarget("nas")
			r, err := a.keeper.targets.repository(t.Context(), target)
			if err = errors.Join(err, a.keeper.check(t.Context(), target, r)); err != nil {
				t.Fatal(err)
			}
			return a.State().BackupTarget("nas").Trouble
		}
		if trouble := check(); trouble != "" {
			t.Errorf("deleted backups are missed: %s", trouble)
		}
		if list, _, err = a.room.Backups(t.Context(), Filter{Volume: "vm1"}); err != nil {
			t.Fatal(err)
		}
		if err := os.Remove(filepath.Join(folder, "backups", list[0].ID)); err != nil {
			t.Fatal(err)
		}
		if trouble := check(); !strings.Contains(trouble, list[0].ID) {
			t.Errorf("a backup is gone, and the check says %q", trouble)
		}
		lines, err := a.room.SavedVolumes(t.Context())
		if err != nil || len(lines) != 2 || lines[0].Old || lines[0].Newest.IsZero() || lines[0].Every != time.Hour {
			t.Errorf("%v, %+v", err, lines)
		}
	})
}

// idle returns whether no job is left.
func (s *seat) idle() bool { return len(s.State().BackupJobs) == 0 }

// save saves a volume, and returns its newest backup.
func (s *seat) save(t *testing.T, volume string) *Saved {
	t.Helper()
	if _, err := s.room.RunBackup(t.Context(), "nas", []string{volume}); err != nil {
		t.Fatal(err)
	}
	live(t, time.Hour, s.idle, s)
	id := s.State().SavedVolume("nas", s.State().VolumeNamed(volume).ID).Backup
	list, _, err := s.room.Backups(t.Context(), Filter{ID: id})
	if err != nil || len(list) != 1 {
		t.Fatalf("%v, %+v", err, list)
	}
	return &list[0]
}

// All nodes are put back to an earlier state, and give the same id to another snapshot: that one is saved as well.
func TestIDsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, _ := pair(t)
		before := a.State()
		first := a.save(t, "vm1")
		time.Sleep(time.Minute)
		a.m = state.NewMachine(before)
		copy(a.content[1][1<<20:], "changed")
		if again := a.save(t, "vm1"); again.ID == first.ID || !bytes.Equal(a.restored(t, "vm1"), a.bytes(1)) {
			t.Errorf("an old backup stands for the new snapshot: %+v", again)
		}
	})
}

// The clock of a node was ahead when it took a backup: the next one is older by the clock, and stays all the same.
func TestClockAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, _ := pair(t)
		a.ahead = 30 * time.Minute
		if _, err := a.room.SetBackupSchedule(t.Context(), Schedule{Volumes: []string{"vm1"}, Every: 24 * time.Hour,
			Keep: backup.Policy{Hourly: 1}}); err != nil {
			t.Fatal(err)
		}
		live(t, time.Minute, func() bool { return a.State().SavedVolume("nas", 1) != nil }, a)
		a.ahead = 0
		a.save(t, "vm1")
	})
}

// The clock of a node was a year ahead for a while. Neither the schedule nor a job that has failed then waits a year.
func TestClockWasWrong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const year = 365 * 24 * time.Hour
		a, _, folder := pair(t)
		a.ahead = year
		a.keeper.now = func() time.Time { return time.Now().Add(a.ahead) }
		if _, err := a.room.SetBackupSchedule(t.Context(), Schedule{Volumes: []string{"vm1"}, Every: time.Hour,
			Keep: backup.Policy{Hourly: 2}}); err != nil {
			t.Fatal(err)
		}
		live(t, time.Minute, func() bool { return a.State().SavedVolume("nas", 1) != nil }, a)
		if err := os.Rename(folder, folder+"-gone"); err != nil {
			t.Fatal(err)
		}
		live(t, 2*time.Hour, func() bool { return len(a.State().BackupJobs) == 1 && a.State().BackupJobs[0].Failures > 0 }, a)
		a.ahead = 0
		if err := os.Rename(folder+"-gone", folder); err != nil {
			t.Fatal(err)
		}
		live(t, 2*time.Hour, a.idle, a)
		time.Sleep(time.Hour)
		live(t, 2*time.Hour, func() bool { return a.State().SavedVolume("nas", 1).Taken.Before(time.Now().Add(time.Minute)) }, a)
	})
}

// The target has lost a small part of the map of a volume. Later backups need it when they put the map together, and
// then save the whole content.
func TestLostMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, folder := pair(t)
		for i := range 40 {
			time.Sleep(time.Minute)
			a.content[1][0]++
			b := a.save(t, "vm1")
			if i != 25 {
				continue
			}
			if err := os.RemoveAll(filepath.Join(folder, "data", b.ID)); err != nil {
				t.Fatal(err)
			}
		}
		if !bytes.Equal(a.restored(t, "vm1"), a.bytes(1)) {
			t.Error("another content was saved")
		}
	})
}

// A node that dies in the middle leaves its job to the next one, which goes on alone.
func TestTakeOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := pair(t)
		dead := make(chan struct{})
		a.gate = func(offset uint64) error {
			if offset >= 1<<20 {
				a.cut.Store(true)
				<-dead
				return errors.New("killed")
			}
			return nil
		}
		ops, err := a.room.RunBackup(t.Context(), "nas", []string{"vm1"})
		if err != nil || len(ops) != 1 {
			t.Fatal(ops, err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		a.keeper.Look(ctx)
		synctest.Wait()
		if j := a.State().BackupJob(ops[0].ID); j == nil || j.Node != 1 {
			t.Fatalf("%+v", j)
		}
		live(t, takeAfter-5*time.Second, nil, b)
		if j := a.State().BackupJob(ops[0].ID); j == nil || j.Node != 1 {
			t.Errorf("it is taken too early: %+v", j)
		}
		live(t, time.Minute, func() bool { return a.State().BackupJob(ops[0].ID) == nil }, b)
		close(dead)
		cancel()
		a.keeper.Close()
		list, _, err := b.room.Backups(t.Context(), Filter{})
		if err != nil || len(list) != 1 || !bytes.Equal(b.restored(t, "vm1"), b.bytes(1)) {
			t.Errorf("%v, %+v", err, list)
		}
	})
}

// A target that is gone costs attempts with growing pauses, and nothing else.
func TestTargetFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, folder := pair(t)
		if err := os.Rename(folder, folder+"-away"); err != nil {
			t.Fatal(err)
		}
		if _, err := a.room.RunBackup(t.Context(), "", []string{"vm1"}); err != nil {
			t.Fatal(err)
		}
		live(t, 16*time.Minute, nil, a)
		if j := a.State().BackupJobs[0]; j.Failures < 6 || j.Failures > 7 || !strings.Contains(j.Trouble, filepath.Base(folder)) {
			t.Errorf("%+v", j)
		}
		if list, silent, err := a.room.Backups(t.Context(), Filter{}); err != nil || len(list) != 0 || len(silent) != 1 {
			t.Errorf("%v, %v, %v", list, silent, err)
		}
		if err := os.Rename(folder+"-away", folder); err != nil {
			t.Fatal(err)
		}
		// Nobody who has mended it waits for the end of the pause.
		if _, err := a.room.RunBackup(t.Context(), "", []string{"vm1"}); !errors.Is(err, cluster.ErrExists) ||
			!strings.Contains(err.Error(), "tried again now") {
			t.Error(err)
		}
		live(t, 5*time.Second, a.idle, a)
	})
}

// The space of old backups cannot be freed. The cluster says so until that works again, which is tried every hour.
func TestPruneFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, folder := pair(t)
		made := a.save(t, "vm1")
		manifest := filepath.Join(folder, "backups", made.ID)
		good, err := os.ReadFile(manifest)
		if err != nil {
			t.Fatal(err)
		}
		expect := func(after time.Duration, why string) {
			t.Helper()
			live(t, after, nil, a)
			got, _ := status.PruneFailure(a.State(), a.State().BackupTarget("nas"))
			targets, err := a.room.BackupTargets(t.Context())
			if err != nil || !strings.Contains(got, why) || (got == "") != (why == "") || targets[0].Trouble != got {
				t.Errorf("%q, want %q; %+v, %v", got, why, targets, err)
			}
		}
		damage := func() {
			if err := os.WriteFile(manifest, append(good[:len(good)-1:len(good)-1], good[len(good)-1]^1), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		damage()
		expect(freeSoon+time.Minute, made.ID)
		events := len(a.State().Events)
		expect(3*freeSoon, made.ID)
		if more := a.State().Events[events:]; len(more) != 0 {
			t.Errorf("the same failure again: %+v", more)
		}
		if err := os.WriteFile(manifest, good, 0o600); err != nil {
			t.Fatal(err)
		}
		expect(freeSoon+10*time.Minute, "")
		damage()
		expect(freeEvery, made.ID)
		if _, err := a.room.PruneBackups(t.Context(), "nas", []string{made.ID}); err != nil {
			t.Fatal(err)
		}
		expect(time.Second, "")
	})
}

// The answer to a new target, and to a changed one, names the nodes that do not reach it.
func TestLackingNodes(t *testing.T) {
	a, _, folder := pair(t)
	a.lacking = []status.Unreachable{{Node: "b", Error: "does not reach it: there is no such directory"}}
	place := Target{Name: "two", Directory: t.TempDir()}
	made, _, err := a.room.AddBackupTarget(t.Context(), place, Secrets{})
	if err != nil || made.Trouble != "node b does not reach it: there is no such directory" {
		t.Errorf("%+v, %v", made, err)
	}
	a.lacking = nil
	if made, err = a.room.SetBackupTarget(t.Context(), Target{Name: "nas", Directory: folder}, ""); err != nil ||
		made.Trouble != "" {
		t.Errorf("%+v, %v", made, err)
	}
}

// A bucket is listed once for each backup, and once more to delete old ones: lists cost time and money.
func TestLists(t *testing.T) {
	a, _, _ := pair(t)
	s3 := backuptest.New()
	server := httptest.NewServer(s3)
	defer server.Close()
	if _, _, err := a.room.AddBackupTarget(t.Context(), Target{Name: "cloud", Endpoint: server.URL,
		Bucket: backuptest.BucketName, AccessKey: backuptest.AccessKey}, Secrets{SecretKey: backuptest.SecretKey}); err != nil {
		t.Fatal(err)
	}
	if _, err := a.room.SetBackupSchedule(t.Context(), Schedule{Target: "cloud", Volumes: []string{"vm1"},
		Every: time.Hour, Keep: backup.Policy{Hourly: 1}}); err != nil {
		t.Fatal(err)
	}
	var lists atomic.Int64
	s3.Fail(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.URL.Query().Get("prefix") == "backups/" {
			lists.Add(1)
		}
		return false
	})
	for _, want := range []int64{1, 2} {
		ops, err := a.room.RunBackup(t.Context(), "cloud", []string{"vm1"})
		if err != nil {
			t.Fatal(err)
		}
		lists.Store(0)
		a.keeper.work(t.Context(), a.State(), a.State().BackupJob(ops[0].ID))
		if o := a.State().Operation(ops[0].ID); o.State != cluster.OperationDone || lists.Load() != want {
			t.Errorf("%+v, %d lists", o, lists.Load())
		}
	}
	if list, _, err := a.room.Backups(t.Context(), Filter{Target: "cloud"}); err != nil || len(list) != 1 ||
		list[0].Since == "" {
		t.Errorf("%v, %+v", err, list)
	}
}

// A restore goes on where it was interrupted, and hosts see the volume only when it is whole.
func TestRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, folder := pair(t)
		if _, err := a.room.RunBackup(t.Context(), "", []string{"vm1"}); err != nil {
			t.Fatal(err)
		}
		live(t, time.Minute, func() bool { return len(a.State().BackupJobs) == 0 }, a)
		fails, first := 1, uint64(1)<<60
		a.gate = func(offset uint64) error {
			if fails > 0 && offset >= 1<<20 {
				fails--
				return errors.New("no owner")
			}
			if fails == 0 {
				first = min(first, offset)
			}
			return nil
		}
		if !bytes.Equal(a.restored(t, "vm1"), a.bytes(1)) || first < 1<<19 {
			t.Errorf("another content, or it began again at %d", first)
		}
		if _, _, err := a.room.RestoreBackup(t.Context(), Filter{Volume: "none"}, "x", false); !errors.Is(err, cluster.ErrNotFound) {
			t.Error(err)
		}
		early := Filter{Volume: "vm1", Until: time.Now().Add(-24 * time.Hour)}
		if _, _, err := a.room.RestoreBackup(t.Context(), early, "x", false); !errors.Is(err, cluster.ErrNotFound) ||
			!strings.Contains(err.Error(), "the oldest one of vm1 is of 2") {
			t.Error(err)
		}
		long := strings.Repeat("x", 63)
		if _, _, err := a.room.AddBackupTarget(t.Context(), Target{Name: long, Directory: t.TempDir()}, Secrets{}); err != nil {
			t.Fatal(err)
		}
		if _, err := a.room.RunBackup(t.Context(), long, []string{"vm1"}); err != nil {
			t.Error(err)
		}

		// A new cluster opens the backups with their key, and with no other.
		text, _ := a.BackupSecret(a.State().BackupTarget("nas"))
		key := strings.Split(text, `"`)[3]
		if _, _, err := a.room.AddBackupTarget(t.Context(), Target{Name: "again", Directory: folder + "/."},
			Secrets{Key: key}); !errors.Is(err, cluster.ErrRefused) || !strings.Contains(err.Error(), "target nas has") {
			t.Errorf("the same place: %v", err)
		}
		if err := a.room.RemoveBackupTarget(t.Context(), "nas"); err != nil {
			t.Fatal(err)
		}
		for given, want := range map[string]error{"": cluster.ErrRefused, key: nil,
			backup.NewKey().Text(): cluster.ErrRefused, "secret": cluster.ErrInvalid} {
			if _, _, err := a.room.AddBackupTarget(t.Context(), Target{Name: "old" + uuid.New().String()[:4], Directory: folder},
				Secrets{Key: given}); !errors.Is(err, want) {
				t.Errorf("%q: %v", given, err)
			}
		}
	})
}

// After a backup that is damaged at the target the whole content is saved.
func TestDamagedBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, folder := pair(t)
		if _, err := a.room.SetBackupSchedule(t.Context(), Schedule{Volumes: []string{"vm1"}, Every: time.Hour,
			Keep: backup.Policy{Hourly: 9}}); err != nil {
			t.Fatal(err)
		}
		saved := func(n int) func() bool {
			return func() bool {
				list, _, err := a.room.Backups(t.Context(), Filter{})
				return err == nil && len(list) == n && len(a.State().BackupJobs) == 0
			}
		}
		live(t, time.Minute, saved(1), a, b)
		packs, err := filepath.Glob(filepath.Join(folder, "data", "*", "*"))
		if err != nil || len(packs) == 0 {
			t.Fatal(packs, err)
		}
		for _, pack := range packs {
			if err := os.Truncate(pack, 5000); err != nil {
				t.Fatal(err)
			}
		}
		r, err := a.room.targets.repository(t.Context(), a.State().BackupTargets[0])
		if err != nil {
			t.Fatal(err)
		}
		if report, err := r.Verify(t.Context(), "", nil); err != nil || len(report.Damaged) == 0 {
			t.Fatalf("%+v, %v", report, err)
		}
		live(t, 61*time.Minute, saved(2), a, b)
		list, _, err := a.room.Backups(t.Context(), Filter{})
		if err != nil || len(list) != 2 || list[1].Since != "" {
			t.Fatalf("%v, %+v", err, list)
		}
		if !bytes.Equal(a.restored(t, "vm1"), a.bytes(a.State().VolumeNamed("vm1").ID)) {
			t.Error("the restored volume has another content")
		}
	})
}

// A backup that is known to be damaged does not stand for its hour: an older one that is whole stays.
func TestDamagedPushesOutNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, folder := pair(t)
		whole := a.save(t, "vm1")
		want := bytes.Clone(a.bytes(1))
		time.Sleep(time.Hour)
		copy(a.content[1][1<<20:], "changed")
		bad := a.save(t, "vm1")
		packs, err := filepath.Glob(filepath.Join(folder, "data", bad.ID, "*"))
		if err != nil || len(packs) == 0 {
			t.Fatal(packs, err)
		}
		for _, pack := range packs {
			if err := os.Truncate(pack, 100); err != nil {
				t.Fatal(err)
			}
		}
		a = a.again()
		if err := a.room.VerifyBackup(t.Context(), Filter{ID: bad.ID}, func(*Saved, int, int) {}); !errors.Is(err,
			backup.ErrDamaged) {
			t.Fatal(err)
		}
		if _, _, err := a.room.RestoreForUse(t.Context(), Filter{Volume: "vm1"}, "hurt", false); !errors.Is(err,
			cluster.ErrRefused) || a.State().VolumeNamed("hurt") != nil {
			t.Errorf("hosts get a damaged backup: %v", err)
		}
		time.Sleep(time.Hour)
		if _, err := a.room.SetBackupSchedule(t.Context(), Schedule{Volumes: []string{"vm1"}, Every: 24 * time.Hour,
			Keep: backup.Policy{Hourly: 2}}); err != nil {
			t.Fatal(err)
		}
		a.save(t, "vm1")
		if _, _, err := a.room.RestoreBackup(t.Context(), Filter{ID: whole.ID}, "back", false); err != nil {
			t.Fatalf("the whole one is gone: %v", err)
		}
		live(t, time.Hour, a.idle, a)
		if v := a.State().VolumeNamed("back"); v.Filling != "" || !bytes.Equal(a.bytes(v.ID), want) {
			t.Errorf("%q, or another content", v.Filling)
		}
		for range 2 {
			time.Sleep(time.Hour)
			a.save(t, "vm1")
		}
		if list, _, err := a.room.Backups(t.Context(), Filter{}); err != nil || len(list) != 2 || list[0].ID == bad.ID {
			t.Errorf("the schedule keeps two whole ones: %v, %+v", err, list)
		}
	})
}

// A backup that is deleted while it is verified is no damaged one.
func TestDeletedWhileVerified(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, _ := pair(t)
		b := a.save(t, "vm1")
		prune := func(ids ...string) uint64 {
			freed, err := a.room.PruneBackups(t.Context(), "nas", ids)
			if err != nil {
				t.Error(err)
			}
			return freed
		}
		if err := a.room.VerifyBackup(t.Context(), Filter{ID: b.ID}, func(_ *Saved, _, total int) {
			if total == 0 {
				prune(b.ID)
				prune()
			}
		}); err != nil {
			t.Error(err)
		}
		if freed := prune(); freed < 1<<20 {
			t.Errorf("%d freed afterwards", freed)
		}
	})
}

// A cluster that may only read a target is told of damage too.
func TestVerifyReadOnly(t *testing.T) {
	a, _, _ := pair(t)
	s3 := backuptest.New()
	server := httptest.NewServer(s3)
	defer server.Close()
	if _, _, err := a.room.AddBackupTarget(t.Context(), Target{Name: "cloud", Endpoint: server.URL,
		Bucket: backuptest.BucketName, AccessKey: backuptest.AccessKey}, Secrets{SecretKey: backuptest.SecretKey}); err != nil {
		t.Fatal(err)
	}
	ops, err := a.room.RunBackup(t.Context(), "cloud", []string{"vm1"})
	if err != nil {
		t.Fatal(err)
	}
	a.keeper.work(t.Context(), a.State(), a.State().BackupJob(ops[0].ID))
	for key, data := range s3.Objects() {
		if strings.HasPrefix(key, "data/") {
			s3.Set(key, data[:5000])
		}
	}
	s3.Fail(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodGet {
			return false
		}
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprint(w, "<Error><Code>AccessDenied</Code></Error>")
		return true
	})
	err = a.room.VerifyBackup(t.Context(), Filter{Volume: "vm1"}, func(*Saved, int, int) {})
	if !errors.Is(err, backup.ErrDamaged) || !strings.Contains(err.Error(), "refuses the access key") {
		t.Error(err)
	}
}

// A volume without an owner holds up no other one, and is saved as soon as it can be.
func TestSilentOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, _ := pair(t)
		if _, err := a.CreateVolume(t.Context(), cluster.VolumeSpec{Name: "vm3", SizeBytes: 1 << 20, BlockBytes: 512,
			PhysicalBytes: 4096}); err != nil {
			t.Fatal(err)
		}
		ids := func(names ...string) (list []vol.ID) {
			for _, name := range names {
				list = append(list, a.State().VolumeNamed(name).ID)
			}
			return list
		}
		saved := func(names ...string) func() bool {
			return func() bool {
				return a.idle() && !slices.ContainsFunc(ids(names...), func(id vol.ID) bool {
					return a.State().SavedVolume("nas", id) == nil
				})
			}
		}
		a.silent = ids("vm1", "vm2")
		for _, group := range [][]string{{"vm1"}, {"vm2", "vm3"}} {
			if _, err := a.room.SetBackupSchedule(t.Context(), Schedule{Volumes: group, Every: 24 * time.Hour,
				Keep: backup.Policy{Daily: 7}}); err != nil {
				t.Fatal(err)
			}
		}
		live(t, time.Minute, saved("vm3"), a)
		live(t, time.Hour, nil, a)
		lines, err := a.room.SavedVolumes(t.Context())
		if err != nil || lines[0].Job == nil || lines[0].Job.Trouble != "its owner is dead" || saved("vm1")() {
			t.Errorf("%v, %+v", err, lines)
		}
		if n := len(a.State().Snapshots); n != 1 {
			t.Errorf("%d snapshots for one backup", n)
		}
		a.silent = nil
		live(t, time.Hour+time.Minute, saved("vm1", "vm2"), a)
		if s := a.State().BackupSchedules; s[0].Trouble+s[1].Trouble != "" {
			t.Errorf("%+v, %+v", s[0], s[1])
		}
	})
}

// A schedule that is corrected, or removed, while a backup runs has the last word about the old backups.
func TestScheduleChangesMeanwhile(t *testing.T) {
	for _, x := range []struct {
		what          string
		before, after Schedule
		left          int
	}{
		{"more stays", Schedule{Every: 24 * time.Hour, Keep: backup.Policy{Hourly: 1}},
			Schedule{Every: 24 * time.Hour, Keep: backup.Policy{Hourly: 9}}, 2},
		{"less stays", Schedule{Every: 24 * time.Hour, Keep: backup.Policy{Hourly: 9}},
			Schedule{Every: 24 * time.Hour, Keep: backup.Policy{Hourly: 1}}, 1},
		{"there is none", Schedule{Every: 24 * time.Hour, Keep: backup.Policy{Hourly: 1}}, Schedule{}, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			a, _, _ := pair(t)
			set := func(s Schedule) error {
				s.Volumes = []string{"vm1"}
				_, err := a.room.SetBackupSchedule(t.Context(), s)
				return err
			}
			if err := set(x.before); err != nil {
				t.Fatal(err)
			}
			live(t, time.Minute, a.idle, a)
			time.Sleep(time.Hour)
			copy(a.content[1], "changed")
			a.gate = func(uint64) error {
				a.gate = nil
				return set(x.after)
			}
			a.save(t, "vm1")
			if list, _, err := a.room.Backups(t.Context(), Filter{Volume: "vm1"}); err != nil || len(list) != x.left {
				t.Errorf("%s: %d backups are left, %v", x.what, len(list), err)
			}
		})
	}
}

// A block that no node can read ends the backup of its snapshot: the next run saves a new one.
func TestUnreadableSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := pair(t)
		a.gate = func(uint64) error { return fmt.Errorf("block 7: %w", replication.ErrMedium) }
		b.gate = a.gate
		if _, err := a.room.SetBackupSchedule(t.Context(), Schedule{Volumes: []string{"vm1"}, Every: time.Hour,
			Keep: backup.Policy{Hourly: 9}}); err != nil {
			t.Fatal(err)
		}
		live(t, time.Minute, a.idle, a, b)
		o := a.State().Operations[0]
		if o.State != cluster.OperationFailed || !strings.Contains(o.Text, "snapshot vm1@backup-nas-") ||
			!strings.Contains(o.Text, "block 7") || !strings.Contains(o.Text, "twinsan backup run vm1") {
			t.Errorf("%+v", o)
		}
		if n := len(a.State().Snapshots); n != 0 {
			t.Errorf("%d snapshots stay", n)
		}
		a.gate, b.gate = nil, nil
		live(t, time.Hour+time.Minute, func() bool { return a.State().SavedVolume("nas", 1) != nil }, a, b)
	})
}

// The backup that is being restored stays, and backups that wait do not hold up its restore.
func TestRestoreIsSpared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, _ := pair(t)
		if _, err := a.room.SetBackupSchedule(t.Context(), Schedule{Volumes: []string{"vm1"}, Every: time.Hour,
			Keep: backup.Policy{Hourly: 1}}); err != nil {
			t.Fatal(err)
		}
		live(t, time.Minute, func() bool { return a.State().SavedVolume("nas", 1) != nil }, a)
		old, _, err := a.room.RestoreBackup(t.Context(), Filter{Volume: "vm1"}, "back", false)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := a.room.PruneBackups(t.Context(), "", []string{old.ID}); !errors.Is(err, cluster.ErrRefused) {
			t.Errorf("it is deleted by hand: %v", err)
		}
		restore := a.State().BackupJobs[0].ID
		a.keeper.jobs[restore] = true // it takes long
		live(t, time.Hour+time.Minute, func() bool { return a.State().SavedVolume("nas", 1).Backup != old.ID }, a)
		if list, _, err := a.room.Backups(t.Context(), Filter{ID: old.ID}); err != nil || len(list) != 1 {
			t.Errorf("the schedule has deleted it: %v", err)
		}
		delete(a.keeper.jobs, restore)
		live(t, time.Hour, a.idle, a)
		if v := a.State().VolumeNamed("back"); v.Filling != "" || a.State().Operation(restore).State != cluster.OperationDone {
			t.Errorf("%+v", a.State().Operation(restore))
		}

		k := &Keeper{jobs: map[uint64]bool{}}
		if !k.take(1, false) || !k.take(2, false) || k.take(3, false) || !k.take(4, true) || k.take(5, true) || k.take(4, true) {
			t.Errorf("jobs %v", k.jobs)
		}
	})
}

// A target that does not answer may have the newest backup.
func TestRestoreWithSilentTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, _ := pair(t)
		b := a.save(t, "vm1")
		other := filepath.Join(t.TempDir(), "other")
		if err := os.Mkdir(other, 0o700); err != nil {
			t.Fatal(err)
		}
		if _, _, err := a.room.AddBackupTarget(t.Context(), Target{Name: "hourly", Directory: other}, Secrets{}); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(other, other+"-away"); err != nil {
			t.Fatal(err)
		}
		for _, x := range []struct {
			f    Filter
			want error
		}{{Filter{Volume: "vm1"}, cluster.ErrRefused}, {Filter{Volume: "vm1", Target: "nas"}, nil}, {Filter{ID: b.ID}, nil}} {
			if _, err := a.room.newest(t.Context(), x.f); !errors.Is(err, x.want) {
				t.Errorf("%+v: %v", x.f, err)
			}
		}
	})
}

// Errors are logged, so they have no keys. The caller that has drawn the key can go on with it.
func TestNewKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, _ := pair(t)
		s := Secrets{Key: backup.NewKey().Text(), New: true}
		nowhere := Target{Name: "two", Directory: "/nowhere"}
		if _, _, err := a.room.AddBackupTarget(t.Context(), nowhere, s); !errors.Is(err, cluster.ErrInvalid) {
			t.Errorf("no directory: %v", err) // the client need not tell a key
		}
		place := Target{Name: "two", Directory: t.TempDir()}
		a.cut.Store(true)
		if _, key, err := a.room.AddBackupTarget(t.Context(), place, s); err == nil || key != "" ||
			strings.Contains(err.Error(), s.Key) {
			t.Errorf("%q, %v", key, err)
		}
		a.cut.Store(false)
		if _, key, err := a.room.AddBackupTarget(t.Context(), place, s); err != nil || key != s.Key {
			t.Errorf("%q, %v", key, err)
		}
	})
}

// Nothing has changed when the server of a bucket does not answer: then nobody is told of a key that may be in use.
func TestBucketWithoutServer(t *testing.T) {
	a, _, _ := pair(t)
	server := httptest.NewServer(backuptest.New())
	server.Close()
	place := Target{Name: "cloud", Endpoint: server.URL, Bucket: backuptest.BucketName, AccessKey: backuptest.AccessKey}
	_, _, err := a.room.AddBackupTarget(t.Context(), place, Secrets{SecretKey: backuptest.SecretKey})
	if !errors.Is(err, cluster.ErrInvalid) || !strings.Contains(err.Error(), "connection refused") {
		t.Error(err)
	}
}

// A node that was suspended before it began to write finds out that another one has the job, or has ended it.
func TestRestoreOfAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := pair(t)
		saved := a.save(t, "vm1")
		_, o, err := a.room.RestoreBackup(t.Context(), Filter{ID: saved.ID}, "back", false)
		if err != nil {
			t.Fatal(err)
		}
		late := &attempt{parts: a.keeper.parts, state: a.State(), job: a.State().BackupJob(o.ID),
			progress: &progress{now: time.Now}}
		if _, err := b.WorkOnBackup(t.Context(), o.ID, 0, cluster.BackupProgress{}); err != nil {
			t.Fatal(err)
		}
		content := a.bytes(a.State().VolumeNamed("back").ID)
		if _, err := late.do(t.Context()); !errors.Is(err, errLost) || len(bytes.Trim(content, "\x00")) > 0 {
			t.Errorf("it writes beside the other one: %v", err)
		}
		live(t, time.Hour, a.idle, b)
		copy(content, "a host writes")
		if _, err := late.do(t.Context()); !errors.Is(err, errLost) || !bytes.HasPrefix(content, []byte("a host writes")) {
			t.Errorf("it writes into a volume that is whole: %v, %q", err, content[:16])
		}
	})
}

// A restore fails on lost data, and the error says how to restore the rest and list the gaps.
func TestRestoreSkipsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, folder := pair(t)
		b := a.save(t, "vm1")
		packs, err := filepath.Glob(filepath.Join(folder, "data", "*", "*"))
		if err != nil || len(packs) == 0 {
			t.Fatal(packs, err)
		}
		for _, pack := range packs {
			f, err := os.OpenFile(pack, os.O_WRONLY, 0)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := f.WriteAt([]byte("damage"), 5000); err != nil {
				t.Fatal(err)
			}
			f.Close()
		}
		restore := func(name string, skipLost bool) (*cluster.Operation, *cluster.Volume) {
			t.Helper()
			_, o, err := a.room.RestoreBackup(t.Context(), Filter{ID: b.ID}, name, skipLost)
			if err != nil {
				t.Fatal(err)
			}
			live(t, time.Hour, a.idle, a)
			return a.State().Operation(o.ID), a.State().VolumeNamed(name)
		}
		if o, v := restore("all", false); o.State != cluster.OperationFailed || !strings.Contains(o.Text, "--skip-lost") ||
			v.Filling == "" {
			t.Errorf("%+v, %+v", o, v)
		}
		o, v := restore("rest", true)
		want := bytes.Clone(a.bytes(1))
		if strings.HasSuffix(o.Text, " 0-1048575") { // either half may be first in the pack
			clear(want[:1<<20])
		} else {
			clear(want[1<<20:])
		}
		if o.State != cluster.OperationDone || !strings.Contains(o.Text, ": 1 MiB, ") || !bytes.Equal(a.bytes(v.ID), want) {
			t.Errorf("another part than the damaged one is missing: %+v", o)
		}
	})
}

func TestLosses(t *testing.T) {
	l := &losses{}
	if l.text() != "" {
		t.Error(l.text())
	}
	l.add(0, 4096)
	l.add(4096, 4096)
	l.add(1<<20, 4096)
	if got := l.text(); !strings.HasSuffix(got, ": 12 KiB, at the offsets 0-8191 1048576-1052671") {
		t.Error(got)
	}
	for i := range uint64(60) {
		l.add(1<<30+i*8192, 4096)
	}
	if got := l.text(); !strings.HasSuffix(got, " and 12 more") {
		t.Error(got)
	}
}
