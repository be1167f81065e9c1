package config

import (
	"cmp"
	"net"
	"net/netip"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/cluster/token"
	"github.com/cairn-os/cairn/pkg/config/component"
	"github.com/cairn-os/cairn/pkg/layout"
)

// The roles of a machine.
const (
	RoleServer  = "server"  // runs the store, the control plane and pods
	RoleAgent   = "agent"   // runs pods
	RoleWitness = "witness" // only votes in the store
)

// Cluster is the machine's part in its cluster. The first server sets the pod and service networks, Flannel and the
// arguments of the control plane. Other machines may repeat them.
type Cluster struct {
	// PodCIDR is the pods' network, or one for IPv4 and one for IPv6. The first server sets it for the whole cluster, once and for
	// all. Default: 10.42.0.0/16. Example: [10.42.0.0/16]
	PodCIDR []string `yaml:"pod_cidr,omitempty" check:"podCIDR"`
	// ServiceCIDR is the same for Services. Default: 10.43.0.0/16. Example: [10.43.0.0/16]
	ServiceCIDR []string `yaml:"service_cidr,omitempty" check:"serviceCIDR"`
	// Flannel is how pods of several machines reach each other: vxlan, host-gw, wireguard, or none for a pod network of your own.
	// The first server sets it once and for all. Default: wireguard, which alone encrypts. Example: vxlan
	Flannel string `yaml:"flannel,omitempty" check:"flannel"`
	// TLSSANs are further names and addresses by which clients reach the API. Example: [shop.example.com]
	TLSSANs []string `yaml:"tls_sans,omitempty" check:"host"`
	// VirtualIP is a free address of the servers' network, for the API and for load balancers. It moves when its server dies. Set
	// it on every server. Example: 10.0.0.100
	VirtualIP string `yaml:"virtual_ip,omitempty" check:"nodeIP"`
	// NodeIP are the machine's addresses that the cluster uses, one for each family. Default: those of the default route.
	// Example: [10.0.0.7]
	NodeIP []string `yaml:"node_ip,omitempty" check:"nodeIP"`
	// UniqueName adds a suffix to the hostname, so that machines can share one config file. Example: true
	UniqueName bool `yaml:"unique_name,omitempty"`
	// NodeInterface is the interface whose addresses the cluster uses where NodeIP names none. Example: eth1
	NodeInterface string `yaml:"node_interface,omitempty" check:"member"`
	// ExternalIP are addresses, one for each family, by which the world reaches the machine through a router. Its Node and load
	// balancers show them. Example: [203.0.113.7]
	ExternalIP []string `yaml:"external_ip,omitempty" check:"nodeIP"`
	// Zone names what fails together, such as a room. The store spreads its voters over the zones. Example: backroom
	Zone string `yaml:"zone,omitempty" check:"labelValue"`
	// Disable names add-ons to switch off: dns, flannel, helm, local-storage, metrics-server, network-policy, servicelb and
	// traefik. Set it on every server. Example: [traefik]
	Disable []string `yaml:"disable,omitempty" check:"addon"`
	// CertificateLife is how long certificates are valid, from 3m to 87600h. They are renewed in time. Default: 8760h, a year.
	// Example: 2160h
	CertificateLife string `yaml:"certificate_life,omitempty" check:"certificateLife"`
	// Audit logs who changed what and who read a Secret, in /var/log/cairn/audit.log: 40 MB at most. Example: true
	Audit bool `yaml:"audit,omitempty"`
	// Profile can be cis. The server then passes the automated checks of the CIS Kubernetes Benchmark, and has an audit log of 1.1 GB at
	// most. Set it on every server. Example: cis
	Profile string `yaml:"profile,omitempty" check:"profile"`
	// PodSecurity is what pods may do in namespaces without a label of their own: privileged, baseline or restricted. Set it on
	// every server. Default: baseline. Example: restricted
	PodSecurity string `yaml:"pod_security,omitempty" check:"podSecurity"`
	// KubeAPIServerArgs are arguments of the API server, each name=value. Like the four lists below, they win over Cairn's own.
	// Example: [event-ttl=30m]
	KubeAPIServerArgs []string `yaml:"kube_apiserver_args,omitempty" check:"kube-apiserver"`
	// KubeControllerManagerArgs are those of the controller manager. Example: [terminated-pod-gc-threshold=50]
	KubeControllerManagerArgs []string `yaml:"kube_controller_manager_args,omitempty" check:"kube-controller-manager"`
	// KubeSchedulerArgs are those of the scheduler. Example: [v=2]
	KubeSchedulerArgs []string `yaml:"kube_scheduler_args,omitempty" check:"kube-scheduler"`
	// KubeletArgs are those of the kubelet. Example: [max-pods=60]
	KubeletArgs []string `yaml:"kubelet_args,omitempty" check:"kubelet"`
	// KubeProxyArgs are those of kube-proxy. Example: [v=2]
	KubeProxyArgs []string `yaml:"kube_proxy_args,omitempty" check:"kube-proxy"`
	// OfflineStart says whether the machine starts its pods while no server answers: auto, with-secrets or off. With auto, the default, an agent without encryption keeps no Secrets, and their pods wait; see `cairnctl help offline`. Example: with-secrets
	OfflineStart OfflineStart `yaml:"offline_start,omitempty" check:"offlineStart"`
}

// OfflineStart says whether a machine starts its pods while no server answers. Empty is auto.
type OfflineStart string

const (
	// OfflineWithSecrets keeps the Secrets of the pods also on a disk without encryption.
	OfflineWithSecrets OfflineStart = "with-secrets"
	// OfflineOff makes all pods wait for a server.
	OfflineOff OfflineStart = "off"
)

// ProfileCIS is the one value of Cluster.Profile.
const ProfileCIS = "cis"

// Defaults of a cluster.
const (
	DefaultPodCIDR     = "10.42.0.0/16"
	DefaultServiceCIDR = "10.43.0.0/16"
	DefaultFlannel     = "wireguard"
)

// EffectiveRole returns the machine's role. Without a configured role the first machine is a server and the others
// are agents.
func (c *Config) EffectiveRole() string {
	switch {
	case c.Cairn.Role != "":
		return c.Cairn.Role
	case c.Cairn.ServerURL != "":
		return RoleAgent
	}
	return RoleServer
}

// Server returns the host:port of ServerURL, or "".
func (c Cairn) Server() string {
	if c.ServerURL == "" {
		return ""
	}
	u, err := url.Parse(c.ServerURL)
	if err != nil {
		return "" // cannot happen: it was checked
	}
	port := u.Port()
	if port == "" {
		port = strconv.Itoa(layout.APIPort)
	}
	return net.JoinHostPort(u.Hostname(), port)
}

// PodCIDRs returns the configured pod networks.
func (c Cluster) PodCIDRs() []netip.Prefix { return prefixes(c.PodCIDR) }

// ServiceCIDRs returns the configured service networks.
func (c Cluster) ServiceCIDRs() []netip.Prefix { return prefixes(c.ServiceCIDR) }

// NodeIPs returns the configured addresses of the machine.
func (c Cluster) NodeIPs() []netip.Addr {
	var all []netip.Addr
	for _, text := range c.NodeIP {
		if a, err := netip.ParseAddr(text); err == nil { // it was checked
			all = append(all, a)
		}
	}
	return all
}

// Life returns CertificateLife, or 0 if it is not configured.
func (c Cluster) Life() time.Duration {
	d, err := time.ParseDuration(c.CertificateLife)
	if err != nil {
		return 0 // empty: everything else was checked
	}
	return d
}

// FormerFlannel is the default of k3s and of Cairn 0.1.0. Their clusters keep it.
const FormerFlannel = "vxlan"

// FlannelBackend returns Flannel. It returns "none" if Flannel is disabled, and "" if nothing is configured.
func (c Cluster) FlannelBackend() string {
	if c.Disabled("flannel") {
		return "none"
	}
	return c.Flannel
}

// Disabled reports whether an add-on is switched off. Use our name for it.
func (c Cluster) Disabled(addon string) bool {
	return slices.ContainsFunc(c.Disable, func(name string) bool { return addons[name] == addon })
}

// addons maps the names that disable accepts, ours and k3s's, to ours.
var addons = map[string]string{
	"dns": "dns", "coredns": "dns",
	"metrics-server": "metrics-server",
	"servicelb":      "servicelb",
	"local-storage":  "local-storage",
	"network-policy": "network-policy",
	"flannel":        "flannel",
	"helm":           "helm", "helm-controller": "helm",
	"traefik": "traefik",
}

func prefixes(texts []string) []netip.Prefix {
	var all []netip.Prefix
	for _, text := range texts {
		if p, err := netip.ParsePrefix(text); err == nil { // it was checked
			all = append(all, p)
		}
	}
	return all
}

// serverURL accepts the same as k3OS, but no path.
func serverURL(v string) string {
	const want = "must be https://HOST or https://HOST:6443 of a server that is up, and nothing after it"
	u, err := url.Parse(v)
	if err != nil || u.Scheme != "https" {
		return want
	}
	hasPath := u.Path != "" && u.Path != "/"
	hasMore := u.User != nil || hasPath || hasQueryOrFragment(u, v)
	emptyPort := u.Host != u.Hostname() && strings.HasSuffix(u.Host, ":")
	badHost := host(strings.ReplaceAll(u.Hostname(), "_", "x")) != "" || emptyPort
	if hasMore || badHost {
		return want
	}
	if a, err := netip.ParseAddr(u.Hostname()); err == nil && (a.Zone() != "" || a.IsUnspecified()) {
		return want
	}
	n, err := strconv.Atoi(u.Port())
	validPort := err == nil && 0 < n && n < 1<<16
	return unless(u.Port() == "" || validPort, want)
}

// hasQueryOrFragment reports whether u, parsed from text, has one of them, even an empty one.
func hasQueryOrFragment(u *url.URL, text string) bool {
	return u.RawQuery != "" || u.ForceQuery || strings.Contains(text, "#")
}

// joinToken accepts a whole K10 token, or any secret.
func joinToken(v string) string {
	if message := plainToken(v); message != "" {
		return message
	}
	if _, err := token.Parse(v); err != nil { // its error never quotes the secret
		return err.Error() + "; a token is K10<64 hexadecimal digits>::ID:SECRET, as `cairnctl token` prints it, or a secret that does not begin with K10"
	}
	return ""
}

var plainToken = matches(`^[!-~]{1,512}$`, "must be 1 to 512 letters, digits and punctuation without a space")

// podCIDR wants a network that is large enough, and small enough for Kubernetes: each node gets a /24 or /64 of it,
// and with 128-bit addresses there may be at most 65536 nodes
// (k8s.io/kubernetes/pkg/controller/nodeipam/ipam/cidrset, v1.36).
func podCIDR(v string) string {
	p, ok := clusterNetwork(v)
	fitsIPv4 := p.Addr().Is4() && p.Bits() <= 24
	fitsIPv6 := p.Addr().Is6() && 48 <= p.Bits() && p.Bits() <= 64
	return unless(ok && (fitsIPv4 || fitsIPv6),
		"must be a network such as 10.42.0.0/16, of /24 or larger, or an IPv6 one of /48 to /64")
}

// serviceCIDR wants at most 20 bits for services (k8s.io/kubernetes/cmd/kube-apiserver/app/options, v1.36).
func serviceCIDR(v string) string {
	p, ok := clusterNetwork(v)
	bits := p.Addr().BitLen() - p.Bits()
	return unless(ok && 4 <= bits && bits <= 20, "must be a network such as 10.43.0.0/16, of /12 to /28, or an IPv6 one of /108 to /124")
}

func clusterNetwork(v string) (netip.Prefix, bool) {
	p, err := netip.ParsePrefix(v)
	a := p.Addr()
	wellFormed := err == nil && p == p.Masked() && !a.Is4In6()
	notUnicast := a.IsUnspecified() || a.IsMulticast()
	local := a.IsLoopback() || a.IsLinkLocalUnicast()
	return p, wellFormed && !notUnicast && !local
}

func nodeIP(v string) string {
	a, err := netip.ParseAddr(v)
	wellFormed := err == nil && a.Zone() == "" && !a.Is4In6()
	return unless(wellFormed && a.IsGlobalUnicast(), "must be an IP address by which others reach this machine")
}

func certificateLife(v string) string {
	d, err := time.ParseDuration(v)
	return unless(err == nil && 3*time.Minute <= d && d <= 10*365*24*time.Hour, "must be a time such as 8760h, at least 3m and at most 87600h")
}

func addon(v string) string {
	var own []string
	for name, canonical := range addons {
		if name == canonical {
			own = append(own, name)
		}
	}
	slices.Sort(own)
	return unless(addons[v] != "", "must be one of "+strings.Join(own, ", "))
}

var argumentForm = matches(`^[a-z][a-z0-9-]*(=[^\n\r]*)?$`, "must be the name of an argument and its value, name=value, without -- before it")

// argumentOf returns the check of a component's arguments.
func argumentOf(name string) func(string) string {
	return func(v string) string { return cmp.Or(argumentForm(v), component.Check(name, v)) }
}

// checkClusterObject checks that the entries of some lists differ.
func checkClusterObject(r *reader, n *yaml.Node, path string) {
	for _, key := range []string{"pod_cidr", "service_cidr", "node_ip", "external_ip"} {
		r.differ(n, path, key, "a second IPv%s one; give one of each family", func(v string) string {
			if strings.Contains(v, ":") {
				return "6"
			}
			return "4"
		})
	}
	for _, f := range fields(reflect.TypeFor[Cluster]()) {
		if strings.HasSuffix(f.name, "_args") {
			r.differ(n, path, f.name, "%s is given twice; give one value", func(v string) string {
				name, _, _ := strings.Cut(v, "=")
				return name
			})
		}
	}
}
