package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twinsan/twinsan/dedup"
)

const (
	// Merging layers may add 3 % to the blocks that are sent.
	mergeBytesPerBlock = blockBytes * 3 / 100
	// samplePacks is how many packs a run stores before it lists their sample.
	samplePacks = 64
)

// Writer makes one backup. Data and Zeros are called by one goroutine, in rising order of offsets. Close ends it.
type Writer struct {
	// GiveWay may be set before the first Data. It is called beside it, each time when compression has taken a
	// millisecond or so, and may wait to leave the processors to others. It returns at once when ctx has ended.
	GiveWay func(ctx context.Context, took time.Duration)

	r        *Repository
	ctx      context.Context
	cancel   context.CancelCauseFunc
	presence *presence
	packer   *packer
	known    *known
	reducer  *dedup.Reducer
	backup   Backup
	others   []Backup
	err      error

	// end is the end of the last range.
	end uint64
	// old has the sections of the earlier backup that were not reached, sections those that are complete.
	old      []sectionMap
	sections []sectionMap
	// per is the number of blocks of a section.
	per uint64
	// number and runs are the section that is being written.
	number uint64
	runs   []run

	segment *openSegment
	// free has segments that are packed.
	free chan *openSegment
	list *printList

	// layers are encoded layers that no segment has yet, and waiting their places in sections.
	layers  []byte
	waiting []waitingLayer
	// allowance is how many bytes of old layers may be merged.
	allowance int

	mu      sync.Mutex
	samples []byte
	sampled int
	parts   int
}

type waitingLayer struct{ section, layer int }

// openSegment collects blocks.
type openSegment struct {
	pack   *pack
	number int
	prints []print
	// text has room for the list of slots, then blocks.
	text []byte
}

const slotsRoom = 8

// Begin begins a backup. With since, an earlier backup of the volume, only what has changed after it is written;
// without, the whole content, and ranges that are left out are zeros. Packs that an interrupted run has sent are used.
// The context ends the whole run.
func (r *Repository) Begin(ctx context.Context, head Head, since *Backup) (*Writer, error) {
	if head.VolumeID == "" || head.Size == 0 {
		return nil, errors.New("a backup needs the ID and the size of its volume")
	}
	record := runRecord{What: "a backup of " + head.Volume}
	if since != nil {
		if head.Size < since.Size {
			return nil, fmt.Errorf("%s is smaller than it was at the last backup: back up the whole content",
				head.Volume)
		}
		record.Since = since.ID
	}
	p, err := r.appear(ctx, r.secrets.tag("volume "+head.VolumeID), record)
	if err != nil {
		return nil, err
	}
	w := &Writer{r: r, presence: p, backup: Backup{ID: p.id.String(), Head: head, Since: record.Since},
		known: newKnown(r, p.id), reducer: dedup.NewReducer(r.secrets.prints), allowance: 2048,
		per: sectionBlocks(head.Size), free: make(chan *openSegment, workersMax+3)}
	w.ctx, w.cancel = context.WithCancelCause(ctx)
	w.packer = newPacker(w.ctx, w.cancel, r, p.id, w.stored)
	w.packer.compressed = func(took time.Duration) {
		if w.GiveWay != nil {
			w.GiveWay(w.ctx, took)
		}
	}
	if err := w.prepare(); err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return w, nil
}

func (w *Writer) prepare() error {
	if w.backup.Since != "" {
		if gone, err := w.r.isDeleted(w.ctx, w.backup.Since); err != nil {
			return err
		} else if gone {
			return fmt.Errorf("%s: %w", w.backup.Since, ErrNoBackup)
		}
		since, m, err := w.r.open(w.ctx, w.backup.Since)
		if err != nil {
			return err
		}
		if since.VolumeID != w.backup.VolumeID {
			return fmt.Errorf("backup %s is one of another volume, %s", since.ID, since.Volume)
		}
		w.old, w.per = m.sections, m.blocks
	}
	all, err := w.r.List(w.ctx)
	if err != nil {
		return err
	}
	w.others = all
	for _, b := range slices.Backward(all) {
		if b.VolumeID == w.backup.VolumeID && len(w.backup.Known) < knownMax {
			w.backup.Known = append(w.backup.Known, b.ID)
		}
	}
	if err := w.avoid(); err != nil {
		return err
	}
	if err := w.r.refresh(w.ctx); err != nil {
		return err
	}
	for _, run := range w.presence.dead {
		if err := w.known.leftovers(w.ctx, run.id); err != nil {
			return err
		}
	}
	w.known.cost = 0
	return nil
}

// Others returns the backups that were there when this one began, the oldest first.
func (w *Writer) Others() []Backup { return w.others }

// avoid finds out which packs must not be used again: Prune may remove them, or they are damaged.
func (w *Writer) avoid() error {
	lists, err := w.r.avoidLists(w.ctx)
	if err != nil {
		return err
	}
	for _, l := range lists {
		for _, name := range l.Packs {
			if id, ok := parsePackName(name); ok {
				w.known.avoid[w.r.packs.number(id)] = true
			}
		}
	}
	marks, err := w.r.marks(w.ctx)
	for pack, m := range marks {
		w.known.avoid[pack] = true
		if w.backup.Since != "" && slices.Contains(m.Backups, w.backup.Since) {
			return fmt.Errorf("the last backup (%s) is damaged: back up the whole content (%w)", w.backup.Since,
				ErrDamaged)
		}
	}
	return err
}

// Data adds content. Offset and length are multiples of 4096, except at the end of the volume.
func (w *Writer) Data(offset uint64, data []byte) error {
	if err := w.take(offset, uint64(len(data))); err != nil {
		return err
	}
	w.backup.Changed += uint64(len(data))
	if rest := len(data) % blockBytes; rest != 0 {
		last := make([]byte, blockBytes)
		copy(last, data[len(data)-rest:])
		if data = data[:len(data)-rest]; len(data) > 0 {
			if w.err = w.blocks(offset/blockBytes, data); w.err != nil {
				return w.err
			}
		}
		offset, data = offset+uint64(len(data)), last
	}
	w.err = w.blocks(offset/blockBytes, data)
	return w.err
}

// Zeros adds a range that reads as zeros, with the same rules.
func (w *Writer) Zeros(offset, length uint64) error {
	if err := w.take(offset, length); err != nil {
		return err
	}
	for at, end := offset/blockBytes, (offset+length+blockBytes-1)/blockBytes; at < end && w.err == nil; {
		n := min(end-at, w.per-at%w.per)
		w.err = w.add(at, uint32(n), place{})
		at += n
	}
	return w.err
}

// take checks the order of ranges.
func (w *Writer) take(offset, length uint64) error {
	if w.err == nil && w.ctx.Err() != nil {
		w.err = context.Cause(w.ctx)
	}
	if w.err != nil {
		return w.err
	}
	size := w.backup.Size
	if offset < w.end || size < offset || size-offset < length || offset%blockBytes != 0 ||
		length%blockBytes != 0 && offset+length != size {
		return fmt.Errorf("range %d+%d does not follow %d in a volume of %d bytes", offset, length, w.end, size)
	}
	w.end = offset + length
	return nil
}

func (w *Writer) blocks(at uint64, data []byte) error {
	var prints [dedup.GroupBlocks]dedup.Fingerprint
	for len(data) > 0 {
		n := min(len(data), len(prints)*blockBytes)
		w.reducer.Fingerprints(&prints, data[:n])
		for i := range n / blockBytes {
			stored := place{}
			if prints[i] != (dedup.Fingerprint{}) { // else it is zero
				var err error
				if stored, err = w.block(data[i*blockBytes:][:blockBytes], print(prints[i][:printBytes])); err != nil {
					return err
				}
			}
			if err := w.add(at, 1, stored); err != nil {
				return err
			}
			at++
		}
		data = data[n:]
	}
	return nil
}

// block returns where a block is stored.
func (w *Writer) block(data []byte, p print) (place, error) {
	at, ok, err := w.known.find(w.ctx, p)
	if ok || err != nil {
		return at, err
	}
	s := w.segment
	if s == nil {
		s = w.begin()
	}
	at = place{s.pack.number, uint32(s.number<<8 | len(s.prints))}
	s.text = append(s.text, data...)
	s.prints = append(s.prints, p)
	w.list.add(w.known, p, at)
	w.allowance += mergeBytesPerBlock
	if len(s.prints) == segmentBlocks {
		w.finishSegment()
	}
	return at, nil
}

func (w *Writer) begin() *openSegment {
	var s *openSegment
	select {
	case s = <-w.free:
	default:
		s = &openSegment{text: make([]byte, 0, slotsRoom+segmentBytes)}
	}
	s.text, s.prints = s.text[:slotsRoom], make([]print, 0, segmentBlocks)
	s.pack, s.number = w.packer.begin(segmentData)
	if w.list == nil || w.list.pack != s.pack.number {
		w.finishList()
		w.list = &printList{pack: s.pack.number}
	}
	w.segment = s
	return s
}

func (w *Writer) finishList() {
	if w.list != nil {
		w.known.keep(w.list)
	}
	w.list = nil
}

func (w *Writer) finishSegment() {
	s := w.segment
	if s == nil {
		return
	}
	w.segment = nil
	var list [slotsRoom]byte
	slots := appendSlots(list[:0], func(slot int) bool { return slot < len(s.prints) })
	start := slotsRoom - len(slots)
	copy(s.text[start:], slots)
	w.packer.add(s.pack, s.number, s.text[start:], s.prints, func() { w.free <- s })
}

// add notes where blocks of one section are.
func (w *Writer) add(at uint64, blocks uint32, stored place) error {
	if number := at / w.per; number != w.number {
		if err := w.finishSection(); err != nil {
			return err
		}
		w.number = number
	}
	w.runs = addRun(w.runs, run{uint32(at % w.per), blocks, stored})
	return nil
}

// finishSection makes a layer of what has changed in the current section.
func (w *Writer) finishSection() error {
	if len(w.runs) == 0 {
		return nil
	}
	for len(w.old) > 0 && w.old[0].number < w.number {
		w.sections = append(w.sections, w.old[0])
		w.old = w.old[1:]
	}
	var layers []layer
	if len(w.old) > 0 && w.old[0].number == w.number {
		layers = w.old[0].layers
		w.old = w.old[1:]
	}
	layers, runs, err := w.merge(layers, w.runs)
	if err != nil {
		return err
	}
	w.runs = w.runs[:0]
	if len(layers)+len(runs) > 0 {
		w.sections = append(w.sections, sectionMap{w.number, slices.Clip(layers)})
	}
	if len(runs) > 0 {
		w.addLayer(runs)
	}
	if len(w.layers) >= segmentBytes {
		w.finishLayers()
	}
	return nil
}

// addLayer adds a layer to the last section, or several if the runs need more room than a segment has.
func (w *Writer) addLayer(runs []run) {
	text := appendRuns(nil, runs, &w.r.packs)
	if len(text) > mapBytes {
		w.addLayer(runs[:len(runs)/2])
		w.addLayer(runs[len(runs)/2:])
		return
	}
	if len(w.layers)+len(text) > mapBytes {
		w.finishLayers()
	}
	s := &w.sections[len(w.sections)-1]
	w.waiting = append(w.waiting, waitingLayer{len(w.sections) - 1, len(s.layers)})
	s.layers = append(s.layers, layer{extent: extent{uint32(len(w.layers)), uint32(len(text))}})
	w.layers = append(w.layers, text...)
}

// merge decides which layers of a section stay, and returns them and the runs of the new one. Each layer has at least
// twice the size of the next, so a section has few, and an entry is written again only when its layer doubles.
func (w *Writer) merge(layers []layer, runs []run) ([]layer, []run, error) {
	covered := uint64(0)
	for _, r := range runs {
		covered += uint64(r.blocks)
	}
	if covered == w.per {
		layers = nil
	}
	size, keep := 8*len(runs), len(layers)
	for keep > 0 && int(layers[keep-1].length) < 2*size && size+int(layers[keep-1].length) <= w.allowance {
		keep--
		size += int(layers[keep].length)
	}
	switch {
	case len(layers) == 0:
	case len(layers) >= layersFull:
		keep = min(keep, layersMax/2)
	case keep == len(layers):
		return layers, runs, nil
	default:
		w.allowance -= size
	}
	s := make(section, w.per)
	if keep > 0 {
		for i := range s {
			s[i].pack = untouched
		}
	}
	if err := w.r.section(w.ctx, layers[keep:], s); err != nil {
		if lost(err) && len(layers) < layersFull {
			return layers, runs, nil // the new layer itself is whole
		}
		return nil, nil, err
	}
	s.paint(runs)
	return layers[:keep], s.runs(keep == 0), nil
}

// finishLayers stores the collected layers.
func (w *Writer) finishLayers() {
	if len(w.waiting) == 0 {
		return
	}
	p, segment := w.packer.begin(segmentMap)
	for _, at := range w.waiting {
		l := &w.sections[at.section].layers[at.layer]
		l.pack, l.segment = p.number, uint32(segment)
	}
	w.packer.add(p, segment, w.layers, nil, func() {})
	w.layers, w.waiting = nil, w.waiting[:0]
}

// stored notes the sample of a pack that has arrived.
func (w *Writer) stored(p *pack) error {
	var prints []uint64
	for _, list := range p.prints {
		for _, one := range list {
			if head := one.head(); sampled(head, sampleBits) {
				prints = append(prints, head)
				w.r.samples.add(head, p.number)
			}
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.samples = appendSamples(w.samples, p.id, prints)
	if w.sampled++; w.sampled%samplePacks == 0 {
		return w.listSamples()
	}
	return nil
}

// listSamples stores the sample of the packs so far. The caller holds mu.
func (w *Writer) listSamples() error {
	if len(w.samples) == 0 {
		return nil
	}
	name := fmt.Sprintf("%s%v/%08x", sampleFolder, w.presence.id, w.parts)
	b := w.r.secrets.seal(nil, w.samples, name, 0)
	w.parts++
	w.samples = nil
	w.packer.sent.Add(uint64(len(b)))
	w.r.samples.mu.Lock()
	w.r.samples.read[name] = true
	w.r.samples.mu.Unlock()
	return w.r.store.Put(w.ctx, name, b)
}

// Commit completes the backup. It exists when Commit returns without an error; after one it may exist or not.
func (w *Writer) Commit() (Backup, error) {
	if w.err == nil {
		w.err = w.commit()
	}
	if w.err != nil {
		return Backup{}, w.err
	}
	w.err = errors.New("the backup is complete")
	w.cancel(w.err)
	w.presence.leave(true) // a record that stays expires
	w.presence = nil
	return w.backup, nil
}

func (w *Writer) commit() error {
	if err := w.finishSection(); err != nil {
		return err
	}
	w.sections = append(w.sections, w.old...)
	w.finishSegment()
	w.finishLayers()
	if err := w.packer.wait(); err != nil {
		return err
	}
	w.mu.Lock()
	err := w.listSamples()
	w.mu.Unlock()
	if err != nil {
		return err
	}
	w.backup.Sent = w.packer.sent.Load()
	b, err := w.r.manifest(&w.backup, volumeMap{w.per, w.sections})
	if err != nil {
		return err
	}
	name := manifestFolder + w.backup.ID
	if err := w.presence.check(w.ctx); err != nil {
		return err
	}
	if err = w.r.store.Put(w.ctx, name, b); err == nil {
		err = w.presence.check(w.ctx)
	}
	if err != nil {
		after, cancel := w.presence.cleanup()
		defer cancel()
		return errors.Join(err, w.r.store.Delete(after, name))
	}
	for _, run := range w.presence.dead {
		// Their packs can go, unless this backup has used them. If this fails, the records expire.
		if w.r.end(w.ctx, run.id) == nil {
			w.r.store.Delete(w.ctx, run.name)
		}
	}
	return nil
}

// Close ends the run. Without a Commit before it, there is no backup, and the next run uses what was sent.
func (w *Writer) Close() error {
	if w.presence == nil {
		return nil
	}
	if w.err == nil {
		w.err = errors.New("the backup was given up")
	}
	w.cancel(w.err)
	w.packer.wait()
	err := w.presence.leave(false)
	w.presence = nil
	return err
}
