package lsfs

import (
	"context"
	"errors"
	"fmt"
)

// Open imports the devices of a pool, in any order, and replays the log to its end. It refuses a missing, foreign,
// stale or truncated device, another key, an unknown format version, and a log that has lost durable commits
// (*CorruptError). The caller closes the store.
func Open(ctx context.Context, c Config) (*Store, error) {
	s, err := open(ctx, c)
	if err != nil {
		return nil, err
	}
	healed := 0
	if err = (tenant{&s.room, s}).findStartRoom(s.members, s.news); err == nil {
		healed, err = s.takeOver()
	}
	if err != nil {
		s.free()
		return nil, fmt.Errorf("open pool %x: %w", s.id, err)
	}
	if s.outgrown != nil {
		s.cfg.Event(Event{Code: "metadata-ram-low", Text: s.outgrown.Error()})
	}
	if healed > 0 {
		s.news.Info("superblocks written anew", "copies", healed)
	}
	s.segs.Change(s.segs.BeginDrains)
	if err := s.members.Persist(); err != nil {
		s.free()
		return nil, fmt.Errorf("open pool %x: record its devices: %w", s.id, err)
	}
	announceLost(s.Devices(), s.news)
	s.committing.Go(s.committer)
	for _, loop := range []func(){func() { s.log.flush.loop(s.stop) }, s.ckpt.loop, s.fillIndex} {
		s.running.Go(loop)
	}
	s.rooms().start(s)
	if s.loading.missed {
		// This start went on without unreadable pages. Two checkpoints write the state anew before anything is logged,
		// so that the next start does not depend on these pages. An error of a checkpoint stops the store.
		_ = errors.Join(s.checkpoint(), s.checkpoint())
	}
	if blocks, held := s.Salvaged(); held {
		s.cfg.Event(Event{Code: "salvaged",
			Text: fmt.Sprintf("%d blocks that a salvage kept are held until the replicas of this node are filled again",
				blocks)})
		// The resync that fills this store's replicas looks for the kept blocks at once, so Open waits until the index
		// is filled.
		select {
		case <-s.filled:
		case <-ctx.Done():
			return nil, errors.Join(ctx.Err(), s.Close())
		}
	}
	s.rooms().startL2(s)
	return s, nil
}

// open loads a pool and makes its rooms. It writes nothing, and starts no background work.
func open(ctx context.Context, c Config) (*Store, error) {
	s, err := load(ctx, c)
	if err != nil {
		return nil, err
	}
	r := &rooms{}
	r.furnish(s, &s.cfg)
	s.above = r
	return s, nil
}

// takeOver prepares the devices for new writes: it erases the header of a torn commit, makes durable what open found,
// and repairs the superblocks. It returns how many superblocks it wrote.
func (s *Store) takeOver() (healed int, err error) {
	if err := s.loading.voidTorn(); err != nil {
		return 0, err
	}
	if err := s.segs.Flush(); err != nil {
		return 0, err
	}
	return s.supers.Heal()
}

// Close ends the store. It commits the operations that were appended, and writes a last checkpoint, so that the next
// start is short. All goroutines have ended on return. The caller must not use the store or its volumes at the same
// time or later.
func (s *Store) Close() error {
	close(s.stop)
	s.trimmer.stopNow()
	s.above.end()
	s.Kick()
	// The cleaner still runs: operations that wait for room need it.
	err := s.waitWhile(func() bool { return s.queue.head != nil })
	s.above.endCleaning()
	if err == nil {
		err = s.waitWhile(func() bool { return len(s.queue.tasks) > 0 })
	}
	if err == nil && s.ckpt.changed.Load() && s.roomToCheckpoint() {
		err = s.checkpoint()
	}
	if err == nil {
		err = s.log.flush.now()
	}
	s.ckpt.mu.Lock()
	s.ckpt.closed = true
	s.ckpt.cond.Broadcast()
	for s.ckpt.running {
		s.ckpt.cond.Wait()
	}
	s.ckpt.mu.Unlock()
	s.queue.mu.Lock()
	s.queue.closed = true
	s.queue.wake.Broadcast()
	s.queue.mu.Unlock()
	// Until the committer sees closed, it may still cut a checkpoint, which writes to ckpt.start. So that channel is
	// closed only after the committer has ended.
	s.committing.Wait()
	close(s.ckpt.start)
	s.running.Wait()
	s.throttle.timer.Stop()
	s.queue.gather.timer.Stop()
	s.log.fill.end(&s.log.pending)
	s.free()
	return err
}

// waitWhile waits until nobody commits and left returns false. left is called with
// queue.mu.
func (s *Store) waitWhile(left func() bool) error {
	q := &s.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.busy || left() {
		q.wake.Broadcast()
		q.await()
	}
	return s.Failure()
}
