package backup

import (
	"context"
	"errors"
	"fmt"
)

// A Prune that is slow, or was halted, knows lists that another one has dropped, and whose packs runs use again. So a
// Prune ends all others before it drops a list, and asks before each removal whether it was ended itself.

var errTakenOver = fmt.Errorf("%w: it has taken over the pruning", ErrBusy)

// prevail makes a Prune the only one, or returns ErrBusy. Two may begin without seeing each other: the lower ID goes
// on. ended are the runs that it has ended already.
func (p *presence) prevail(ctx context.Context, running []seenRun, ended map[string]bool) error {
	var rivals []runID
	for _, run := range running {
		switch id := run.id.String(); {
		case !run.prunes(), run.record.Complete, ended[id]:
		case run.alive && id < p.id.String():
			return run.refusal()
		default:
			rivals = append(rivals, run.id)
		}
	}
	if err := p.mayPrune(ctx); err != nil {
		return err
	}
	for _, id := range rivals {
		if err := p.r.end(ctx, id); err != nil {
			return err
		}
	}
	return nil
}

// mayPrune returns an error if another Prune has ended this one. The object that says so stays for a day.
func (p *presence) mayPrune(ctx context.Context) error {
	err := p.check(ctx)
	if errors.Is(err, ErrExpired) {
		return errTakenOver
	}
	return err
}

// mayRemove is mayPrune for the packs of a list. After a halt of days only the missing list tells of the other Prune.
func (p *presence) mayRemove(ctx context.Context, l *avoidList) error {
	if _, err := p.r.store.Get(ctx, l.name, 0, 1); errors.Is(err, ErrNoObject) {
		return errTakenOver
	} else if err != nil {
		return err
	}
	return p.mayPrune(ctx)
}
