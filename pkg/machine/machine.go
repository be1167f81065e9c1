// Package machine composes the machine daemon, cairnd: the administration interface, the clock, and the watch over
// the Kubernetes node, whose readiness it announces on the console through init.
package machine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/cairn-os/cairn/pkg/backup/schedule"
	"github.com/cairn-os/cairn/pkg/boot/bootentry"
	"github.com/cairn-os/cairn/pkg/boot/clockfile"
	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/token"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/linux/efi"
	"github.com/cairn-os/cairn/pkg/linux/notify"
	"github.com/cairn-os/cairn/pkg/linux/rootsocket"
	"github.com/cairn-os/cairn/pkg/linux/socketapi"
	"github.com/cairn-os/cairn/pkg/linux/uptime"
	"github.com/cairn-os/cairn/pkg/machine/clock"
	"github.com/cairn-os/cairn/pkg/machine/inspect"
	"github.com/cairn-os/cairn/pkg/machine/machineapi"
	"github.com/cairn-os/cairn/pkg/machine/neighbours"
	"github.com/cairn-os/cairn/pkg/machine/nodewatch"
	"github.com/cairn-os/cairn/pkg/machine/sshkeys"
	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/upgrade/nodeupgrade"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// Options configure a Machine. All but Kubeconfig, Membership, Token, NTPServers, SSHKeys, Backups and Fleet are required.
type Options struct {
	Node string // name of the Kubernetes node
	// Kubeconfig is the path of the kubelet's. Empty: this machine is no Kubernetes node, as a witness is none.
	Kubeconfig string
	Membership string // path of what the machine knows of its cluster: see package membership
	Role       membership.Role
	Socket     string // path of the administration socket
	InitSocket string // path of init's control socket
	LogDir     string // of the supervised processes
	Token      string // cairn.token
	NTPServers []string
	KeepTime   bool         // false where the clock is another's: in container mode
	TimeStamp  string       // path of the file that keeps the time for the next boot; needed with KeepTime
	SSHKeys    []string     // ssh_authorized_keys
	Idle       bool         // the machine is no node, so it has no Upgrades
	Screen     bool         // show the status on the machine's display
	TLSDir     string       // of the kubelet's certificates
	Config     config.Cairn // for netboot, share_images and the screen
	Upgrades   Upgrades
	Backups    *schedule.Machine // nil on a machine that is no node
	Fleet      Fleet             // nil without cairn.fleet, and on a machine that is no node
	Log        *slog.Logger
}

// Fleet is the machine's part in a fleet; package fleet/site has it.
type Fleet interface {
	// Run works until ctx ends.
	Run(ctx context.Context)
	// Hub returns the state of the link, or nil on an agent. It never waits.
	Hub() *status.Hub
}

// Machine is a running daemon.
type Machine struct {
	opt   Options
	init  initctl.Client
	clock *clock.Clock // nil without KeepTime
	boot  boot
	// upgrades is nil on a machine without slots.
	upgrades *upgrades
	// share is nil on a machine that is no node.
	share     *neighbours.Share
	links     *links
	inspector *inspect.Inspector
	// seen has the problems of the last localStatus, and so knows since when they last.
	seen problem.Board
	// synced is told by clock when the time becomes right.
	synced chan struct{}
	// secureBoot says that the firmware has started the machine with Secure Boot on.
	secureBoot bool
	// spareLoader names the boot partition that the firmware has started in place of CAIRN_SYS.
	spareLoader string

	mu        sync.Mutex // guards all below
	node      status.Node
	readiness readiness
	cordoned  bool      // the Node has a cordon of this machine's own
	looked    time.Time // when the machine's health was last checked
	// loaderProblem says why shim and GRUB were not renewed.
	loaderProblem string
}

// New prepares the daemon.
func New(opt Options) (*Machine, error) {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return nil, fmt.Errorf("read boot id: %w", err)
	}
	since, err := initStarted(time.Now())
	if err != nil {
		return nil, err
	}
	m := &Machine{
		opt: opt, init: initctl.Client{Path: opt.InitSocket},
		boot: boot{id: strings.TrimSpace(string(id)), shared: !opt.KeepTime, since: since},
		node: status.Node{Name: opt.Node, Reason: nodewatch.ReasonNoKubeconfig}, synced: make(chan struct{}, 1),
	}
	m.links, m.secureBoot = &links{site: site{opt}}, efi.SecureBoot()
	if !m.boot.shared {
		m.spareLoader = bootentry.SpareLoader()
	}
	m.inspector = inspect.New(inspect.OwnPaths())
	if opt.KeepTime {
		m.clock = m.newClock()
	}
	return m, nil
}

// newClock returns the clock, which knows what init knows of the time: see setClock there.
func (m *Machine) newClock() *clock.Clock {
	info, err := release.Load(release.Path)
	if err != nil {
		m.opt.Log.Warn("the time when this release was built is not known", "error", err)
	}
	kept, err := clockfile.Read(m.opt.TimeStamp)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.opt.Log.Warn("the time of the last run is not known", "error", err)
	}
	return clock.New(clock.Options{
		Servers: m.opt.NTPServers, Offered: m.offeredTime, Built: time.Unix(info.BuildTime, 0), Kept: kept, Log: m.opt.Log, Synced: m.synced,
	})
}

// offeredTime returns the time servers that DHCP named to init.
func (m *Machine) offeredTime(ctx context.Context) []string {
	st, err := m.init.Status(ctx)
	if err != nil {
		m.opt.Log.Warn("DHCP's time servers are not known", "error", err)
	}
	return st.NTP
}

// Run serves until ctx ends. Readiness is notified once the administration socket answers.
func (m *Machine) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ln, err := rootsocket.Listen(m.opt.Socket)
	if err != nil {
		return err
	}
	m.readiness = m.recall(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	if m.clock != nil {
		wg.Go(func() { m.clock.Run(ctx) })
		wg.Go(func() { clockfile.Keep(ctx, m.opt.TimeStamp, clockfile.Interval, m.synced, m.opt.Log) })
	}
	if !m.boot.shared { // else the disk is another machine's
		wg.Go(func() { keepTrimmed(ctx, m.opt.Log) })
	}
	api := &machineapi.Server{Init: m.init, Status: m.Status, LogDir: m.opt.LogDir, Channel: m.newest, Log: m.opt.Log}
	wg.Go(func() {
		sshkeys.Fetcher{Root: "/", Entries: m.opt.SSHKeys, Say: func(line string) { m.say(ctx, line) }}.Run(ctx)
	})
	wg.Go(func() { m.answerMulticast(ctx) })
	if m.opt.Kubeconfig != "" {
		m.serveSite(ctx, &wg)
		wg.Go(func() { m.links.run(ctx) })
	}
	if !m.opt.Idle {
		if m.upgrades, err = m.newUpgrades(ctx); err != nil {
			m.opt.Log.Error("this machine cannot be upgraded", "error", err)
		}
	}
	if m.opt.Kubeconfig != "" {
		wg.Go(func() { m.reportVerdict(ctx) })
		wg.Go(func() {
			nodewatch.Watch(ctx, nodewatch.Options{
				Kubeconfig: m.opt.Kubeconfig, Node: m.opt.Node,
				Update: func(o nodewatch.Observation) {
					m.observe(ctx, o)
					if m.upgrades != nil && o.Seen {
						m.upgrades.manager.NodeSeen(o.Annotations)
					}
				},
			})
		})
	}
	if u := m.upgrades; u != nil {
		api.Upgrades = u.manager
		wg.Go(func() { u.manager.Run(ctx) })
		wg.Go(func() { u.noteLoss(ctx) })
		wg.Go(func() { u.keepLoader(ctx) })
		if u.health != nil {
			wg.Go(func() { u.health.Run(ctx) })
		}
	}
	if m.opt.Backups != nil {
		wg.Go(func() { m.sendBackups(ctx) })
	}
	if m.opt.Fleet != nil {
		wg.Go(func() { m.opt.Fleet.Run(ctx) })
	}
	if m.opt.Screen {
		wg.Go(func() { m.showScreen(ctx) })
	}
	if _, err := daemon.SdNotify(false, daemon.SdNotifyReady); err != nil {
		m.opt.Log.Warn("notify readiness", "error", err)
	}
	wg.Go(func() { notify.Feeder{Check: m.alive, Log: m.opt.Log}.Run(ctx) })
	return api.Serve(ctx, ln)
}

// alive returns an error if this daemon does not answer its own clients. A bad answer is one, too: it may tell of init's trouble.
func (m *Machine) alive(ctx context.Context) error {
	_, err := machineapi.NewClient(m.opt.Socket).Status(ctx)
	if errors.As(err, new(*socketapi.Error)) {
		return nil
	}
	return err
}

// initStarted returns when PID 1 of this PID namespace was started, from field 22 of /proc/1/stat (proc_pid_stat(5)).
func initStarted(now time.Time) (time.Time, error) {
	stat, err := os.ReadFile("/proc/1/stat")
	if err != nil {
		return time.Time{}, fmt.Errorf("start of init: %w", err)
	}
	_, after, _ := strings.Cut(string(stat), ") ") // init's name holds no parenthesis
	fields := strings.Fields(after)                // from field 3 on
	if len(fields) < 20 {
		return time.Time{}, fmt.Errorf("start of init: /proc/1/stat has %d fields", len(fields)+2)
	}
	ticks, err := strconv.ParseInt(fields[19], 10, 64)
	if err != nil {
		return time.Time{}, fmt.Errorf("start of init: %w", err)
	}
	const tick = 10 * time.Millisecond // USER_HZ is 100 everywhere
	return now.Add(time.Duration(ticks)*tick - uptime.Now()), nil
}

// readyMark is the name under which init keeps, for a restarted cairnd, when the node became Ready.
const readyMark = "node ready"

// recall returns what an earlier cairnd of this boot has announced.
func (m *Machine) recall(ctx context.Context) readiness {
	st, err := m.init.Status(ctx)
	if err != nil {
		return readiness{}
	}
	for _, mark := range st.Timeline {
		if mark.Name == readyMark {
			return readiness{ready: true, readyAt: mark.AtS}
		}
	}
	return readiness{}
}

// observe keeps what was seen of the node and announces changes.
func (m *Machine) observe(ctx context.Context, o nodewatch.Observation) {
	at := m.uptime(ctx)
	m.mu.Lock()
	next, node, line := m.readiness.observe(o, m.boot, at)
	first := next.readyAt != 0 && m.readiness.readyAt == 0
	m.readiness, m.node = next, node
	if o.Seen {
		m.cordoned = o.Annotations[nodeupgrade.CordonAnnotation] != ""
	}
	m.mu.Unlock()
	if line == "" {
		return
	}
	m.opt.Log.Info("node condition changed", "node", node.Name, "ready", node.Ready, "reason", node.Reason, "uptime", at)
	req := initctl.Request{Verb: initctl.VerbAnnounce, Text: plain(line)}
	if first {
		req.Mark = readyMark
	}
	if err := m.init.Do(ctx, req); err != nil {
		m.opt.Log.Warn("announce", "error", err)
	}
}

// say writes a line to the log and to the console.
func (m *Machine) say(ctx context.Context, line string) {
	m.opt.Log.Info(line)
	if err := m.init.Do(ctx, initctl.Request{Verb: initctl.VerbAnnounce, Text: plain(line)}); err != nil {
		m.opt.Log.Warn("announce", "error", err)
	}
}

// plain makes text of the API server fit for a console line.
func plain(s string) string {
	s = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, s)
	const most = 400
	if len(s) > most {
		s = strings.ToValidUTF8(s[:most], "") + "…"
	}
	return s
}

// uptime is the time since power-on: init's word, because in container mode the kernel's own counts another machine's;
// the kernel's where init does not answer.
func (m *Machine) uptime(ctx context.Context) status.Seconds {
	if st, err := m.init.Status(ctx); err == nil {
		return st.UptimeS
	}
	if m.boot.shared {
		return status.InSeconds(time.Since(m.boot.since))
	}
	return status.InSeconds(uptime.Now())
}

// Status is init's status with what the daemon knows: node, clock, addresses, and the boot's timeline.
func (m *Machine) Status(ctx context.Context) (status.Status, error) {
	st, err := m.init.Status(ctx)
	if err != nil {
		return st, err
	}
	m.mu.Lock()
	node := m.node
	st.LoaderProblem = m.loaderProblem
	m.mu.Unlock()
	if !m.boot.shared {
		st.SecureBoot, st.SpareLoader = new(m.secureBoot), m.spareLoader
	}
	if m.opt.Kubeconfig != "" {
		node = confirmed(node, st.Processes)
		st.Node, st.Links = &node, m.links.status()
	}
	if m.upgrades != nil && m.upgrades.health != nil {
		st.Health = m.upgrades.healthSeen()
	}
	if m.upgrades != nil {
		// "cairnctl upgrade status" reports the errors of the history.
		st.Rollback, _ = m.upgrades.manager.Rollback()
		st.UpgradeProblem = m.upgrades.manager.Obstacle()
	}
	if m.clock != nil {
		c := m.clock.Status()
		st.Clock = &c
	}
	if m.opt.Backups != nil {
		st.Backup = m.opt.Backups.Status(time.Now())
	}
	if m.opt.Fleet != nil {
		st.Hub = m.opt.Fleet.Hub()
	}
	own := m.membership()
	if own.ServerToken != "" && own.ServerToken == token.Mark(m.opt.Token) {
		st.Token = string(membership.Server)
	}
	addrs, addrErr := addresses(own.Settings.PodCIDRs)
	if addrErr != nil {
		m.opt.Log.Warn("list addresses", "error", addrErr)
	}
	st.Addresses = addrs
	st.Timeline, st.Problems = timeline(st), m.seen.List()
	return st, nil
}

// timeline joins init's marks with the end of the boot phases, and with the readiness of processes of which init has no
// mark (init keeps the first, a process's status the last).
func timeline(st status.Status) []status.Mark {
	marks := slices.Clone(st.Timeline)
	add := func(name string, at status.Seconds) {
		if !slices.ContainsFunc(marks, func(m status.Mark) bool { return m.Name == name }) {
			marks = append(marks, status.Mark{Name: name, AtS: at})
		}
	}
	if n := len(st.Phases); n > 0 {
		last := st.Phases[n-1]
		add("phases done", last.StartS+last.DurationS)
	}
	for _, p := range st.Processes {
		if p.ReadyS > 0 {
			word := " ready"
			if p.State == "done" { // as init calls the end of a process that has one
				word = " done"
			}
			add(p.Name+word, p.ReadyS)
		}
	}
	slices.SortStableFunc(marks, func(a, b status.Mark) int {
		switch {
		case a.AtS < b.AtS:
			return -1
		case a.AtS > b.AtS:
			return 1
		}
		return 0
	})
	return marks
}

// membership returns the machine's cluster; until it belongs to one, the settings that it would have.
func (m *Machine) membership() *membership.Membership {
	own, err := membership.Load(m.opt.Membership)
	if err == nil {
		return own
	}
	if m.opt.Membership != "" && !errors.Is(err, fs.ErrNotExist) {
		m.opt.Log.Warn("membership", "error", err)
	}
	return &membership.Membership{Settings: membership.DefaultSettings()}
}

// addresses lists the machine's global addresses, without loopback. Those inside the pods' networks are the pods'
// bridges' and none of the machine.
func addresses(pods []netip.Prefix) ([]status.Address, error) {
	links, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	var out []status.Address
	var errs []error
	for _, l := range links {
		if l.Flags&net.FlagUp == 0 || l.Flags&net.FlagLoopback != 0 {
			continue
		}
		addrs, err := l.Addrs()
		errs = append(errs, err)
		for _, a := range addrs {
			p, err := netip.ParsePrefix(a.String())
			podsOwn := func(q netip.Prefix) bool { return q.Contains(p.Addr()) }
			if err == nil && p.Addr().IsGlobalUnicast() && !slices.ContainsFunc(pods, podsOwn) {
				out = append(out, status.Address{Link: l.Name, Prefix: p.String()})
			}
		}
	}
	return out, errors.Join(errs...)
}
