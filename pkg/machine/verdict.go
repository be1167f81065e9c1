package machine

import (
	"context"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/machine/verdictwatch"
	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/upgrade/ownnode"
)

// bootGrace is how long after power-on a machine may take to become Ready before the cluster hears of a problem.
const bootGrace = 5 * time.Minute

// reportVerdict keeps the machine's verdict in its Node until ctx ends.
func (m *Machine) reportVerdict(ctx context.Context) {
	w := verdictwatch.Watcher{Problems: m.ownProblems, Node: m.opt.OwnNode(), NoFleet: m.opt.Fleet == nil, Log: m.opt.Log}
	w.Run(ctx)
}

// OwnNode returns a client with the kubelet's rights, which works without the process node.
func (o Options) OwnNode() ownnode.Client {
	api := kubeclient.Direct{TLSDir: o.TLSDir, User: "kubelet-client", Membership: o.Membership, First: []string{layout.OwnBalancer()}}
	return ownnode.Client{Name: o.Node, Access: api.Access}
}

// localStatus is the status with the problems that the machine knows without asking the store or the cluster.
func (m *Machine) localStatus(ctx context.Context) (status.Status, error) {
	st, err := m.Status(ctx)
	if err != nil {
		return st, err
	}
	st = m.inspector.Local(ctx, st)
	m.seen.Set("local", st.Problems...)
	return st, nil
}

// ownProblems returns the problems of localStatus, or false while there is nothing to tell the cluster yet.
func (m *Machine) ownProblems(ctx context.Context) (problem.List, bool) {
	st, err := m.localStatus(ctx)
	return st.Problems, err == nil && !booting(st)
}

// booting reports whether the machine is still on its first way to Ready, and nothing has failed on it.
func booting(st status.Status) bool {
	wasReady := slices.ContainsFunc(st.Timeline, func(m status.Mark) bool { return m.Name == readyMark })
	crashes := slices.ContainsFunc(st.Processes, func(p status.Process) bool { return p.Restarts > 1 })
	return !wasReady && !crashes && st.UptimeS.Duration() < bootGrace
}
