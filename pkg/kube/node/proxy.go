package node

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	proxy "k8s.io/kubernetes/cmd/kube-proxy/app"
	utilnode "k8s.io/kubernetes/pkg/util/node"

	"github.com/cairn-os/cairn/pkg/kube/offline"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

func (n *node) runProxy(ctx context.Context) error {
	h, err := inspectHost(n.KubeletDir)
	if err != nil {
		return err
	}
	options := proxy.NewOptions()
	fs := pflag.NewFlagSet("kube-proxy", pflag.ContinueOnError)
	options.AddFlags(fs)
	if err := fs.Parse(n.proxyArguments(h)); err != nil {
		return fmt.Errorf("arguments: %w", err)
	}
	if err := options.Complete(fs); err != nil {
		return fmt.Errorf("complete options: %w", err)
	}
	if !n.startedOffline() { // otherwise nobody corrects the addresses
		if err := n.awaitNodeIPs(ctx); err != nil {
			return err
		}
	}
	// No options.Validate: v1.36 refuses the empty metrics address that turns the port off, by its own documentation.
	return options.Run(ctx)
}

// awaitNodeIPs waits until the Node has the addresses that it will keep. kube-proxy exits the process, and so the kubelet, when they
// differ from those that it saw first: none if the kubelet takes over 30 s to register, or those from before a reboot.
func (n *node) awaitNodeIPs(ctx context.Context) error {
	return retry.Poll(ctx, 500*time.Millisecond, func(ctx context.Context) bool {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		own, err := n.client.CoreV1().Nodes().Get(ctx, n.Name, metav1.GetOptions{})
		if err != nil {
			return false
		}
		ips, _ := utilnode.GetNodeHostIPs(own) // the error says that there are none
		current := slices.EqualFunc(ips, n.addresses, func(ip net.IP, a netip.Addr) bool { return ip.Equal(a.AsSlice()) })
		// With node-ip in kubelet_args, the kubelet reports other addresses.
		return current || reportedReady(own, n.begin, time.Now()) != corev1.ConditionUnknown
	})
}

func (n *node) proxyArguments(h host) []string {
	var pods []string
	for _, p := range n.Settings.PodCIDRs {
		pods = append(pods, p.String())
	}
	own := []string{
		"--kubeconfig=" + n.KubeconfigOf(offline.Network),
		"--hostname-override=" + n.Name,
		"--proxy-mode=nftables",
		"--cluster-cidr=" + strings.Join(pods, ","),
		"--oom-score-adj=" + strconv.Itoa(int(h.oomScore)),
		// It counts for nftables too. With the default of 1 s, a pod that is ready after a power cut waits that long for its first request.
		"--iptables-min-sync-period=200ms",
		// No ports of its own: both would answer anybody. An empty address would mean the default one.
		"--healthz-port=0",
		"--metrics-port=0",
		// The kernel's values stay; they follow the machine's memory.
		"--conntrack-max-per-core=0",
		"--conntrack-min=0",
		"--conntrack-tcp-timeout-established=0",
		"--conntrack-tcp-timeout-close-wait=0",
	}
	owners := arguments(n.ProxyArgs)
	const addresses = "--nodeport-addresses="
	if !slices.ContainsFunc(owners, func(a string) bool { return strings.HasPrefix(a, addresses) }) { // a second one would add to the first
		own = append(own, addresses+"0.0.0.0/0,::/0")
	}
	return append(own, owners...)
}
