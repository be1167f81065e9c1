package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/hack/runner"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/client"
	"github.com/cairn-os/cairn/pkg/fleet/page"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const demoHub = "10.88.0.2"

// demoShops are the sites of "run --fleet". Their routers have the addresses after demoHub.
var demoShops = []fleet.Approval{
	{Name: "old-town", Labels: map[string]string{"region": "north", "ring": "pilot"}},
	{Name: "riverside", Labels: map[string]string{"region": "north"}},
	{Name: "airport", Labels: map[string]string{"region": "south"}},
}

// demo is a hub and its shops in namespaces.
type demo struct {
	built *image.Output
	dir   string // has the disks, the consoles, and the key that signs bundles
	hub   client.Client
	ends  []func() error // the last one first
}

// runFleet starts a hub and three shops, each behind a NAT, and serves the hub's page until ctx ends.
func runFleet(ctx context.Context, o runOptions, built *image.Output, out io.Writer) (err error) {
	d := &demo{built: built, dir: filepath.Join(o.dir, "fleet")}
	if err := errors.Join(os.RemoveAll(d.dir), os.MkdirAll(d.dir, 0o755)); err != nil {
		return err
	}
	defer func() {
		for _, end := range slices.Backward(d.ends) {
			err = errors.Join(err, end())
		}
	}()
	say := func(format string, args ...any) { fmt.Fprintf(out, "==> "+format+"\n", args...) }
	starting, cancel := context.WithTimeout(ctx, o.timeout)
	defer cancel()
	say("a hub starts; the consoles are in %s", d.dir)
	hub, err := d.start(ctx, runner.NativeOptions{Name: "fleet-hub", Address: netip.MustParsePrefix(demoHub + "/24"), Config: []byte(runner.HubConfig)})
	if err != nil {
		return err
	}
	if d.hub, err = runner.AccessHub(starting, hub, built, o.dir); err != nil {
		return err
	}
	address, err := d.servePage(starting)
	if err != nil {
		return err
	}
	say("three shops start, each behind a NAT; watch them arrive at %s", address)
	if err := d.startShops(ctx); err != nil {
		return err
	}
	if err := d.approve(starting); err != nil {
		return err
	}
	if err := awaitText(starting, address, fmt.Sprintf("All %d sites are healthy", len(demoShops))); err != nil {
		return err
	}
	say("Ready: the page is at %s", address)
	if o.check {
		return nil
	}
	fmt.Fprintf(out, `
In a second terminal:

  export KUBECONFIG=%[1]s/kubeconfig
  ./build.sh cairnctl fleet status
  ./build.sh cairnctl --site old-town status
  ./build.sh cairnctl fleet push %[2]s/shops --key %[2]s/fleet.key --wave ring=pilot --soak 1m --wait

Ctrl-C ends all machines.
`, o.dir, d.dir)
	<-ctx.Done()
	return nil
}

// start starts a machine. It does not end with ctx, but with the demo.
func (d *demo) start(ctx context.Context, o runner.NativeOptions) (*runner.Native, error) {
	console, err := os.Create(filepath.Join(d.dir, o.Name+".log"))
	if err != nil {
		return nil, err
	}
	d.ends = append(d.ends, console.Close)
	o.State, o.Console = filepath.Join(d.dir, o.Name), console
	m, err := runner.StartNative(context.WithoutCancel(ctx), d.built, o)
	if err == nil {
		d.ends = append(d.ends, m.Kill)
	}
	return m, err
}

// demoManifest is the bundle that the demonstration offers to push.
const demoManifest = `apiVersion: v1
kind: ConfigMap
metadata: {name: prices}
data: {shop: "%{SITE}%", region: "%{LABEL:region}%", roll: "0.40"}
`

func (d *demo) startShops(ctx context.Context) error {
	manifests := filepath.Join(d.dir, "shops", "manifests")
	signer, err := runner.NewKey(filepath.Join(d.dir, "fleet.key"))
	if err := errors.Join(err, os.MkdirAll(manifests, 0o755), os.WriteFile(filepath.Join(manifests, "prices.yaml"), []byte(demoManifest), 0o644)); err != nil {
		return err
	}
	token, err := d.hub.CreateToken(ctx, fleet.TokenRequest{Description: "all shops"})
	if err != nil {
		return err
	}
	uplink := netip.MustParseAddr(demoHub)
	for _, site := range demoShops {
		uplink = uplink.Next()
		shop, err := runner.OpenShop(ctx, runner.ShopOptions{Name: site.Name + "-router", Uplink: netip.PrefixFrom(uplink, 24)})
		if err != nil {
			return err
		}
		d.ends = append(d.ends, shop.Close)
		config := fmt.Appendf(nil, "cairn: {fleet: {url: %q, token: %q, signers: [%q]}}", "https://"+demoHub, token.Text, signer)
		if _, err := d.start(ctx, runner.NativeOptions{Name: site.Name, Address: runner.ShopAddress(10), Router: shop.Router, Config: config}); err != nil {
			return err
		}
	}
	return nil
}

// approve knows each shop by the name of its machine. An owner must not: whoever has the token can claim any.
func (d *demo) approve(ctx context.Context) error {
	for _, site := range demoShops {
		if err := retry.Poll(ctx, time.Second, func(ctx context.Context) bool {
			waiting, _ := d.hub.Applicants(ctx) // no answer: nobody
			for _, a := range waiting {
				if a.Node == site.Name {
					site.Code = a.Code
				}
			}
			return site.Code != ""
		}); err != nil {
			return fmt.Errorf("wait until %s connects: %w", site.Name, err)
		}
		if _, err := d.hub.Approve(ctx, site); err != nil {
			return err
		}
	}
	return nil
}

// servePage does what "cairnctl fleet page" does, and returns the address.
func (d *demo) servePage(ctx context.Context) (string, error) {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	local := page.NewLocal(listener.Addr(), d.hub.API.HTTP, d.hub.API.Server)
	server := &http.Server{Handler: local, ReadHeaderTimeout: 10 * time.Second}
	d.ends = append(d.ends, server.Close)
	go func() { _ = server.Serve(listener) }() // it ends with Close
	return local.URL(), nil
}

// awaitText waits until the page at address has a text.
func awaitText(ctx context.Context, address, text string) error {
	if err := retry.Poll(ctx, time.Second, func(ctx context.Context) bool {
		request, _ := http.NewRequestWithContext(ctx, http.MethodGet, address, nil) // servePage has made the address
		answer, err := http.DefaultClient.Do(request)
		if err != nil {
			return false
		}
		defer answer.Body.Close()
		body, _ := io.ReadAll(answer.Body) // half a page lacks the text, or has it
		return strings.Contains(string(body), text)
	}); err != nil {
		return fmt.Errorf("wait until the page says %q: %w", text, err)
	}
	return nil
}
