package control

import (
	"errors"
	"log/slog"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/cairn-os/cairn/pkg/cluster/nodeaddress"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
)

func TestAccessRefused(t *testing.T) {
	op := &operator{options: cas(t), client: fake.NewClientset(), nodes: newNodeBook(nil, nil), log: slog.New(slog.DiscardHandler)}
	good := controlapi.KubeconfigRequest{User: "ann", Groups: []string{"auditors"}, TTL: time.Hour}
	for _, tt := range []struct {
		name   string
		change func(*controlapi.KubeconfigRequest)
		ok     bool
	}{
		{"good", func(*controlapi.KubeconfigRequest) {}, true},
		{"masters, asked for", func(r *controlapi.KubeconfigRequest) { r.Groups = []string{mastersGroup} }, true},
		{"a year", func(r *controlapi.KubeconfigRequest) { r.TTL = longestAccess }, true},
		{"own server", func(r *controlapi.KubeconfigRequest) { r.Server = "https://shop.example:443" }, true},
		{"no user", func(r *controlapi.KubeconfigRequest) { r.User = "" }, false},
		{"ESC in the user", func(r *controlapi.KubeconfigRequest) { r.User = "\x1b[2Jann" }, false},
		{"two lines in a group", func(r *controlapi.KubeconfigRequest) { r.Groups = []string{"a\nb"} }, false},
		{"a node", func(r *controlapi.KubeconfigRequest) { r.User = "system:node:shop-1" }, false},
		{"a joining node", func(r *controlapi.KubeconfigRequest) { r.User = "cairn:join:shop-1" }, false},
		{"nodes", func(r *controlapi.KubeconfigRequest) { r.Groups = []string{pki.NodeGroup} }, false},
		{"more than a year", func(r *controlapi.KubeconfigRequest) { r.TTL = longestAccess + time.Second }, false},
		{"for ever", func(r *controlapi.KubeconfigRequest) { r.TTL = 0 }, false},
		{"unencrypted", func(r *controlapi.KubeconfigRequest) { r.Server = "http://shop.example" }, false},
		{"no URL", func(r *controlapi.KubeconfigRequest) { r.Server = "shop.example" }, false},
	} {
		r := good
		tt.change(&r)
		text, err := op.kubeconfig(t.Context(), r)
		var refused refusal
		if (err == nil) != tt.ok || tt.ok && len(text) == 0 || err != nil && (!errors.As(err, &refused) || refused.status != http.StatusBadRequest) {
			t.Errorf("%s: %d bytes, %v; want it taken: %v", tt.name, len(text), err, tt.ok)
		}
	}
}

func TestCandidates(t *testing.T) {
	nodes := []controlapi.Node{
		{Name: "shop-1", Roles: []string{"control-plane"}, Addresses: []string{"192.0.2.1", "2001:db8::1"}},
		{Name: "shop-2", Roles: []string{"control-plane"}, Addresses: []string{"192.0.2.2"}},
		{Name: "shop-3", Roles: []string{"control-plane"}},
		{Name: "till-1", Addresses: []string{"192.0.2.9"}},
	}
	got := candidates(nodes, []string{"192.0.2.1:6443", "192.0.2.7:6443"}, 6443)
	want := []controlapi.Server{{Address: "192.0.2.7:6443"}, {Name: "shop-1", Address: "192.0.2.1:6443"}, {Name: "shop-2", Address: "192.0.2.2:6443"}}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

// TestExpiryWarns makes the Events of certificates that nobody renewed, once an hour.
func TestExpiryWarns(t *testing.T) {
	o := cas(t)
	client := fake.NewClientset()
	now := time.Now()
	e := newExpiry(o, client, slog.New(slog.DiscardHandler))
	e.now = func() time.Time { return now }
	count := func() map[string]int {
		e.look(t.Context())
		all, err := client.CoreV1().Events("default").List(t.Context(), metav1.ListOptions{})
		if err != nil {
			t.Fatal(err)
		}
		reasons := make(map[string]int)
		for _, event := range all.Items {
			reasons[event.Reason+" "+event.InvolvedObject.Name]++
		}
		return reasons
	}
	if got := count(); len(got) != 0 {
		t.Errorf("events of fresh certificates: %v", got)
	}
	now = now.Add(335 * 24 * time.Hour) // of leaves that live for a year, 30 days are left
	first := count()
	if n := first["CertificateExpiring shop-1"]; len(first) != 1 || n < 1 {
		t.Errorf("events = %v; want some, all of the own node", first)
	}
	now = now.Add(time.Minute)
	if d := cmp.Diff(first, count()); d != "" {
		t.Errorf("a minute later: %s", d)
	}
}

func TestOwnAddresses(t *testing.T) {
	found, err := nodeaddress.Candidates("")
	if err != nil {
		t.Skipf("this machine has no address: %v", err)
	}
	o := testOptions()
	o.addresses = nil
	if !found[0].Is4() {
		t.Skip("this machine's first address is of IPv6")
	}
	got, err := ownAddresses(o)
	if err != nil || got[0] != found[0] {
		t.Errorf("ownAddresses = %v, %v; want %v first", got, err, found[0])
	}
	o.NodeIPs = []netip.Addr{netip.MustParseAddr("198.51.100.250")}
	if _, err := ownAddresses(o); err == nil {
		t.Error("takes an address that no interface has")
	}
	o.NodeIPs, o.listen = nil, netip.MustParseAddr("127.0.0.1")
	o.Settings.ServiceCIDRs = parsePrefixes("fd43::/112")
	o.NodeIPs = []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::7")}
	if got, err := ownAddresses(o); err != nil || got[0].String() != "2001:db8::7" {
		t.Errorf("ownAddresses = %v, %v; want the address of the Service network's family first", got, err)
	}
}
