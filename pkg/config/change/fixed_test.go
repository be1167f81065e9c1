package change

import (
	"encoding/pem"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/token"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
)

func parse(t *testing.T, cairn string) *config.Config {
	t.Helper()
	c, err := config.Parse("config.yaml", []byte("cairn: {"+cairn+"}"))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// rootOf returns the root of a machine with a membership, in a cluster whose CA is "ours".
func rootOf(t *testing.T, m membership.Membership) string {
	t.Helper()
	root := t.TempDir()
	m.Node, m.Settings = "till", m.Settings.Or(membership.DefaultSettings())
	if !m.Founded {
		m.Servers = []string{"hub:6443"}
	}
	if err := m.Save(filepath.Join(root, membership.Path)); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(root, layout.ServerTLSDir)
	if m.Role == membership.Agent {
		dir = filepath.Join(root, layout.AgentTLSDir)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "server-ca.crt"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("ours")}), 0o600); err != nil {
		t.Fatal(err)
	}
	return root
}

func joins(server, ca string) string {
	return "server_url: 'https://" + server + "', token: 'K10" + token.Pin([]byte(ca)) + "::server:mQ9sLtB4vNc81kR7pXw2'"
}

func TestFixedKeys(t *testing.T) {
	first := rootOf(t, membership.Membership{Role: membership.Server, Founded: true})
	special := rootOf(t, membership.Membership{Role: membership.Server, Founded: true, Settings: membership.Settings{
		PodCIDRs: []netip.Prefix{netip.MustParsePrefix("10.64.0.0/16")}, Flannel: "none",
	}})
	old := rootOf(t, membership.Membership{Role: membership.Server, Founded: true, Settings: membership.Settings{Flannel: "vxlan"}})
	server := rootOf(t, membership.Membership{Role: membership.Server})
	agent := rootOf(t, membership.Membership{Role: membership.Agent})
	witness := rootOf(t, membership.Membership{Role: membership.Witness})
	const pods, own = "cluster: {pod_cidr: [10.50.0.0/16]}", "cluster: {pod_cidr: [10.64.0.0/16], disable: [flannel]}"
	joined := joins("hub", "ours")
	for _, tt := range []struct {
		name, root, from, to string
		refused, ignored     string // keys
	}{
		{"pod network", first, "", pods, "cluster.pod_cidr", "cluster.pod_cidr"},
		{"service network", agent, joined, joined + ", cluster: {service_cidr: [10.51.0.0/16]}", "cluster.service_cidr", "cluster.service_cidr"},
		{"flannel's backend", old, "", "cluster: {flannel: wireguard}", "cluster.flannel", "cluster.flannel"},
		{"flannel off", first, "", "cluster: {disable: [flannel]}", "cluster.disable", "cluster.disable"},
		{"back to the defaults", special, own, "", "cluster.pod_cidr cluster.flannel", ""},
		{"datastore", first, "", "datastore: {endpoint: 'postgres://u:p@db/shop'}", "datastore", "datastore"},
		{"role", agent, joined, joined + ", role: server", "role", "role"},
		{"a first server is told to join", first, "", joins("other", "theirs"), "role token", "role token"},
		{"another cluster", agent, joined, joins("other", "theirs"), "token", "token"},
		{"installation", first, "", "install: {silent: true}", "install", ""},
		{"agent token on a further server", server, joined + ", role: server", joined + ", role: server, agent_token: mQ9sLtB4vNc81kR7", "agent_token", ""},
		{"audit on an agent", agent, joined, joined + ", cluster: {audit: true}", "cluster.audit", ""},
		{"labels on a witness", witness, joined + ", role: witness", joined + ", role: witness, labels: {a: b}", "labels", ""},
		{"labels by the kubelet", first, "", "cluster: {kubelet_args: [node-labels=a=b]}", "cluster.kubelet_args", ""},

		{"a name by the kubelet", first, "", "cluster: {kubelet_args: [hostname-override=z]}", "cluster.kubelet_args", ""},
		{"an old argument moves up", first, "cluster: {kubelet_args: [v=2, node-labels=a=b]}", "cluster: {kubelet_args: [node-labels=a=b]}", "", ""},
		{"no cluster yet", t.TempDir(), "", pods, "", ""},
		{"the cluster's own values", first, "", "cluster: {pod_cidr: [10.42.0.0/16], flannel: wireguard, disable: [traefik]}", "", ""},
		{"an older cluster without the key", old, "", "labels: {a: b}", "", ""},
		{"an older cluster drops the key", old, "cluster: {flannel: vxlan}", "", "", ""},
		{"other keys", special, own, own + ", labels: {a: b}, agent_token: mQ9sLtB4vNc81kR7", "", ""},
		{"other keys beside an ignored one", first, pods, pods + ", labels: {a: b}", "", "cluster.pod_cidr"},
		{"the ignored key goes", first, pods, "", "", ""},
		{"another server of the cluster", agent, joined, joins("other", "ours"), "", ""},
		{"a token from before a CA rotation", agent, joined, joins("hub", "replaced"), "", ""},
		{"another server with such a token", agent, joins("hub", "replaced"), joins("other", "replaced"), "", "token"},
		{"a member drops its token", agent, joined + ", cluster: {audit: true}", "", "", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var refused, ignored []string
			if err := Check(tt.root, parse(t, tt.from), parse(t, tt.to)); err != nil {
				for line := range strings.Lines(err.Error()) {
					refused = append(refused, strings.TrimPrefix(strings.Fields(line)[0], "cairn."))
				}
			}
			for _, p := range Ignored(tt.root, parse(t, tt.to)) {
				ignored = append(ignored, strings.TrimPrefix(p.Object, "cairn."))
			}
			if !slices.Equal(refused, strings.Fields(tt.refused)) || !slices.Equal(ignored, strings.Fields(tt.ignored)) {
				t.Errorf("refused %q, ignored at a boot %q; want %q and %q", refused, ignored, tt.refused, tt.ignored)
			}
		})
	}
}

func TestWantedDatastore(t *testing.T) {
	for endpoint, want := range map[string]membership.Datastore{
		"":                              membership.OwnStore,
		"https://a:2379,https://b:2379": membership.Etcd,
		"http://a:2379":                 membership.Etcd,
		"postgres://u:p@db/shop":        membership.Postgres,
		"postgresql://u:p@db/shop":      membership.Postgres,
		"mysql://u:p@tcp(db:3306)/shop": membership.MySQL,
	} {
		cfg := &config.Config{}
		cfg.Cairn.Datastore.Endpoint = endpoint
		s := Settings(cfg, membership.Server)
		if s == nil || s.Datastore != want {
			t.Errorf("settings of a server with the datastore %q = %v; want %q", endpoint, s, want)
		}
		if s := Settings(cfg, membership.Agent); s != nil {
			t.Errorf("settings of an agent = %v; want none", s)
		}
	}
}
