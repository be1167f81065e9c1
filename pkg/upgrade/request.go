package upgrade

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// origin says whether a Request is an operator's. The cluster repeats its orders and a channel is read again, but an operator asks once.
type origin int

const (
	fromMachine  origin = iota // the channel, the cluster, or an attempt that is resumed
	fromOperator               // who waits for the answer
	fromHistory                // an operator's, whose check was interrupted
)

// keepRequest keeps an operator's request before the step check, which may take minutes.
func (r *run) keepRequest() {
	q := r.request
	if q.origin != fromOperator {
		return
	}
	err := r.History.SetRequest(history.Request{
		From: r.Running.Version, Version: q.Version, Source: q.Source, NoReboot: q.NoReboot, Prepare: q.Prepare, DropDrivers: q.DropDrivers,
		Since: time.Now(),
	})
	if err != nil { // the check says better what is wrong with the disk
		r.Log.Warn("a power cut during the check would end the upgrade", "error", err)
	}
}

// settleRequest decides what becomes of the kept request after the step check, which ended with result. It stays until there is an
// attempt, or an answer that somebody can read.
func (r *run) settleRequest(ctx context.Context, result error) error {
	switch {
	case r.request.origin == fromMachine:
		return nil
	case result != nil && ctx.Err() != nil: // the daemon stops, or Cancel ends the request
		return nil
	case result == nil || errors.Is(result, ErrCurrent) || r.request.origin == fromOperator:
		return r.History.ClearRequest()
	case final(result):
		return r.abandonRequest(r.plan.To.Version, history.End{Text: result.Error()})
	}
	q, found, err := r.History.Request()
	if !found {
		return err
	}
	q.Problem = result.Error()
	return r.History.SetRequest(q)
}

// abandonRequest removes the kept request. If its version is known, the history tells why.
func (e Engine) abandonRequest(version string, end history.End) error {
	if release.CheckVersion(version) == nil {
		end.Verdict, end.Time = history.Abandoned, time.Now()
		a, err := e.History.Begin(history.Attempt{From: e.Running.Info, To: release.Info{Version: version}, Slot: e.Running.Slot.Other(), Started: end.Time})
		if err == nil {
			err = e.History.Close(a.ID, end)
		}
		if err != nil {
			return err
		}
	}
	return e.History.ClearRequest()
}

// request returns the kept request, or nil. One that was made of another release is void: the machine has upgraded or rolled back since.
func (e Engine) request() (*history.Request, error) {
	q, found, err := e.History.Request()
	if !found {
		return nil, err
	}
	if q.From != e.Running.Version {
		return nil, e.History.ClearRequest()
	}
	return &q, nil
}

// repeated returns what continues a kept request. As after any interruption, the restart waits for the window.
func repeated(q history.Request) Request {
	return Request{
		Version: q.Version, Source: q.Source, NoReboot: q.NoReboot, Prepare: !q.NoReboot, DropDrivers: q.DropDrivers, ByItself: !q.Prepare,
		origin: fromHistory,
	}
}

// Obstacle says why an upgrade that somebody wants does not go on; "" if nothing is in its way. Status reports the errors of the history.
func (m *Manager) Obstacle() string {
	open, _, _ := m.o.History.State()
	q, _, _ := m.o.History.Request()
	return cmp.Or(m.Refusal(), q.Problem, open.Problem)
}
