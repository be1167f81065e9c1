package external

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/k3s-io/kine/pkg/drivers"
	"github.com/k3s-io/kine/pkg/drivers/generic"
	"github.com/k3s-io/kine/pkg/drivers/mysql"
	"github.com/k3s-io/kine/pkg/drivers/pgsql"
	"github.com/k3s-io/kine/pkg/tls"

	"github.com/cairn-os/cairn/pkg/linux/rootsocket"
	"github.com/cairn-os/cairn/pkg/store"
)

const (
	// maxOpen is the greatest number of connections from this server. PostgreSQL allows 100 by default, which is enough for three
	// servers.
	maxOpen = 25
	// pollBatch and compactBatch are kine's own defaults, and so is the time that
	// a batch of a compaction may take.
	pollBatch      = 500
	compactBatch   = 1000
	compactTimeout = 5 * time.Second
)

// Config is the section cairn.datastore of the machine's configuration.
type Config struct {
	Endpoint string // a secret: it holds the password
	CAFile   string // PEM; verifies the server, in the place of the system's CAs
	CertFile string // PEM; with KeyFile, this server's certificate for the database
	KeyFile  string

	Ready  func() error         // called once, when the socket answers
	Status func(message string) // called with what is waited for; never holds a secret
}

func (c Config) tls() tls.Config {
	return tls.Config{CAFile: c.CAFile, CertFile: c.CertFile, KeyFile: c.KeyFile}
}

// Run serves the database of c on a unix socket until ctx ends. It waits as long as the database does not exist yet or refuses the
// login.
func Run(ctx context.Context, c Config, socket string, log *slog.Logger) (err error) {
	e, err := c.parse()
	if err != nil {
		return fmt.Errorf("cairn.datastore.endpoint: %w", err)
	}
	defer Attach(log, e.redact)()
	if err := e.await(ctx, log, c.say); err != nil {
		return nil // asked to stop
	}
	// It does not end with ctx, because the last requests still need the database.
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	var closing sync.WaitGroup
	defer closing.Wait()
	defer stop()
	b, err := e.connect(running, c, &closing, log)
	if err != nil {
		return err
	}
	listener, err := rootsocket.Listen(socket)
	if err != nil {
		return err
	}
	rev, err := b.CurrentRevision(ctx)
	if err != nil {
		return fmt.Errorf("read the current revision: %w", err)
	}
	log.Info("store: serving", "datastore", e.String(), "database", e.database, "socket", socket, "revision", rev)
	c.say("") // the message of a process that is ready counts as a warning
	if c.Ready != nil {
		if err := c.Ready(); err != nil {
			log.Warn("store: notify readiness", "error", err)
		}
	}
	if err := store.NewServer(b).Serve(ctx, listener); err != nil {
		return err
	}
	log.Info("store: stopping")
	return nil
}

func (c Config) say(message string) {
	if c.Status != nil {
		c.Status(message)
	}
}

// connect opens the database, creates missing tables, and runs kine on it until ctx ends. closing is done when kine has closed its
// connections.
func (e *endpoint) connect(ctx context.Context, c Config, closing *sync.WaitGroup, log *slog.Logger) (*backend, error) {
	open := pgsql.New
	if e.mysql != nil {
		open = mysql.New
	}
	_, kine, err := open(ctx, closing, &drivers.Config{
		DataSourceName:       e.dsn,
		BackendTLSConfig:     c.tls(),
		ConnectionPoolConfig: generic.ConnectionPoolConfig{MaxOpen: maxOpen},
		// Only the apiserver compacts, as with etcd, and exactly up to the revision that it names. It keeps five minutes of
		// history.
		CompactInterval: 0, CompactMinRetain: 0,
		CompactTimeout: compactTimeout, CompactBatchSize: compactBatch, PollBatchSize: pollBatch, PollInterval: observeInterval,
	})
	if err != nil {
		return nil, fmt.Errorf("open %s: %s", e, e.explainSetup(err))
	}
	b := &backend{Backend: kine, endpoint: e, outages: &outages{log: log, name: e.String()}}
	if err := b.Start(ctx); err != nil {
		return nil, fmt.Errorf("start on %s: %w", e, err)
	}
	if err := b.follow(ctx, closing, log); err != nil {
		return nil, fmt.Errorf("start on %s: %s", e, e.short(err))
	}
	return b, nil
}

// follow starts what watches are served from.
func (b *backend) follow(ctx context.Context, closing *sync.WaitGroup, log *slog.Logger) error {
	h, err := newHistory(b.endpoint, log)
	if err != nil {
		return err
	}
	if err := h.begin(ctx); err != nil {
		return errors.Join(err, h.db.Close())
	}
	b.history, b.feed = h, store.NewFeed(h, log)
	h.notify, h.report = b.feed.Notify, func(err error) { _ = b.toEtcd(err) }
	closing.Go(func() {
		var tasks sync.WaitGroup
		tasks.Go(func() { h.run(ctx) })
		tasks.Go(func() { b.feed.Run(ctx) })
		tasks.Wait()
		if err := h.db.Close(); err != nil {
			log.Warn("store: close the datastore", "error", b.endpoint.short(err))
		}
	})
	return nil
}

// explainSetup says which right the user lacks if the tables cannot be created.
func (e *endpoint) explainSetup(err error) string {
	text := e.short(err)
	if strings.Contains(text, "denied") {
		return fmt.Sprintf("%s; user %q must own database %q, or may at least create tables and indexes in it", text, e.user, e.database)
	}
	return text
}
