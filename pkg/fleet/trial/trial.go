// Package trial gives a machine the config of its site's bundle. It keeps that only if the machine is still reachable with it.
//
// A change of the config may restart cairnd, and so this package. All that it knows is therefore in files:
//
//	record   applies  the file on trial   the marker   means
//	other    -        -                   -            a new edition: begin
//	this     yes      exists              exists       on trial: judge it
//	this     yes      is gone             exists       init has taken it back, or it was kept a moment before a crash
//	this     yes      is gone             is gone      the machine has restarted: begin again, up to maxTries
//	this     no       -                   -            it has an outcome
package trial

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/apply"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/bundle"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	recordFile = layout.StateDir + "/config/bundle.json"
	markerFile = layout.RunDir + "/bundle-tried"

	// length is the time after which init takes the config back. settle is how long the machine must work with it.
	length, settle = 5 * time.Minute, 30 * time.Second
	maxTries       = 3
	maxMessage     = 512 // bytes
	// The machine looks for a new edition after each idlePause, and at a trial after each eagerPause.
	idlePause, eagerPause = 20 * time.Second, 5 * time.Second
	stepLimit             = 3 * time.Minute
)

// record is the content of recordFile.
type record struct {
	Serial   int64       `json:"serial"`
	Revision string      `json:"revision"`
	Part     bundle.Part `json:"part"` // an agent may become a server
	Phase    fleet.Phase `json:"phase"`
	Message  string      `json:"message,omitempty"`
	Tries    int         `json:"tries,omitempty"`
	// Excused are the errors that the machine had before the trial.
	Excused []problem.Code `json:"excused,omitempty"`
}

// Machine follows the bundles of its site. All fields are required.
type Machine struct {
	Config  apply.Machine
	Part    bundle.Part
	Signers []string
	// Edition returns the data of the Secret for Part, or none.
	Edition func(context.Context) (map[string][]byte, error)
	// Reachable proves by new connections that head office can still reach the machine. Errors returns those of its status.
	Reachable func(context.Context) error
	Errors    func(context.Context) problem.List
	// Tell writes bundle.OutcomeAnnotation to the machine's Node.
	Tell func(ctx context.Context, outcome string) error
	Log  *slog.Logger

	told     string
	toldAt   time.Time
	wellFrom time.Time // since when the trial has gone well
}

// Run works until ctx ends.
func (m *Machine) Run(ctx context.Context) {
	for pause, failing := time.Duration(0), false; retry.Pause(ctx, pause) == nil; {
		r, err := m.step(ctx, time.Now())
		if err != nil && !failing && ctx.Err() == nil {
			m.Log.Warn("the bundle's config is not followed; trying again", "error", err)
		}
		if pause, failing = idlePause, err != nil; r.Phase == fleet.PhaseApplying {
			pause = eagerPause
		}
	}
}

func (m *Machine) path(name string) string { return filepath.Join(m.Config.Root, name) }

func (m *Machine) has(name string) bool {
	_, err := os.Stat(m.path(name))
	return err == nil
}

// step does what is due, and tells the outcome. The judgement of a trial needs no API server: the trial may have cut it off.
func (m *Machine) step(ctx context.Context, now time.Time) (r record, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	if data, err := os.ReadFile(m.path(recordFile)); err == nil && json.Unmarshal(data, &r) != nil {
		r = record{} // the next edition replaces it
	}
	if r.Phase == fleet.PhaseApplying && m.has(sources.BundleTrial) {
		err = m.judge(ctx, &r, now)
	} else {
		err = m.follow(ctx, &r)
	}
	return r, errors.Join(err, m.tell(ctx, r, now))
}

// tell repeats an outcome now and then, because the Node may be a new one.
func (m *Machine) tell(ctx context.Context, r record, now time.Time) error {
	outcome := bundle.Outcome(r.Revision, r.Phase, r.Message)
	if r.Revision == "" || outcome == m.told && now.Sub(m.toldAt) < 10*time.Minute {
		return nil
	}
	if err := m.Tell(ctx, outcome); err != nil {
		return err
	}
	m.told, m.toldAt = outcome, now
	return nil
}

// note stores r with a phase and a message, unless it has them.
func (m *Machine) note(r *record, phase fleet.Phase, message string) error {
	r.Phase, r.Message = phase, fleet.Cut(message, maxMessage)
	data, _ := json.Marshal(r) // it has only texts and numbers
	if before, _ := os.ReadFile(m.path(recordFile)); bytes.Equal(before, data) {
		return nil
	}
	m.Log.Info("the bundle's config", "phase", phase, "message", r.Message)
	return atomicfile.Write(m.path(recordFile), data, 0o600)
}

// follow begins the trial of an edition that has no outcome yet.
func (m *Machine) follow(ctx context.Context, r *record) error {
	data, err := m.Edition(ctx)
	if err != nil || data == nil {
		return err
	}
	e, err := bundle.EditionIn(data)
	if err != nil {
		return err
	}
	if e.Revision() != r.Revision || r.Part != m.Part {
		*r = record{Serial: r.Serial, Revision: e.Revision(), Part: m.Part}
	}
	if r.Phase == fleet.PhaseDone || r.Phase == fleet.PhaseFailed {
		return nil
	}
	text, err := m.open(e, r)
	if err != nil {
		return m.note(r, fleet.PhaseFailed, err.Error())
	}
	if text == nil {
		return m.note(r, fleet.PhaseDone, "")
	}
	return m.begin(ctx, r, text)
}

// open returns the machine's config file in e, or nil. Whoever may write the Secret must not become root, so each machine checks for itself.
func (m *Machine) open(e bundle.Edition, r *record) ([]byte, error) {
	head, err := e.Verify(m.Signers)
	if err != nil {
		return nil, err
	}
	if head.Serial < r.Serial {
		return nil, errors.New("it has had a newer bundle; push this one again")
	}
	r.Serial = head.Serial
	files, err := e.Open(head, m.Part, e.Values)
	if err != nil {
		return nil, err
	}
	if len(files) == 0 && head.Prune {
		return []byte("# The bundle has no config for this machine.\n"), nil
	}
	return files.Config(m.Part)
}

func (m *Machine) begin(ctx context.Context, r *record, text []byte) error {
	state, err := m.Config.Observe(ctx)
	if err != nil {
		return errors.Join(err, m.note(r, fleet.PhasePreparing, err.Error()))
	}
	text, err = apply.DecideBundle(state, text)
	switch tried := r.Phase == fleet.PhaseApplying; {
	case errors.Is(err, apply.ErrOnTrial) && tried: // init has not finished taking it back
		return nil
	case errors.Is(err, apply.ErrOnTrial):
		return m.note(r, fleet.PhasePreparing, err.Error())
	case err != nil:
		return m.note(r, fleet.PhaseFailed, err.Error())
	case text == nil:
		return m.note(r, fleet.PhaseDone, "")
	case tried && m.has(markerFile):
		return m.note(r, fleet.PhaseFailed, "the former config is back: "+cmp.Or(r.Message, "the trial was ended"))
	case r.Tries >= maxTries:
		return m.note(r, fleet.PhaseFailed, fmt.Sprintf("the machine has restarted during each of %d trials", maxTries))
	}
	if err := m.Reachable(ctx); err != nil { // the trial would fail, and not by its own fault
		return m.note(r, fleet.PhasePreparing, err.Error())
	}
	r.Tries, r.Excused, m.wellFrom = r.Tries+1, m.Errors(ctx).Codes(), time.Time{}
	if err := errors.Join(m.note(r, fleet.PhaseApplying, ""), atomicfile.Write(m.path(markerFile), nil, 0o600)); err != nil {
		return err
	}
	if err := m.tell(ctx, *r, time.Now()); err != nil {
		m.Log.Warn("the servers do not know of the trial", "error", err)
	}
	return m.Config.TryBundle(ctx, state, text, length)
}

// judge keeps the config on trial once the machine has worked with it for a while. Otherwise init takes it back in time.
func (m *Machine) judge(ctx context.Context, r *record, now time.Time) error {
	state, err := m.Config.Observe(ctx)
	if err != nil {
		return err
	}
	if state.Status.TryEndsS == 0 { // init is still applying the file, or cairnd ended before it had asked for that
		if marker, err := os.Stat(m.path(markerFile)); err == nil && now.Sub(marker.ModTime()).Abs() < stepLimit {
			return nil
		}
		return errors.Join(os.RemoveAll(m.path(markerFile)), m.Config.EndBundleTrial(ctx, state, false))
	}
	if why := state.Status.ReloadError; why != "" {
		return errors.Join(m.note(r, fleet.PhaseApplying, why), m.Config.EndBundleTrial(ctx, state, false))
	}
	if why := m.trouble(ctx, r); why != "" {
		m.wellFrom = time.Time{}
		return m.note(r, fleet.PhaseApplying, why)
	}
	if m.wellFrom.IsZero() {
		m.wellFrom = now
	}
	if now.Sub(m.wellFrom) < settle {
		return m.note(r, fleet.PhaseApplying, "")
	}
	if err := m.Config.EndBundleTrial(ctx, state, true); err != nil {
		return err
	}
	return m.note(r, fleet.PhaseDone, "")
}

// trouble returns what is wrong with the machine since its trial began, or "".
func (m *Machine) trouble(ctx context.Context, r *record) string {
	if err := m.Reachable(ctx); err != nil {
		return err.Error()
	}
	for _, code := range m.Errors(ctx).Codes() {
		if !slices.Contains(r.Excused, code) {
			return "it has the new error " + string(code)
		}
	}
	return ""
}
