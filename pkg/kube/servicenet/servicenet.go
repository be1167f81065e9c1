// Package servicenet lets Services work on every network of a node. kube-proxy alone serves a load balancer only on the addresses in
// its status, serves nothing on 127.0.0.1, and needs some route to a ClusterIP before it can redirect the machine's own connections.
//
// The package does not choose pods. It gives the first packet of a connection the node's own address as its destination, after
// conntrack has seen the packet and before kube-proxy does. kube-proxy then applies all of its rules, such as loadBalancerSourceRanges
// and externalTrafficPolicy, and conntrack gives the answers the address that the client has asked. See rules.go.
package servicenet

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/kube/changes"
	"github.com/cairn-os/cairn/pkg/linux/nft"
)

const (
	// interval is how often the routes are restored, and what has failed is tried again. A link that goes down loses its routes.
	interval = 30 * time.Second
	// After the pods of a UDP Service have changed, stale flows are looked for at every flowPause for flowTime. Until kube-proxy has
	// followed the change, each datagram makes a new one.
	flowPause, flowTime = 2 * time.Second, time.Minute
	// routeMetric is behind that of any route which the owner has configured for the same network.
	routeMetric = 1 << 20
	// localNetSetting lets the kernel route a connection from 127.0.0.1 to a pod. The rules keep such addresses from coming in.
	localNetSetting = "/proc/sys/net/ipv4/conf/all/route_localnet"
)

// Options describe the node.
type Options struct {
	Client    kubernetes.Interface
	Addresses []netip.Addr   // the node's own, one of each family
	Networks  []netip.Prefix // of ClusterIPs
	HubPort   int            // a TCP port that no Service or pod gets on this machine, or 0
	Log       *slog.Logger
}

// Run follows the cluster's Services until ctx ends. Rules and routes stay then.
func Run(ctx context.Context, o Options) error {
	factory := informers.NewSharedInformerFactory(o.Client, 0)
	services, endpoints := factory.Core().V1().Services().Informer(), factory.Discovery().V1().EndpointSlices().Informer()
	changed, err := changes.Start(ctx, services, endpoints)
	if err != nil {
		return err
	}
	var loaded, said string
	var served []flow
	var servedSince time.Time
	for pause := time.Duration(0); changed.Wait(ctx, pause); {
		all := changes.List[corev1.Service](services)
		err := o.route()
		if text := rules(o.Addresses, all) + keepPort(o.HubPort); text != loaded {
			loadErr := load(ctx, text)
			if err = errors.Join(err, loadErr); loadErr == nil {
				loaded = text
			}
		}
		if now := udpFlows(o.Addresses, all, changes.List[discoveryv1.EndpointSlice](endpoints)); !slices.Equal(now, served) {
			served, servedSince = now, time.Now()
		}
		pause = interval
		if len(served) > 0 && time.Since(servedSince) < flowTime {
			err, pause = errors.Join(err, forgetFlows(o.Addresses, served)), flowPause
		}
		if text := fmt.Sprint(err); err != nil && text != said && ctx.Err() == nil {
			o.Log.Warn("Services may not answer on all addresses", "error", err)
		}
		said = fmt.Sprint(err)
	}
	return nil
}

func load(ctx context.Context, text string) error {
	if err := nft.Load(ctx, text); err != nil {
		return err
	}
	return os.WriteFile(localNetSetting, []byte("1"), 0)
}

// route leads each network of ClusterIPs to the link of the node's address. No packet takes that route: kube-proxy redirects or drops it.
func (o Options) route() error {
	assigned, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil {
		return fmt.Errorf("list addresses: %w", err)
	}
	for _, network := range o.Networks {
		i := slices.IndexFunc(assigned, func(a netlink.Addr) bool {
			address, _ := netip.AddrFromSlice(a.IP)
			return address.Unmap().Is4() == network.Addr().Is4() && slices.Contains(o.Addresses, address.Unmap())
		})
		if i < 0 {
			continue // the node starts again when it has another address
		}
		to := &net.IPNet{IP: network.Addr().AsSlice(), Mask: net.CIDRMask(network.Bits(), network.Addr().BitLen())}
		route := &netlink.Route{Dst: to, LinkIndex: assigned[i].LinkIndex, Src: assigned[i].IP, Priority: routeMetric}
		if routeErr := netlink.RouteAdd(route); routeErr != nil && !errors.Is(routeErr, os.ErrExist) {
			err = errors.Join(err, fmt.Errorf("add a route to %v: %w", network, routeErr))
		}
	}
	return err
}
