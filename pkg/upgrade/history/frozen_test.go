package history

import (
	"log/slog"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenHistory(t *testing.T) {
	const attemptSample, stateSample, quarantineSample = "data/2.0/attempt.json", "data/2.0/upgrade.json", "data/2.0/quarantine.json"
	dir := t.TempDir()
	frozen.Place(t, attemptSample, dir, "history/000001-0.2.0.json")
	frozen.Place(t, stateSample, dir, "state.json")
	frozen.Place(t, quarantineSample, dir, "quarantine.json")
	s, err := Open(dir, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	attempts, err := s.Attempts()
	if err != nil || len(attempts) != 1 || attempts[0].Verdict != RolledBack || attempts[0].Reason != Health {
		t.Fatalf("Attempts = %+v, %v; want one that was rolled back for its health", attempts, err)
	}
	frozen.Same(t, attemptSample, attempts[0])
	state, _, err := s.State()
	if err != nil || state.Step != StepArm {
		t.Errorf("State = %+v, %v; want the step arm", state, err)
	}
	frozen.Same(t, stateSample, state)
	versions, err := s.Quarantined()
	if err != nil || len(versions) != 1 || versions[0].Version != "0.2.0" {
		t.Errorf("Quarantined = %+v, %v; want 0.2.0", versions, err)
	}
	frozen.Same(t, quarantineSample, quarantineList{versions})
}

func TestFrozenRequest(t *testing.T) {
	const sample = "data/2.3/upgrade-request.json"
	dir := t.TempDir()
	frozen.Place(t, sample, dir, "request.json")
	s, err := Open(dir, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	q, found, err := s.Request()
	if err != nil || !found || q.Version != "0.3.0" {
		t.Fatalf("Request = %+v, %v; want one for 0.3.0", q, err)
	}
	frozen.Same(t, sample, q)
}
