package runner

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/cairn-os/cairn/hack/nodens"
	"github.com/cairn-os/cairn/hack/thirdparty"
	"github.com/cairn-os/cairn/pkg/build/debian"
)

// ShopProxy is the HTTP proxy of a shop that has one, as its machines reach it.
const ShopProxy = "http://192.168.1.1:3128"

// ShopAddress returns an address in the network that every shop has. The router has the number 1.
func ShopAddress(number byte) netip.Prefix {
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{192, 168, 1, number}), 24)
}

// ShopOptions describe a shop's connection.
type ShopOptions struct {
	Name   string       // no machine may have it too
	Uplink netip.Prefix // the shop's public address, such as 10.88.0.2/24
	// ProxyDir, if set, is a directory for the files of Debian's tinyproxy. ShopProxy is then the shop's only way out, to port 443 alone.
	ProxyDir string
}

// Shop is a private network behind a NAT. Machines join it by NativeOptions.Router, with a ShopAddress. Nothing outside can reach them, not
// even this machine: use Native.Run, or Dial.
type Shop struct {
	*nodens.Router
	proxy *exec.Cmd
}

// OpenShop makes a shop without machines. Its proxy ends with ctx.
func OpenShop(ctx context.Context, o ShopOptions) (*Shop, error) {
	router, err := nodens.StartRouter(nodens.RouterConfig{Name: o.Name, Uplink: o.Uplink, Closed: o.ProxyDir != ""})
	if err != nil {
		return nil, err
	}
	s := &Shop{Router: router}
	if o.ProxyDir != "" {
		if err := s.startProxy(ctx, o.ProxyDir); err != nil {
			return nil, fmt.Errorf("start the proxy of %s: %w", o.Name, errors.Join(err, s.Close()))
		}
	}
	return s, nil
}

func (s *Shop) startProxy(ctx context.Context, dir string) error {
	tree, err := thirdparty.DebianTree(ctx, "tinyproxy-bin")
	if err != nil {
		return err
	}
	path := filepath.Join(dir, "tinyproxy.conf")
	text := fmt.Sprintf("Port 3128\nTimeout 600\nAllow %s\nConnectPort 443\nLogLevel Connect\nLogFile %q\n", ShopAddress(0), filepath.Join(dir, "tinyproxy.log"))
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		return err
	}
	proxy := debian.Command(ctx, tree, "usr/bin/tinyproxy", "-d", "-c", path)
	if err := s.Do(proxy.Start); err != nil {
		return err
	}
	s.proxy = proxy
	return nil
}

// FetchPage gets the demonstration's page once from a machine of the shop, as a customer in the shop would.
func (s *Shop) FetchPage(ctx context.Context, m Machine) error {
	return fetchOnce(ctx, &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: s.Dial, DisableKeepAlives: true}}, m.Page())
}

// Dial connects from within the shop. The host of address must be an IP address.
func (s *Shop) Dial(ctx context.Context, network, address string) (conn net.Conn, err error) {
	err = s.Do(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, network, address)
		return err
	})
	return conn, err
}

// Close removes the shop. Its machines must have ended.
func (s *Shop) Close() error {
	if s.proxy != nil {
		_ = s.proxy.Process.Kill() // it has ended with its context, perhaps
		_ = s.proxy.Wait()
	}
	return s.Router.Close()
}
