package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// A controller that ended starts again after a pause. The pause doubles each time, from the first to the last.
	controllerFirstPause, controllerLastPause = time.Second, time.Minute
	// A controller is a problem after it failed controllerTries times in a row, until it has run for controllerProven.
	controllerTries, controllerProven = 3, 35 * time.Second
	// controllersLast is how long they may take to end after one of them asked for it. The server holds the lease meanwhile.
	controllersLast = time.Minute
)

// controllers are the controllers of Kubernetes and Cairn's own. They work on one server of the cluster at a time.
type controllers struct {
	components *components
	own        []Controller
	rotation   func() (Controller, error) // returns one more, which is new in each term
	converted  <-chan struct{}            // Cairn's own wait until it is closed; see bootstrap
	isNew      func() bool                // reports whether this is the cluster's first start
	client     kubernetes.Interface
	trial      Trial
	board      *problem.Board
	log        *slog.Logger
}

// run runs all controllers until ctx ends, or until one asks for it. It returns after all have ended. It calls started once pods can
// start: the objects that they need exist, and the scheduler is ready. It may be called again after it returned.
func (c *controllers) run(ctx context.Context, started func()) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	rotation, err := c.rotation()
	if err != nil {
		return err
	}
	var all sync.WaitGroup
	errs := make(chan error, 3+len(c.own))
	part := func(name string, run func() error) {
		all.Go(func() {
			if err := run(); err != nil {
				errs <- fmt.Errorf("%s: %w", name, err)
				cancel()
			}
		})
	}
	synced := make(chan struct{})
	isSynced := sync.OnceFunc(func() { close(synced) })
	part(managerName, func() error { return c.keepUpstream(ctx, managerName, c.components.runControllerManager) })
	part(schedulerName, func() error {
		return c.keepUpstream(ctx, schedulerName, func(ctx context.Context) error { return c.components.runScheduler(ctx, isSynced) })
	})
	for _, own := range slices.Concat(c.own, []Controller{rotation}) {
		part(own.Name, func() error { return c.keepOwn(ctx, own) })
	}
	all.Go(func() {
		if c.isNew() && awaitDefaults(ctx, c.client) != nil {
			return // asked to stop
		}
		select {
		case <-synced:
			started()
		case <-ctx.Done():
		}
	})
	if err := awaitEnd(ctx, &all); err != nil {
		return err
	}
	select {
	case err := <-errs:
		return err
	default:
		return nil
	}
}

// awaitEnd waits until all have ended. After the end of ctx, it waits at most controllersLast.
func awaitEnd(ctx context.Context, all *sync.WaitGroup) error {
	ended := make(chan struct{})
	go func() { all.Wait(); close(ended) }()
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
	}
	select {
	case <-ended:
		return nil
	case <-time.After(controllersLast):
		return fmt.Errorf("%w: %s", errControllersStuck, controllersLast)
	}
}

// keepUpstream keeps one of Kubernetes' components running. It returns an error if that has wrong arguments, does not stop in order,
// or fails on trial.
func (c *controllers) keepUpstream(ctx context.Context, name string, run func(context.Context) error) error {
	return c.keep(ctx, problem.ControllersNotRunning, name, run, func(err error) bool {
		return errors.Is(err, errOptions) || ctx.Err() != nil || c.trial.fails(ctx)
	})
}

// keepOwn keeps one of Cairn's own controllers running. It returns only ErrHandOver and errBeginAnew as errors.
func (c *controllers) keepOwn(ctx context.Context, own Controller) error {
	if awaitClosed(ctx, c.converted) != nil {
		return nil
	}
	run := func(ctx context.Context) error { return own.Run(ctx, c.client) }
	return c.keep(ctx, problem.ControllerFailing, "controller "+own.Name, run, func(err error) bool {
		return ctx.Err() == nil && (errors.Is(err, ErrHandOver) || errors.Is(err, errBeginAnew))
	})
}

// keep calls run until ctx ends, or until run returns an error that is final. While run keeps failing, it is a problem with that code.
func (c *controllers) keep(ctx context.Context, code problem.Code, name string, run func(context.Context) error, final func(error) bool) error {
	defer c.board.Set(name)
	pause, failures := controllerFirstPause, 0
	for ctx.Err() == nil {
		begin := time.Now()
		err := c.runOnce(ctx, name, run)
		if err != nil && final(err) {
			return err
		}
		if ctx.Err() != nil {
			return nil
		}
		if time.Since(begin) > controllerLastPause {
			pause, failures = controllerFirstPause, 0
		}
		c.log.Error("controller ended and starts again", "name", name, "error", err, "pause", pause)
		if !transient(err) {
			failures++
		}
		if failures >= controllerTries {
			c.board.Set(name, failure(code, name, "it keeps failing", err))
		}
		_ = retry.Pause(ctx, pause) // the loop sees when ctx ended
		pause = min(2*pause, controllerLastPause)
	}
	return nil
}

// runOnce calls run, and ends its problem if it keeps running. It returns nil only after the end of ctx.
func (c *controllers) runOnce(ctx context.Context, name string, run func(context.Context) error) error {
	attempt, cancel := context.WithCancel(ctx)
	defer cancel()
	proven := time.AfterFunc(controllerProven, func() { c.board.Set(name) })
	defer proven.Stop()
	err := run(attempt)
	if err == nil && ctx.Err() == nil {
		return errors.New("returned without being asked to")
	}
	return err
}
