package membership

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Settings are the same on all nodes of a cluster. They are fixed when the cluster is founded.
type Settings struct {
	PodCIDRs      []netip.Prefix `json:"podCIDRs"`      // one, or one per family
	ServiceCIDRs  []netip.Prefix `json:"serviceCIDRs"`  // one, or one per family
	Flannel       string         `json:"flannel"`       // vxlan, host-gw, wireguard, none
	ClusterDomain string         `json:"clusterDomain"` // of Services
	// Datastore is where the servers keep Kubernetes' state. It is empty if it is not known, and in an agent's configuration.
	Datastore Datastore `json:"datastore,omitempty"`
}

// Datastore is the kind of store in which servers keep Kubernetes' state. More than the kind cannot be compared: two servers may
// reach the same database by different names, proxies or users.
type Datastore string

// The kinds.
const (
	OwnStore Datastore = "own" // the servers' own
	Etcd     Datastore = "etcd"
	Postgres Datastore = "postgres"
	MySQL    Datastore = "mysql"
)

// String returns the name for people, or "" if the kind is not known.
func (d Datastore) String() string {
	switch d {
	case OwnStore:
		return "the servers' own store"
	case Etcd:
		return "an etcd cluster"
	case Postgres:
		return "PostgreSQL"
	case MySQL:
		return "MySQL or MariaDB"
	}
	return string(d)
}

// Known reports whether d is one of the kinds.
func (d Datastore) Known() bool {
	return slices.Contains([]Datastore{OwnStore, Etcd, Postgres, MySQL}, d)
}

// DefaultSettings returns the settings of a new cluster whose configuration says nothing.
func DefaultSettings() Settings {
	return Settings{
		PodCIDRs:      []netip.Prefix{netip.MustParsePrefix("10.42.0.0/16")},
		ServiceCIDRs:  []netip.Prefix{netip.MustParsePrefix("10.43.0.0/16")},
		Flannel:       "wireguard",
		ClusterDomain: "cluster.local",
		Datastore:     OwnStore,
	}
}

// Or returns s with empty fields filled from other.
func (s Settings) Or(other Settings) Settings {
	if len(s.PodCIDRs) == 0 {
		s.PodCIDRs = other.PodCIDRs
	}
	if len(s.ServiceCIDRs) == 0 {
		s.ServiceCIDRs = other.ServiceCIDRs
	}
	if s.Flannel == "" {
		s.Flannel = other.Flannel
	}
	if s.ClusterDomain == "" {
		s.ClusterDomain = other.ClusterDomain
	}
	if s.Datastore == "" {
		s.Datastore = other.Datastore
	}
	return s
}

// ServiceIP returns the address of the Service default/kubernetes: the first of the first service CIDR.
func (s Settings) ServiceIP() netip.Addr {
	if len(s.ServiceCIDRs) == 0 {
		return netip.Addr{}
	}
	return s.ServiceCIDRs[0].Masked().Addr().Next()
}

// DNSIPs returns the addresses of the Service kube-system/kube-dns: the tenth of each service CIDR.
func (s Settings) DNSIPs() []netip.Addr {
	var all []netip.Addr
	for _, p := range s.ServiceCIDRs {
		a := p.Masked().Addr()
		for range 10 {
			a = a.Next()
		}
		all = append(all, a)
	}
	return all
}

// NodeMask returns the prefix length of each node's share of the pod network p. It is Kubernetes' default, /24 or /64, if the
// network has room for 16 such shares. In a smaller network a node gets a sixteenth. A larger IPv6 network is divided into 65536
// shares, which is the most that Kubernetes can count.
func NodeMask(p netip.Prefix) int {
	bits := p.Bits()
	if p.Addr().Is6() {
		return min(max(min(64, bits+16), bits+4), 128)
	}
	return min(max(24, bits+4), max(bits, 28)) // a node needs some addresses, a cluster at least one node
}

// Validate returns an error that says what is wrong with s, and names the key of the configuration.
func (s Settings) Validate() error {
	if err := checkCIDRs(keyPods, s.PodCIDRs); err != nil {
		return err
	}
	if err := checkCIDRs(keyServices, s.ServiceCIDRs); err != nil {
		return err
	}
	for _, p := range s.PodCIDRs {
		for _, q := range s.ServiceCIDRs {
			if p.Overlaps(q) {
				return fmt.Errorf("%s %v and %s %v overlap", keyPods, p, keyServices, q)
			}
		}
	}
	if !slices.Contains([]string{"vxlan", "host-gw", "wireguard", "none"}, s.Flannel) {
		return fmt.Errorf("%s %q is not vxlan, host-gw, wireguard or none", KeyFlannel, s.Flannel)
	}
	if s.ClusterDomain == "" || strings.ContainsAny(s.ClusterDomain, " /:\n") || len(s.ClusterDomain) > 253 {
		return fmt.Errorf("%s %q is not a domain", keyDomain, s.ClusterDomain)
	}
	if s.Datastore != "" && !s.Datastore.Known() {
		return fmt.Errorf("%s %q is a kind that this release does not know", KeyDatastore, string(s.Datastore))
	}
	return nil
}

// Keys of the configuration that the settings come from.
const (
	keyPods     = "cairn.cluster.pod_cidr"
	keyServices = "cairn.cluster.service_cidr"
	KeyFlannel  = "cairn.cluster.flannel"
	keyDomain   = "cairn.cluster.cluster_domain"
	// KeyDatastore is the one key for which a machine cannot take over the cluster's value: after a Conflict it must not join.
	KeyDatastore = "cairn.datastore"
)

func checkCIDRs(key string, all []netip.Prefix) error {
	if len(all) == 0 || len(all) > 2 {
		return fmt.Errorf("%s has %d networks; it must have one, or one per family", key, len(all))
	}
	for _, p := range all {
		switch {
		case !p.IsValid() || p.Addr().Is4In6():
			return errors.New(key + " holds an invalid network")
		case p != p.Masked():
			return fmt.Errorf("%s %v has bits behind the prefix: write %v", key, p, p.Masked())
		case p.Addr().BitLen()-p.Bits() < 3:
			return fmt.Errorf("%s %v is too small", key, p)
		}
	}
	if len(all) == 2 && all[0].Addr().Is4() == all[1].Addr().Is4() {
		return fmt.Errorf("%s has two networks of one family", key)
	}
	return nil
}

// Conflict is a setting in which a machine's own configuration differs from its cluster.
type Conflict struct{ Key, Own, Cluster string }

func (c Conflict) String() string {
	return fmt.Sprintf("%s is %s here and %s in the cluster", c.Key, c.Own, c.Cluster)
}

// Conflicts compares a machine's own configuration with s, the cluster's settings. An empty field on either side conflicts with
// nothing.
func (s Settings) Conflicts(own Settings) []Conflict {
	var all []Conflict
	add := func(key, mine, cluster string) {
		if mine != "" && cluster != "" && mine != cluster {
			all = append(all, Conflict{key, mine, cluster})
		}
	}
	add(keyPods, list(own.PodCIDRs), list(s.PodCIDRs))
	add(keyServices, list(own.ServiceCIDRs), list(s.ServiceCIDRs))
	add(KeyFlannel, own.Flannel, s.Flannel)
	add(keyDomain, own.ClusterDomain, s.ClusterDomain)
	add(KeyDatastore, own.Datastore.String(), s.Datastore.String())
	return all
}

func list(all []netip.Prefix) string {
	var texts []string
	for _, p := range all {
		texts = append(texts, p.String())
	}
	return strings.Join(texts, ",")
}
