package runner

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/netspace"
	"github.com/cairn-os/cairn/hack/nodens"
	"github.com/cairn-os/cairn/hack/thirdparty"
	"github.com/cairn-os/cairn/pkg/build/debian"
)

// debianTree returns a folder with Debian's packages and those that they need.
func debianTree(t *testing.T, packages ...string) string {
	t.Helper()
	tree, err := thirdparty.DebianTree(t.Context(), packages...)
	must(t, err)
	return tree
}

// debianFiles returns a folder with Debian's packages alone.
func debianFiles(t *testing.T, packages ...string) string {
	t.Helper()
	archive, err := thirdparty.DebianArchive(t.Context())
	must(t, err)
	dir := t.TempDir()
	var debs []string
	must(t, debian.WithSteadyLists(t.Context(), func() error {
		named, err := archive.Named(t.Context(), packages...)
		if err == nil {
			debs, err = archive.Fetch(t.Context(), named)
		}
		return err
	}, archive))
	must(t, archive.Unpack(t.Context(), dir, debs))
	return dir
}

// device is another machine of a shop: a network namespace with one card, eth0.
type device struct {
	netspace.Space
	t *testing.T
}

// sh runs a script of the build machine's programs on the device.
func (d device) sh(script string) {
	d.t.Helper()
	must(d.t, d.Do(func() error { return hostShell(script) }))
}

func hostShell(script string) error {
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", script, err, out)
	}
	return nil
}

// plugDevice returns a device whose cable ends as the link with a name in the network namespace of a process.
func plugDevice(t *testing.T, link string, pid int, address string) device {
	t.Helper()
	d := device{netspace.New(t), t}
	d.sh(fmt.Sprintf("ip link add eth0 type veth peer name %s netns %d; ip address add %s dev eth0; ip link set eth0 up; ip link set lo up", link, pid, address))
	t.Cleanup(func() { d.sh("ip link delete eth0 || true") }) // at once: the kernel removes a namespace late
	return d
}

// lanDevice returns a device on the bridge of native machines.
func lanDevice(t *testing.T, link, address string) device {
	t.Helper()
	d := plugDevice(t, link, os.Getpid(), address)
	must(t, hostShell(fmt.Sprintf("ip link add %[1]s type bridge || true; ip link set %[1]s up; ip link set %[2]s master %[1]s up", nodens.DefaultBridge, link)))
	return d
}

func (d device) dial(ctx context.Context, network, address string) (conn net.Conn, err error) {
	err = d.Do(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, network, address)
		return err
	})
	return conn, err
}

// fetch returns the text of a page. url must have an address as its host.
func (d device) fetch(ctx context.Context, url string) (string, error) {
	client := http.Client{Timeout: 3 * time.Second, Transport: &http.Transport{DialContext: d.dial, DisableKeepAlives: true}}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return string(text), err
}

// serves waits until the device gets the demonstration's page from each address.
func (d device) serves(t *testing.T, addresses ...string) {
	t.Helper()
	for _, address := range addresses {
		must(t, poll(within(t, 3*time.Minute), address+" serves", func(ctx context.Context) (bool, error) {
			text, err := d.fetch(ctx, "http://"+address)
			return strings.Contains(text, HelloText), err
		}))
	}
}

// router is Debian's dnsmasq as a shop's DHCP and name server, with the domain shop.lan.
type router struct {
	device
	tree    string
	network netip.Prefix
	dnsmasq *exec.Cmd
}

func newRouter(t *testing.T) *router {
	t.Helper()
	r := &router{device: lanDevice(t, "cairn-router", "169.254.0.1/32"), tree: debianTree(t, "dnsmasq-base", "adduser-", "passwd-")}
	t.Cleanup(r.stop)
	return r
}

// serve replaces the router by one with the network 10.88.N.0/24, which knows the name printer.example.com as 192.0.2.N. It has the
// address 1. A machine whose spec has the address X.Y.Z.H gets H.
func (r *router) serve(n int, specs ...fleetSpec) {
	r.t.Helper()
	r.stop()
	r.network = netip.MustParsePrefix(fmt.Sprintf("10.88.%d.0/24", n))
	r.sh(fmt.Sprintf("ip address flush dev eth0; ip address add 10.88.%d.1/24 dev eth0", n))
	options := []string{
		"-d", "-C", "/dev/null", "--leasefile-ro", "--no-ping", "--no-resolv", "--no-hosts", "--dhcp-authoritative", "--domain=shop.lan", "--local=/shop.lan/",
		fmt.Sprintf("--dhcp-range=10.88.%[1]d.200,10.88.%[1]d.250,2m", n), fmt.Sprint("--host-record=printer.example.com,192.0.2.", n),
	}
	for _, s := range specs {
		options = append(options, fmt.Sprintf("--dhcp-host=%s,%s,2m", s.name, r.addressOf(s)))
	}
	r.dnsmasq = debian.Command(r.t.Context(), r.tree, "usr/sbin/dnsmasq", options...)
	must(r.t, r.Do(r.dnsmasq.Start))
}

func (r *router) addressOf(s fleetSpec) string {
	return strings.TrimSuffix(r.network.Addr().String(), "0") + s.address[strings.LastIndex(s.address, ".")+1:]
}

func (r *router) stop() {
	if r.dnsmasq != nil {
		_ = r.dnsmasq.Process.Kill() // it has ended with the test's context, perhaps
		_ = r.dnsmasq.Wait()
		r.dnsmasq = nil
	}
}
