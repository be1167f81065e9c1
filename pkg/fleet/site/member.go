package site

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/machine/commands"
	"github.com/cairn-os/cairn/pkg/machine/hardware"
	"github.com/cairn-os/cairn/pkg/machine/inspect"
	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/upgrade/ownnode"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

const (
	// maxAnnotation bounds what a machine writes into its Node, in bytes.
	maxAnnotation = 4 << 10
	// annotationAge is when a machine sends an unchanged annotation again, because its Node may be a new one. The store writes nothing then.
	annotationAge = time.Hour
	// firstRetry is the first pause after a failure, which is normal while the machine boots.
	firstRetry = 2 * time.Second
)

// MemberOptions configure a Member. All but StartRunner and Cluster are required.
type MemberOptions struct {
	Fleet   config.Fleet
	Window  config.Window // cairn.upgrade.window
	Server  bool
	KeyFile string // the cluster's EncryptionConfiguration; only a server reads it
	Node    ownnode.Client
	TLSDir  string // has a server's certificates
	Paths   inspect.Paths
	Log     *slog.Logger
	// StartRunner is commands.Start. Without it the hub runs no commands.
	StartRunner func(context.Context, *slog.Logger) (*commands.Runner, context.Context)
	Cluster     kubeclient.Access // as in Commands
}

// Member is a server or an agent of a site. Each tells its Node what the hub wants to know of it, and a server keeps a link to the hub.
// An agent keeps one while it reaches no server.
type Member struct {
	o       MemberOptions
	site    atomic.Pointer[Site]  // nil until the machine has its key
	failure atomic.Pointer[error] // why it has none
	linking atomic.Bool           // an agent wants a link
}

// NewMember returns a Member that does nothing until Run.
func NewMember(o MemberOptions) *Member { return &Member{o: o} }

// Run works until ctx ends.
func (m *Member) Run(ctx context.Context) {
	role := config.RoleAgent
	if m.o.Server {
		role = config.RoleServer
	}
	c := &collector{own: newOwn(m.o.Paths.Root, m.o.Node.Name, role), inspector: inspect.New(m.o.Paths).Routine(), api: m.o.Node}
	var running sync.WaitGroup
	defer running.Wait()
	if bundlesRefused(m.o.Fleet) == "" {
		running.Go(func() { m.trial(c).Run(ctx) })
	}
	if m.o.Server {
		c.roster = m.roster
		running.Go(func() { m.link(ctx, c.site) })
		m.annotate(ctx, c, func(status.Status) {})
		return
	}
	o := orphan{link: func(ctx context.Context) {
		m.o.Log.Warn("no server answers, so this agent links to the hub")
		m.linking.Store(true)
		m.link(ctx, func(ctx context.Context) fleet.Report { r, _ := c.machine(ctx); return r })
		m.linking.Store(false)
		m.site.Store(nil)
		m.failure.Store(nil)
	}}
	defer o.stop()
	m.annotate(ctx, c, func(st status.Status) { o.observe(ctx, st.Links, time.Now()) })
}

// roster returns nil if the server cannot read its keys. The hub then keeps what it knows.
func (m *Member) roster(agents []fleet.AgentID) *fleet.Roster {
	key, err := fleet.LoadKey(m.o.KeyFile, fleet.AsSite)
	var r *fleet.Roster
	if err == nil {
		r, err = LoadRoster(m.o.Paths.Root, key.Fingerprint(), agents)
	}
	if err != nil {
		m.o.Log.Warn("the hub does not learn of this site's agents", "error", err)
		return nil
	}
	return r
}

// Hub returns the state of the link, or nil on an agent that needs none.
func (m *Member) Hub() *status.Hub {
	if !m.o.Server && !m.linking.Load() {
		return nil
	}
	if s := m.site.Load(); s != nil {
		return new(s.Hub())
	}
	if err := m.failure.Load(); err != nil && !errors.Is(*err, fs.ErrNotExist) {
		return &status.Hub{URL: m.o.Fleet.URL, State: status.HubUnreachable, Error: (*err).Error()}
	}
	return &status.Hub{URL: m.o.Fleet.URL, State: status.HubConnecting}
}

// link waits until the machine has its key, and keeps the link until ctx ends.
func (m *Member) link(ctx context.Context, report func(context.Context) fleet.Report) {
	root, gateway := m.o.Paths.Root, m.gateway()
	report = gateway.noting(report)
	info, _ := release.Load(filepath.Join(root, release.Path))    // a Hello does without the version
	_ = retry.Until(ctx, firstRetry, 5*firstRetry, func() error { // it ends only with ctx
		key, agent, err := m.credentials()
		if err != nil {
			return err
		}
		o := Options{
			Key: key, Agent: agent, URL: m.o.Fleet.URL, Token: m.o.Fleet.Token, Report: report, Proxy: http.ProxyFromEnvironment,
			Node: m.o.Node.Name, Serial: hardware.Read(root).Serial, Version: info.Version, Log: m.o.Log.With("to", "hub"),
		}
		bundles := &Bundles{Admin: m.as("admin"), Fleet: m.o.Fleet}
		if m.o.Server {
			o.Bundle = bundles.Follow
			o.Upgrade = Upgrader{Admin: m.as("admin"), Allow: m.o.Fleet.Allowed(), Window: m.o.Window, Node: m.o.Node.Name, Running: info.Version}.Follow
		}
		s, err := New(o)
		if err != nil {
			return err
		}
		gateway.Register(s.Mux)
		if m.o.Server {
			s.Mux.Handle("PUT "+fleet.BundlePath, bundles)
		}
		linked := m.serveCommands(ctx, s)
		m.site.Store(s)
		s.Run(linked)
		return nil
	}, func(err error, _ time.Duration) { m.failure.Store(&err) })
}

// credentials returns a server's key, or what an agent has in its place. Only a server could renew that.
func (m *Member) credentials() (key fleet.Key, agent *Agent, err error) {
	if m.o.Server {
		key, err = fleet.LoadKey(m.o.KeyFile, fleet.AsSite)
	} else {
		agent, err = LoadAgent(m.o.Paths.Root)
	}
	return key, agent, err
}

// serveCommands lets the hub run commands through s. Its link must run until linked ends, a moment after ctx. The hub's users have a
// Runner of their own, so that they take no places from the site's.
func (m *Member) serveCommands(ctx context.Context, s *Site) (linked context.Context) {
	if m.o.StartRunner == nil {
		return ctx
	}
	runner, linked := m.o.StartRunner(ctx, m.o.Log)
	Commands{Node: m.o.Node.Name, Runner: runner, Cluster: m.o.Cluster, Log: m.o.Log}.Register(s.Mux, m.o.Fleet.Allowed())
	return linked
}

// annotate keeps the machine's report in its Node until ctx ends. Each change is a write to the servers' flash, so it has the pace of
// the link. It shows each status that it reads to saw.
func (m *Member) annotate(ctx context.Context, c *collector, saw func(status.Status)) {
	var (
		pace    pacer
		text    []byte
		written time.Time // zero while the Node lacks text
		failing bool
	)
	// The pauses grow, so that a machine that has just booted is known soon.
	for pause := firstRetry; retry.Pause(ctx, pause) == nil; pause = min(2*pause, fleet.ReportInterval) {
		r, st := c.machine(ctx)
		saw(st)
		if st.Node == nil || !st.Node.Ready { // a boot has warnings that pass, and perhaps no API server
			continue
		}
		if r = forNode(r); pace.admit(r, time.Now()) {
			text, _ = json.Marshal(annotation{r, identityOf(m.o.Paths.Root)}) // it is tidy
			written = time.Time{}
		}
		if time.Since(written) < annotationAge {
			continue
		}
		err := m.o.Node.Annotate(ctx, map[string]string{status.ReportAnnotation: string(text)})
		if err == nil {
			written = time.Now()
		} else if !failing && ctx.Err() == nil {
			m.o.Log.Warn("the servers do not know this machine's report for the hub; trying again", "error", err)
		}
		failing = err != nil
	}
}

// forNode returns the part of a machine's own report that its Node lacks. Package verdictwatch puts the errors there.
func forNode(r fleet.Report) fleet.Report {
	m := r.Machines[0]
	m.Ready, m.Address, m.Architecture = false, "", ""
	warnings := slices.DeleteFunc(slices.Clone(r.Problems), func(p fleet.Problem) bool { return p.Severity != problem.Warning })
	return fit(fleet.Report{Machines: []fleet.Machine{m}, Problems: warnings[:min(len(warnings), status.MaxReported)]}, maxAnnotation)
}
