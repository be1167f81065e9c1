package main

import (
	"maps"
	"os"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/cairn-os/cairn/pkg/boot/firewall"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/kube/node"
	"github.com/cairn-os/cairn/pkg/kube/offline"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

func (d *daemon) nodeOptions(m *membership.Membership) node.Options {
	cfg := d.cfg
	o := node.DefaultOptions(m.Node)
	o.Role = m.Role
	o.Labels = labels(cfg)
	o.Taints = taints(cfg)
	o.NodeIPs = cfg.Cairn.Cluster.NodeIPs()
	o.Interface, o.ExternalIPs = cfg.Cairn.Cluster.NodeInterface, cfg.Cairn.Cluster.ExternalIP
	o.Settings = m.Settings
	o.Server = cfg.Cairn.Server()
	o.Servers = m.Servers
	o.KubeletArgs = cfg.Cairn.Cluster.KubeletArgs
	o.ProxyArgs = cfg.Cairn.Cluster.KubeProxyArgs
	o.Firewall = cfg.Cairn.Network.Firewall
	if cfg.Cairn.Netboot.Enabled {
		o.Firewall.Open = slices.Concat(o.Firewall.Open, firewall.Netboot())
	}
	o.HubPort = cfg.Cairn.Hub.Port
	o.Firewall.Open = slices.Concat(o.Firewall.Open, firewall.Hub(o.HubPort))
	o.Inherited, _ = cfg.Inherited().Marshal() // without it a successor gets only name and role
	if m.Role == membership.Agent {
		o.TLSDir = layout.AgentTLSDir
	}
	if m.Role == membership.Server && cfg.Cairn.Datastore.Kind() == config.Own {
		o.StoreSocket = storeapi.Socket
	}
	o.ClockFloor, o.Problems, o.ExtendTimeout = d.floor, d.problems, d.extendTimeout
	_, inClear := os.Stat(sources.Unlocked)
	o.Record = recordOf(cfg.Cairn.Cluster.OfflineStart, m.Role, inClear == nil)
	return o
}

// recordOf decides what the disk keeps for a start without a server. A server's disk has all Secrets anyway.
func recordOf(start config.OfflineStart, role membership.Role, encrypted bool) offline.Keep {
	switch {
	case start == config.OfflineOff:
		return offline.KeepNothing
	case start == config.OfflineWithSecrets, role == membership.Server, encrypted:
		return offline.KeepAll
	}
	return offline.KeepNoSecrets
}

// labels are those of the configuration, and the zone's as the field calls it.
func labels(cfg *config.Config) map[string]string {
	all := maps.Clone(cfg.Cairn.Labels)
	if zone := cfg.Cairn.Cluster.Zone; zone != "" {
		if all == nil {
			all = map[string]string{}
		}
		all[corev1.LabelTopologyZone] = zone
	}
	return all
}

// taints parses key=value:effect or key:effect, whose form config has checked.
func taints(cfg *config.Config) []corev1.Taint {
	var all []corev1.Taint
	for _, text := range cfg.Cairn.Taints {
		left, effect, _ := strings.Cut(text, ":")
		key, value, _ := strings.Cut(left, "=")
		all = append(all, corev1.Taint{Key: key, Value: value, Effect: corev1.TaintEffect(effect)})
	}
	return all
}
