package diagnosis

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	corev1 "k8s.io/api/core/v1"

	"github.com/cairn-os/cairn/pkg/problem"
)

// A node gets this many pings, this far apart.
const pings, pingPause = 6, 500 * time.Millisecond

// tunnelPorts are the ports of flannel's back-ends that give each node the first address of its pods' network.
var tunnelPorts = map[string]string{"vxlan": "8472/udp", "wireguard": "51820/udp and 51821/udp"}

// cutOff returns the Ready nodes that answer this machine at their own address, but not in the pod network. Kubernetes does not notice that.
func cutOff(ctx context.Context, nodes []corev1.Node, own string) problem.List {
	found := make(problem.List, len(nodes))
	var probes sync.WaitGroup
	for i, n := range nodes {
		port := tunnelPorts[n.Annotations["flannel.alpha.coreos.com/backend-type"]]
		pods, err := netip.ParsePrefix(n.Spec.PodCIDR)
		address := internalAddress(&n)
		probed := port != "" && err == nil && address.IsValid()
		if !probed || n.Name == own || !isReady(&n) {
			continue
		}
		probes.Go(func() {
			if answers(ctx, address, 2) && !answers(ctx, pods.Addr(), pings) && ctx.Err() == nil {
				found[i] = problem.PodNetworkCut.New("Node "+n.Name, "it answers at %v, but not in the pod network, so the pods of %s cannot reach its pods", address, own).
					WithRemedy("Open %s between the machines, or see `cairnctl logs node` on both.", port)
			}
		})
	}
	probes.Wait()
	return slices.DeleteFunc(found, func(p problem.Problem) bool { return p.Code == "" })
}

func internalAddress(n *corev1.Node) (address netip.Addr) {
	if i := slices.IndexFunc(n.Status.Addresses, func(a corev1.NodeAddress) bool { return a.Type == corev1.NodeInternalIP }); i >= 0 {
		address, _ = netip.ParseAddr(n.Status.Addresses[i].Address)
	}
	return address
}

// answers reports whether an address answers one of several ICMP echo requests (RFC 792, RFC 4443).
func answers(ctx context.Context, address netip.Addr, tries int) bool {
	network, request, reply := "ip4:1", icmp.Type(ipv4.ICMPTypeEcho), byte(ipv4.ICMPTypeEchoReply)
	if address.Is6() {
		network, request, reply = "ip6:58", ipv6.ICMPTypeEchoRequest, byte(ipv6.ICMPTypeEchoReply)
	}
	conn, err := net.DialIP(network, nil, &net.IPAddr{IP: address.AsSlice()})
	if err != nil {
		return false // there is no route
	}
	defer conn.Close()
	ping, _ := (&icmp.Message{Type: request, Body: &icmp.Echo{}}).Marshal(nil) // it is well-formed
	packet := make([]byte, 128)
	for ; tries > 0 && ctx.Err() == nil; tries-- {
		_ = conn.SetDeadline(time.Now().Add(pingPause)) // the connection is open
		_, err := conn.Write(ping)
		for err == nil {
			var n int
			if n, _, err = conn.ReadFrom(packet); err == nil && n > 0 && packet[0] == reply {
				return true
			}
		}
	}
	return false
}
