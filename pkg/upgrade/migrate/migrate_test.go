package migrate

import (
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/generation"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
)

const (
	seedFile     = sources.System + "/seed/config.yaml"
	historyDir   = stateDir + "/upgrade"
	firstAttempt = historyDir + "/history/000001-0.0.2.json"
	oldConfig    = "cairn:\n  network:\n    authorities: [] # of the shop\n"
	newConfig    = "cairn:\n  network:\n    ca_certs:    [] # of the shop\n"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (m Machine) put(t *testing.T, name, text string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(m.path(name)), 0o700))
	must(t, os.WriteFile(m.path(name), []byte(text), 0o600))
}

// files returns all files that survive a restart.
func (m Machine) files(t *testing.T) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, dir := range []string{stateDir, sources.System} {
		must(t, filepath.WalkDir(m.path(dir), func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			data, err := os.ReadFile(path)
			all[strings.TrimPrefix(path, m.Root)] = strings.ReplaceAll(string(data), m.Root, "")
			return err
		}))
	}
	return all
}

// machineWith returns a machine that has just booted with the files.
func machineWith(t *testing.T, files map[string]string) Machine {
	t.Helper()
	m := Machine{Root: t.TempDir()}
	for name, text := range files {
		m.put(t, name, text)
	}
	return m
}

// oldGenerations are a machine's generations as the release of format 1 sees them.
func (m Machine) oldGenerations() generation.Store {
	return generation.Store{Dir: m.path(generation.Dir), Release: "0.0.1", Schema: 3}
}

// oldServer returns a server of format 1 with something for each migration.
func oldServer(t *testing.T) Machine {
	t.Helper()
	m := machineWith(t, map[string]string{
		seedFile: oldConfig, sources.Owner: oldConfig, sources.Dir + "/other.yaml": "hostname: till\n",
		firstAttempt: `{"id": "000001-0.0.2", "to": {"version": "0.0.2"}, "slot": "b", "verdict": "rolled-back"}`,
	})
	for _, name := range []string{accountKey, serverCA} {
		data, err := os.ReadFile(filepath.Join("testdata", filepath.Base(name)))
		must(t, err)
		m.put(t, name, string(data))
	}
	must(t, os.MkdirAll(m.path(generation.Dir), 0o700))
	for _, text := range []string{oldConfig + "hostname: first\n", oldConfig} {
		_, err := m.oldGenerations().Keep([]config.Source{{Name: sources.Owner, Data: []byte(text)}}, time.Unix(1e9, 0))
		must(t, err)
	}
	return m
}

func (m Machine) history(t *testing.T) *history.Store {
	t.Helper()
	h, err := history.Open(m.path(historyDir), slog.New(slog.DiscardHandler))
	must(t, err)
	return h
}

func TestList(t *testing.T) {
	last := First + 1
	for _, step := range migrations {
		if step.to < last || step.to > Current {
			t.Errorf("%q leads to format %s; want one from %s to %s", step.name, step.to, last, Current)
		}
		last = step.to
	}
}

func TestFormatIsRaisedOnlyByFinish(t *testing.T) {
	m := oldServer(t)
	for _, step := range []struct {
		name string
		do   func() error
		want Format
	}{{"Convert", m.Convert, First}, {"HandBack", m.HandBack, First}, {"Finish", m.Finish, Current}, {"Reopen", m.Reopen, First}} {
		must(t, step.do())
		if got, err := m.Format(); got != step.want || err != nil {
			t.Errorf("after %s: Format() = %s, %v; want %s", step.name, got, err, step.want)
		}
	}
}

func TestLaterFormatIsRefused(t *testing.T) {
	m := oldServer(t)
	m.put(t, formatFile, (Current+1).String()+"\n")
	before := m.files(t)
	for name, do := range map[string]func() error{"Convert": m.Convert, "HandBack": m.HandBack, "Finish": m.Finish, "Reopen": m.Reopen} {
		if err := do(); !errors.Is(err, ErrLater) || strings.Contains(err.Error(), "reset") {
			t.Errorf("%s() = %v; want %v, and no advice to reset", name, err, ErrLater)
		}
	}
	if diff := cmp.Diff(before, m.files(t)); diff != "" {
		t.Errorf("the data have changed (-before +after):\n%s", diff)
	}
}

// TestPowerCut boots from each state that a power cut can leave: every file is replaced whole, so it has the content of before a step or
// of after it. The test tries all mixtures, whatever the order of the writes.
func TestPowerCut(t *testing.T) {
	m := oldServer(t)
	states := []map[string]string{m.files(t)}
	for _, step := range []func() error{m.Convert, m.Finish} {
		must(t, step())
		states = append(states, m.files(t))
	}
	want := states[2]
	for i, before := range states[:2] {
		after, changed := states[i+1], []string{}
		for name := range before {
			if after[name] != before[name] {
				changed = append(changed, name)
			}
		}
		for name := range after {
			if before[name] == "" && name != formatFile { // that one is written last
				changed = append(changed, name)
			}
		}
		for mixture := range 1 << len(changed) {
			files := maps.Clone(before)
			for bit, name := range changed {
				if mixture>>bit&1 == 1 {
					files[name] = after[name]
				}
			}
			if files[accountPair] != "" && files[accountCert] == "" {
				continue // the pair is written second
			}
			maps.DeleteFunc(files, func(_, text string) bool { return text == "" })
			cut := machineWith(t, files)
			must(t, errors.Join(cut.Convert(), cut.Finish()))
			if diff := cmp.Diff(want, cut.files(t)); diff != "" {
				t.Fatalf("step %d, with the mixture %b of %q (-want +got):\n%s", i+1, mixture, changed, diff)
			}
		}
	}
}

func TestFailedFinishKeepsTheFormat(t *testing.T) {
	m := oldServer(t)
	m.put(t, accountKey, "damaged")
	if err := m.Finish(); err == nil || !strings.Contains(err.Error(), accountKey) {
		t.Errorf("Finish() = %v; want an error that names %s", err, accountKey)
	}
	if files := m.files(t); files[formatFile] != "" || files[accountKey] == "" {
		t.Errorf("the format is %q and the key %q; want both unchanged", files[formatFile], files[accountKey])
	}
}
