package machine

import (
	"context"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/config/redact"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/machine/verdictwatch"
	"github.com/cairn-os/cairn/pkg/upgrade/ownnode"
)

// bootGrace is how long after power-on a machine may take to become Ready before the cluster hears of a problem.
const bootGrace = 5 * time.Minute

// reportVerdict keeps the machine's verdict in its Node until ctx ends.
func (m *Machine) reportVerdict(ctx context.Context) {
	api := kubeclient.Direct{
		TLSDir: m.opt.TLSDir, User: "kubelet-client", Membership: m.opt.Membership, First: []string{layout.OwnBalancer()},
	}
	w := verdictwatch.Watcher{
		Verdict: m.ownVerdict, Node: ownnode.Client{Name: m.opt.Node, Access: api.Access}, Log: m.opt.Log,
		Mask: func(text string) string { return (&redact.Redactor{Root: "/"}).String(text) }, // a new one: it is seldom needed
	}
	w.Run(ctx)
}

// ownVerdict judges the machine itself. It leaves out the workloads and their volumes, which "cairnctl status" adds: a pod that
// fails does not make its machine unhealthy.
func (m *Machine) ownVerdict(ctx context.Context) (status.Verdict, bool) {
	st, err := m.Status(ctx)
	if err != nil || booting(st) {
		return status.Verdict{}, false
	}
	cluster := m.membership().Settings
	st.Overlap = st.OverlapWith(slices.Concat(cluster.PodCIDRs, cluster.ServiceCIDRs))
	return st.Judge(), true
}

// booting reports whether the machine is still on its first way to Ready, and nothing has failed on it.
func booting(st status.Status) bool {
	wasReady := slices.ContainsFunc(st.Timeline, func(m status.Mark) bool { return m.Name == readyMark })
	crashes := slices.ContainsFunc(st.Processes, func(p status.Process) bool { return p.Restarts > 1 })
	return !wasReady && !crashes && st.UptimeS.Duration() < bootGrace
}
