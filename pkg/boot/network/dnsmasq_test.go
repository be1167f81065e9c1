package network

import (
	"context"
	"os"
	"slices"
	"testing"

	"github.com/cairn-os/cairn/pkg/build/debian"
)

// TestNewRouter replaces Debian's dnsmasq with one that gives other addresses. Only its NAK can end the lease before the test gives up.
func TestNewRouter(t *testing.T) {
	f := newFar(t)
	f.cable("eth0", "192.0.2.1/24")
	serve := func(address string) (stop func()) {
		ctx, cancel := context.WithCancel(t.Context())
		dnsmasq := debian.Command(ctx, os.Getenv(inside), "usr/sbin/dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--port=0", "--leasefile-ro", "--no-ping",
			"--dhcp-authoritative", "--dhcp-range="+address+","+address+",1h", "--dhcp-option=option:T1,3")
		f.do(dnsmasq.Start)
		return func() { cancel(); _ = dnsmasq.Wait() } // it is killed
	}
	n := newNetwork(t, dhcpOn("eth0"), testOptions(t))
	start(t, n)
	for _, address := range []string{"192.0.2.7", "192.0.2.8"} {
		stop := serve(address)
		eventually(t, "the address "+address, func() bool { return slices.Equal(addresses(t, "eth0"), []string{address + "/24"}) })
		stop()
	}
}
