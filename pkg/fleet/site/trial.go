package site

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/apply"
	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/fleet/bundle"
	"github.com/cairn-os/cairn/pkg/fleet/trial"
	"github.com/cairn-os/cairn/pkg/problem"
)

// probeLimit bounds the proof that a machine is reachable.
const probeLimit = 30 * time.Second

// probe makes a new connection to the hub, and closes it. A link outlasts wrong name servers and a wrong proxy.
func (s *Site) probe(ctx context.Context) error {
	conn, err := s.uplink.Dial(ctx, "tcp", s.uplink.Server)
	if err != nil {
		return err
	}
	defer conn.Close()
	return tls.Client(conn, s.uplink.TLS).HandshakeContext(ctx)
}

// trial returns what follows the config of bundles on this machine.
func (m *Member) trial(c *collector) *trial.Machine {
	part, secret, access := bundle.Agents, bundle.AgentsSecret, m.o.Node.Access
	if m.o.Server {
		part, secret, access = bundle.Servers, bundle.ServersSecret, m.as("admin")
	}
	return &trial.Machine{
		Config: apply.Machine{Root: m.o.Paths.Root, Init: initctl.Client{Path: m.o.Paths.Init}, Progress: io.Discard},
		Part:   part, Signers: m.o.Fleet.Signers, Reachable: m.reachable, Log: m.o.Log,
		Edition: func(ctx context.Context) (map[string][]byte, error) {
			api, err := access()
			if err != nil {
				return nil, err
			}
			s, err := bundle.Load(ctx, api, secret)
			if kubeclient.Code(err) == http.StatusForbidden { // agents get the right with the first bundle
				return nil, nil
			}
			return s.Data, err
		},
		Errors: func(ctx context.Context) problem.List {
			_, st := c.machine(ctx)
			return st.Problems.Of(problem.Error)
		},
		Tell: func(ctx context.Context, outcome string) error {
			return m.o.Node.Annotate(ctx, map[string]string{bundle.OutcomeAnnotation: outcome})
		},
	}
}

// reachable returns nil if the machine reaches an API server, and a server also the hub.
func (m *Member) reachable(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, probeLimit)
	defer cancel()
	api, err := m.o.Node.Access()
	if err == nil {
		err = api.Do(ctx, kubeclient.Request{Path: "/api/v1/nodes/" + m.o.Node.Name}, nil)
	}
	if err != nil {
		return errors.New("it reaches no API server")
	}
	if !m.o.Server {
		return nil
	}
	s := m.site.Load()
	if s == nil {
		return errors.New("it has no link to the hub")
	}
	if err := s.probe(ctx); err != nil {
		return errors.New(problem.WithCause("it does not reach the hub", err.Error()))
	}
	return nil
}
