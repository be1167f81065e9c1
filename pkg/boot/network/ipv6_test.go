package network

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/hack/thirdparty"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/linux/sysctl"
)

// routerTree returns a tree with Debian's radvd and dnsmasq. It needs the network of the host.
func routerTree(ctx context.Context) (string, error) {
	return thirdparty.DebianTree(ctx, "radvd", "dnsmasq-base", "adduser-", "passwd-")
}

// route runs a program of routerTree at the far end, with the path of a file that holds text as its last argument.
func (f *far) route(program, text string, args ...string) {
	f.t.Helper()
	file := filepath.Join(f.t.TempDir(), "conf")
	cmd := debian.Command(f.t.Context(), os.Getenv(inside), program, append(args, file)...)
	cmd.Stderr = f.t.Output()
	f.do(func() error { return os.WriteFile(file, []byte(text), 0o600) })
	f.do(func() error { return sysctl.Set("/proc/sys", "net/ipv6/conf/all/forwarding", "1") })
	f.do(cmd.Start)
	f.t.Cleanup(func() { _ = cmd.Wait() }) // the context kills it
}

func TestIPv6Only(t *testing.T) {
	const dnsmasq = "port=0\ninterface=far-eth0\nenable-ra\nleasefile-ro\ndhcp-option=option6:domain-search,shop.example\n"
	for _, tt := range []struct{ name, program, text, address, resolver string }{
		{"RDNSS", "radvd", `interface far-eth0 { AdvSendAdvert on; prefix 2001:db8::/64 {}; RDNSS fe80::53 2001:db8::53 {}; DNSSL shop.example {}; };`,
			"2001:db8::", "nameserver fe80::53%eth0\nnameserver 2001:db8::53\n"},
		{"DHCPv6", "dnsmasq", dnsmasq + "dhcp-range=2001:db8::77,2001:db8::77,64\ndhcp-option=option6:dns-server,[2001:db8::54]",
			"2001:db8::77/128", "nameserver 2001:db8::54\n"},
		{"DHCPv6 without addresses", "both", "port=0\ninterface=far-eth0\nleasefile-ro\ndhcp-range=2001:db8::,static\n" +
			"dhcp-option=option6:domain-search,shop.example\ndhcp-option=option6:dns-server,[2001:db8::55]", "2001:db8::", "nameserver 2001:db8::55\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFar(t)
			f.cable("eth0", "2001:db8::1/64")
			o := testOptions(t)
			n := newNetwork(t, dhcpOn("eth0"), o)
			stop := start(t, n)
			radvd := []string{"-n", "-m", "stderr", "-p", filepath.Join(t.TempDir(), "pid"), "-C"}
			switch tt.program {
			case "radvd":
				f.route("usr/sbin/radvd", tt.text, radvd...)
			case "both":
				f.route("usr/sbin/radvd", `interface far-eth0 { AdvSendAdvert on; AdvOtherConfigFlag on; prefix 2001:db8::/64 {}; };`, radvd...)
				fallthrough
			default:
				f.route("usr/sbin/dnsmasq", tt.text, "-d", "-C")
			}
			wait(t, n)
			eventually(t, "name servers", func() bool { return strings.HasSuffix(read(t, o.ResolvConf), "search shop.example\n"+tt.resolver) })
			has := func() bool {
				return slices.ContainsFunc(prefixes(n.Addresses()), func(a string) bool { return strings.HasPrefix(a, tt.address) })
			}
			eventually(t, "the address", has)
			eventually(t, "the router answers", n.Reaches)
			stop()
			if err := n.Clear(); err != nil || tt.name == "DHCPv6" && has() {
				t.Errorf("Clear: %v; it leaves %v", err, n.Addresses())
			}
		})
	}
}

func TestReaches(t *testing.T) {
	f := newFar(t)
	f.cable("eth0", "192.0.2.1/24")
	for gateway, want := range map[string]bool{"192.0.2.2": false, "192.0.2.1": true, "": true} {
		n := newNetwork(t, config.Network{Interfaces: map[string]config.Interface{"eth0": {Addresses: []string{"192.0.2.7/24"}, Gateway: gateway}}}, testOptions(t))
		stop := start(t, n)
		wait(t, n)
		calls := 0
		eventually(t, "an answer for the gateway "+gateway, func() bool { calls++; return n.Reaches() || !want && calls > 50 })
		if got := n.Reaches(); got != want {
			t.Errorf("with the gateway %q Reaches() = %v; want %v", gateway, got, want)
		}
		stop()
		if err := n.Clear(); err != nil {
			t.Fatal(err)
		}
	}
}
