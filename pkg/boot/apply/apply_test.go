package apply

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
)

const (
	running   = "hostname: till\n"
	live      = running + "cairn: {ntp_servers: [ntp.example.com], labels: {shop: a}}\n"
	renamed   = "hostname: other\n"
	encrypted = running + "cairn: {encryption: {tpm: true}}\n"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func file(text string) *config.Source { return &config.Source{Name: "new.yaml", Data: []byte(text)} }

func TestDecide(t *testing.T) {
	root := t.TempDir()
	member, err := (&membership.Membership{Role: membership.Server, Node: "till", Founded: true, Settings: membership.DefaultSettings()}).Encode()
	must(t, errors.Join(err, os.MkdirAll(filepath.Dir(root+membership.Path), 0o700), os.WriteFile(root+membership.Path, member, 0o600)))
	onTrial := func(s *State) { s.Status.TryEndsS = 60 }
	for _, tt := range []struct {
		name    string
		state   func(*State)
		request Request
		want    string // the beginning of what describe returns
		warning string
	}{
		{name: "nothing differs", want: "restart []"},
		{name: "live keys", request: Request{File: file(live)}, want: "restart [node cairnd]"},
		{name: "a process that the machine lacks", state: func(s *State) { s.Processes = []string{"cairnd"} }, request: Request{File: file(live)}, want: "restart [cairnd]"},
		{name: "no needless reboot", request: Request{File: file(live), MayReboot: true}, want: "restart [node cairnd]"},
		{name: "a reboot that is allowed", request: Request{File: file(renamed), MayReboot: true}, want: "reboot [hostname]"},
		{name: "a reboot that is not", request: Request{File: file(renamed)}, want: "refused: nothing is changed: give --reboot"},
		{name: "a dry run of it", request: Request{File: file(renamed), DryRun: true}, want: "reboot [hostname]"},
		{name: "a trial of it", request: Request{File: file(renamed), MayReboot: true, Try: time.Minute}, want: "refused: nothing is changed: a restart would end"},
		{name: "an empty file", request: Request{File: file("")}, want: "nothing is changed: the config file is empty"},
		{name: "a wrong file", request: Request{File: file("hostnam: till\n"), MayReboot: true}, want: "nothing is changed:\nnew.yaml:1: hostnam"},
		{
			name: "a setting of the cluster", request: Request{File: file(running + "cairn: {cluster: {pod_cidr: [10.99.0.0/16]}}\n"), MayReboot: true},
			want: "nothing is changed:\ncairn.cluster.pod_cidr",
		},
		{name: "no file during a trial", state: onTrial, want: "a configuration is on trial"},
		{name: "a file during a trial", state: onTrial, request: Request{File: file(running)}, want: "restart []", warning: "ends the trial"},
		{
			name: "a trial without a way back", state: func(s *State) { s.Status.Problem = "wrong" }, request: Request{File: file(live), Try: time.Minute},
			want: "refused: nothing is changed: the files that a trial would go back to",
		},
		{
			name: "a trial that writes files", request: Request{File: file(running + "write_files: [{path: /etc/motd, content: hello}]\n"), Try: time.Minute},
			want: "restart []", warning: "does not take back",
		},
		{name: "an idle machine", state: func(s *State) { s.Status.Idle = status.IdleWrong }, request: Request{MayReboot: true}, want: "reboot [becoming a node]"},
		{name: "encrypting data in use", request: Request{File: file(encrypted), MayReboot: true}, want: "nothing is changed: cairn.encryption: a data partition"},
		{
			name: "dropping the keys of encrypted data", state: func(s *State) { s.Encrypted = true }, request: Request{File: file(live), MayReboot: true},
			want: "nothing is changed: cairn.encryption: an encrypted machine",
		},
		{
			name: "a machine that keeps nothing", state: func(s *State) { s.Status.Idle, s.InMemory = status.IdleUnencrypted, true },
			request: Request{File: file(running), MayReboot: true}, want: "nothing is changed: this machine cannot encrypt",
		},
		{
			name: "taking the encryption back", state: func(s *State) { s.Status.Idle = status.IdleUnencrypted },
			request: Request{File: file(running), MayReboot: true}, want: "reboot [becoming a node]",
		},
	} {
		s := State{Root: root, Processes: []string{"cairnd", "node"}, Sources: []config.Source{{Name: root + sources.Owner, Data: []byte(running)}}}
		s.Applied = s.Sources[0]
		s.Running, _, err = config.Merge(s.Sources)
		must(t, err)
		if tt.state != nil {
			tt.state(&s)
		}
		d, err := Decide(s, tt.request)
		warnings := strings.Join(d.Warnings, "; ")
		if got := describe(d, err); !strings.HasPrefix(got, tt.want) || !strings.Contains(warnings, tt.warning) || tt.warning == "" && warnings != "" {
			t.Errorf("%s: %q, warnings %q; want %q, %q", tt.name, got, warnings, tt.want, tt.warning)
		}
	}
}

func describe(d Decision, err error) string {
	switch {
	case err != nil:
		return err.Error()
	case d.Refusal != nil:
		return "refused: " + d.Refusal.Error()
	case d.Reboot:
		return fmt.Sprint("reboot ", d.Plan.Reboot)
	}
	return fmt.Sprint("restart ", d.Plan.Restart)
}

// pid1 answers on init's socket, and notes what it is told.
type pid1 struct {
	initctl.Handler
	mu     sync.Mutex
	config status.Config
	told   []string
}

func (p *pid1) Status() status.Status {
	p.mu.Lock()
	defer p.mu.Unlock()
	return status.Status{Config: new(p.config)}
}

func (p *pid1) Reboot() error                  { return p.tell("reboot") }
func (p *pid1) Reload(try time.Duration) error { return p.tell("reload " + try.String()) }

func (p *pid1) tell(what string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.told = append(p.told, what)
	p.config.Reloads++
	return nil
}

func newMachine(t *testing.T, p *pid1) Machine {
	root := t.TempDir()
	for _, path := range []string{sources.Owner, sources.Effective} {
		must(t, errors.Join(os.MkdirAll(filepath.Dir(root+path), 0o700), os.WriteFile(root+path, []byte(running), 0o600)))
	}
	server, err := initctl.Listen(root+"/s", p, t.Logf)
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { server.Serve(ctx) })
	t.Cleanup(func() { cancel(); wg.Wait() })
	return Machine{Root: root, Init: initctl.Client{Path: root + "/s"}, Progress: io.Discard}
}

func TestApply(t *testing.T) {
	for _, tt := range []struct {
		name               string
		request            *Request
		confirm            bool
		reloadError        string
		owner, trial, told string
		fails              bool
	}{
		{name: "live keys", request: &Request{File: file(live)}, owner: live, told: "reload 0s"},
		{name: "the files that are there", request: &Request{}, owner: running, told: "reload 0s"},
		{name: "a reboot", request: &Request{File: file(renamed), MayReboot: true}, owner: renamed, told: "reboot"},
		{name: "refused", request: &Request{File: file(renamed)}, owner: running, fails: true},
		{name: "a dry run", request: &Request{File: file(renamed), DryRun: true, MayReboot: true}, owner: running},
		{name: "a trial", request: &Request{File: file(live), Try: time.Minute}, owner: running, trial: live, told: "reload 1m0s"},
		{name: "confirmed", request: &Request{File: file(live), Try: time.Minute}, confirm: true, owner: live, trial: live, told: "reload 1m0s, reload 0s"},
		{name: "nothing to confirm", confirm: true, owner: running, fails: true},
		{name: "init fails", request: &Request{File: file(live)}, reloadError: "no such module", owner: live, told: "reload 0s", fails: true},
	} {
		p := &pid1{config: status.Config{ReloadError: tt.reloadError}}
		m := newMachine(t, p)
		s, err := m.Observe(t.Context())
		must(t, err)
		if tt.request != nil {
			d, wrong := Decide(s, *tt.request)
			must(t, wrong)
			err = m.Apply(t.Context(), s, *tt.request, d)
		}
		if tt.confirm {
			err = errors.Join(err, m.Confirm(t.Context()))
		}
		owner, _ := os.ReadFile(m.Root + sources.Owner)
		trial, _ := os.ReadFile(m.Root + sources.Trial)
		p.mu.Lock()
		told := strings.Join(p.told, ", ")
		p.mu.Unlock()
		if (err != nil) != tt.fails || string(owner) != tt.owner || string(trial) != tt.trial || told != tt.told {
			t.Errorf("%s: %v, the owner's file %q, on trial %q, init is told %q; want an error: %v, %q, %q, %q",
				tt.name, err, owner, trial, told, tt.fails, tt.owner, tt.trial, tt.told)
		}
	}
}
