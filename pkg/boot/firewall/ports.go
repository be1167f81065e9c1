package firewall

import (
	"fmt"
	"strings"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/layout"
)

// Ports that more than this list names.
const (
	KubeletHealthPort = 10248 // on the loopback address alone
	KubeletPort       = 10250
	VXLANPort         = 8472
	WireGuardPort     = 51820 // IPv4
	WireGuardPort6    = 51821
	NetbootPort       = 6445 // HTTP
	NeighbourPort     = 6446
	MirrorPort        = 6447 // on the loopback address alone
	DNSMetricsPort    = 6448 // on the loopback address alone
	DHCPPort          = 67
	TFTPPort          = 69
	PXEPort           = 4011
)

// Port is a port, or a range of ports, that a machine needs itself.
type Port struct {
	First, Last int
	Owner       string // who needs it, with the verb: "ssh uses"
}

// String returns the port as nftables writes it.
func (p Port) String() string {
	if p.First == p.Last {
		return fmt.Sprint(p.First)
	}
	return fmt.Sprintf("%d-%d", p.First, p.Last)
}

// MachinePorts returns the ports on which programs of any machine listen, whatever their protocol. Nobody may redirect them. It leaves
// out multicast DNS: a redirect does not touch multicast, and name servers in pods like its port.
func MachinePorts() []Port {
	return []Port{
		{22, 22, "ssh uses"},
		{DHCPPort, TFTPPort, "DHCP and netboot use"},
		{546, 546, "DHCPv6 uses"},
		{layout.StorePort, layout.StorePort, "the cluster's store uses"},
		{PXEPort, PXEPort, "netboot uses"},
		{layout.APIPort, layout.BalancerPort, "the Kubernetes API uses"},
		{NetbootPort, MirrorPort, "netboot and shared downloads use"},
		{DNSMetricsPort, DNSMetricsPort, "the cluster's DNS uses"},
		{VXLANPort, VXLANPort, "the pod network uses"},
		{KubeletHealthPort, KubeletPort, "the kubelet and kube-proxy use"},
		{10256, 10256, "kube-proxy uses"},
		{WireGuardPort, WireGuardPort6, "the pod network uses"},
	}
}

// ReservedPorts returns the ports that no pod can have as its host port.
func ReservedPorts() []Port {
	return append(MachinePorts(), Port{30000, 32767, "Services of type NodePort use"})
}

// publicPorts returns what devices outside of the cluster may reach on every machine of the role, as PROTOCOL/PORT.
func publicPorts(role membership.Role) []string {
	ports := []string{"tcp/22"}
	if role != membership.Agent {
		ports = append(ports, fmt.Sprint("tcp/", layout.StorePort)) // it wants certificates of both sides
	}
	if role == membership.Server {
		ports = append(ports, fmt.Sprintf("tcp/%d", layout.APIPort))
	}
	if role != membership.Witness {
		// Kubernetes listens on a NodePort itself where a load balancer asks for a Service's health.
		ports = append(ports, "tcp/30000-32767", "udp/30000-32767", fmt.Sprintf("udp/%d-%d", WireGuardPort, WireGuardPort6))
	}
	return ports
}

// Netboot returns the ports that a node with cairn.netboot.enabled opens, as PROTOCOL/PORT.
func Netboot() []string {
	return []string{fmt.Sprint("udp/", DHCPPort), fmt.Sprint("udp/", TFTPPort), fmt.Sprint("udp/", PXEPort), fmt.Sprint("tcp/", NetbootPort)}
}

// Hub returns what a server with that cairn.hub.port opens, as PROTOCOL/PORT.
func Hub(port int) []string {
	if port == 0 {
		return nil
	}
	return []string{fmt.Sprint("tcp/", port)}
}

// Set returns the ports as a set of nftables.
func Set(ports []Port) string {
	var all []string
	for _, p := range ports {
		all = append(all, p.String())
	}
	return "{ " + strings.Join(all, ", ") + " }"
}
