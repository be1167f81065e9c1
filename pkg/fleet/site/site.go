// Package site is a site's end of the link to its hub. ../DESIGN.md describes the link.
//
// A Site is the link alone, and knows no machine. A Member is what cairnd runs: it collects the machine's report, and on a server it has
// a Site. All that the hub sends may be hostile.
package site

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/token"
	"github.com/cairn-os/cairn/pkg/cluster/tunnel"
	"github.com/cairn-os/cairn/pkg/fleet"
)

// maxStanding bounds a Standing in bytes. Kubernetes allows an object more labels than anybody gives a shop.
const maxStanding = 256 << 10

// Options configure a Site. URL, Token, Report, and Key or Agent are required.
type Options struct {
	Key   fleet.Key
	Agent *Agent // makes it the link of an agent
	URL   string // cairn.fleet.url
	Token string // cairn.fleet.token
	// Report returns what the server sees. The Site calls it at most once in each Interval, and only while the hub asks for reports.
	// It cuts the result to size, and does not change it.
	Report func(context.Context) fleet.Report

	// Upgrade and Bundle follow those parts of the hub's Order. Without one the site does not answer it.
	Upgrade, Bundle Follower

	// Node, Serial and Version go into the Hello. The default of Node is "server".
	Node, Serial, Version string
	// Proxy returns the proxy for a request to the hub, as that of http.Transport does. Default: none.
	Proxy func(*http.Request) (*url.URL, error)
	// Dialer reaches the hub or the proxy. Its keep-alive is always off: that would cost three times as much as the pings.
	Dialer net.Dialer
	// Interval is the least time between two reports, and Pause the longest between two attempts to connect. Default: a minute each.
	Interval, Pause time.Duration
	Log             *slog.Logger // default: none
}

// Site is the link of one machine to its hub. Its methods may be called concurrently.
type Site struct {
	// Mux answers the hub's requests. Add routes before Run.
	Mux *http.ServeMux

	uplink tunnel.UplinkOptions
	code   string
	orders *orders

	mu     sync.Mutex // guards all below
	linked bool
	hub    status.Hub
}

// New returns a Site that has no link yet. It returns an error for a wrong URL or token.
func New(o Options) (*Site, error) {
	address, err := url.Parse(o.URL)
	if err != nil || address.Scheme != "https" || address.Hostname() == "" {
		return nil, errors.New("the hub's URL must be https://HOST or https://HOST:PORT")
	}
	t, err := token.Parse(o.Token)
	if err != nil || t.Plain() {
		return nil, errors.New("the hub's token must be K10HASH::ID:SECRET")
	}
	s := &Site{Mux: http.NewServeMux(), hub: status.Hub{URL: o.URL, State: status.HubConnecting}}
	greeting := fleet.Hello{
		Oldest: fleet.OldestProtocol, Newest: fleet.NewestProtocol, Node: cmp.Or(o.Node, "server"), Serial: fleet.Cut(o.Serial, maxWord), Version: o.Version,
	}
	var certificate tls.Certificate
	if o.Agent != nil {
		certificate, greeting.Agent = o.Agent.Certificate, &o.Agent.Identity
	} else {
		if certificate, err = o.Key.Certificate(); err != nil {
			return nil, fmt.Errorf("the site's certificate: %w", err)
		}
		s.code, greeting.Token = o.Key.Fingerprint().Code(), t.ID+":"+t.Secret
	}
	config := pinned(certificate, fleet.Fingerprint(t.Pin))
	hello, _ := json.Marshal(greeting) // it has only texts, numbers and bytes
	s.Mux.HandleFunc("PUT "+fleet.StandingPath, s.putStanding)
	o.Interval, o.Log = cmp.Or(o.Interval, fleet.ReportInterval), cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	s.orders = newOrders(o)
	s.Mux.Handle("GET "+fleet.ReportsPath, &reports{collect: o.Report, interval: o.Interval, orders: s.orders})
	o.Dialer.KeepAlive = -1
	s.uplink = tunnel.UplinkOptions{
		Server: hostPort(address), Path: fleet.LinkPath, Header: http.Header{fleet.HelloHeader: {string(hello)}}, TLS: config,
		Dial: route{&o.Dialer, o.Proxy}.dial, Handler: s.Mux, Pause: cmp.Or(o.Pause, time.Minute), Report: s.observe,
		Log: o.Log,
	}
	return s, nil
}

var errWrongKey = errors.New("the other end lacks the key that the token names")

// pinned returns a configuration whose handshake succeeds only with the hub's key. No date and no name counts.
func pinned(certificate tls.Certificate, hub fleet.Fingerprint) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{certificate},
		InsecureSkipVerify: true, // VerifyConnection takes the place of the CAs
		VerifyConnection: func(state tls.ConnectionState) error {
			if peer, err := fleet.PeerOf(state); err != nil || peer != hub {
				return errWrongKey
			}
			return nil
		},
	}
}

// Run keeps the link until ctx ends.
func (s *Site) Run(ctx context.Context) {
	var following sync.WaitGroup
	defer following.Wait()
	s.orders.start(ctx, &following)
	tunnel.RunUplink(ctx, s.uplink)
}

// Hub returns the state of the link.
func (s *Site) Hub() status.Hub {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hub
}

// observe notes that the link is up, or why it is not.
func (s *Site) observe(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.linked, s.hub.Code = err == nil, ""
	s.orders.set(nil)
	refusal, refused := errors.AsType[*tunnel.RefusedError](err)
	switch {
	case err == nil:
		s.hub.State, s.hub.Error = status.HubConnecting, ""
	case errors.Is(err, errWrongKey):
		s.hub.State, s.hub.Error = status.HubKeyWrong, errWrongKey.Error()
	case refused && (refusal.Code == http.StatusUnauthorized || refusal.Code == http.StatusForbidden):
		s.hub.State, s.hub.Name, s.hub.Error = status.HubTokenRefused, "", refusal.Text
	case errors.Is(err, context.DeadlineExceeded):
		s.hub.State, s.hub.Error = status.HubUnreachable, "it does not answer"
	default:
		s.hub.State, s.hub.Error = status.HubUnreachable, fleet.Cut(err.Error(), maxText)
	}
}

// siteName matches the name of an object of Kubernetes, and the empty name of a site that waits.
var siteName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[-.a-z0-9]*$`) })

const maxName = 253

func (s *Site) putStanding(w http.ResponseWriter, r *http.Request) {
	var standing fleet.Standing
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxStanding)).Decode(&standing)
	refusal := ""
	switch {
	case err != nil:
		refusal = "the hub has sent a standing that cannot be read"
	case standing.Protocol < fleet.OldestProtocol || standing.Protocol > fleet.NewestProtocol:
		refusal = fmt.Sprintf("the hub speaks protocol %d, and this release only %d to %d", standing.Protocol, fleet.OldestProtocol, fleet.NewestProtocol)
	case len(standing.Name) > maxName || !siteName().MatchString(standing.Name):
		refusal = "the hub has sent a name that no site can have"
	}
	s.stand(standing, refusal)
	if refusal != "" {
		http.Error(w, refusal, http.StatusBadRequest)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// stand notes what the hub has told, or why its word is of no use.
func (s *Site) stand(standing fleet.Standing, refusal string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch url := s.hub.URL; {
	case !s.linked: // the request has outlived its link
	case refusal != "":
		s.hub = status.Hub{URL: url, State: status.HubUnreachable, Error: refusal}
	case standing.Name == "":
		s.orders.set(&fleet.Standing{})
		s.hub = status.Hub{URL: url, State: status.HubWaiting, Code: s.code}
	default:
		s.orders.set(&standing)
		s.hub = status.Hub{URL: url, State: status.HubConnected, Name: standing.Name}
	}
}
