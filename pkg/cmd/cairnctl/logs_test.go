package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/machine/logfile"
)

// plant writes files below root.
func plant(t *testing.T, root string, files map[string]string) {
	t.Helper()
	for path, text := range files {
		path = filepath.Join(root, path)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// leaky is an init whose status quotes the machine's password.
type leaky struct{ pid1 }

func (leaky) Status() status.Status {
	return status.Status{
		Hostname: "till-1", Role: "agent", Phases: []status.Phase{{Name: "commands", Error: "run_cmd[0]: exit status 1: wrong password-planted"}},
		Health: &status.Health{Healthy: true, Text: "password-planted"}, Backup: &status.Backup{Error: "password-planted"},
	}
}

// leakyMachine returns the paths of a machine whose status and logs quote secrets, all of which end in "planted".
func leakyMachine(t *testing.T) paths {
	t.Helper()
	p := serveInit(t, t.TempDir(), leaky{})
	p.root = t.TempDir()
	p.logs = filepath.Join(p.root, logfile.Dir)
	plant(t, p.root, map[string]string{
		sources.Effective:                             "cairn: {password: password-planted}\n",
		"/dev/kmsg":                                   "5,0,0,-;Command line: cairn.slot=a cairn.token=token-planted\n",
		logfile.Dir + "/init.log":                     "now password-planted\n",
		logfile.PreviousDir + "/init.log":             "before password-planted\n",
		logfile.PreviousDir + "/kernel.log":           "[   99.000000] last words\n",
		logfile.PreviousDir + "/" + logfile.AboutFile: "Cairn 0.2.0\n",
	})
	return p
}

func TestLogsWithoutSecrets(t *testing.T) {
	p := leakyMachine(t)
	for _, tt := range []struct {
		args, out, errs string
		code            int
	}{
		{"logs init", "now (secret)\n", "", exitOK},
		{"logs kernel", "[    0.000000] Command line: cairn.slot=a cairn.token=(secret)\n", "", exitOK},
		{"logs init --previous", "before (secret)\n", "Kept by Cairn 0.2.0\n", exitOK},
		{"logs kernel --previous", "[   99.000000] last words\n", "Kept by", exitOK},
		{"logs ../../../../run/cairn/log/init --previous", "", "no log of this process", exitFailed},
		{"logs init --previous --follow", "", "not both", exitUsage},
	} {
		if out, errs, code := cairnctl(t, p, strings.Fields(tt.args)...); out != tt.out || !strings.Contains(errs, tt.errs) || code != tt.code {
			t.Errorf("%s: %d, %q, %q; want %d, %q, %q", tt.args, code, out, errs, tt.code, tt.out, tt.errs)
		}
	}
	p.root = t.TempDir()
	if _, errs, code := cairnctl(t, p, "logs", "init", "--previous"); code != exitFailed || !strings.Contains(errs, "no logs are kept") {
		t.Errorf("logs --previous on a new machine: %d, %q", code, errs)
	}
}

func TestStatusWithoutSecrets(t *testing.T) {
	for _, format := range []string{"text", "json"} {
		out, _, _ := cairnctl(t, leakyMachine(t), "status", "--output", format)
		if strings.Contains(out, "planted") || !strings.Contains(out, "exit status 1: wrong (secret)") {
			t.Errorf("want the phase's error without the password:\n%s", out)
		}
	}
}
