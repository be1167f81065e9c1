package runner

import (
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// expectOpen tries every TCP port of a machine, as a device of the shop's network could.
func expectOpen(t *testing.T, m *Native, want ...int) {
	t.Helper()
	var open []int
	for port := 1; port < 1<<16; port++ {
		if c, err := net.DialTimeout("tcp", net.JoinHostPort(m.o.Address.Addr().String(), strconv.Itoa(port)), time.Second); err == nil {
			open = append(open, port)
			c.Close()
		}
	}
	if !slices.Equal(open, want) {
		t.Errorf("%s has the open ports %v; the manual says %v", m.Name(), open, want)
	}
}

// testScan scans a server and an agent from outside. Pods pass the firewall, so whatever listens, but DNS, must want credentials.
func testScan(t *testing.T, f *fleet, c *Cluster) {
	expectOpen(t, f.machine("shop-2"), 2380, 6443)
	expectOpen(t, f.machine("scale"))
	ctx := within(t, 2*time.Minute)
	const listening = `netstat -ltn | awk '/LISTEN/ && $4 !~ /^(127|::1:)/ {sub(/.*:/, "", $4); print $4}' | sort -nu | xargs`
	for name, want := range map[string]string{"shop-2": "53 2380 6443 6446 10250", "scale": "53 6446 10250"} {
		if got := strings.TrimSpace(f.run(ctx, t, name, listening)); got != want {
			t.Errorf("pods reach the ports %s of %s; want %s", got, name, want)
		}
	}
	pod := waitPods(ctx, t, c, "spread", 8)["scale"]
	token := strings.TrimSpace(f.run(ctx, t, "shop-1", "kubectl exec "+pod.Name+" -- /bin/busybox cat /var/run/secrets/kubernetes.io/serviceaccount/token"))
	for server, path := range map[string]string{"10.88.0.21:10250": "/pods", "10.88.0.12:10250": "/pods", "10.88.0.12:6443": "/api/v1/pods"} {
		ask := "kubectl --kubeconfig /dev/null --insecure-skip-tls-verify --token " + token + " -s https://" + server + " get --raw " + path
		fails(t, f.machine("scale"), ask, "Forbidden")
	}
}
