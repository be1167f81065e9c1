package site

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/forward"
	"github.com/cairn-os/cairn/pkg/upgrade/ownnode"
)

const (
	sshPort = 22
	// sshLevel is not admin, because the owner's SSH key decides who logs in. It is not view, because that promises that nothing changes,
	// even if a key has leaked or the SSH server has a flaw.
	sshLevel = remote.Operate
	// sshLimit bounds the search for a machine's address, and then the wait for its SSH server.
	sshLimit = 10 * time.Second
)

// serveSSH carries a connection to port 22 of a machine. The hub names only the machine.
func (g *Gateway) serveSSH(w http.ResponseWriter, r *http.Request, c remote.Caller) {
	if !c.Level.Includes(sshLevel) {
		g.refuse(w, c, sshLevel)
		return
	}
	name := r.URL.Query().Get(fleet.NodeParameter)
	if name == "" || len(name) > maxName || !siteName().MatchString(name) || r.Header.Get(forward.UpgradeHeader) != fleet.SSHProtocol {
		forward.Refuse(w, http.StatusBadRequest, "this path serves only `cairnctl fleet ssh`, and needs the name of a machine")
		return
	}
	address, err := g.machines.find(r.Context(), name)
	if err != nil {
		forward.Refuse(w, http.StatusNotFound, "%v", err)
		return
	}
	forward.FromLink(w, r, fleet.SSHPath, func(*http.Request) (*http.Response, error) {
		ctx, cancel := context.WithTimeout(r.Context(), sshLimit)
		defer cancel()
		conn, err := g.o.Dial(ctx, "tcp", netip.AddrPortFrom(address, sshPort).String())
		if err != nil {
			return nil, fmt.Errorf("%s accepts no SSH connection: it is off, or its config has no ssh_authorized_keys (%w)", name, err)
		}
		g.o.Log.Info("SSH connection from the hub", "user", c.User, "machine", name)
		return &http.Response{StatusCode: http.StatusSwitchingProtocols, Body: conn}, nil
	})
}

// addressBook knows the addresses of the site's machines, also while the API server is down.
type addressBook struct {
	api  ownnode.Client
	last atomic.Pointer[map[string]string] // by name
}

// noting returns collect, and keeps the addresses in its reports for a time when the API server does not answer.
func (g *Gateway) noting(collect func(context.Context) fleet.Report) func(context.Context) fleet.Report {
	return func(ctx context.Context) fleet.Report {
		r := collect(ctx)
		if r.SeesCluster {
			addresses := map[string]string{}
			for _, m := range r.Machines {
				addresses[m.Name] = m.Address
			}
			g.machines.last.Store(&addresses)
		}
		return r
	}
}

func (b *addressBook) find(ctx context.Context, name string) (netip.Addr, error) {
	if name == b.api.Name {
		return netip.AddrFrom4([4]byte{127, 0, 0, 1}), nil
	}
	ctx, cancel := context.WithTimeout(ctx, sshLimit)
	defer cancel()
	text, found := "", false
	err := ownnode.Nodes(ctx, b.api, url.Values{"fieldSelector": {"metadata.name=" + name}}, func(n node) bool {
		text, found = n.address(), n.Metadata.Name == name
		return !found
	})
	if last := b.last.Load(); err != nil && last != nil {
		text, found = (*last)[name]
	}
	address, _ := netip.ParseAddr(text) // the zero address is refused below
	switch {
	case !found && err != nil:
		return netip.Addr{}, fmt.Errorf("the address of %s is not known, because the site's API server does not answer", name)
	case !found:
		return netip.Addr{}, fmt.Errorf("the site has no server or agent named %s", name)
	case !address.IsGlobalUnicast(): // private addresses are. A Node states its own
		return netip.Addr{}, fmt.Errorf("the Node %s has no address of a network", name)
	}
	return address, nil
}
