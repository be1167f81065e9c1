package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
)

// parsed returns a command line as cobra reads it.
func parsed(t *testing.T, words ...string) (*cobra.Command, []string) {
	t.Helper()
	root := newRoot(paths{})
	root.InitDefaultHelpCmd()
	cmd, rest, err := root.Find(words)
	if err == nil {
		err = cmd.ParseFlags(rest)
	}
	if err != nil {
		t.Fatalf("%q: %v", words, err)
	}
	return cmd, cmd.Flags().Args()
}

// TestLevels lists every command that needs less than admin, and what each of its flags and an argument need. Before you change the
// golden file, make sure that the command prints no secret, and that nothing in its line can name a file or a URL.
func TestLevels(t *testing.T) {
	var list strings.Builder
	for _, c := range everyCommand() {
		if c.PersistentPreRun != nil || c.PersistentPreRunE != nil || c.Run != nil {
			t.Errorf("%s bypasses the root's check of levels", c.CommandPath())
		}
		line := strings.Fields(c.CommandPath())[1:]
		if c.Name() == "support" {
			line = append(line, "--file=-")
		}
		if c.CommandPath() == "cairnctl restore" {
			line = append(line, "--promote")
		}
		level := levelOf(parsed(t, line...))
		if level == remote.Admin || c.Annotations[onlyHelp] != "" {
			continue
		}
		fmt.Fprintf(&list, "%-8s%s\n", level, strings.Join(line, " "))
		if c.ValidateArgs([]string{"1"}) == nil {
			fmt.Fprintf(&list, "%-8s  ARGUMENT\n", levelOf(parsed(t, append(line, "1")...)))
		}
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if f.Name != "output" {
				fmt.Fprintf(&list, "%-8s  --%s\n", levelOf(parsed(t, append(line, "--"+f.Name+"=1")...)), f.Name)
			}
		})
	}
	golden(t, "levels.txt", list.String())
}

// TestRightsExist finds rights of commands and flags that were renamed, and rights that the manual does not list.
func TestRightsExist(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(overlay, manualDir, "remote.md"))
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range rights {
		cmd, args := parsed(t, strings.Fields(r.command)...)
		if cmd.CommandPath() != "cairnctl "+r.command || len(args) > 0 {
			t.Errorf("%s is no command", r.command)
		}
		for entry := range strings.FieldsSeq(r.flags) {
			if name, _, _ := strings.Cut(entry, "="); cmd.Flag(name) == nil {
				t.Errorf("%s has no flag %s", r.command, name)
			}
		}
		_, section, _ := strings.Cut(string(page), "**"+string(r.level)+"**")
		if section, _, _ = strings.Cut(section, "\n\n"); !strings.Contains(strings.Join(strings.Fields(section), " "), "`"+r.command) {
			t.Errorf("remote.md does not list %s under %s", r.command, r.level)
		}
	}
}

func TestCallerIsChecked(t *testing.T) {
	p, init := world(t)
	for _, tt := range []struct {
		level      remote.Level
		line, want string
	}{
		{remote.View, "restart node", "needs the level operate"},
		{remote.View, "config check /etc/shadow", "needs the level admin"},
		{remote.View, "config check -- /etc/shadow", "needs the level admin"},
		{remote.View, "volumes /etc", "needs the level admin"},
		{remote.View, "upgrade quarantine --clear 1.0.0", "needs the level operate"},
		{remote.View, "__complete logs x", "needs the level admin"},
		{remote.View, "--node other status", "--node works only"},
		{remote.Admin, "--site other fleet status", "--site works only"},
		{remote.Operate, "config apply -", "needs the level admin"},
		{remote.Operate, "config print", "needs the level admin"},
		{remote.View, "status --kubeconfig /etc/cairn/kubeconfig", "--kubeconfig works only"},
		{remote.Operate, "upgrade --source file:///var/tmp", "needs the level admin"},
		{remote.Operate, "store snapshot --output-file /etc/profile.d/x", "needs the level admin"},
		{remote.View, "restore --promote --yes", "needs the level operate"},
		{remote.Operate, "restore --promote", "give --yes"},
		{remote.Operate, "restore --promote --key-file -", "give --yes"},
		{remote.Operate, "restore --yes", "needs the level admin"},
		{remote.Operate, "restore --promote --promote=false --yes", "needs the level admin"},
		{remote.Operate, "restore --promote --yes -", "needs the level admin"},
		{remote.Operate, "restore --promote --yes --force", "needs the level admin"},
		{remote.Operate, "restore --promote --yes --config -", "needs the level admin"},
		{remote.Operate, "restore --promote --yes --keep-config", "needs the level admin"},
		{remote.Operate, "restore --promote --yes --from-seed", "needs the level admin"},
		{remote.Operate, "restore --promote --yes --key-file backup.key", "needs the level admin"},
		{remote.Operate, "stop node", "needs the level admin"},
		{"", "version", "needs the level view"},
	} {
		var out, errs strings.Builder
		ctx := context.WithValue(t.Context(), callerKey{}, &caller{level: tt.level, gone: t.Context()})
		if code := run(ctx, &out, &errs, strings.Fields(tt.line), p); code == exitOK || out.Len() > 0 || !strings.Contains(errs.String(), tt.want) {
			t.Errorf("%s as %s: exit code %d, %q, %q; want %q", tt.line, tt.level, code, out.String(), errs.String(), tt.want)
		}
	}
	if len(init.told) > 0 {
		t.Errorf("init was told: %s", <-init.told)
	}
}

// TestCallerIsGone ends a command that only reads, and no other.
func TestCallerIsGone(t *testing.T) {
	p, init := world(t)
	if err := os.WriteFile(filepath.Join(p.logs, "store.log"), []byte("line\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	gone, leave := context.WithCancel(t.Context())
	leave()
	ctx := context.WithValue(t.Context(), callerKey{}, &caller{level: remote.Admin, gone: gone})
	var out strings.Builder
	if code := run(ctx, &out, &out, []string{"logs", "store", "--follow"}, p); code != exitUnreachable {
		t.Errorf("logs --follow: exit code %d, %q", code, out.String())
	}
	if code := run(ctx, &out, &out, []string{"restart", "store"}, p); code != exitOK || <-init.told != "restart store" {
		t.Errorf("restart: exit code %d, %q", code, out.String())
	}
}

func TestRemoteLine(t *testing.T) {
	for line, want := range map[string]string{
		"status":                   "here",
		"token create --node till": "here",
		"logs -- --node":           "here",
		"__complete --node a":      "here",
		"--node a status":          "{ a  } [status] <  > ",
		"logs node --context=c -f --node=a --kubeconfig k":  "{ a k c} [logs node -f] <  > ",
		"--node hub token create --node till":               "{ hub  } [token create --node till] <  > ",
		"--node":                                            "needs the name",
		"--node --context c status":                         "needs the name",
		"--node a config apply --try 5m c.yaml -o json":     "{ a  } [config apply --try 5m - -o json] < c.yaml > ",
		"--node a config apply -":                           "{ a  } [config apply -] < - > ",
		"--node a config apply --dry-run":                   "{ a  } [config apply --dry-run] <  > ",
		"--node a config check a.yaml b.yaml":               "one file, not a.yaml and b.yaml",
		"--node a machines approve CODE --config k.yaml":    "{ a  } [machines approve CODE --config=-] < k.yaml > ",
		"--node a restore /var/tmp/b.age -i key --yes":      "{ a  } [restore /var/tmp/b.age --key-file=- --yes] < key > ",
		"--node a volumes recover b -i key --yes":           "{ a  } [volumes recover b --key-file=- --yes] < key > ",
		"--node a restore - --yes":                          "{ a  } [restore - --yes] < - > ",
		"--node a restore - --key-file key":                 "one file",
		"--node a backup --output-file b.age -R recipients": "{ a  } [backup --recipients-file=- --output-file=-] < recipients > b.age",
		"--node a backup --output-file -":                   "{ a  } [backup --output-file -] <  > ",
		"--node a backup fetch --output-file /var/tmp/b":    "{ a  } [backup fetch --output-file /var/tmp/b] <  > ",
		"--node a support":                                  "{ a  } [support --file=-] <  > bundle",
		"--node a support --file s.tgz":                     "{ a  } [support --file=-] <  > s.tgz",
		"--site s status":                                   "{s   } [status] <  > ",
		"--site a=B --node A status":                        "{a=B a  } [status] <  > ",
		"--site s token create --node till":                 "{s   } [token create --node till] <  > ",
		"--site s --node a token create --node till":        "{s a  } [token create --node till] <  > ",
		"--site --node a status":                            "--site needs",
		"--site= reboot":                                    "--site needs",
		"--node a support --help":                           "{ a  } [support --help] <  > ",
	} {
		got := "here"
		to, rest, err := splitRemote(strings.Fields(line))
		if to != nil {
			var in, out string
			rest, in, err = rest.withInput()
			rest, out = rest.withOutput("bundle")
			got = fmt.Sprintf("%v %v < %s > %s", *to, rest, in, out)
		}
		if err != nil && strings.Contains(err.Error(), want) {
			continue
		}
		if err != nil || got != want {
			t.Errorf("%s: %q, %v; want %q", line, got, err, want)
		}
	}
}

func TestPrefixer(t *testing.T) {
	var out strings.Builder
	p := &prefixer{w: &out, prefix: "a: "}
	for _, part := range []string{"one\ntw", "o\n\nthr", "ee"} {
		fmt.Fprint(p, part)
	}
	if want := "a: one\na: two\na: \n"; out.String() != want {
		t.Errorf("it prints %q; want %q", out.String(), want)
	}
	if p.flush(); !strings.HasSuffix(out.String(), "\na: three\n") {
		t.Errorf("after flush: %q", out.String())
	}
}
