package machine

import (
	"context"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/balancer"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/cgroup"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/machine/nodewatch"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
	"github.com/cairn-os/cairn/pkg/upgrade"
	"github.com/cairn-os/cairn/pkg/upgrade/health"
	"github.com/cairn-os/cairn/pkg/upgrade/ownnode"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
	"github.com/cairn-os/cairn/pkg/upgrade/source"
	"github.com/cairn-os/cairn/pkg/upgrade/trust"
)

const (
	// snapshotLimit is how long an upgrade waits for the store's state, so that a store which only restarts gives it.
	snapshotLimit = 2 * time.Minute
	snapshotPause = 5 * time.Second
	// lossPause is the time from one question to the store to the next, until it answers.
	lossPause = 10 * time.Second
)

// openDirectory opens a release directory; "" is the configured one, and the directory is nil if none is configured. What
// the machine trusts is kept in dir, and does not depend on where the directory is.
func (m *Machine) openDirectory(from, channel, dir string, built int64) (upgrade.Directory, error) {
	settings := m.opt.Upgrades.Upgrade
	if from == "" {
		from = settings.Source
	}
	if from == "" {
		return nil, nil
	}
	clock := func() (time.Time, bool) { return time.Now(), m.clock != nil && m.clock.Status().Synchronized }
	return upgrade.OpenDirectory(source.Options{URL: from, Rate: settings.RateLimit(), Log: m.opt.Log},
		trust.Options{Dir: dir, Built: time.Unix(built, 0), Clock: clock, Log: m.opt.Log}, release.Target(), channel)
}

// OpenDirectory implements upgrade.Services.
func (u *upgrades) OpenDirectory(from string) (upgrade.Directory, error) {
	return u.openDirectory(from, u.opt.Upgrades.Upgrade.EffectiveChannel(), upgradeDir, u.running.BuildTime)
}

// newest returns the newest version that a channel of a release directory names, for the cluster's roll-out; "" is the
// configured directory. What the cluster trusts is kept apart from what the machine's own upgrades trust: both may be read at
// the same time.
func (m *Machine) newest(ctx context.Context, from, channel string) (string, error) {
	info, err := release.Load(release.Path)
	if err != nil {
		return "", err
	}
	d, err := m.openDirectory(from, channel, filepath.Join(upgradeDir, "cluster"), info.BuildTime)
	if err != nil {
		return "", err
	}
	if d == nil {
		return "", upgrade.ErrNoDirectory
	}
	defer d.Close()
	named, err := d.Channel(ctx)
	return named.Version, err
}

// ownNode writes to this machine's Node with the kubelet's credentials.
func (m *Machine) ownNode() ownnode.Client {
	return ownnode.Client{Name: m.opt.Node, Access: m.kubeletClient}
}

// kubeletClient returns a client with the kubelet's credentials.
func (m *Machine) kubeletClient() (kubeclient.Client, error) {
	return kubeclient.Load(m.opt.Kubeconfig)
}

// ownServerClient is like kubeletClient, but asks this machine's own API server.
func (m *Machine) ownServerClient() (kubeclient.Client, error) {
	client, err := m.kubeletClient()
	client.Server = &url.URL{Scheme: "https", Host: layout.OwnAPIServer()}
	return client, err
}

// SnapshotStore implements upgrade.Services. A store that does not run keeps nothing, and does not hold the upgrade up
// either: the next release may be what mends it.
func (u *upgrades) SnapshotStore(ctx context.Context) (string, error) {
	if !u.opt.Upgrades.Server || !u.opt.Upgrades.Store {
		return "", nil
	}
	c := storeapi.Open(storeapi.Socket)
	defer c.Close()
	within, cancel := context.WithTimeout(ctx, snapshotLimit)
	defer cancel()
	for {
		s, err := c.TakeForUpgrade(within)
		if err == nil || ctx.Err() != nil {
			return s.Name, err
		}
		if st, down := c.Status(within); down == nil && st.Quorum {
			return "", err
		}
		if retry.Pause(within, snapshotPause) != nil {
			u.opt.Log.Warn("no state of the store is kept before the upgrade: the store does not run", "error", err)
			return "", ctx.Err()
		}
	}
}

// Spare implements upgrade.Services.
func (u *upgrades) Spare(ctx context.Context) error {
	if u.opt.Upgrades.Store {
		s, err := storeHealth(ctx)
		switch {
		case err != nil && !u.onlyServer():
			return fmt.Errorf("the store does not answer: %w", err)
		case s.Voters > 1 && s.Online < s.Voters:
			return fmt.Errorf("%d of the store's %d voters are offline", s.Voters-s.Online, s.Voters)
		}
	}
	if !u.opt.Upgrades.Server {
		return nil
	}
	away, err := u.ownNode().ServersAway(ctx)
	switch {
	case err != nil && u.onlyServer():
		return nil
	case err == nil && len(away) > 0:
		return fmt.Errorf("server %s restarts, or is not Ready", strings.Join(away, " and "))
	}
	return err
}

// onlyServer reports whether this server knows of no other. If its control plane does not answer then, nobody waits for it,
// and the next release may be what mends it. One that answers has the last word: a server that is away is not in the list.
func (u *upgrades) onlyServer() bool {
	all, err := balancer.Kept(filepath.Join(filepath.Dir(u.opt.Membership), balancer.FileName))
	return u.opt.Upgrades.Server && err == nil && len(all) == 1
}

// Judge implements upgrade.Services.
func (u *upgrades) Judge(ctx context.Context, left time.Duration, before map[string]int, progress func(health.Progress)) (health.Verdict, error) {
	j, err := u.newJudge(before, progress)
	if err != nil {
		return health.Verdict{}, err
	}
	return j.Run(ctx, left)
}

// Census implements upgrade.Services.
func (u *upgrades) Census(ctx context.Context) (map[string]int, error) {
	j, err := u.newJudge(nil, nil)
	if err != nil {
		return nil, err
	}
	return j.Census(ctx)
}

// newJudge returns a judge of all that this machine runs.
func (u *upgrades) newJudge(before map[string]int, progress func(health.Progress)) (*health.Judge, error) {
	o := health.Options{Health: u.opt.Upgrades.Health, NodeName: u.opt.Node, Before: before, Progress: progress, Uptime: u.Uptime}
	if u.opt.Kubeconfig != "" {
		o.Node = u.nodeSeen
		o.API = u.kubeletClient
		o.Containers = func() (map[string]bool, error) { return health.Containers(cgroup.Root) }
		o.More = []health.Look{{Name: "pods let in", Do: u.lookAtCordon}}
	}
	if u.opt.Upgrades.Server {
		o.ControlPlane = u.ownServerClient
	}
	if u.opt.Upgrades.Store {
		o.Store = storeHealth
	} else if u.opt.Upgrades.Server {
		o.Datastore = u.awaitedDatastore
	}
	return health.New(o)
}

func (u *upgrades) nodeSeen() health.Node {
	u.mu.Lock()
	defer u.mu.Unlock()
	return health.Node{Node: u.node, Seen: u.node.Reason != nodewatch.ReasonUnreachable && u.node.Reason != nodewatch.ReasonNoKubeconfig}
}

// lookAtCordon finds out whether the cordon of the drain is taken back: before that no pod that was moved away can come.
func (u *upgrades) lookAtCordon(context.Context) health.Finding {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.cordoned {
		return health.Finding{Text: "the cordon for the restart is not taken back yet", Remote: true}
	}
	return health.Finding{OK: true, Text: "no cordon of this machine's own"}
}

// awaitedDatastore returns why the process store cannot use an external database, or "".
func (u *upgrades) awaitedDatastore(ctx context.Context) string {
	st, _ := u.init.Status(ctx) // the control plane's check fails all the same
	for _, p := range st.Processes {
		if p.Name == "store" && p.ReadyS == 0 {
			return p.Message
		}
	}
	return ""
}

// storeHealth asks the store of this machine.
func storeHealth(ctx context.Context) (health.Store, error) {
	c := storeapi.Open(storeapi.Socket)
	defer c.Close()
	st, err := c.Status(ctx)
	if err != nil {
		return health.Store{}, err
	}
	s := health.Store{Leader: st.Leader != 0, Quorum: st.Quorum, Index: uint64(max(st.Revision, 0)), Message: st.Message}
	for _, member := range st.Members {
		if member.Role == "voter" {
			s.Voters++
			if member.Online {
				s.Online++
			}
		}
	}
	return s, nil
}

// noteLoss puts into the history of upgrades what the store lost by a rollback, once the store answers.
func (u *upgrades) noteLoss(ctx context.Context) {
	if !u.opt.Upgrades.Server || !u.opt.Upgrades.Store {
		return
	}
	c := storeapi.Open(storeapi.Socket)
	defer c.Close()
	for {
		st, err := c.Status(ctx)
		if err == nil && st.Loss != nil {
			err = u.history.SetLoss(st.Loss.String())
		}
		if err == nil && st.Quorum { // before, it may be about to go back
			return
		}
		u.opt.Log.Debug("what a rollback lost is not known yet", "error", err)
		if retry.Pause(ctx, lossPause) != nil {
			return
		}
	}
}
