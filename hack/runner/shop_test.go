package runner

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
)

// openShop returns a shop with a public address. Call it before newFleet, so that it outlasts its machines.
func openShop(t *testing.T, name, uplink, proxyDir string) *Shop {
	t.Helper()
	needNamespaces(t)
	s, err := OpenShop(t.Context(), ShopOptions{Name: name, Uplink: mustPrefix(uplink), ProxyDir: proxyDir})
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	return s
}

// TestNativeShops checks the shops that the tests of the hub rely on: their machines reach out under the router's address, and nothing
// reaches in.
func TestNativeShops(t *testing.T) {
	lane.Long(t, 1, lane.Native)
	proxyDir := t.TempDir()
	open, proxied := openShop(t, "open-shop", "10.88.0.234", ""), openShop(t, "proxied-shop", "10.88.0.235", proxyDir)
	outside := lanDevice(t, "cairn-outside", "10.88.0.233/24")
	var listener net.Listener
	must(t, outside.Do(func() (err error) {
		listener, err = net.Listen("tcp", "10.88.0.233:443")
		return err
	}))
	defer listener.Close()
	go http.Serve(listener, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprintln(w, r.RemoteAddr) }))

	const waiting = "cairn: {server_url: 'https://192.168.1.9:6443', token: " + agentToken + "}" // starts no Kubernetes
	f := newFleet(t)
	a := f.mustStart(fleetSpec{name: "open-till", address: "192.168.1.10", shop: open, config: waiting})
	b := f.mustStart(fleetSpec{name: "proxied-till", address: "192.168.1.10", shop: proxied, config: waiting})
	const ask = "wget -qO- -T 2 http://10.88.0.233:443/"
	shows(t, a, ask, `^10\.88\.0\.234:`)
	shows(t, b, `(printf 'CONNECT 10.88.0.233:443 HTTP/1.0\r\n\r\n'; sleep 1; printf 'GET / HTTP/1.0\r\n\r\n'; sleep 1) | /bin/busybox nc 192.168.1.1 3128`, `10\.88\.0\.235:`)
	fails(t, b, ask, `timed out`)
	if log, err := os.ReadFile(filepath.Join(proxyDir, "tinyproxy.log")); !strings.Contains(string(log), "CONNECT 10.88.0.233:443") {
		t.Errorf("the proxy's log lacks the request: %v\n%s", err, log)
	}

	outside.sh("ip route add 192.168.1.0/24 via 10.88.0.234")
	if conn, err := outside.dial(within(t, 2*time.Second), "tcp", "192.168.1.10:22"); !os.IsTimeout(err) {
		t.Errorf("a connection into the shop = %v, %v; want no answer", conn, err)
	}
	must(t, open.Cut())
	fails(t, a, ask, `timed out|No route|unreachable`)
	must(t, open.Restore())
	shows(t, a, ask, `^10\.88\.0\.234:`)
}
