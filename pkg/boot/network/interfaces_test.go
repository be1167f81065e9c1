package network

import (
	"slices"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/linux/sysctl"
)

// TestInterfaces takes the gateway away, and then the cable. Nothing else talks to the gateway meanwhile.
func TestInterfaces(t *testing.T) {
	for family, tt := range map[string]struct{ own, gateway, bits string }{
		"ipv4": {"192.0.2.7", "192.0.2.1", "/24"},
		"ipv6": {"2001:db8::7", "2001:db8::1", "/64"},
	} {
		t.Run(family, func(t *testing.T) {
			f := newFar(t)
			f.cable("eth0", tt.gateway+tt.bits)
			for key, value := range map[string]string{"base_reachable_time_ms": "200", "delay_first_probe_time": "0", "retrans_time_ms": "100"} {
				if err := sysctl.Set("/proc/sys", "net/"+family+"/neigh/eth0/"+key, value); err != nil {
					t.Fatal(err)
				}
			}
			eth0 := config.Interface{Addresses: []string{tt.own + tt.bits}, Gateway: tt.gateway}
			n := newNetwork(t, config.Network{Interfaces: map[string]config.Interface{"eth0": eth0}}, testOptions(t))
			start(t, n)
			await := func(want status.Interface) {
				t.Helper()
				eventually(t, want.String(), func() bool { return slices.Equal(n.Interfaces(), status.Interfaces{want}) })
			}
			await(status.Interface{Name: "eth0", Carrier: true, Gateway: tt.gateway, GatewayAnswers: true})

			f.do(func() error {
				link, err := netlink.LinkByName("far-eth0")
				if err != nil {
					return err
				}
				address, err := netlink.ParseAddr(tt.gateway + tt.bits)
				if err != nil {
					return err
				}
				return netlink.AddrDel(link, address)
			})
			await(status.Interface{Name: "eth0", Carrier: true, Gateway: tt.gateway})

			f.plug("eth0", false)
			await(status.Interface{Name: "eth0"})
		})
	}
}

// TestMissingInterfaces names devices that the machine lacks, and then plugs them in.
func TestMissingInterfaces(t *testing.T) {
	f := newFar(t)
	o := testOptions(t)
	o.WiFi = true
	n := newNetwork(t, config.Network{Interfaces: map[string]config.Interface{
		"eth0":        {Addresses: []string{"192.0.2.7/24"}},
		"lte":         {Driver: "cdc_ether", DHCP: true},
		config.Others: {DHCP: true},
	}}, o)
	start(t, n)
	await := func(want string) {
		t.Helper()
		eventually(t, want, func() bool { return n.Interfaces().String() == want })
	}
	await("eth0 is not found; lte is not found; wlan0 is not found")
	f.cable("eth0")
	await("eth0 is up; lte is not found; wlan0 is not found")
	f.cable(Radio)
	await("eth0 is up; wlan0 is up; lte is not found")
}
