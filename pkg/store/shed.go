package store

import (
	"context"
	"time"
)

const (
	// shedStep is how many events are deleted before the pressure is looked at again.
	shedStep = 500
	// shedAgain is the pause after events could not be deleted.
	shedAgain = 10 * time.Second
)

// followPressure deletes events when space becomes short, until ctx ends. The quota admits no new ones meanwhile.
func (b *Backend) followPressure(ctx context.Context) {
	var again <-chan time.Time
	for was := Relaxed; ; {
		select {
		case <-ctx.Done():
			return
		case <-again:
		case <-b.quota.changed:
		}
		if u := b.Usage(); u.Pressure() != was {
			was = u.Pressure()
			b.log.Warn("store: the pressure has changed", "pressure", was, "disk", u.Disk, "used_mib", u.Used>>20, "quota_mib", u.Quota>>20)
		}
		if err := b.shed(ctx); err != nil && ctx.Err() == nil {
			b.log.Warn("store: delete events", "error", err)
			again = time.After(shedAgain)
		}
	}
}

// shed deletes events until there is space again or none is left.
func (b *Backend) shed(ctx context.Context) error {
	for b.Usage().Pressure() != Relaxed {
		_, events, err := b.List(ctx, eventPrefix, eventPrefix+"\xff", shedStep, 0, true)
		if err != nil || len(events) == 0 {
			return err
		}
		for _, e := range events {
			if _, _, _, err := b.Delete(ctx, e.Key, e.ModRevision); err != nil {
				return err
			}
		}
	}
	return nil
}
