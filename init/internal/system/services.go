package system

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/cairn-os/cairn/init/internal/feeder"
	"github.com/cairn-os/cairn/init/internal/guard"
	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/boot/supervise"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/cgroup"
	"github.com/cairn-os/cairn/pkg/linux/meminfo"
	"github.com/cairn-os/cairn/pkg/linux/vt"
	"github.com/cairn-os/cairn/pkg/machine/logfile"
)

const mib = 1 << 20

// memory is the share of the node's memory below which a process's Go collector tries to stay. It is a hint: nothing
// kills a process that exceeds it.
type memory struct {
	percent  int64
	min, max int64 // bytes
}

// of returns the share of total bytes. With 32 bits it is at most half of the 3 GiB that a process can address.
func (s memory) of(total int64) int64 {
	return min(max(total*s.percent/100, s.min), s.max, math.MaxInt/4*3)
}

// Some processes wait for other machines or for a person, and say for what. A restart would not help them.
const (
	// forever is for joining: the owner may buy the server next week.
	forever time.Duration = -1
	// datastoreTimeout is for processes that wait for an external datastore.
	datastoreTimeout = 24 * time.Hour
	// othersTimeout is for a store that waits for a quorum of its members, and for a node that waits for a
	// server: after a power cut machines come back one after the other. It is shorter than datastoreTimeout, because
	// here a hanging process is as likely.
	othersTimeout = 30 * time.Minute
	// silenceLimit is how long a process may give no sign of life before it is restarted.
	silenceLimit = time.Minute
)

// startFirst is the CPU weight of the store and the control plane while they start. Kubernetes ends an API server whose caches have not synced
// after a minute. On one slow core, the processes that wait for it would take half of that minute, at every attempt.
const startFirst = 500

// services returns the supervised processes of a node with total bytes of memory. When memory runs out, the kernel
// first kills pods (OOM scores 0 to 1000), then processes that restart quickly, and last those on which all others
// depend.
//
// The role decides what a machine runs: a server runs everything, an agent has no store and no control, and a witness
// has only the store. With an external etcd cluster there is no store: the apiserver uses the cluster directly. With
// an external SQL database the store serves the database.
//
// A node does not wait for its own control: it can use any server, so that a server with a broken control plane or
// store still runs its pods. Inside, its heavy parts wait for the first server that answers. So they don't start at
// the same time as the only server's apiserver.
func services(total int64, ssh bool, datastore config.DatastoreKind, role string) []supervise.Service {
	const conf = sources.Effective
	table := []supervise.Service{
		{
			// On a witness it keeps running and renews the store's certificate. Elsewhere other processes do that,
			// and it ends.
			Name: "join", Argv: []string{"/usr/bin/cairn-kube", "join", "--config", conf}, Notify: true, Oneshot: role != config.RoleWitness,
			ReadyTimeout: forever, OOMScore: -955, MemoryLimit: memory{4, 32 * mib, 128 * mib}.of(total), GOGC: 30,
		},
		{
			Name: "store", Argv: []string{layout.CairnStore, "--config", conf, "--admin-socket", layout.StoreAdminSocket}, Notify: true, After: []string{"join"},
			// One arena: glibc's default of eight per core costs tens of megabytes in dqlite. A fixed threshold:
			// otherwise glibc raises it with each large block that is freed, and keeps more memory.
			Env: []string{"MALLOC_ARENA_MAX=1", "MALLOC_MMAP_THRESHOLD_=65536"}, ReadyTimeout: othersTimeout,
			OOMScore: -970, MemoryLimit: memory{6, 48 * mib, 512 * mib}.of(total), GOGC: 30, StopGrace: 20 * time.Second,
			StartupCPUWeight: startFirst,
		},
		{
			Name: "containerd", Argv: []string{"/usr/bin/cairn-kube", "containerd", "--config", conf}, Notify: true, MainOnly: true,
			OOMScore: -999, MemoryLimit: memory{6, 48 * mib, 512 * mib}.of(total), GOGC: 30, StopGrace: 15 * time.Second,
		},
		{
			Name: "control", Argv: []string{"/usr/bin/cairn-kube", "control", "--config", conf}, Notify: true, After: []string{"join", "store"},
			// Most of its 5000 goroutines need less stack than the average, which Go would give each new one.
			Env:          []string{"GODEBUG=adaptivestackstart=0"},
			ReadyTimeout: 15 * time.Minute, // a very slow machine needs more than the usual five, and would need them again
			OOMScore:     -950, MemoryLimit: memory{40, 200 * mib, 4096 * mib}.of(total), GOGC: 30,
			StopGrace:        25 * time.Second, // it waits up to 7 s for its controllers, and then 10 s for the API server
			StartupCPUWeight: startFirst,
		},
		{
			Name: "node", Argv: []string{"/usr/bin/cairn-kube", "node", "--config", conf}, Notify: true, After: []string{"join", "containerd"}, ReadyTimeout: othersTimeout,
			OOMScore: -998, MemoryLimit: memory{8, 64 * mib, 1024 * mib}.of(total), GOGC: 30, StopGrace: 15 * time.Second, MainOnly: true,
		},
		{
			// It ends if the cluster has this add-on off. node starts it again when that changes.
			Name: "dns", Argv: []string{"/usr/bin/cairn-kube", "dns", "--config", conf}, Notify: true, Oneshot: true, After: []string{"join"},
			OOMScore: -940, MemoryLimit: memory{5, 48 * mib, 256 * mib}.of(total), GOGC: 30,
		},
		{
			Name: "cairnd", Argv: []string{"/usr/bin/cairnd", "--config", conf}, Notify: true,
			OOMScore: -960, MemoryLimit: memory{4, 24 * mib, 128 * mib}.of(total), GOGC: 30,
		},
	}
	table = slices.DeleteFunc(table, func(s supervise.Service) bool {
		return slices.Contains(unneeded(role), s.Name)
	})
	table = withDatastore(table, datastore)
	for i := range table {
		if table[i].Name != "join" {
			table[i].Watchdog = silenceLimit
		}
	}
	return append(table, supervise.Service{
		// In the foreground, with messages on standard error, without passwords.
		Name: "sshd", Argv: []string{"/usr/sbin/dropbear", "-F", "-E", "-s", "-r", hostKey, "-p", "22"}, OOMScore: -900,
		MainOnly: true, // sessions survive a restart, which somebody may ask for in one
		Disabled: !ssh,
	})
}

// unneeded lists the services that a machine of the role does not run.
func unneeded(role string) []string {
	switch role {
	case config.RoleAgent:
		return []string{"store", "control"}
	case config.RoleWitness:
		return []string{"containerd", "control", "node", "dns"}
	}
	return nil
}

// withDatastore adapts the table to the cluster's datastore.
func withDatastore(table []supervise.Service, datastore config.DatastoreKind) []supervise.Service {
	isStore := func(name string) bool { return name == "store" }
	for i := range table {
		s := &table[i]
		switch {
		case datastore == config.SQL && s.Name == "store":
			s.ReadyTimeout = datastoreTimeout
		case datastore == config.Etcd && slices.ContainsFunc(s.After, isStore):
			s.ReadyTimeout = datastoreTimeout
			s.After = slices.DeleteFunc(s.After, isStore)
		}
	}
	if datastore == config.Etcd {
		table = slices.DeleteFunc(table, func(s supervise.Service) bool { return isStore(s.Name) })
	}
	return table
}

// idle reduces the table to what a machine that is no node runs. cairnd keeps its clock, and fetches its owner's keys.
func idle(table []supervise.Service) (left []supervise.Service) {
	for _, s := range table {
		switch s.Name {
		case "cairnd":
			s.Argv = append(s.Argv, "--idle")
			fallthrough
		case "sshd":
			left = append(left, s)
		}
	}
	return left
}

// role returns the role that the machine joined with, or before it has joined that of the configuration.
func role(c *config.Config) string {
	return string(membership.RoleOf(membership.Path, membership.Role(c.EffectiveRole())))
}

// startServices starts the control socket and the supervisor. They run until shutdown.
func (m *machine) startServices(ctx context.Context) error {
	total, err := meminfo.Total()
	if err != nil {
		return err
	}
	table := services(total, len(m.config.SSHAuthorizedKeys) > 0, m.config.Cairn.Datastore.Kind(), role(m.config))
	if slices.Contains(m.config.Cairn.Modules, "iscsi_tcp") && !m.opt.Container {
		table = append(table, supervise.Service{
			Name: "iscsid", Argv: []string{"/usr/sbin/iscsid", "--foreground"}, OOMScore: -950, MainOnly: true, // volumes wait for it
		})
	}
	if m.generation.Idle != "" {
		table = idle(table)
	}
	if !m.opt.Container {
		table = append(table, consoleServices(allowedTerminals(vt.Consoles("/sys"), m.config.Cairn.SerialConsole), m.config.Cairn.Password != "", m.install)...)
	}
	if m.opt.Container {
		m.log.Print("in a container the host decides which process it kills when memory runs out: OOM scores are not set")
		for i := range table {
			table[i].OOMScore = 0
			if table[i].Name == "cairnd" {
				table[i].Argv = append(table[i].Argv, "--clock=false", "--screen=false") // both are the host's
			}
		}
	}
	tree, err := cgroup.Open(cgroup.Root)
	if err != nil {
		if !errors.Is(err, cgroup.ErrUnsupported) {
			return err
		}
		m.log.Printf("services share one cgroup: %v", err)
	}
	if err := tree.Protect(membership.Role(role(m.config)).ReservedMemory(total)); err != nil {
		m.log.Print(err)
	}
	s, err := supervise.New(supervise.Options{
		Reaper: m.commands.reaper, Cgroup: tree, LogDir: logfile.Dir, NotifyDir: layout.NotifyDir,
		Env: m.commands.env, Logf: m.log.Printf, Since: m.opt.Since, OnChange: m.serviceChanged,
	}, table)
	if err != nil {
		return err
	}
	server, err := initctl.Listen(initctl.Path, handler{m}, m.log.Printf)
	if err != nil {
		return err
	}
	m.services.run(ctx, m.log.Printf, s, server)
	return nil
}

// runningServices are the supervised processes and the control socket.
type runningServices struct {
	mu         sync.Mutex            // guards what follows
	supervisor *supervise.Supervisor // nil unless the services run
	stopped    func()                // stops the supervisor and the socket, and waits for them
}

// run starts both. They run until stop: shutdown stops the services in its order, and the socket answers until then.
func (r *runningServices) run(ctx context.Context, logf guard.Logf, s *supervise.Supervisor, socket *initctl.Server) {
	r.mu.Lock()
	defer r.mu.Unlock()
	running, cancel := context.WithCancel(context.WithoutCancel(ctx))
	listening := guard.Go(logf, "control socket", func() error { return ended(running, socket.Serve(running)) })
	supervising := guard.Go(logf, "supervisor", func() error { return ended(running, s.Run(running)) })
	r.supervisor, r.stopped = s, func() {
		cancel()
		<-supervising
		<-listening
	}
}

// stop does nothing if the services don't run.
func (r *runningServices) stop() {
	r.mu.Lock()
	stopped := r.stopped
	r.mu.Unlock()
	if stopped == nil {
		return
	}
	stopped()
	r.mu.Lock()
	r.supervisor = nil // the watchdog must no longer ask it
	r.mu.Unlock()
}

func (r *runningServices) current() *supervise.Supervisor {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.supervisor
}

// status returns the states of the processes, nil if they don't run.
func (r *runningServices) status() []status.Process {
	if s := r.current(); s != nil {
		return s.Status()
	}
	return nil
}

// alive returns an error if the supervisor is stuck. init then stops feeding the watchdog, which resets the machine.
func (r *runningServices) alive() error {
	if s := r.current(); s != nil && !s.Healthy(feeder.Timeout/2) {
		return errors.New("the supervisor is stuck")
	}
	return nil
}

// ended drops an error that only says that ctx has ended.
func ended(ctx context.Context, err error) error {
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return nil
	}
	return err
}

// serviceChanged adds to the timeline when each process was ready for the first time, and when a one-shot process was done. It
// clears the status screen when cairnd ends.
func (m *machine) serviceChanged(p status.Process) {
	if !m.opt.Container && abandonsScreen(p) {
		guard.Go(m.log.Printf, "status screen", clearScreen) // a terminal may block, and the supervisor must not
	}
	if p.State != string(supervise.Ready) && p.State != string(supervise.Done) {
		return
	}
	m.mark(p.Name + " " + p.State)
}
