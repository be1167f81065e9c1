package servicenet

import (
	"errors"
	"net"
	"net/netip"
	"os/exec"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cairn-os/cairn/hack/netspace"
	"github.com/cairn-os/cairn/pkg/linux/nft"
)

// proxy stands for kube-proxy. It passes port 443 of the node on to a port where nobody listens.
const proxy = `table inet proxy {
	chain output { type nat hook output priority -100; ip daddr 192.0.2.1 tcp dport 443 dnat ip to 192.0.2.1:444; }
}
`

func TestKeepPort(t *testing.T) {
	if _, err := exec.LookPath("nft"); err != nil {
		t.Skip("needs nft")
	}
	own := []netip.Addr{netip.MustParseAddr("192.0.2.1")}
	services := []*corev1.Service{{
		Spec:   corev1.ServiceSpec{Ports: []corev1.ServicePort{{Protocol: corev1.ProtocolTCP, Port: 443}}},
		Status: corev1.ServiceStatus{LoadBalancer: corev1.LoadBalancerStatus{Ingress: []corev1.LoadBalancerIngress{{IP: "192.0.2.1"}}}},
	}}
	err := netspace.New(t).Do(func() error {
		const addresses = "ip link set lo up && ip address add 192.0.2.1/32 dev lo && ip address add 192.0.2.2/32 dev lo"
		if out, err := exec.Command("sh", "-c", addresses).CombinedOutput(); err != nil {
			return errors.Join(err, errors.New(string(out)))
		}
		l, err := net.Listen("tcp4", ":443")
		if err != nil {
			return err
		}
		defer l.Close()
		for _, port := range []int{0, 443} {
			if err := nft.Load(t.Context(), nft.Drop("proxy")+proxy+rules(own, services)+keepPort(port)); err != nil {
				return err
			}
			for _, address := range []string{"192.0.2.1:443", "192.0.2.2:443"} {
				conn, err := net.DialTimeout("tcp4", address, 10*time.Second)
				if err == nil {
					conn.Close()
				}
				if reached := err == nil; reached != (port != 0) {
					t.Errorf("with the hub's port %d, a connection to %s = %v", port, address, err)
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
