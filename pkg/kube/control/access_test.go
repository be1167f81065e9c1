package control

import (
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
)

func TestKubeconfigNamesServers(t *testing.T) {
	record := func(name string, role membership.Role, addresses ...string) join.NodeRecord {
		r := join.NodeRecord{Name: name, Role: role}
		for _, a := range addresses {
			r.Addresses = append(r.Addresses, netip.MustParseAddr(a))
		}
		return r
	}
	const own, second, virtual = "https://192.0.2.1:6443", "https://192.0.2.2:6443", "https://192.0.2.100:6443"
	alone := []join.NodeRecord{record("till", membership.Agent, "192.0.2.9"), record("pi", membership.Witness, "192.0.2.8")}
	several := append([]join.NodeRecord{record("two", membership.Server, "2001:db8::2", "192.0.2.2")}, alone...)
	o := cas(t)
	o.Node, o.Port, o.addresses = "one", 6443, []netip.Addr{netip.MustParseAddr("192.0.2.1")}
	for _, tt := range []struct {
		name, virtualIP, asked string
		records                []join.NodeRecord
		want                   map[string]string // by context
	}{
		{"one server", "", "", alone, map[string]string{"cairn": own}},
		{"two servers", "", "", several, map[string]string{"cairn": own, "cairn-one": own, "cairn-two": second}},
		{"a virtual IP", "192.0.2.100", "", several, map[string]string{"cairn": virtual, "cairn-one": own, "cairn-two": second}},
		{"--server", "192.0.2.100", "https://shop.example", several, map[string]string{"cairn": "https://shop.example"}},
	} {
		o.VirtualIP, _ = netip.ParseAddr(tt.virtualIP)
		op := &operator{options: o, client: fake.NewClientset(), nodes: newNodeBook(nil, nil), log: slog.New(slog.DiscardHandler)}
		for _, r := range tt.records {
			op.nodes.nodes[r.Name] = r
		}
		text, err := op.kubeconfig(t.Context(), controlapi.KubeconfigRequest{User: "ana", TTL: time.Hour, Server: tt.asked})
		if err != nil {
			t.Fatal(err)
		}
		file, err := clientcmd.Load(text)
		if err != nil || clientcmd.Validate(*file) != nil || file.CurrentContext != "cairn" {
			t.Fatalf("%s: %v\n%s", tt.name, err, text)
		}
		got := map[string]string{}
		for name, c := range file.Contexts {
			got[name] = file.Clusters[c.Cluster].Server
		}
		if d := cmp.Diff(tt.want, got); d != "" {
			t.Errorf("%s: %s", tt.name, d)
		}
	}
}
