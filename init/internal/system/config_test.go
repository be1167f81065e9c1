package system

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/config/generation"
	"github.com/cairn-os/cairn/pkg/config/sources"
)

// tree is a root with the given files.
func tree(t *testing.T, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	for _, dir := range []string{"run/cairn", generation.Dir, "etc"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for name, text := range files {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func read(t *testing.T, root, name string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(root, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// generations is the store below root, as release 0.2.0 with schema 2 sees it.
func generations(root string) generation.Store {
	return generation.Store{Dir: filepath.Join(root, generation.Dir), Release: "0.2.0", Schema: 2}
}

// console collects what is said.
type console struct{ strings.Builder }

func (c *console) logf(format string, args ...any) { fmt.Fprintf(c, format+"\n", args...) }

// mergeConfig returns the configuration of a node, or why the machine is none.
func mergeConfig(root string, kept generation.Store, line cmdline.Line, seedErr error, logf func(string, ...any)) (*config.Config, status.Config, error) {
	l := chooseConfig(root, kept, line, seedErr, logf)
	if l.status.Idle != "" {
		return l.config, l.status, errors.New(l.status.Problem)
	}
	c, err := config.Parse("effective", l.document)
	return c, l.status, err
}

// booted is a root on which a boot went well with the given files, which then become others.
func booted(t *testing.T, first, then map[string]string) string {
	t.Helper()
	root := tree(t, first)
	if _, _, err := mergeConfig(root, generations(root), cmdline.Line{}, nil, t.Logf); err != nil {
		t.Fatal(err)
	}
	for name, text := range then {
		if err := errors.Join(os.MkdirAll(filepath.Dir(filepath.Join(root, name)), 0o755), os.WriteFile(filepath.Join(root, name), []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func TestMergeConfigOrder(t *testing.T) {
	root := tree(t, map[string]string{
		sources.System + "/seed/config.yaml": "hostname: seed\nrun_cmd: [seed]\n",
		sources.Owner:                        "hostname: owner\n",
		sources.Dir + "/b.yaml":              "hostname: last\n",
		sources.Dir + "/a.yaml":              "hostname: first\ncairn: {labels: {store: \"1\"}}\n",
		sources.Dir + "/notes.txt":           "not: a config\n",
	})
	c, used, err := mergeConfig(root, generations(root), cmdline.Parse("hostname=line cairn.token=abcdefghijklmnop"), nil, t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	if c.Hostname != "last" || c.Cairn.Labels["store"] != "1" || len(c.RunCmd) != 1 || c.Cairn.Token == "" {
		t.Errorf("merged %+v; want the strongest of each", c)
	}
	if used.Generation != 1 || used.Release != "0.2.0" || !strings.Contains(strings.Join(used.Warnings, "\n"), "notes.txt is not read") {
		t.Errorf("the status is %+v; want generation 1 of 0.2.0, and the file that is not read", used)
	}
}

func TestMergeConfigBad(t *testing.T) {
	bad := map[string]string{sources.Owner: "hostname: fine\nhostnam: typo\n"}
	root := tree(t, bad)
	salvaged, _, err := mergeConfig(root, generations(root), cmdline.Line{}, nil, t.Logf)
	if err == nil || salvaged.Hostname != "fine" || !strings.Contains(err.Error(), "config.yaml:2: hostnam") {
		t.Errorf("without an earlier one: %v; want the problem with its line", err)
	}
	root = booted(t, map[string]string{sources.Owner: "hostname: good\n"}, bad)
	var said console
	c, used, err := mergeConfig(root, generations(root), cmdline.Parse("run_cmd=today"), nil, said.logf)
	if err != nil || c.Hostname != "good" {
		t.Fatalf("mergeConfig() = %+v, %v; want the earlier one", c, err)
	}
	if len(c.RunCmd) != 1 {
		t.Errorf("the kernel command line of this boot is not in %+v", c)
	}
	if used.Generation != 1 || !strings.Contains(used.Problem, "config.yaml:2: hostnam") {
		t.Errorf("the status says %+v; want generation 1 and the problem", used)
	}
	if !strings.Contains(said.String(), "config.yaml:2: hostnam") || !strings.Contains(said.String(), "Generation 1 is used, which 0.2.0 kept") {
		t.Errorf("the console said %q", said.String())
	}
	if all, err := generations(root).List(); err != nil || len(all) != 1 {
		t.Errorf("there are %d generations, %v; want the good one alone", len(all), err)
	}
}

// TestMergeConfigAfterRollback: what only the newer release could read is not looked at by the older one.
func TestMergeConfigAfterRollback(t *testing.T) {
	root := booted(t, map[string]string{sources.Owner: "hostname: old\n"}, map[string]string{sources.Owner: "hostname: new\n"})
	newer := generation.Store{Dir: filepath.Join(root, generation.Dir), Release: "0.3.0", Schema: 3}
	if _, _, err := mergeConfig(root, newer, cmdline.Line{}, nil, t.Logf); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(root, sources.Owner), []byte("hostname: new\ncairn:\n  later: true\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	var said console
	c, used, err := mergeConfig(root, generations(root), cmdline.Line{}, nil, said.logf)
	if err != nil || c.Hostname != "old" || used.Generation != 1 {
		t.Fatalf("mergeConfig() = %+v, %+v, %v; want generation 1", c, used, err)
	}
	for _, want := range []string{"config.yaml:3: cairn.later: unknown key", "generation 2: kept by the newer release 0.3.0"} {
		if !strings.Contains(said.String(), want) {
			t.Errorf("the console said %q; want %q", said.String(), want)
		}
	}
}

// TestMergeConfigBadTogether: sources that are good one by one and not together are no configuration either.
func TestMergeConfigBadTogether(t *testing.T) {
	root := booted(t, map[string]string{sources.Owner: "hostname: good\n"},
		map[string]string{sources.System + "/seed/config.yaml": "cairn:\n  server_url: https://10.0.0.2:6443\n", sources.Owner: "hostname: owner\n"})
	var said console
	c, _, err := mergeConfig(root, generations(root), cmdline.Line{}, nil, said.logf)
	if err != nil || c.Hostname != "good" {
		t.Fatalf("mergeConfig() = %+v, %v; want the earlier one", c, err)
	}
	if !strings.Contains(said.String(), "seed/config.yaml:2: cairn.server_url: joining a server needs cairn.token") {
		t.Errorf("the console said %q", said.String())
	}
	c, _, err = mergeConfig(root, generations(root), cmdline.Parse("cairn.token=abcdefghijklmnop"), nil, said.logf)
	if err != nil || c.EffectiveRole() != config.RoleAgent {
		t.Errorf("with a token on the kernel command line: %+v, %v; want an agent", c, err)
	}
	if said := said.String(); !strings.Contains(said, "warning: kernel command line: cairn.token: whoever can") || strings.Contains(said, "abcdefghijklmnop") {
		t.Errorf("the console said %q; want a warning without the token", said)
	}
}

// TestMergeConfigWithoutSeed: what is left when the seed's partition cannot be read is another machine, with another name
// and without its keys, and must not become a generation.
func TestMergeConfigWithoutSeed(t *testing.T) {
	root := booted(t, map[string]string{sources.Owner: "hostname: good\n"}, map[string]string{sources.Owner: "run_cmd: [a]\n"})
	c, _, err := mergeConfig(root, generations(root), cmdline.Line{}, os.ErrInvalid, t.Logf)
	if err != nil || c.Hostname != "good" || len(c.RunCmd) != 0 {
		t.Errorf("mergeConfig() = %+v, %v; want the earlier one", c, err)
	}
	if all, err := generations(root).List(); err != nil || len(all) != 1 {
		t.Errorf("there are %d generations, %v; want the good one alone", len(all), err)
	}
	root = tree(t, nil)
	if _, _, err := mergeConfig(root, generations(root), cmdline.Line{}, os.ErrInvalid, t.Logf); err == nil || !strings.Contains(err.Error(), "seed configuration cannot be read") {
		t.Errorf("without an earlier one: %v; want why the seed cannot be read", err)
	}
}

// TestMergeConfigEmpty: no configuration at all is one, too.
func TestMergeConfigEmpty(t *testing.T) {
	root := booted(t, nil, map[string]string{sources.Owner: "x: y\n"})
	if c, _, err := mergeConfig(root, generations(root), cmdline.Line{}, nil, t.Logf); err != nil || c == nil {
		t.Errorf("with a typo after an empty one: %v, %v; want the empty one", c, err)
	}
}

func TestHostname(t *testing.T) {
	root := tree(t, nil)
	if got, err := hostname(root, "till-7"); got != "till-7" || err != nil {
		t.Errorf("hostname() = %q, %v; want the configured one", got, err)
	}
	first, err := hostname(root, "")
	if err != nil || !regexp.MustCompile(`^cairn-[0-9a-f]{6}$`).MatchString(first) {
		t.Errorf("hostname() = %q, %v; want a random one", first, err)
	}
	if again, err := hostname(root, ""); again != first || err != nil {
		t.Errorf("hostname() = %q, %v at the second boot; want %q", again, err, first)
	}
	pi := tree(t, map[string]string{"sys/firmware/devicetree/base/model": "Pi\x00", "sys/firmware/devicetree/base/serial-number": "100000000a1b2c3d\x00"})
	if got, err := hostname(pi, ""); got != "cairn-0a1b2c3d" || err != nil {
		t.Errorf("hostname() = %q, %v; want the serial number's end", got, err)
	}
}

func TestMachineID(t *testing.T) {
	root := tree(t, map[string]string{"etc/iscsi/iscsid.conf": ""})
	var first string
	for range 2 {
		if err := writeMachineID(root); err != nil {
			t.Fatal(err)
		}
		id := read(t, root, "etc/machine-id")
		if !regexp.MustCompile(`^[0-9a-f]{32}\n$`).MatchString(id) || first != "" && id != first {
			t.Errorf("/etc/machine-id = %q, after %q", id, first)
		}
		if got := read(t, root, "etc/iscsi/initiatorname.iscsi"); got != "InitiatorName=iqn.2026-01.io.cairn-os:"+id {
			t.Errorf("initiatorname.iscsi = %q", got)
		}
		first = id
	}
}

func TestWriteNames(t *testing.T) {
	root := tree(t, map[string]string{"etc/hosts": "127.0.0.1 localhost\n127.0.1.1 old\n10.0.0.2 server"})
	for range 2 {
		if err := writeNames(root, "till-7"); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := read(t, root, "etc/hosts"), "127.0.0.1 localhost\n10.0.0.2 server\n127.0.1.1\ttill-7\n"; got != want {
		t.Errorf("/etc/hosts = %q; want %q", got, want)
	}
	if got := read(t, root, "etc/hostname"); got != "till-7\n" {
		t.Errorf("/etc/hostname = %q", got)
	}
}

// TestFallbackKeepsAccess goes back to a generation that has a removed key and an old password, as a rollback does.
func TestFallbackKeepsAccess(t *testing.T) {
	root := tree(t, map[string]string{sources.System + "/seed/config.yaml": "ssh_authorized_keys: ['github:ana', 'github:ben']\ncairn: {password: old}"})
	boot := func(schema int, applied string) loaded {
		if err := os.WriteFile(root+sources.Owner, []byte(applied), 0o600); err != nil {
			t.Fatal(err)
		}
		return chooseConfig(root, generation.Store{Dir: root + generation.Dir, Schema: schema}, cmdline.Line{}, nil, t.Logf)
	}
	boot(1, "hostname: first")
	boot(2, "ssh_authorized_keys: ['github:ana']\ncairn: {password: new}")
	l := boot(1, "newer_key: 1")
	written, err := config.Parse("", l.document)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []*config.Config{l.config, written} {
		if got := fmt.Sprintf("%s %s %s", c.Hostname, c.SSHAuthorizedKeys, c.Cairn.Password); got != "first [github:ana] new" {
			t.Errorf("the machine runs with %s; want the first generation with the last keys and password", got)
		}
	}
	if err := os.RemoveAll(root + generation.Dir); err != nil {
		t.Fatal(err)
	}
	if l = boot(1, "ssh_authorized_keys: {"); l.status.Idle != status.IdleWrong || fmt.Sprint(l.config.SSHAuthorizedKeys) != "[github:ana]" {
		t.Errorf("without a generation: idle %q with %v; want only ana", l.status.Idle, l.config.SSHAuthorizedKeys)
	}
}
