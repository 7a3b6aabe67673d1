package lsfs

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// coldStores are stores for which all that moves is cold, so that groups are made where a pool
// would take days to.
type coldStores struct {
	mu  sync.Mutex
	all []*Store
}

// every gives the stores for every n-th seed.
func (c *coldStores) every(n, seed uint64) *coldStores {
	if seed%n != 0 {
		return nil
	}
	return c
}

func (c *coldStores) add(s *Store) {
	if c == nil {
		return
	}
	s.rooms().cleaner.turn.Lock()
	s.rooms().cleaner.packing.eager = true
	s.rooms().cleaner.turn.Unlock()
	c.mu.Lock()
	c.all = append(c.all, s)
	c.mu.Unlock()
}

// chill cleans up to most sealed segments that hold blocks, whatever it gains, or packs them, and seals what was
// written, so that it is cleaned by the next call.
func chill(s *Store, most int, pack bool) {
	var full []uint32
	s.mu.RLock()
	for n, seg := range s.segs.All() {
		if seg.State() == disks.SegmentSealed && seg.Live() > 0 && !seg.Bad() && len(full) < most {
			full = append(full, uint32(n))
		}
	}
	s.mu.RUnlock()
	for _, n := range full {
		if pack {
			s.rooms().cleaner.empty(n, toPack)
		}
		s.rooms().cleaner.empty(n, toClean) // the segments that were not worth packing
	}
	s.rooms().cleaner.turn.Lock()
	s.mu.Lock()
	for i := range s.rooms().cleaner.out {
		s.rooms().cleaner.out[i].seal()
	}
	s.mu.Unlock()
	s.rooms().cleaner.turn.Unlock()
}

// mustHaveMet: a test of all seeds made groups, moved some, took some apart, and read some.
func (c *coldStores) mustHaveMet(t *testing.T) { c.mustHave(t, true) }

// mustHave is the same; if moved is false, no group needs to have been moved or taken apart.
func (c *coldStores) mustHave(t *testing.T, moved bool) {
	var made, kept, ended, read int64
	for _, s := range c.all {
		p := &s.rooms().cleaner.packing
		made, kept, ended, read = made+p.groups.Load(), kept+p.kept.Load(), ended+p.ended.Load(),
			read+s.stats.read.groups.Load()
	}
	t.Logf("%d groups made, %d moved whole, %d taken apart, %d read", made, kept, ended, read)
	if *seedFlag == 0 && (made == 0 || moved && (kept == 0 || ended == 0) || read == 0) {
		t.Error("groups were not met")
	}
}

// groupRig is a store whose volume 1 holds prose in groups, as far as that goes, and nothing cached.
func groupRig(t *testing.T, blocks int, sizes ...int64) (*rig, *Store) {
	t.Helper()
	r := newRig(t, 1, sizes...)
	r.opts = func(c *Config) { c.ScrubInterval = -1; c.ReadAhead = -1 }
	r.configure()
	s := r.start()
	mustCreate(t, s, 1, uint64(blocks))
	fill(newClient(t, s), 1, new(vol.Seq), blocks, prose)
	for range 4 {
		cleanAll(t, s) // in segments of 256 KiB few of a pass are not in one
	}
	mustClose(t, s)
	s = r.start()
	<-s.filled // it reads pages
	return r, s
}

// entriesOf gives the entries of the blocks of volume 1 that are members of groups, by block.
func entriesOf(t *testing.T, s *Store, blocks int) map[int]format.Entry {
	t.Helper()
	ctx := context.Background()
	rc, err := s.lease(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer s.giveBack(rc)
	list := map[int]format.Entry{}
	for at := 0; at < blocks; at += readBlocks {
		if err := s.Volume(1).resolve(ctx, rc, lookup{first: uint64(at), count: min(readBlocks, blocks-at), have: haveNone}); err != nil {
			t.Fatal(err)
		}
		for i := range rc.blocks {
			if l := &rc.blocks[i]; l.e.Encoding == dedup.ZstdGroup {
				list[at+l.index] = l.e
			}
		}
		s.letGo(rc)
	}
	return list
}

// groupsOf counts the groups that entries are members of.
func groupsOf(list map[int]format.Entry) int {
	seen := map[format.Addr]bool{}
	for _, e := range list {
		seen[e.Addr] = true
	}
	return len(seen)
}

func mustHold(t *testing.T, v *Volume, first, blocks int, content func(uint64) []byte) {
	t.Helper()
	buf := make([]byte, blocks*dedup.BlockSize)
	if err := v.Read(context.Background(), uint64(first)*dedup.BlockSize, buf); err != nil {
		t.Fatal(err)
	}
	for i := range blocks {
		if !bytes.Equal(buf[i*dedup.BlockSize:][:dedup.BlockSize], content(uint64(first+i))) {
			t.Fatalf("block %d has other content", first+i)
		}
	}
}

// TestGroupReads: a scan in long commands decodes each group about once, wherever the commands begin; a
// read of one block is one read of the device and one group.
func TestGroupReads(t *testing.T) {
	oneClient(t)
	const blocks = 1024
	r, s := groupRig(t, blocks, 48<<20)
	list := entriesOf(t, s, blocks)
	groups := int64(groupsOf(list))
	if len(list) < blocks*3/4 || groups*dedup.PackedBlocks != int64(len(list)) {
		t.Fatalf("%d of %d blocks are in %d groups", len(list), blocks, groups)
	}
	for _, first := range []int{0, 3} {
		was := s.Stats().GroupReads
		for at := first; at < blocks; at += readBlocks {
			mustHold(t, s.Volume(1), at, min(readBlocks, blocks-at), prose)
		}
		// One more for each that two commands share.
		if n := s.Stats().GroupReads - was; n < groups*3/4 || groups+blocks/readBlocks < n {
			t.Errorf("a scan from %d decoded %d times for %d groups", first, n, groups)
		}
		mustClose(t, s)
		s = r.start()
		<-s.filled
	}
	rng := testRand(3)
	mustHold(t, s.Volume(1), 0, 1, prose) // brings the maps in
	for range 20 {
		at := rng.IntN(blocks)
		if _, ok := list[at]; !ok || s.Volume(1).TryRead(uint64(at)*dedup.BlockSize, make([]byte, dedup.BlockSize)) {
			continue
		}
		was := s.Stats()
		mustHold(t, s.Volume(1), at, 1, prose)
		if st := s.Stats(); st.GroupReads != was.GroupReads+1 || st.DeviceReads != was.DeviceReads+1 {
			t.Fatalf("a read of block %d decoded %d groups with %d reads", at, st.GroupReads-was.GroupReads,
				st.DeviceReads-was.DeviceReads)
		}
	}
	// Sectors, and reads that begin and end in a block.
	for _, c := range [][2]int{{512, 512}, {3 * 512, 5 * 4096}, {4096, 7 * 512}, {0, 64 << 10}} {
		buf := make([]byte, c[1]+7)[7:] // not aligned for the device
		if err := s.Volume(1).Read(context.Background(), uint64(64*4096+c[0]), buf); err != nil {
			t.Fatal(err)
		}
		for i := range buf {
			at := 64*4096 + c[0] + i
			if buf[i] != prose(uint64(at / 4096))[at%4096] {
				t.Fatalf("byte %d of %v", i, c)
			}
		}
	}
	mustCheck(t, s)
	mustClose(t, s)
}

// TestGroupReadsAhead: a reader that goes through cold data in single blocks causes one decode per part of a group, not
// one per block.
func TestGroupReadsAhead(t *testing.T) {
	oneClient(t)
	const blocks = 2048
	r, s := groupRig(t, blocks, 48<<20)
	groups := int64(groupsOf(entriesOf(t, s, blocks)))
	mustClose(t, s)
	r.opts = func(c *Config) { c.ScrubInterval = -1; c.L1Bytes = 16 << 20 }
	r.configure()
	s = r.start()
	<-s.filled
	for at := range blocks {
		mustHold(t, s.Volume(1), at, 1, prose)
		until(t, "read ahead", func() bool { return len(s.ahead.jobs) == 0 })
	}
	if n := s.Stats().GroupReads; n > 2*groups {
		t.Errorf("decoded %d times for %d groups", n, groups)
	}
	mustClose(t, s)
}

// TestGroupLife: members die one by one, and each takes its share of the live bytes along. The cleaner moves a group as
// it is while all members live, and packs the living members of other groups anew. Clones and snapshots hold members, a
// start after a crash finds all of it, and the last member takes the group along.
func TestGroupLife(t *testing.T) {
	oneClient(t)
	const blocks = 1024
	r, s := groupRig(t, blocks, 48<<20)
	ctx := context.Background()
	p := &s.rooms().cleaner.packing
	c := newClient(t, s)
	seq := s.Volume(1).Meta().Durable.Seq
	list := entriesOf(t, s, blocks)
	restart := func() {
		t.Helper()
		mustCheck(t, s)
		old := s
		r = r.crash(devicetest.CrashOptions{Seed: uint64(seq), Keep: 0.5, Tear: true})
		mustClose(t, old)
		s = r.start()
		c, p = newClient(t, s), &s.rooms().cleaner.packing
		mustCheck(t, s)
	}
	// Every member of three groups, one after the other; every second of others.
	rng := testRand(4)
	dead := map[int]bool{}
	kill := func(at int) {
		t.Helper()
		e := list[at]
		s.mu.RLock()
		was := s.segs.At(e.Addr.Segment()).Live()
		s.mu.RUnlock()
		seq++
		c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Start: vol.BlockNo(at), Count: 1})
		dead[at] = true
		s.mu.RLock()
		now := s.segs.At(e.Addr.Segment()).Live()
		s.mu.RUnlock()
		if was-now != e.Share() || e.Share() < uint32(e.Len)/dedup.PackedBlocks ||
			uint32(e.Len)/dedup.PackedBlocks+1 < e.Share() {
			t.Fatalf("block %d of %d bytes took %d along, its share is %d", at, e.Len, was-now, e.Share())
		}
	}
	ends := map[format.Addr]int{}
	for at := range blocks {
		if e, ok := list[at]; ok && (len(ends) < 3 || ends[e.Addr] > 0) {
			ends[e.Addr]++
			kill(at)
		} else if ok && at > blocks/2 && rng.IntN(2) == 0 {
			kill(at)
		}
	}
	for a, n := range ends {
		if n != dedup.PackedBlocks {
			t.Fatalf("group at %x has %d members", uint64(a), n)
		}
	}
	content := func(n uint64) []byte {
		if dead[int(n)] {
			return make([]byte, dedup.BlockSize)
		}
		return prose(n)
	}
	mustHold(t, s.Volume(1), 0, blocks, content)
	restart()
	mustHold(t, s.Volume(1), 0, blocks, content)

	// A clone and a snapshot keep the members that live now; then more of them die in the volume.
	seq++
	c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Snapshot: 9})
	for at := blocks / 4; at < blocks/2; at++ {
		dead[at] = true
	}
	seq++
	c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Start: blocks / 4, Count: blocks / 4})
	data := s.segs.Data()
	for range 3 {
		cleanAll(t, s)
	}
	if p.kept.Load() == 0 || p.ended.Load() == 0 || p.groups.Load() == 0 {
		t.Fatalf("%d groups moved whole, %d taken apart, %d made", p.kept.Load(), p.ended.Load(), p.groups.Load())
	}
	// After the cleaner has taken groups apart, no group is left that is garbage in part.
	whole := map[format.Addr]int{}
	err := core{s}.eachEntryPage(nil, func(_ BID, page []byte) {
		var e format.Entry
		for i := range format.EntriesPerPage {
			if format.ParseEntry(format.EntryAt(page, i), &e); e.Addr != 0 && e.Encoding == dedup.ZstdGroup {
				whole[e.Addr]++
			}
		}
	})
	for a, n := range whole {
		if err != nil || n != dedup.PackedBlocks {
			t.Fatalf("%v: %d members are left at %x", err, n, uint64(a))
		}
	}
	// The living do not take more room for it, but for a few that found no company.
	if now := s.segs.Data(); data+data/20 < now {
		t.Fatalf("%d bytes became %d", data, now)
	}
	mustHold(t, s.Volume(1), 0, blocks, content)
	restart()
	mustHold(t, s.Volume(1), 0, blocks, content)
	mustHold(t, &s.Snapshot(9).content, blocks/4, blocks/4, prose)

	x, err := s.Explain(ctx, true, nil)
	if err != nil || x.Volumes+x.Snapshots != s.segs.Data() || x.Snapshots == 0 || x.Unsettled != 0 {
		t.Fatalf("%+v, %v", x, err)
	}
	if last := mustScrub(t, s); last.Damaged != 0 || last.Counters != 0 {
		t.Fatalf("%+v", last)
	}
	var dump strings.Builder
	mustClose(t, s)
	if err := DumpPool(ctx, r.cfg, DumpOptions{Segment: format.NoSegment, Volume: 1, Count: blocks},
		&dump); err != nil || !strings.Contains(dump.String(), "number 7 of 8 in") {
		t.Fatalf("%v\n%s", err, dump.String())
	}
	s = r.start()
	if err := s.DeleteVolume(ctx, 1); err != nil {
		t.Fatal(err)
	}
	if err := s.DeleteSnapshot(ctx, 9); err != nil {
		t.Fatal(err)
	}
	if err := s.trimmer.wait(ctx); err != nil {
		t.Fatal(err)
	}
	if n := s.segs.Data(); n != 0 {
		t.Fatalf("%d bytes are live when all is gone", n)
	}
	mustCheck(t, s)
	mustClose(t, s)
}

// TestGroupDamage: a damaged group is refused by every reader of every member, left where it is by the
// cleaner, and repaired member by member from a donor, by scrub or by a reader. Scrub counts living members only.
func TestGroupDamage(t *testing.T) {
	const blocks = 512
	ctx := context.Background()
	r, s := groupRig(t, blocks, 48<<20)
	list := entriesOf(t, s, blocks)
	var places []int
	for at := range list {
		places = append(places, at)
	}
	slices.Sort(places)
	first := list[places[0]]
	var members []int
	for _, at := range places {
		if e := list[at]; sameGroup(&e, &first) {
			members = append(members, at)
		}
	}
	c := newClient(t, s)
	seq := s.Volume(1).Meta().Durable.Seq + 1
	c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Start: vol.BlockNo(members[2]), Count: 1})
	flip := func(bit int64) {
		d, off := s.segs.Locate(first.Addr)
		r.disks[d.Path()].FlipBit(off, bit)
	}
	flip(int64(first.Len)*4 + 3)
	buf, red := make([]byte, dedup.BlockSize), dedup.NewReducer(testKey)
	for _, at := range members {
		err := s.Volume(1).Read(ctx, uint64(at)*dedup.BlockSize, buf)
		var ce *CorruptError
		if bad := errors.As(err, &ce); bad != (at != members[2]) || bad && (ce.Fingerprint != list[at].Fingerprint ||
			ce.Block != vol.BlockNo(at)) {
			t.Fatalf("member %d: %v", at, err)
		}
	}
	if _, err := readStored(s.Volume(1), vol.BlockNo(members[0]), 1); err == nil {
		t.Fatal("a damaged block goes to another node")
	}
	if r, err := s.check(ctx, true); err != nil || r.Count != dedup.PackedBlocks-1 {
		t.Fatal(r, err)
	}
	if last := mustScrub(t, s); last.Damaged != dedup.PackedBlocks-1 || last.Lost != dedup.PackedBlocks-1 ||
		last.Repaired != 0 {
		t.Fatalf("without a donor: %+v", last)
	}
	s.rooms().cleaner.empty(first.Addr.Segment(), toClean)
	if got := entriesOf(t, s, blocks)[members[0]]; got.Addr != first.Addr {
		t.Fatal("a damaged group was moved")
	}
	// A read repairs one member. The others stay as they are.
	repair := func(at int) dedup.Block {
		enc, data := red.Encode(make([]byte, 0, dedup.EncodeRoom), prose(uint64(at)), true)
		return dedup.Block{Fingerprint: red.Fingerprint(prose(uint64(at))), Encoding: enc, Data: data,
			Sum: dedup.Sum(data)}
	}
	if err := s.Volume(1).Repair(ctx, vol.BlockNo(members[5]), repair(members[5])); err != nil {
		t.Fatal(err)
	}
	mustHold(t, s.Volume(1), members[5], 1, prose)
	s.setBlockDonor(func(_ context.Context, fp dedup.Fingerprint, _ []Place) (dedup.Block, error) {
		for _, at := range members {
			if list[at].Fingerprint == fp {
				return repair(at), nil
			}
		}
		return dedup.Block{}, ErrNotFound
	})
	if last := mustScrub(t, s); last.Damaged != dedup.PackedBlocks-2 || last.Repaired != last.Damaged ||
		last.Counters != 0 {
		t.Fatalf("%+v", last)
	}
	content := func(n uint64) []byte {
		if int(n) == members[2] {
			return make([]byte, dedup.BlockSize)
		}
		return prose(n)
	}
	mustHold(t, s.Volume(1), 0, blocks, content)
	mustCheck(t, s)

	// Commits of a segment with groups are damaged: all that lives there goes elsewhere.
	second := list[places[len(places)-1]]
	d, off := s.segs.Locate(format.MakeAddr(second.Addr.Segment(), 0))
	r.disks[d.Path()].FlipBit(off, 777)
	if last := mustScrub(t, s); last.Damaged == 0 || last.Lost != 0 {
		t.Fatalf("%+v", last)
	}
	if got := entriesOf(t, s, blocks)[places[len(places)-1]]; got.Addr == second.Addr {
		t.Fatal("a block stands behind a damaged commit")
	}
	mustHold(t, s.Volume(1), 0, blocks, content)
	mustCheck(t, s)
	mustClose(t, s)
}

// TestGroupThatIsNone: identities that no writer wrote are damaged blocks, and nothing else happens.
func TestGroupThatIsNone(t *testing.T) {
	const blocks = 512
	ctx := context.Background()
	_, s := groupRig(t, blocks, 48<<20)
	list := entriesOf(t, s, blocks)
	at := 0
	for list[at].Addr == 0 {
		at++
	}
	buf, p := make([]byte, dedup.BlockSize), newProver(s.segs, s.reads, s.cfg.Key, s.news.Logger)
	defer p.close()
	for name, change := range map[string]func(e *format.Entry){
		"index":    func(e *format.Entry) { e.Index = dedup.PackedBlocks },
		"index2":   func(e *format.Entry) { e.Index = 255 },
		"no bytes": func(e *format.Entry) { e.Len, e.Sum = 0, 0 },
		"few":      func(e *format.Entry) { e.Len = 7 },
		"many":     func(e *format.Entry) { e.Len = 1<<16 - 1 },
		"a block":  func(e *format.Entry) { e.Encoding = dedup.Zstd },
		"behind":   func(e *format.Entry) { e.Addr = format.MakeAddr(e.Addr.Segment(), format.SegmentMin-1) },
	} {
		put := func(e format.Entry) {
			s.mu.Lock()
			leaf, _, _, _ := s.pg.Lookup(s.holderOf(1).mapTree, pages.WordShift, uint64(at))
			b, _, _ := s.entryOf(BID(format.Word(leaf, at)))
			format.PutEntry(b, &e)
			s.mu.Unlock()
		}
		e := list[at]
		change(&e)
		put(e)
		err := s.Volume(1).Read(ctx, uint64(at)*dedup.BlockSize, buf)
		if _, ok := errors.AsType[*CorruptError](err); !ok {
			t.Errorf("%s: %v", name, err)
		}
		if r, err := s.check(ctx, true); err != nil || r.OK() {
			t.Errorf("%s: %v %v", name, r, err)
		}
		s.rooms().cleaner.empty(list[at].Addr.Segment(), toClean)
		// As scrub does, which would also correct what the segments count.
		bad := 0
		p.prove([]suspect{{e: e, nowhere: !s.segs.Valid(e.Addr, uint32(e.Len))}}, func(*suspect, uint32, error) {
			bad++
		})
		if bad != 1 {
			t.Errorf("%s: proved", name)
		}
		put(list[at])
	}
	mustClose(t, s)
}

// TestGroupReadAllocatesNothing: neither alone nor in a row.
func TestGroupReadAllocatesNothing(t *testing.T) {
	oneClient(t)
	flat := make(flatDisk, 64<<20)
	open := func(string) (device.Device, error) { return &lockedDisk{flatDisk: flat}, nil }
	err := Format(context.Background(), FormatConfig{Key: testKey, Devices: []string{"flat"}, OpenDevice: open,
		SegmentBytes: format.SegmentMin})
	if err != nil {
		t.Fatal(err)
	}
	s, err := Open(context.Background(), Config{Devices: []string{"flat"}, OpenDevice: open, Key: testKey,
		L1Bytes: 1 << 20, MetadataBytes: 16 << 20, IndexBytes: 1 << 20, ReadAhead: -1})
	if err != nil {
		t.Fatal(err)
	}
	const blocks = 1024
	v := mustCreate(t, s, 1, blocks)
	fill(newClient(t, s), 1, new(vol.Seq), blocks, prose)
	cleanAll(t, s)
	cleanAll(t, s)
	buf := make([]byte, 64*dedup.BlockSize)
	n := uint64(0)
	read := func(blocks uint64) func() {
		return func() {
			n = (n + 97) % 960
			if err := v.Read(context.Background(), n*dedup.BlockSize, buf[:blocks*dedup.BlockSize]); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, blocks := range []uint64{1, 8, 64} {
		for range 200 {
			read(blocks)()
		}
		was := s.Stats().GroupReads
		if a := testing.AllocsPerRun(300, read(blocks)); a != 0 {
			t.Errorf("%.1f allocations per read of %d blocks", a, blocks)
		}
		if s.Stats().GroupReads-was < 100 {
			t.Errorf("%d groups were read", s.Stats().GroupReads-was)
		}
	}
	mustCheck(t, s)
	mustClose(t, s)
}

// TestRaiseRoot: a pool with the oldest root version can be opened by programs that know no groups, so it gets none.
// After RaiseRoot it gets groups as soon as both roots on disk have the new version. There is no way back.
func TestRaiseRoot(t *testing.T) {
	oneClient(t)
	r := newRig(t, 1, 48<<20)
	r.opts = func(c *Config) { c.RootVersion = format.OldestRootVersion }
	r.configure()
	s := r.start()
	mustCreate(t, s, 1, 1024)
	fill(newClient(t, s), 1, new(vol.Seq), 1024, prose)
	again := func(version uint32) {
		t.Helper()
		mustHold(t, s.Volume(1), 0, 1024, prose)
		mustCheck(t, s)
		mustClose(t, s)
		s = r.start()
		if got := s.ckpt.version.Load(); got != version {
			t.Fatalf("a root of version %d, want %d", got, version)
		}
	}
	for range 3 {
		cleanAll(t, s)
	}
	if p := &s.rooms().cleaner.packing; p.groups.Load() != 0 || p.blocks.Load() == 0 {
		t.Fatalf("%d groups, %d blocks packed", p.groups.Load(), p.blocks.Load())
	}
	again(format.OldestRootVersion)
	s.RaiseRoot(format.RootVersion)
	s.RaiseRoot(format.OldestRootVersion)
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	cleanAll(t, s)
	if n := s.rooms().cleaner.packing.groups.Load(); n != 0 {
		t.Fatalf("%d groups, and the root before is older", n)
	}
	cleanAll(t, s)
	if s.rooms().cleaner.packing.groups.Load() == 0 {
		t.Fatal("no groups")
	}
	again(format.RootVersion)
	again(format.RootVersion)
	mustClose(t, s)
}

// TestGroupTiers: blocks that move to capacity go there in groups. A member that is read again and again comes back by
// itself, and the others stay; when the device is lost each member is repaired by itself.
func TestGroupTiers(t *testing.T) {
	oneClient(t)
	ctx := context.Background()
	const blocks = 1024
	r := newTiers(t, 32<<20, 32<<20)
	r.opts = func(c *Config) { c.ScrubInterval = -1; c.ReadAhead = -1 }
	r.configure()
	s := r.start()
	mustCreate(t, s, 1, blocks)
	fill(newClient(t, s), 1, new(vol.Seq), blocks, prose)
	if err := (core{s}).turnTheLog(); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := s.checkpoint(); err != nil { // from then on no older program can open it
			t.Fatal(err)
		}
	}
	s.rooms().cleaner.mu.Lock() // the cleaner itself is idle: the pool is far from full
	for range 20 {
		if victim := coldest(s); victim != format.NoSegment {
			s.rooms().cleaner.empty(victim, toDemote)
		}
	}
	s.rooms().cleaner.mu.Unlock()
	// Looking for where blocks stand counts as a read of them, too: those that are seen twice come back.
	unseen := func() {
		for i := range s.heat.seen {
			s.heat.seen[i].Store(0)
		}
	}
	list := entriesOf(t, s, blocks)
	unseen()
	on := where(t, s.Volume(1), 0, blocks)
	unseen()
	if len(list) < blocks/2 || on[disks.Capacity] < len(list) {
		t.Fatalf("%d blocks in groups, %d on capacity", len(list), on[disks.Capacity])
	}
	at := 0
	for list[at].Addr == 0 {
		at++
	}
	buf := make([]byte, dedup.BlockSize)
	until(t, "promotion", func() bool {
		if err := s.Volume(1).Read(ctx, uint64(at)*dedup.BlockSize, buf); err != nil {
			t.Fatal(err)
		}
		forget(t, s.Volume(1), at+1)
		return where(t, s.Volume(1), uint64(at), uint64(at)+1)[disks.Flash] == 1
	})
	unseen()
	now := entriesOf(t, s, blocks)
	if _, still := now[at]; still || len(now) < blocks/4 {
		t.Fatalf("%d of %d blocks are in groups after some came back", len(now), len(list))
	}
	unseen()
	mustHold(t, s.Volume(1), 0, blocks, prose)
	unseen()
	mustCheck(t, s)
	r.giveUp(t, s, "capacity")
	s = r.start()
	s.rooms().refetcher.end() // the scrub alone repairs
	now = entriesOf(t, s, blocks)
	if len(now) < blocks/4 {
		t.Fatalf("%d blocks are in groups", len(now))
	}
	for at = 0; now[at].Addr == 0; {
		at++
	}
	err := s.Volume(1).Read(ctx, uint64(at)*dedup.BlockSize, make([]byte, 8*dedup.BlockSize))
	if !errors.Is(err, disks.ErrLost) {
		t.Fatal(err)
	}
	red, numbers := dedup.NewReducer(testKey), map[dedup.Fingerprint]uint64{}
	for n := range uint64(blocks) {
		numbers[red.Fingerprint(prose(n))] = n
	}
	s.setBlockDonor(func(_ context.Context, fp dedup.Fingerprint, _ []Place) (dedup.Block, error) {
		enc, data := red.Encode(make([]byte, 0, dedup.EncodeRoom), prose(numbers[fp]), true)
		return dedup.Block{Fingerprint: fp, Encoding: enc, Data: data, Sum: dedup.Sum(data)}, nil
	})
	if last := mustScrub(t, s); last.Damaged < uint64(len(now)) || last.Repaired != last.Damaged || last.Counters != 0 {
		t.Fatalf("%d were in groups: %+v", len(now), last)
	}
	mustHold(t, s.Volume(1), 0, blocks, prose)
	mustCheck(t, s)
	mustClose(t, s)
}
