package cluster

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/cairn-os/cairn/pkg/store"
	"github.com/cairn-os/cairn/pkg/store/space"
)

// diskSpace knows how full the disk of the store's directory is.
type diskSpace struct {
	*shared
	monitor  *space.Monitor
	pressure atomic.Int32 // a store.Pressure
}

// errExhausted ends a member of a cluster. Its supervisor starts it again.
var errExhausted = errors.New("the disk is completely full: this member stops until there is space, because a snapshot that it cannot store would damage it")

// note takes over what the Monitor has found. waits says that the member does not start because of it.
func (d *diskSpace) note(s space.Shortage, waits bool) {
	d.pressure.Store(int32(pressures[s.State()]))
	d.config.Problems.Set(topicDisk, diskProblems(s, waits)...)
}

// pressures says what the store does in each state of the disk.
var pressures = map[space.State]store.Pressure{
	space.OK: store.Relaxed, space.Low: store.Shed, space.Full: store.Full, space.Exhausted: store.Full,
}

// full reports that the disk is full.
func (d *diskSpace) full() bool { return store.Pressure(d.pressure.Load()) == store.Full }

// followSpace tells the Backend how short space is, until ctx ends. If there is none at all, it returns errExhausted, except for a
// lone member.
func (n *Node) followSpace(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	n.space.monitor.Run(ctx, func(short space.Shortage) {
		state := short.State()
		if state == space.Exhausted && n.config.Network != nil && !n.membership.alone(ctx) {
			cancel(errExhausted)
		}
		n.space.note(short, false)
		if s := n.router.route().service; s != nil {
			s.backend.SetPressure(pressures[state])
		}
	})
	if err := context.Cause(ctx); errors.Is(err, errExhausted) {
		return err
	}
	return nil
}
