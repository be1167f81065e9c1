package trial

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/boot/apply"
	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/bundle"
	"github.com/cairn-os/cairn/pkg/fleet/bundle/bundletest"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/problem"
)

var nora, leaver = bundletest.Line("nora"), bundletest.Line("leaver")

// till is a machine whose init only reads its config files. It is cut off while its name server is 192.0.2.66.
type till struct {
	*Machine
	t       *testing.T
	now     time.Time
	config  status.Config
	running *config.Config
	edition map[string][]byte
	errors  problem.List
	outcome string
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newTill(t *testing.T) *till {
	m := &till{t: t, now: time.Now()}
	m.Machine = &Machine{
		Config: apply.Machine{Root: t.TempDir(), Init: m, Progress: io.Discard}, Part: bundle.Agents, Signers: []string{bundletest.Line("ci")},
		Edition: func(ctx context.Context) (map[string][]byte, error) { return m.edition, m.Reachable(ctx) },
		Reachable: func(context.Context) error {
			if slices.Contains(m.running.Cairn.Network.Nameservers, "192.0.2.66") {
				return errors.New("it is cut off")
			}
			return nil
		},
		Errors: func(context.Context) problem.List { return m.errors },
		Tell:   func(_ context.Context, outcome string) error { m.outcome = outcome; return nil },
		Log:    slog.New(slog.DiscardHandler),
	}
	for _, file := range []string{recordFile, markerFile, sources.Bundle} {
		must(t, os.MkdirAll(filepath.Dir(m.path(file)), 0o700))
	}
	must(t, os.WriteFile(m.path(sources.Owner), []byte("ssh_authorized_keys: ["+nora+", "+leaver+"]"), 0o600))
	m.reload(0)
	return m
}

func (m *till) Status(context.Context) (status.Status, error) {
	return status.Status{Config: new(m.config)}, nil
}

func (m *till) Do(_ context.Context, r initctl.Request) error {
	m.reload(r.Try)
	return nil
}

func (m *till) reload(try time.Duration) {
	if m.config.Reloads, m.config.TryEndsS = m.config.Reloads+1, status.InSeconds(try); try == 0 {
		must(m.t, errors.Join(os.RemoveAll(m.path(sources.BundleTrial)), os.RemoveAll(m.path(sources.Trial))))
	}
	all, _, err := sources.Next(m.Config.Root)
	must(m.t, err)
	c, document, err := config.Merge(all)
	must(m.t, errors.Join(err, os.WriteFile(m.path(sources.Effective), document, 0o600)))
	m.running, m.wellFrom, m.told = c, time.Time{}, "" // cairnd has restarted
}

func (m *till) loseThePower() {
	must(m.t, os.RemoveAll(m.path(markerFile)))
	m.reload(0)
}

func (m *till) publish(signer string, serial int64, text string) {
	signed := bundletest.Sign(m.t, signer, serial, bundle.Files{"config/all.yaml": text})
	m.edition = bundle.Edition{Signed: signed, Name: "b", Values: bundle.Values{Site: "shop-1"}}.Data(bundle.Agents)
}

// becomes takes steps, a minute apart, and checks the outcome on the Node.
func (m *till) becomes(steps int, phase fleet.Phase, message string) {
	m.t.Helper()
	for range steps {
		m.now = m.now.Add(time.Minute)
		_, _ = m.step(m.t.Context(), m.now) // the outcome counts
	}
	e, _ := bundle.EditionIn(m.edition)
	got := bundle.OutcomeIn(map[string]string{bundle.OutcomeAnnotation: m.outcome}, e.Revision())
	if got.Phase != phase || !strings.Contains(got.Message, message) {
		m.t.Fatalf("the outcome is %s; want %s with %q", m.outcome, phase, message)
	}
}

func (m *till) admits(keys ...string) {
	m.t.Helper()
	if got := m.running.SSHAuthorizedKeys; !slices.Equal(got, keys) {
		m.t.Fatalf("the machine admits %q; want %q", got, keys)
	}
}

func TestRemovedKeyStaysOut(t *testing.T) {
	m := newTill(t)
	m.errors = problem.List{problem.BackupFailed.New("", "from before")}
	m.publish("ci", 2, "ssh_authorized_keys: ["+nora+"]\ncairn: {labels: {shop: %{SITE}%}}")
	m.becomes(2, fleet.PhaseApplying, "")
	m.admits(nora)
	m.becomes(1, fleet.PhaseDone, "")
	m.loseThePower()
	if m.admits(nora); m.running.Cairn.Labels["shop"] != "shop-1" {
		t.Errorf("the labels are %v; want the site's name", m.running.Cairn.Labels)
	}
	onlyManifests := func(head bundle.Head) {
		m.edition = bundle.Edition{Signed: bundletest.SignHead(t, "ci", head, bundle.Files{"manifests/a.yaml": "#"})}.Data(bundle.Agents)
	}
	onlyManifests(bundle.Head{Serial: 3})
	if m.becomes(1, fleet.PhaseDone, ""); len(m.running.Cairn.Labels) == 0 {
		t.Error("a bundle without a config has removed the labels")
	}
	onlyManifests(bundle.Head{Serial: 3, Prune: true})
	m.becomes(3, fleet.PhaseDone, "")
	if m.admits(nora); len(m.running.Cairn.Labels) > 0 {
		t.Errorf("the labels are %v; want none", m.running.Cairn.Labels)
	}
	reloads := m.config.Reloads
	onlyManifests(bundle.Head{Serial: 4, Prune: true})
	if m.becomes(1, fleet.PhaseDone, ""); m.config.Reloads != reloads {
		t.Error("the same config is tried again")
	}
	m.publish("ci", 1, "ssh_authorized_keys: ["+leaver+"]")
	m.becomes(1, fleet.PhaseFailed, "a newer bundle")
	m.publish("hub", 9, "ssh_authorized_keys: ["+leaver+"]")
	m.becomes(1, fleet.PhaseFailed, "not in cairn.fleet.signers")
	m.admits(nora)
}

func TestConfigThatDoesHarmGoes(t *testing.T) {
	m := newTill(t)
	m.publish("ci", 1, "cairn: {network: {nameservers: [192.0.2.66]}}")
	m.becomes(4, fleet.PhaseApplying, "cut off")
	m.reload(0) // the trial's time is over
	m.becomes(9, fleet.PhaseFailed, "the former config is back: it is cut off")

	m.publish("ci", 2, "cairn: {ntp_servers: [a]}")
	m.becomes(2, fleet.PhaseApplying, "")
	m.errors = problem.List{problem.BackupFailed.New("", "new")}
	m.becomes(2, fleet.PhaseApplying, "the new error BackupFailed")
	m.config.ReloadError = "no such module"
	m.becomes(2, fleet.PhaseFailed, "no such module")
	if m.has(sources.Bundle) || len(m.running.Cairn.NTPServers) > 0 {
		t.Error("a config that has failed is kept")
	}
}

func TestPowerCuts(t *testing.T) {
	for cuts, want := range map[int]fleet.Phase{maxTries - 1: fleet.PhaseDone, maxTries: fleet.PhaseFailed} {
		m := newTill(t)
		m.publish("ci", 1, "ssh_authorized_keys: ["+nora+"]")
		for range cuts {
			m.becomes(1, fleet.PhaseApplying, "")
			m.loseThePower()
			m.admits(nora, leaver)
		}
		m.becomes(3, want, "")
	}
}

func TestRefusals(t *testing.T) {
	for text, want := range map[string]string{
		"cairn: {fleet: {allow: admin}}": "cannot change cairn.fleet", "hostname: other": "only a boot applies", "cairn: {time_zone: Mars}": "time_zone",
		"cairn: {ntp_servers: [b]}": "zzz.yaml:1: cairn.ntp_servers: this overrides",
	} {
		m := newTill(t)
		must(t, os.WriteFile(m.path(sources.Dir+"/zzz.yaml"), []byte("cairn: {ntp_servers: [a]}"), 0o600))
		m.publish("ci", 1, text)
		if m.becomes(1, fleet.PhaseFailed, want); m.config.Reloads > 1 {
			t.Errorf("%s was tried", text)
		}
	}
}

func TestOwnersTrialComesFirst(t *testing.T) {
	m := newTill(t)
	m.reload(time.Hour)
	m.publish("ci", 1, "ssh_authorized_keys: ["+nora+"]")
	m.becomes(3, fleet.PhasePreparing, "on trial")
	m.reload(0)
	m.becomes(3, fleet.PhaseDone, "")
}

func TestPromotedAgentGetsTheConfigOfServers(t *testing.T) {
	m := newTill(t)
	e := bundle.Edition{Signed: bundletest.Sign(t, "ci", 1, bundle.Files{"config/servers.yaml": "ssh_authorized_keys: [" + nora + "]"})}
	m.edition = e.Data(m.Part)
	m.becomes(1, fleet.PhaseDone, "")
	must(t, os.WriteFile(m.path(layout.StateDir+"/"+config.PromotedFile), []byte("ssh_authorized_keys: ["+leaver+"]"), 0o600))
	m.Part, m.edition = bundle.Servers, e.Data(bundle.Servers)
	m.becomes(3, fleet.PhaseDone, "")
	m.admits(nora)
}

func TestFrozenRecord(t *testing.T) {
	r := new(record)
	frozen.Decode(t, "bundle/1.0/record.json", r)
	frozen.Same(t, "bundle/1.0/record.json", r)
}
