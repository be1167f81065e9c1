package site

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/fleet"
)

const (
	// maxAnswers is the room of the Answers in a report. JSON may take six bytes for one.
	maxAnswers = 2 * (6*(maxProgress+maxTarget) + 100)
	// maxProgress and maxTarget bound those texts of a Progress, in bytes.
	maxProgress, maxTarget = 256, 64
	// stepLimit bounds one call of a Follower.
	stepLimit = time.Minute
	// eagerness is how much more often than its reports a site looks at an order under way.
	eagerness = 12
)

// A Follower takes the next step towards one part of the Order in a Standing, and returns how far the site is. It is called again and
// again, by one caller at a time, and only while the hub's word is current. After an error the last Progress stands.
type Follower func(context.Context, fleet.Standing) (fleet.Progress, error)

// orders keeps the hub's last word, and the site's answers to it.
type orders struct {
	parts    []part
	interval time.Duration
	log      *slog.Logger

	mu       sync.Mutex      // guards all below
	standing *fleet.Standing // nil without a link
	progress fleet.Answers
	// told and answered are closed and replaced when standing changes, and when progress does.
	told, answered chan struct{}
}

// part is one part of an Order.
type part struct {
	name   string
	follow Follower
	task   func(fleet.Order) fleet.Task
	answer *fleet.Progress // in orders.progress
}

func newOrders(o Options) *orders {
	all := &orders{interval: o.Interval, log: o.Log, told: make(chan struct{}), answered: make(chan struct{})}
	all.parts = []part{
		{"upgrade", o.Upgrade, func(o fleet.Order) fleet.Task { return o.Upgrade }, &all.progress.Upgrade},
		{"bundle", o.Bundle, func(o fleet.Order) fleet.Task { return o.Bundle }, &all.progress.Bundle},
	}
	return all
}

func announce(c *chan struct{}) {
	close(*c)
	*c = make(chan struct{})
}

// set takes the hub's word, or nil once that may be outdated. Another server may have a link, and a newer order.
func (o *orders) set(s *fleet.Standing) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.standing = s
	announce(&o.told)
}

func (o *orders) current() (_ *fleet.Standing, changed <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.standing, o.told
}

func (o *orders) answers() (_ fleet.Answers, changed <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.progress, o.answered
}

func (o *orders) answer(p part, progress fleet.Progress) {
	progress.Target, progress.Message = fleet.Cut(progress.Target, maxTarget), fleet.Cut(progress.Message, maxProgress)
	o.mu.Lock()
	defer o.mu.Unlock()
	if progress.Phase != p.answer.Phase || progress.Target != p.answer.Target {
		o.log.Info("the hub's order", "for", p.name, "target", progress.Target, "phase", progress.Phase, "message", progress.Message)
	}
	reworded := *p.answer // that can wait for the next report, unless it is the first reason
	if reworded.Message != "" {
		reworded.Message = progress.Message
	}
	urgent := progress != reworded
	if *p.answer = progress; urgent {
		announce(&o.answered)
	}
}

func (o *orders) start(ctx context.Context, running *sync.WaitGroup) {
	for _, p := range o.parts {
		if p.follow != nil {
			running.Go(func() { o.follow(ctx, p) })
		}
	}
}

// follow works until ctx ends. A site without an order is not woken.
func (o *orders) follow(ctx context.Context, p part) {
	failing := false
	for {
		standing, told := o.current()
		var again <-chan time.Time
		if standing != nil {
			progress, err := p.step(ctx, *standing)
			if err == nil {
				o.answer(p, progress)
			} else if !failing && ctx.Err() == nil && !errors.Is(err, errUnjudged) {
				o.log.Warn("the hub's order is not followed; trying again", "for", p.name, "error", err)
			}
			failing = err != nil
			switch task := p.task(standing.Order); {
			case failing || underWay(task, progress):
				again = time.After(o.interval / eagerness)
			case task != fleet.Task{}:
				again = time.After(o.interval)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-told:
		case <-again:
		}
	}
}

func (p part) step(ctx context.Context, s fleet.Standing) (fleet.Progress, error) {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	return p.follow(ctx, s)
}

func underWay(t fleet.Task, p fleet.Progress) bool {
	unanswered := p.Phase == "" && t.Target != "" && !t.Hold
	return unanswered || p.Phase == fleet.PhasePreparing || p.Phase == fleet.PhaseApplying
}
