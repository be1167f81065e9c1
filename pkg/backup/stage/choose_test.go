package stage

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newKeys(t *testing.T) backup.ClusterKeys {
	dir := t.TempDir()
	_, err := pki.EnsureCAs(pki.Options{Dir: dir + "/server/tls"})
	must(t, err)
	must(t, pki.EnsureEncryption(dir+"/server/encryption.yaml", time.Now()))
	keys, err := backup.LoadClusterKeys(dir)
	must(t, err)
	return keys
}

func TestChoose(t *testing.T) {
	const (
		storage = "/var/lib/cairn/storage"
		volume  = storage + "/pvc-1_shop_db"
	)
	keys, strangers := newKeys(t), newKeys(t)
	lostCA := backup.ClusterKeys{"server/encryption.yaml": keys["server/encryption.yaml"]}
	machine := func(name string, role membership.Role, keys backup.ClusterKeys, dirs ...string) Machine {
		m := Machine{Name: name, Kubernetes: "v1.37.3", Keys: keys, HasDir: func(path string) bool { return slices.Contains(dirs, path) }}
		if role != "" {
			m.Membership = &membership.Membership{Role: role, Node: name}
		}
		return m
	}
	server := func(name string, keys backup.ClusterKeys, dirs ...string) Machine {
		return machine(name, membership.Server, keys, append(dirs, storage)...)
	}
	running := func(version string) Machine { m := server("a", strangers); m.Kubernetes = version; return m }
	const (
		takesPlace = "store config/restored.yaml server node; as a; shop/db"
		goesBack   = "store server/manifests server/static"
	)
	for _, tt := range []struct {
		name    string
		machine Machine
		request Request
		agents  bool   // the backup is an agent's
		want    string // paths; membership; volumes; notes. Or the error.
	}{
		{name: "first boot", machine: machine("a", "", nil, storage), want: takesPlace},
		{name: "blank machine", machine: server("a", strangers), want: takesPlace},
		{name: "another name", machine: server("z", strangers), want: takesPlace},
		{name: "own configuration", machine: server("a", strangers), request: Request{KeepConfig: true}, want: "store server node; as a; shop/db"},
		{name: "the name of another server", machine: server("b", strangers), want: "store server node; as b; it belongs to a"},
		{name: "the volume's disk survived", machine: server("a", strangers, volume), want: "store config/restored.yaml server node; as a; this machine has its files already"},
		{name: "the volume's disk is not mounted", machine: machine("a", "", nil), want: "store config/restored.yaml server node; as a; " + storage + " does not exist"},
		{name: "going back", machine: server("a", keys, volume), want: goesBack + "; shop/db"},
		{name: "going back without volumes", machine: server("a", keys, volume), request: Request{KeepVolumes: true}, want: goesBack + "; --keep-volumes keeps its files"},
		{name: "going back on another server", machine: server("b", keys), want: "store; it belongs to a"},
		{name: "lost CA", machine: server("a", lostCA), want: "store server/tls server/encryption.yaml server/manifests server/static; shop/db"},
		{name: "a survivor joins", machine: server("b", keys), request: Request{Join: "fd00::1"}, want: "store node/membership.json; as b by [fd00::1]:2380; it belongs to a"},
		{name: "a blank machine joins", machine: server("z", strangers), request: Request{Join: "h"}, want: "store server node; as z by h:2380; it belongs to a"},
		{name: "the maker joins", machine: server("a", strangers), request: Request{Join: "h"}, want: "store config/restored.yaml server node; as a by h:2380; shop/db"},
		{name: "volumes only", machine: server("z", strangers, volume), request: Request{VolumesOnly: true}, want: "shop/db"},
		{name: "an agent's backup", machine: machine("a", membership.Agent, nil, storage), agents: true, want: "shop/db"},
		{name: "an agent's backup on a server", machine: server("z", keys), agents: true, want: "error: this is the backup of the agent a"},
		{name: "an agent's backup on another agent", machine: machine("z", membership.Agent, nil, storage), agents: true, want: "error: this is the backup of"},
		{name: "an agent's volumes on a server", machine: server("z", keys), request: Request{VolumesOnly: true}, agents: true, want: "shop/db"},
		{name: "the next Kubernetes", machine: running("v1.38.0"), want: takesPlace},
		{name: "a Kubernetes too new", machine: running("v1.39.0"), want: "error: the backup is of Kubernetes v1.37.3"},
		{name: "an older Kubernetes", machine: running("v1.36.9"), want: "error: the backup is of Kubernetes v1.37.3"},
		{name: "on an agent", machine: machine("c", membership.Agent, nil), want: "error: the backup is a server's, and this machine is an agent. If its servers are dead, add --promote"},
		{name: "on a witness", machine: machine("c", membership.Witness, nil), want: "error: the backup is a server's"},
		{name: "joining by an agent's backup", machine: server("a", keys), request: Request{Join: "h"}, agents: true, want: "error: --join needs"},
		{name: "contradiction", machine: server("a", keys), request: Request{VolumesOnly: true, KeepVolumes: true}, want: "error: --volumes-only and"},
		{name: "nothing to restore", machine: machine("a", membership.Agent, nil), agents: true, want: "error: the claim shop/db is not restored"},
	} {
		b := &backup.Reader{Keys: keys, Membership: &membership.Membership{Role: membership.Server, Node: "a", Founded: true}, Header: backup.Header{
			Node: "a", Cluster: !tt.agents, Kubernetes: "v1.37.3", Members: []backup.Member{{Name: "a"}, {Name: "b"}},
			Volumes: []backup.Volume{{Name: "pvc-1", Namespace: "shop", Claim: "db", Path: volume}},
		}}
		c, err := Choose(b, tt.machine, tt.request)
		if got := describe(c, err); got != tt.want && (err == nil || !strings.HasPrefix(got, tt.want)) {
			t.Errorf("%s:\n got %s\nwant %s", tt.name, got, tt.want)
		}
	}
}

func TestChooseStaticPods(t *testing.T) {
	keys, pods := newKeys(t), []string{"scale.yaml"}
	for _, tt := range []struct {
		name, machine string
		header        backup.Header
		request       Request
		want          bool
	}{
		{"the server that made it", "a", backup.Header{Cluster: true, StaticPods: pods}, Request{}, true},
		{"another server", "b", backup.Header{Cluster: true, StaticPods: pods}, Request{}, false},
		{"a backup without any leaves the machine's alone", "a", backup.Header{Cluster: true}, Request{}, false},
		{"an agent with nothing else", "a", backup.Header{StaticPods: pods}, Request{}, true},
		{"volumes only", "a", backup.Header{StaticPods: pods, Volumes: []backup.Volume{{}}}, Request{VolumesOnly: true}, false},
	} {
		tt.header.Node, tt.header.Members = "a", []backup.Member{{Name: "a"}, {Name: "b"}}
		b := &backup.Reader{Header: tt.header, Keys: keys, Membership: new(membership.Membership)}
		c, err := Choose(b, Machine{Name: tt.machine, HasDir: func(string) bool { return true }}, tt.request)
		if got := slices.Contains(c.paths(), backup.StaticPodsDir); got != tt.want || err != nil {
			t.Errorf("%s: it replaces %v, %v; want the static pods: %v", tt.name, c.paths(), err, tt.want)
		}
	}
	if want := layout.StateDir + "/" + backup.StaticPodsDir; layout.StaticPodDir != want {
		t.Errorf("the kubelet reads %s, and a restore writes %s", layout.StaticPodDir, want)
	}
}

func describe(c Choice, err error) string {
	if err != nil {
		return "error: " + err.Error()
	}
	var parts []string
	if paths := c.paths(); len(paths) > 0 {
		parts = append(parts, strings.Join(paths, " "))
	}
	switch m := c.Membership; {
	case m != nil && m.Founded:
		parts = append(parts, "as "+m.Node)
	case m != nil:
		parts = append(parts, fmt.Sprintf("as %s by %s", m.Node, m.StorePeers[0]))
	}
	for _, v := range c.Volumes {
		parts = append(parts, v.String())
	}
	for _, note := range c.Notes {
		_, why, _ := strings.Cut(note, ": ")
		why, _, _ = strings.Cut(strings.Replace(why, ",", ".", 1), ".")
		parts = append(parts, why)
	}
	return strings.Join(parts, "; ")
}

func TestConfig(t *testing.T) {
	const old = `{hostname: till-1, run_cmd: [mount /dev/sdb /opt], cairn: {labels: {shop: "0421"}, install: {device: /dev/sda, silent: true},
  cluster: {node_ip: [10.0.0.2]}, network: {interfaces: {eth0: {addresses: [10.0.0.2/24]}}}}}`
	for _, tt := range []struct{ name, old, own, want string }{
		{"blank", old, "", "till-1 [mount /dev/sdb /opt] 0421 [10.0.0.2] [eth0]"},
		{"own name", old, "hostname: till-9", "till-9 [mount /dev/sdb /opt] 0421 [10.0.0.2] [eth0]"},
		{"own network", old, "cairn: {network: {interfaces: {eth1: {addresses: [10.1.0.2/24]}}}}", "till-1 [mount /dev/sdb /opt] 0421 [] [eth1]"},
		{"the same commands", old, "run_cmd: [mount /dev/sdb /opt]", "till-1 [mount /dev/sdb /opt] 0421 [10.0.0.2] [eth0]"},
		{"a generated name", "", "", "cairn-3fa91c []  [] []"},
	} {
		own := []config.Source{{Name: sources.Restored, Data: []byte("hostname: earlier")}, {Name: "seed", Data: []byte(tt.own)}}
		text, err := Config(&backup.Reader{Header: backup.Header{Node: "cairn-3fa91c"}, Config: []byte(tt.old)}, own)
		must(t, err)
		c, _, err := config.Merge([]config.Source{{Name: "restored", Data: text}, own[1]})
		must(t, err)
		got := fmt.Sprintf("%s %v %s %v %v", c.Hostname, c.RunCmd, c.Cairn.Labels["shop"], c.Cairn.Cluster.NodeIP, slices.Sorted(maps.Keys(c.Cairn.Network.Interfaces)))
		if got != tt.want || c.Cairn.Install.Wanted() {
			t.Errorf("%s: got %s, installs: %v; want %s, and no installation", tt.name, got, c.Cairn.Install.Wanted(), tt.want)
		}
	}
	if _, err := Config(&backup.Reader{Config: []byte("cairn: {newer_key: 1}")}, nil); err == nil {
		t.Error("Config() takes a key that this release does not know")
	}
	if want := layout.StateDir + "/" + configFile; sources.Restored != want {
		t.Errorf("init reads %s, and a restore writes %s", sources.Restored, want)
	}
}

func TestConfigOfEncryptedMachine(t *testing.T) {
	b := &backup.Reader{Header: backup.Header{Node: "till-1"}, Config: []byte("cairn: {encryption: {tpm: true}}")}
	if _, err := Config(b, nil); err == nil || !strings.Contains(err.Error(), "in clear") {
		t.Errorf("Config() on a machine in clear = %v; want a refusal", err)
	}
	own := config.Source{Name: "seed", Data: []byte("cairn: {encryption: {tang: [{url: 'http://tang', thumbprint: " + strings.Repeat("a", 43) + "}]}}")}
	text, err := Config(b, []config.Source{own})
	if err != nil || strings.Contains(string(text), "tpm") {
		t.Errorf("Config() on a machine with Tang = %s, %v; want nothing of the old machine's TPM", text, err)
	}
}
