package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/forward"
	"github.com/cairn-os/cairn/pkg/problem"
)

// hostSuffix ends the name of a Host.
const hostSuffix = ".cairn"

// hostPart matches the name of a site or a machine. A site chooses those of its machines, and they become arguments of ssh.
var hostPart = regexp.MustCompile(`^[a-z0-9][-.a-z0-9]{0,252}$`)

// Host is a machine of a site.
type Host struct{ Site, Machine string }

// ParseHost reads SITE, or MACHINE.SITE.cairn. machine may be empty.
func ParseHost(text, machine string) (Host, error) {
	h := Host{Site: strings.ToLower(text), Machine: strings.ToLower(machine)}
	whole, long := strings.CutSuffix(h.Site, hostSuffix)
	if dot := strings.LastIndexByte(whole, '.'); long && dot > 0 && machine == "" {
		h = Host{Site: whole[dot+1:], Machine: whole[:dot]}
	}
	if !hostPart.MatchString(h.Site) || strings.Contains(h.Site, ".") {
		return Host{}, fmt.Errorf("give SITE, SITE --node MACHINE, or MACHINE.SITE%s, not %q", hostSuffix, text)
	}
	if h.Machine != "" && !hostPart.MatchString(h.Machine) {
		return Host{}, fmt.Errorf("%q is not the name of a machine", h.Machine)
	}
	return h, nil
}

// String returns the name under which ssh keeps the host key. No two machines share one, because the name of a site has no dot.
func (h Host) String() string { return h.Machine + "." + h.Site + hostSuffix }

// Complete gives a Host without a machine the site's first server, and rather one that is ready.
func (c Client) Complete(ctx context.Context, h Host) (Host, error) {
	if h.Machine != "" {
		return h, nil
	}
	site, err := c.Site(ctx, h.Site)
	if err != nil {
		return h, err
	}
	servers := slices.DeleteFunc(site.Status.Machines, func(m fleet.Machine) bool { return m.Role != config.RoleServer || !hostPart.MatchString(m.Name) })
	if len(servers) == 0 {
		return h, fmt.Errorf("the site %s has reported no server yet; name a machine with --node", h.Site)
	}
	h.Machine = servers[max(0, slices.IndexFunc(servers, func(m fleet.Machine) bool { return m.Ready }))].Name
	return h, nil
}

// DialSSH returns a connection to port 22 of a machine. c must speak HTTP/1. The connection outlasts ctx.
func (c Client) DialSSH(ctx context.Context, h Host) (io.ReadWriteCloser, error) {
	site, err := c.Find(ctx, h.Site)
	if err != nil {
		return nil, err
	}
	to := c.proxyURL(site).JoinPath(fleet.SSHPath)
	to.RawQuery = url.Values{fleet.NodeParameter: {h.Machine}}.Encode()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, to.String(), nil)
	if err != nil {
		return nil, err
	}
	forward.AskUpgrade(request.Header, fleet.SSHProtocol)
	answer, err := c.API.HTTP.Transport.RoundTrip(request)
	if err != nil {
		return nil, c.explain(&kubeclient.UnreachableError{Err: err})
	}
	if conn, ok := answer.Body.(io.ReadWriteCloser); ok && answer.StatusCode == http.StatusSwitchingProtocols {
		return conn, nil
	}
	defer answer.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(answer.Body, 4<<10)) // what arrives explains enough
	if answer.StatusCode == http.StatusBadGateway {
		return nil, fmt.Errorf("%s is %w: %s", h, remote.ErrUnreachable, problem.Printable(string(text)))
	}
	status := struct{ Message string }{string(text)}
	_ = json.Unmarshal(text, &status) // or it is plain text
	return nil, errors.New(problem.Printable(cmp.Or(status.Message, answer.Status)))
}
