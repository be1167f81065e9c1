package config

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"
)

const kairosServer = "k3s: {enabled: true}\n"

// kairosFiles has files of Kairos, which "===" separates. want is the configuration, or "" if there is none. says are parts of the
// warnings and problems.
var kairosFiles = []struct {
	name, files, want string
	says              []string
}{
	{"server", "k3s:\n  enabled: true\n  embedded_registry: true\n  args: [--disable=traefik, --node-label shop=7]\n  env: {K3S_TOKEN: hunter2hunter2hunter2, NO_PROXY: a}",
		"cairn: {role: server, share_images: true, token: hunter2hunter2hunter2, labels: {shop: '7'}, environment: {NO_PROXY: a}, cluster: {disable: [traefik]}}", nil},
	{"agent", "k3s-agent: {enabled: true, env: {K3S_URL: 'https://a:6443', K3S_TOKEN: hunter2}}", "cairn: {role: agent, server_url: 'https://a:6443', token: hunter2}", nil},
	{"agent without a server", "k3s-agent: {enabled: true}", "cairn: {role: agent}", nil},
	{"two roles", kairosServer + "k3s-agent: {enabled: true}", "", []string{"0:2: k3s-agent: k3s is enabled too"}},
	{"not enabled", "k3s: {args: [--disable=traefik]}", "{}", []string{"0:1: k3s: left out", "begins a cluster"}},
	{"unknown argument", "k3s:\n  enabled: true\n  args:\n  - --data-dir /x", "", []string{"0:4: k3s.args[0]: --data-dir"}},
	{"lists of several files", "k3s: {args: [--tls-san a]}\nruncmd: [a]\n===\nk3s: {enabled: true, args: [--tls-san b]}\n===\nruncmd: [b]",
		"run_cmd: [a, b]\ncairn: {role: server, cluster: {tls_sans: [a, b]}}", nil},
	{"with a file of Cairn", kairosServer + "===\ncairn: {time_zone: UTC}", "cairn: {role: server, time_zone: UTC}", nil},
	{"name from a template", "hostname: till-{{ trunc 4 .MachineID }}", "hostname: till\ncairn: {cluster: {unique_name: true}}", []string{"name changes"}},
	{"other template", "k3s: {enabled: true, env: {K3S_TOKEN: 'hunter2{{ .Random }}'}}", "", []string{"k3s.env.K3S_TOKEN: Cairn fills in no template"}},

	{"users", "users:\n- {name: kairos, passwd: kairos, ssh_authorized_keys: ['github:a']}\n- {name: b, passwd: hunter2, groups: [admin], ssh_authorized_keys: [github: b]}\n" +
		"- {name: c, passwd: hunter23, groups: [admin]}\n- {name: rancher, passwd: hunter24, sudo: ALL=(ALL) ALL, ssh_authorized_keys: ['github:d']}",
		"ssh_authorized_keys: ['github:a', 'github:b']\ncairn: {password: hunter2}",
		[]string{"users[0].passwd: left out: everybody knows", "users[2].passwd: left out", "0:5: users[3]: left out"}},
	{"locked passwords", "users: [{name: kairos, passwd: '!'}, {name: root, passwd: hunter2, lock_passwd: true}]", "{}", []string{"users[0].passwd: left out", "users[1].passwd: left out"}},
	{"keys of no administrator", "install: {auto: true}\nusers: [{name: a}]\nssh_authorized_keys: ['github:a']", "{}", []string{"0:3: ssh_authorized_keys: left out"}},
	{"users of stages", "stages:\n  network: [{authorized_keys: {a: ['github:a'], b: ['github:b']}}]\n  boot: [{users: {a: {groups: [admin]}}}, {if: 'false', users: {b: {groups: [admin]}}}]",
		"ssh_authorized_keys: ['github:a']", []string{"authorized_keys.b: left out"}},

	{"installation", "install: {auto: true, device: auto, bundles: [a], grub_options: {extra_cmdline: 'lockdown=integrity config_url=http://hunter2 panic=0'}}",
		"cairn: {kernel_args: [lockdown=integrity]}", []string{"no disk is erased", "install.bundles: left out", `"config_url"`, `"panic"`}},
	{"encryption", "install: {encrypted_partitions: [COS_PERSISTENT]}", "cairn: {encryption: {tpm: true}}", []string{"becomes cairn.encryption.tpm"}},
	{"key server", "kcrypt: {challenger: {challenger_server: 'http://hunter2'}}", "", []string{"0:1: kcrypt: "}},
	{"p2p", "p2p:\n  network_token: hunter2", "", []string{"0:1: p2p: "}},
	{"k0s", "k0s: {enabled: true}", "", []string{"0:1: k0s: "}},
	{"more configuration", "config_url: https://hunter2", "", []string{"0:1: config_url: "}},
	{"virtual address", kairosServer + "kubevip: {eip: 10.0.0.100, interface: ens18}", "cairn: {role: server, cluster: {virtual_ip: 10.0.0.100}}", []string{"kubevip.interface: left out"}},
	{"bundles", "bundles: [{targets: [a]}]\nmetallb: {version: 1}", "{}", []string{"0:1: bundles: left out", "0:2: metallb: left out"}},

	{"order of stages", "stages:\n  network: [{commands: [e]}]\n  boot.after: [{commands: [d]}]\n  boot: [{commands: [c]}]\n  fs: [{commands: [b]}]\n  initramfs: [{commands: [a]}]\n  after-reset: [{commands: [f]}]",
		"init_cmd: [a]\nboot_cmd: [b, c, d]\nrun_cmd: [e]", []string{"0:7: stages.after-reset: left out", "check all commands"}},
	{"settings of a step", "stages: {boot: [{hostname: a, sysctl: {vm.swappiness: 1}, modules: [nfs], dns: {nameservers: [9.9.9.9], path: /etc/resolv.conf}, " +
		"timesyncd: {NTP: a b}, environment: {A: b}, systemctl: {enable: [firewalld]}}, {environment_file: /run/a, environment: {B: c}}]}",
		"hostname: a\ncairn: {sysctls: {vm.swappiness: '1'}, modules: [nfs], network: {nameservers: [9.9.9.9]}, ntp_servers: [a, b], environment: {A: b}}",
		[]string{"stages.boot[0].systemctl: left out", "stages.boot[1].environment: left out"}},
	{"condition", "stages: {boot: [{if: '[ -e /run/cos/recovery_mode ]', commands: [a]}, {node: b, commands: [b]}]}", "{}", []string{"boot[0]: left out: the whole step", "boot[1]: left out"}},
	{"files", "stages:\n  boot:\n  - files:\n    - {path: /etc/a, content: a, permissions: 420, owner: 7, group: 8}\n    - {path: /etc/b, content: b}\n    - {path: /oem/c, content: c}\n    - {path: /etc/d, permissions: 0400}",
		"write_files: [{path: /etc/a, content: a, permissions: '0644', owner: '7:8'}, {path: /etc/b, content: b, permissions: '0600'}, {path: /etc/d, permissions: '0400'}]",
		[]string{`0:6: stages.boot[0].files[2]: "/oem/c"`}},
	{"k3s's own file", kairosServer + "write_files: [{path: /etc/rancher/k3s/config.yaml, content: 'tls-san: [a]'}]", "cairn: {role: server, cluster: {tls_sans: [a]}}", nil},
	{"directories", `stages: {boot: [{commands: [a], directories: [{path: "/var/a'b", permissions: 0700, owner: 7}, {path: /usr/b}]}]}`,
		`boot_cmd: ["mkdir -p '/var/a'\\''b' && chmod 0700 '/var/a'\\''b' && chown 7 '/var/a'\\''b'", a]`, []string{"directories[1]: left out"}},
	{"wrong types", "stages: {boot: {commands: [a]}, fs: [a, {directories: [{path: /var/a, owner: 'a b'}]}]}\ninstall: [a]\nbundles: a\nbundles: b", "",
		[]string{"stages.boot: must be a list", "stages.fs[0]: must be keys", "directories[0].owner: must be", "install: must be keys", "given twice"}},
}

func kairosSources(files string) (all []Source) {
	for i, file := range strings.Split(files, "===\n") {
		all = append(all, Source{Name: fmt.Sprint(i), Data: []byte(file)})
	}
	return all
}

func TestMigrateKairos(t *testing.T) {
	for _, tt := range kairosFiles {
		t.Run(tt.name, func(t *testing.T) {
			got, warnings, err := Migrate(kairosSources(tt.files))
			problems, _ := errors.AsType[Problems](err)
			said := strings.Join(append(warnings.Lines(), problems.Lines()...), "\n")
			var want *Config
			if err := yaml.Unmarshal([]byte(tt.want), &want); err != nil {
				t.Fatal(err)
			}
			if (err != nil) != (want == nil) {
				t.Fatalf("Migrate() = %+v, %v; want %q", got, err, tt.want)
			}
			if want != nil {
				if diff := cmp.Diff(marshalled(t, want), marshalled(t, got)); diff != "" {
					t.Errorf("Migrate() (-want +got):\n%s", diff)
				}
			}
			for _, part := range tt.says {
				if !strings.Contains(said, part) {
					t.Errorf("Migrate() says:\n%s\nwant %q", said, part)
				}
			}
			if strings.Contains(said, "hunter2") || strings.Contains(said, "k3os.") {
				t.Errorf("Migrate() quotes a secret, or a key of k3OS:\n%s", said)
			}
		})
	}
}

func marshalled(t *testing.T, c *Config) string {
	t.Helper()
	text, err := c.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestKairosFile gives a whole file to a machine, and then its translation.
func TestKairosFile(t *testing.T) {
	data, err := os.ReadFile("testdata/kairos.yaml")
	if err != nil {
		t.Fatal(err)
	}
	sources := []Source{{Name: "f", Data: data}}
	if _, _, err := Merge(sources); err == nil || err.Error() != "f:3: this is a config file of Kairos; "+migrateKairos {
		t.Errorf("Merge() = %v; want one problem that names the command", err)
	}
	c, _, err := Migrate(sources)
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := Merge([]Source{{Name: "output", Data: []byte(marshalled(t, c))}}); err != nil {
		t.Errorf("a machine refuses the translation: %v", err)
	}
}

func TestKairosIsRecognized(t *testing.T) {
	for file, want := range map[string]bool{
		kairosServer:                             true,
		"stages: {}":                             true,
		"install: {device: auto}":                true,
		"install: {reboot: true}":                true,
		"cairn: {role: server}\n" + kairosServer: true,
		"install: {device: /dev/sda}":            false,
		"upgrade: {channel: stable}":             false,
		"cairn: {stages: a}":                     false,
	} {
		_, _, err := Merge(kairosSources(file))
		if err == nil || strings.Contains(err.Error(), "config migrate") != want {
			t.Errorf("Merge(%q) = %v; want an error, and the command in it: %v", file, err, want)
		}
	}
	// Machines have run with these.
	for _, file := range []string{"k3os: {}\n" + kairosServer, "users: [{name: kairos, groups: [admin], ssh_authorized_keys: ['github:a']}]"} {
		if _, _, err := Merge(kairosSources(file)); err != nil {
			t.Errorf("Merge(%q) = %v; want no error", file, err)
		}
	}
}

func FuzzMigrate(f *testing.F) {
	for _, tt := range kairosFiles {
		f.Add(tt.files)
	}
	f.Fuzz(func(t *testing.T, files string) {
		c, _, err := Migrate(kairosSources(files))
		if (c == nil) == (err == nil) {
			t.Fatalf("Migrate() = %v, %v; want one of them", c, err)
		}
		if c != nil {
			marshalled(t, c)
		}
	})
}
