package nodeaddress

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/vishvananda/netlink"

	"github.com/cairn-os/cairn/hack/netspace"
)

var sameAddr = cmp.Comparer(func(x, y netip.Addr) bool { return x == y })

func addrs(texts ...string) []netip.Addr {
	var all []netip.Addr
	for _, t := range texts {
		all = append(all, netip.MustParseAddr(t))
	}
	return all
}

func up(name string, texts ...string) link {
	l := link{name: name, up: true}
	for _, a := range addrs(texts...) {
		l.addresses = append(l.addresses, address{Addr: a})
	}
	return l
}

func TestOrder(t *testing.T) {
	lo := up("lo", "127.0.0.1", "::1", "203.0.113.9")
	lo.loopback = true
	down := up("eth2", "192.0.2.66")
	down.up = false
	deprecated := up("eth0", "192.0.2.1")
	deprecated.addresses = append(deprecated.addresses, address{Addr: addrs("2001:db8::a")[0], avoid: true}, address{Addr: addrs("2001:db8::b")[0]})
	old := link{name: "eth0", up: true, addresses: []address{{Addr: addrs("2001:db8::a")[0], avoid: true}}}
	plain := []link{
		lo, up("eth1", "198.51.100.1", "fe80::1"), up("eth0", "192.0.2.1", "2001:db8::1", "fe80::2"),
		up("cni0", "10.42.0.1"), up("flannel.1", "10.42.0.0"), up("flannel-wg", "10.42.0.0"), up("wg0", "10.9.0.1"), up("veth12ab", "10.1.1.1"), down,
	}
	for _, tt := range []struct {
		name       string
		links      []link
		first      string
		configured []netip.Addr
		want       []netip.Addr
		err        string
	}{
		{"default route", plain, "192.0.2.1", nil, addrs("192.0.2.1", "2001:db8::1", "198.51.100.1"), ""},
		{"no default route", plain, "", nil, addrs("198.51.100.1", "192.0.2.1", "2001:db8::1"), ""},
		{"route by another's address", plain, "203.0.113.1", nil, addrs("198.51.100.1", "192.0.2.1", "2001:db8::1"), ""},
		{"configured", plain, "192.0.2.1", addrs("198.51.100.1"), addrs("198.51.100.1", "192.0.2.1", "2001:db8::1"), ""},
		{"configured for both families", plain, "192.0.2.1", addrs("2001:db8::1", "198.51.100.1"), addrs("2001:db8::1", "198.51.100.1", "192.0.2.1"), ""},
		{"configured on a tunnel", plain, "192.0.2.1", addrs("10.9.0.1"), addrs("10.9.0.1", "192.0.2.1", "2001:db8::1", "198.51.100.1"), ""},
		{"configured on loopback", plain, "192.0.2.1", addrs("203.0.113.9"), addrs("203.0.113.9", "192.0.2.1", "2001:db8::1", "198.51.100.1"), ""},
		{"configured, not there", plain, "192.0.2.1", addrs("192.0.2.77"), nil, "no network interface has the configured node address 192.0.2.77, only [192.0.2.1 2001:db8::1 198.51.100.1]"},
		{"configured, interface down", plain, "192.0.2.1", addrs("192.0.2.66"), nil, "192.0.2.66"},
		{"two of one family", plain, "192.0.2.1", addrs("192.0.2.1", "198.51.100.1"), nil, "at most one of each family"},
		{"deprecated beside a better one", []link{deprecated}, "192.0.2.1", nil, addrs("192.0.2.1", "2001:db8::b"), ""},
		{"deprecated alone", []link{old}, "", nil, addrs("2001:db8::a"), ""},
		{"configured although it is deprecated", []link{deprecated}, "192.0.2.1", addrs("2001:db8::a"), addrs("2001:db8::a", "192.0.2.1", "2001:db8::b"), ""},
		{"nothing", []link{lo, down, up("eth0", "169.254.3.4", "fe80::1")}, "", nil, nil, ErrNone.Error()},
		{"configured and nothing", []link{lo, down}, "", addrs("192.0.2.66"), nil, "no network interface has the configured node address 192.0.2.66"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var first netip.Addr
			if tt.first != "" {
				first = netip.MustParseAddr(tt.first)
			}
			got, err := order(only(tt.links, ""), first, tt.configured)
			if d := cmp.Diff(tt.want, got, sameAddr); d != "" {
				t.Errorf("choose (-want +got): %s", d)
			}
			if (err != nil) != (tt.err != "") || err != nil && !strings.Contains(err.Error(), tt.err) {
				t.Errorf("error = %v; want %q", err, tt.err)
			}
		})
	}
}

func TestMissingErrorMayPass(t *testing.T) {
	_, err := order(nil, netip.Addr{}, addrs("192.0.2.1"))
	var missing *missingError
	if !errors.Is(err, ErrNone) || !errors.As(err, &missing) || missing.want != addrs("192.0.2.1")[0] {
		t.Errorf("error = %v; want one that says 192.0.2.1 and is an ErrNone", err)
	}
	both := []link{up("eth0", "192.0.2.1", "192.0.2.2")}
	if _, err := order(both, netip.Addr{}, addrs("192.0.2.1", "192.0.2.2")); errors.Is(err, ErrNone) {
		t.Errorf("error = %v; want one that waiting does not mend", err)
	}
}

// TestAddresses asks the kernel.
func TestCandidates(t *testing.T) {
	all, err := Candidates("")
	if errors.Is(err, ErrNone) {
		t.Skip("this machine has no address")
	}
	if err != nil {
		t.Fatal(err)
	}
	last := all[len(all)-1]
	got, err := Candidates("", last)
	if err != nil || got[0] != last || len(got) != len(all) {
		t.Errorf("Candidates(%v) = %v, %v; want it first, of %v", last, got, err, all)
	}
	if got, err := Candidates("", netip.MustParseAddr("203.0.113.254")); !errors.Is(err, ErrNone) {
		t.Errorf("Candidates of another's = %v, %v; want an error", got, err)
	}
}

// TestAddressesOfOthers has the kernel list an interface on which other software was first.
func TestAddressesOfOthers(t *testing.T) {
	for _, tt := range []struct {
		name      string
		own, want []netip.Addr
	}{
		{"configured or leased", addrs("192.0.2.7", "2001:db8::7"), addrs("192.0.2.7", "2001:db8::5", "2001:db8::7")},
		{"none of IPv4", nil, addrs("192.0.2.100", "192.0.2.101", "192.0.2.7", "2001:db8::5")},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var links []link
			if err := netspace.New(t).Do(func() (err error) {
				card := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "eth0", Flags: net.FlagUp}, PeerName: "veth0"}
				err = netlink.LinkAdd(card)
				add := func(prefix string, valid, preferred int) {
					a, _ := netlink.ParseAddr(prefix)
					a.ValidLft, a.PreferedLft = valid, preferred
					err = errors.Join(err, netlink.AddrAdd(card, a))
				}
				add("192.0.2.99/32", 600, 0) // cairn.cluster.virtual_ip
				add("192.0.2.100/32", 0, 0)
				add("192.0.2.101/24", 0, 0)
				add("192.0.2.7/24", 0, 0)
				add("2001:db8::7/64", 0, 0)
				add("2001:db8::6/64", 600, 0)   // a router has withdrawn it
				add("2001:db8::5/64", 600, 600) // from a router
				add("2001:db8::100/128", 600, 600)
				add("2001:db8::101/64", 0, 0)
				if err == nil {
					links, err = readLinks(tt.own)
				}
				return err
			}); err != nil {
				t.Fatal(err)
			}
			got, err := order(only(links, ""), netip.MustParseAddr("192.0.2.100"), nil)
			if !slices.Equal(got, tt.want) {
				t.Errorf("candidates = %v, %v; want %v", got, err, tt.want)
			}
			if got, err := order(only(links, ""), netip.Addr{}, addrs("192.0.2.101")); err != nil || got[0].String() != "192.0.2.101" {
				t.Errorf("with node_ip the candidates are %v, %v; want that address first", got, err)
			}
		})
	}
}

func TestPodLink(t *testing.T) {
	for name, want := range map[string]bool{
		"eth0": false, "enp1s0": false, "cni0": true, "veth12ab": true, "wlan0": false, "flannel.1": true, "flannel-wg": true, "wg0": true,
		"kube-ipvs0": true, "wwan0": false,
	} {
		if got := podLink(name); got != want {
			t.Errorf("podLink(%q) = %v; want %v", name, got, want)
		}
	}
}

func TestCheckKept(t *testing.T) {
	a, b := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
	for _, tt := range []struct {
		now  []netip.Addr
		kept bool
	}{
		{[]netip.Addr{a}, true},
		{[]netip.Addr{b, a}, true},
		{nil, true},
		{[]netip.Addr{b}, false},
	} {
		if err := checkKept(a, tt.now); (err == nil) != tt.kept {
			t.Errorf("checkKept(%v, %v) = %v; want kept = %t", a, tt.now, err, tt.kept)
		}
	}
}

func TestChoose(t *testing.T) {
	networks := func(pods ...string) (all []netip.Prefix) {
		for _, p := range pods {
			all = append(all, netip.MustParsePrefix(p))
		}
		return all
	}
	for _, tt := range []struct {
		name    string
		have    []netip.Addr
		pods    []netip.Prefix
		want    []netip.Addr
		problem string
	}{
		{"one family", addrs("10.0.0.7", "fd00::7"), networks("10.42.0.0/16"), addrs("10.0.0.7"), ""},
		{"one family of several networks", addrs("10.0.0.7", "10.0.2.15", "fec0::1"), networks("10.42.0.0/16"), addrs("10.0.0.7"), ""},
		{"both", addrs("fd00::7", "10.0.0.7"), networks("10.42.0.0/16", "fd42::/56"), addrs("10.0.0.7", "fd00::7"), ""},
		{"IPv6 first", addrs("10.0.0.7", "fd00::7"), networks("fd42::/56", "10.42.0.0/16"), addrs("fd00::7", "10.0.0.7"), ""},
		{"two of a family", addrs("fd00::7", "10.0.0.7", "fd00::8"), networks("10.42.0.0/16", "fd42::/56"), addrs("10.0.0.7", "fd00::7"), ""},
		{"no address", nil, networks("10.42.0.0/16"), nil, "no IPv4 address"},
		{"a family lacks", addrs("10.0.0.7"), networks("10.42.0.0/16", "fd42::/56"), nil, "no IPv6 address"},
	} {
		got, err := Choose(tt.have, tt.pods)
		if (err != nil) != (tt.problem != "") || err != nil && !strings.Contains(err.Error(), tt.problem) {
			t.Errorf("%s: Choose = %v; want %q", tt.name, err, tt.problem)
		}
		if diff := cmp.Diff(tt.want, got, sameAddr); diff != "" {
			t.Errorf("%s: Choose (-want +got):\n%s", tt.name, diff)
		}
	}
}

func TestOnly(t *testing.T) {
	links := func() []link {
		return []link{
			{name: "eth0", up: true, addresses: []address{{Addr: netip.MustParseAddr("192.0.2.1")}}},
			{name: "eth1", alias: "lan", up: true, addresses: []address{{Addr: netip.MustParseAddr("192.0.2.2")}}},
			{name: "wg0", up: true, addresses: []address{{Addr: netip.MustParseAddr("192.0.2.3")}}},
		}
	}
	for iface, want := range map[string][]netip.Addr{"eth1": addrs("192.0.2.2"), "lan": addrs("192.0.2.2"), "wg0": addrs("192.0.2.3"), "eth9": nil} {
		if got, err := order(only(links(), iface), netip.MustParseAddr("192.0.2.1"), nil); !slices.Equal(got, want) {
			t.Errorf("on %s: %v, %v; want %v", iface, got, err, want)
		}
	}
}

func TestNames(t *testing.T) {
	got := names("hub", "nameserver 10.0.0.1\nsearch Shop.LAN. local bad_domain fritz.box\n")
	if want := []string{"hub.local", "hub.shop.lan", "hub.fritz.box"}; !slices.Equal(got, want) {
		t.Errorf("names() = %v; want %v", got, want)
	}
}
