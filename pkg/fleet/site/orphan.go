package site

import (
	"context"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
)

// orphanAge is how long an agent must have reached no server before it links to the hub. It looks once a minute.
const orphanAge = 45 * time.Second

// orphan runs an agent's link for as long as the agent reaches no server. One goroutine calls its methods.
type orphan struct {
	link func(context.Context) // works until its context ends

	lost  time.Time // zero while a server answers
	leave func()    // nil without a link
}

// observe takes the state of the agent's links to its servers. A server that refuses the agent lives.
func (o *orphan) observe(ctx context.Context, links []status.Link, now time.Time) {
	switch {
	case len(links) == 0: // it has not joined, or has no status now
	case slices.ContainsFunc(links, func(l status.Link) bool { return l.Problem == "" || l.Refused }):
		o.stop()
	case o.lost.IsZero():
		o.lost = now
	case o.leave == nil && now.Sub(o.lost) >= orphanAge:
		ctx, cancel := context.WithCancel(ctx)
		done := make(chan struct{})
		go func() { defer close(done); o.link(ctx) }()
		o.leave = func() { cancel(); <-done }
	}
}

func (o *orphan) stop() {
	if o.leave != nil {
		o.leave()
	}
	o.lost, o.leave = time.Time{}, nil
}
