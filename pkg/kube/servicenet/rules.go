package servicenet

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/cairn-os/cairn/pkg/boot/firewall"
	"github.com/cairn-os/cairn/pkg/linux/nft"
)

const table = "cairn-services"

// frame is the table. Only the first packet of a connection is not confirmed yet. kube-proxy looks at it from priority -110 to -100.
// If it has not redirected the packet, the chain restore gives it its destination back.
const frame = `table inet ` + table + ` {
	chain martians {
		type filter hook prerouting priority raw;
		iif != lo ip daddr 127.0.0.0/8 drop
		iif != lo ip saddr 127.0.0.0/8 drop
	}
	chain rewrite {
		meta l4proto != { tcp, udp, sctp } return
		th dport %[1]s return
		fib daddr type != local return
%[2]s	}
	chain restore {
%[3]s	}
	chain incoming { type filter hook prerouting priority -120; ct state new ct status ! confirmed jump rewrite; }
	chain outgoing { type filter hook output priority -120; ct state new ct status ! confirmed jump rewrite; }
	chain incoming-after { type filter hook prerouting priority -90; ct state new ct status ! confirmed,dnat jump restore; }
	chain outgoing-after { type filter hook output priority -90; ct state new ct status ! confirmed,dnat jump restore; }
}
`

// kept adds to the table. The first chain that chooses an address for a connection wins. This one comes before those of kube-proxy and of
// host ports, and keeps the address.
const kept = `table inet ` + table + ` {
	chain kept {
		meta nfproto ipv4 tcp dport %[1]d fib daddr type local dnat ip to ip daddr
		meta nfproto ipv6 tcp dport %[1]d fib daddr type local dnat ip6 to ip6 daddr
	}
	chain kept-incoming { type nat hook prerouting priority -102; jump kept; }
	chain kept-outgoing { type nat hook output priority -102; jump kept; }
}
`

// keepPort returns the script that leaves a TCP port to the machine itself, on all of its addresses. It is empty for port 0.
func keepPort(port int) string {
	if port == 0 {
		return ""
	}
	return fmt.Sprintf(kept, port)
}

// rules returns the script that replaces the table.
func rules(own []netip.Addr, services []*corev1.Service) string {
	var rewrite, restore strings.Builder
	for _, address := range own {
		ip, loopback := "ip", "127.0.0.0/8"
		if address.Is6() {
			ip, loopback = "ip6", ""
			rewrite.WriteString("\t\tip6 daddr ::1 return\n") // the kernel routes no packet from there to a pod
		}
		var balanced, nodePorts, taken []string
		for _, s := range services {
			for _, p := range s.Spec.Ports {
				protocol := strings.ToLower(string(p.Protocol))
				if slices.Contains(published(s), address) {
					balanced = append(balanced, fmt.Sprintf("%s . %d", protocol, p.Port))
				}
				if p.NodePort != 0 {
					nodePorts = append(nodePorts, fmt.Sprintf("%s . %d", protocol, p.NodePort))
				}
				// Such as the virtual IP, or the address of another load balancer that this machine holds.
				for _, other := range append(published(s), parse(s.Spec.ExternalIPs)...) {
					if other.Is4() == address.Is4() {
						taken = append(taken, fmt.Sprintf("%v . %s . %d", other, protocol, p.Port))
					}
				}
			}
		}
		rule := func(format string, elements []string) {
			if len(elements) > 0 { // nft takes no empty set
				slices.Sort(elements)
				fmt.Fprintf(&rewrite, "\t\t"+format+"\n", ip, "{ "+strings.Join(slices.Compact(elements), ", ")+" }")
			}
		}
		set := fmt.Sprintf(" %%[1]s daddr set %v", address)
		rule("%[1]s daddr . meta l4proto . th dport %[2]s return", taken)
		rule("meta l4proto . th dport %[2]s"+set, balanced)
		if loopback != "" { // kube-proxy serves NodePorts on all other addresses
			rule("ip daddr "+loopback+" meta l4proto . th dport %[2]s"+set, nodePorts)
		}
		fmt.Fprintf(&restore, "\t\t%[1]s daddr %[2]v ct original %[1]s daddr != %[2]v %[1]s daddr set ct original %[1]s daddr\n", ip, address)
	}
	return nft.Drop(table) + fmt.Sprintf(frame, firewall.Set(firewall.MachinePorts()), rewrite.String(), restore.String())
}

// published returns the addresses on which kube-proxy serves a load balancer.
func published(s *corev1.Service) []netip.Addr {
	var all []string
	for _, ingress := range s.Status.LoadBalancer.Ingress {
		if ingress.IPMode == nil || *ingress.IPMode == corev1.LoadBalancerIPModeVIP {
			all = append(all, ingress.IP)
		}
	}
	return parse(all)
}

// parse leaves out the texts that are no addresses.
func parse(texts []string) (all []netip.Addr) {
	for _, text := range texts {
		if a, err := netip.ParseAddr(text); err == nil && a.Zone() == "" {
			all = append(all, a.Unmap())
		}
	}
	return all
}
