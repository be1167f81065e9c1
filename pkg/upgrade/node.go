package upgrade

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/nodeupgrade"
	"github.com/cairn-os/cairn/pkg/upgrade/ownnode"
)

const (
	// percents is the step in which the cluster hears how far a download is: each time is a write to every server's flash.
	percents = 25
	// lastWords is how long a restart waits for the cluster to hear of it.
	lastWords = 5 * time.Second
	// firstReport and lastReport are the first and the longest pause after the Node could not be written.
	firstReport = 5 * time.Second
	lastReport  = 2 * time.Minute
)

// node takes the cluster's orders from the machine's Node, and writes to it where the machine stands.
type node struct {
	m       *Manager
	news    chan struct{} // wakes run
	writing sync.Mutex    // held while the Node is written

	seen         bool                // the Node was seen; guarded by Manager.mu, as all below
	wanted, told string              // its annotations
	order        *nodeupgrade.Wanted // nil: nothing is wanted
	refused      *nodeupgrade.State  // how the order ended, if no attempt tells
	cordoned     bool                // the Node may have a cordon of this machine's
	condition    ownnode.Condition   // that the Node has
}

// NodeSeen takes the annotations of the machine's own Node: what the cluster wants, and what it was told last. It is called
// whenever the Node was seen, and never while it cannot be.
func (m *Manager) NodeSeen(annotations map[string]string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := &m.node
	n.cordoned = m.draining || annotations[nodeupgrade.CordonAnnotation] != ""
	if n.cordoned && !m.draining {
		m.signal()
	}
	wanted, told := annotations[nodeupgrade.WantedAnnotation], annotations[nodeupgrade.StateAnnotation]
	if n.seen && wanted == n.wanted && told == n.told {
		return
	}
	if !n.seen || wanted != n.wanted {
		n.wanted = wanted
		n.take(wanted, told)
	}
	n.seen, n.told = true, told
	m.signal()
}

// take reads an order. One that was reported as failed stays so, whatever the disk says of it.
func (n *node) take(wanted, told string) {
	n.order, n.refused = nil, nil
	if wanted != "" {
		w, err := nodeupgrade.DecodeWanted(wanted)
		if err != nil {
			n.m.o.Log.Error("the cluster's order is not understood", "error", err)
		} else {
			n.m.o.Log.Info("order", "id", w.ID, "roll_out", w.Upgrade, "step", string(w.Step), "version", w.Version)
			n.order = &w
		}
	}
	if n.order != nil && told != "" {
		if s, err := nodeupgrade.DecodeState(told); err == nil && s.Order == n.order.ID && s.Phase == nodeupgrade.Failed {
			n.refused = &s
		}
	}
	if j := n.m.job; j != nil && j.order != nil && !n.covers(*j.order) {
		j.stop(errWithdrawn)
	}
}

// covers reports whether the order wants as much as the one before, which the machine is working on.
func (n *node) covers(before nodeupgrade.Wanted) bool {
	sameVersion := n.order != nil && n.order.Version == before.Version
	return sameVersion && (before.Step == nodeupgrade.Prepare || n.order.Step == before.Step)
}

// refuse keeps why the order id is not followed, if it is still the one.
func (n *node) refuse(id, message string) {
	n.m.mu.Lock()
	defer n.m.mu.Unlock()
	if n.order != nil && n.order.ID == id {
		n.refused = &nodeupgrade.State{Order: id, Phase: nodeupgrade.Failed, Reason: reasonRefused, Message: message}
		n.m.signal()
	}
}

// run writes the Node whenever there is news, until ctx ends.
func (n *node) run(ctx context.Context) {
	if n.m.o.Node == nil {
		return
	}
	failed := func(err error, _ time.Duration) { n.m.o.Log.Warn("the machine's Node was not written", "error", err) }
	for ctx.Err() == nil && retry.Until(ctx, firstReport, lastReport, func() error { return n.write(ctx) }, failed) == nil {
		select {
		case <-ctx.Done():
		case <-n.news:
		}
	}
}

func (n *node) write(ctx context.Context) error {
	return errors.Join(n.uncordon(ctx), n.reportState(ctx), n.reportTrial(ctx))
}

// uncordon takes back the cordon of a drain when the machine has started again, or did not restart after all. It does so in
// whatever slot it runs, and before a trial is over: critical pods must be able to come back.
func (n *node) uncordon(ctx context.Context) error {
	n.writing.Lock()
	defer n.writing.Unlock()
	n.m.mu.Lock()
	due := n.cordoned && !n.m.draining
	n.m.mu.Unlock()
	if !due {
		return nil
	}
	if err := n.m.o.Node.Uncordon(ctx); err != nil {
		return err
	}
	n.m.mu.Lock()
	defer n.m.mu.Unlock()
	n.cordoned = false
	return nil
}

// reportState writes where the machine stands, unless the Node says so already. Before the manager knows how a trial ended,
// there is nothing to report but a trial or a restart.
func (n *node) reportState(ctx context.Context) error {
	n.writing.Lock()
	defer n.writing.Unlock()
	n.m.mu.Lock()
	seen, told, settled := n.seen, n.told, n.m.trial.settled
	n.m.mu.Unlock()
	if !seen || n.m.o.Node == nil {
		return nil
	}
	s, err := n.m.state()
	tooEarly := !settled && s.slots.Trial != s.running.Slot && !s.leaving
	if errors.Is(err, slot.ErrInvalid) || tooEarly {
		return nil
	}
	if err != nil {
		return err
	}
	text, err := stateText(s.report(), told)
	if err != nil || text == told {
		return err
	}
	if err := n.m.o.Node.Annotate(ctx, map[string]string{nodeupgrade.StateAnnotation: text}); err != nil {
		return err
	}
	n.m.mu.Lock()
	defer n.m.mu.Unlock()
	n.told = text
	return nil
}

// stateText is the annotation for t. As long as the phase is the one that was told last, it keeps its time.
func stateText(t nodeupgrade.State, told string) (string, error) {
	t.Percent -= t.Percent % percents
	t.Since = time.Now().UTC().Truncate(time.Second)
	if was, err := nodeupgrade.DecodeState(told); err == nil && was.Phase == t.Phase && was.Order == t.Order {
		t.Since = was.Since
	}
	return t.Encode()
}

// reportTrial makes the Node say how the last trial ended.
func (n *node) reportTrial(ctx context.Context) error {
	n.m.mu.Lock()
	ready, told := n.seen && n.m.trial.settled, n.condition
	n.m.mu.Unlock()
	if !ready {
		return nil
	}
	c, err := n.m.lastTrial()
	if err != nil || c == told {
		return err
	}
	if err := n.m.o.Node.Report(ctx, c); err != nil {
		return err
	}
	n.m.mu.Lock()
	defer n.m.mu.Unlock()
	n.condition = c
	return nil
}

// ConditionType is the type of the Node's condition that says how the last trial ended.
const ConditionType = "UpgradeFailed"

// Rollback says which version the machine tried last and why it went back. It returns "" if that version stayed, if none was tried,
// and when the version has been cleared from quarantine.
func (m *Manager) Rollback() (string, error) {
	c, err := m.lastTrial()
	if !c.Holds {
		return "", err
	}
	return c.Message, nil
}

// lastTrial reads from the history how the last trial ended.
func (m *Manager) lastTrial() (ownnode.Condition, error) {
	all, err := m.o.History.Attempts()
	if err != nil {
		return ownnode.Condition{}, err
	}
	held, err := m.o.History.Quarantined()
	if err != nil {
		return ownnode.Condition{}, err
	}
	return trialCondition(all, held), nil
}

// trialCondition is the Node's condition by all attempts, the newest first, and the versions in quarantine. It is the zero
// value if nothing was tried.
func trialCondition(all []history.Attempt, held []history.Quarantine) ownnode.Condition {
	i := slices.IndexFunc(all, func(a history.Attempt) bool { return a.Verdict == history.Confirmed || a.Verdict == history.RolledBack })
	if i < 0 {
		return ownnode.Condition{}
	}
	a := all[i]
	cleared := a.Reason.Quarantines() && !slices.ContainsFunc(held, func(q history.Quarantine) bool { return q.Version == a.To.Version })
	switch {
	case a.Verdict == history.Confirmed:
		return ownnode.Condition{Type: ConditionType, Reason: "UpgradeConfirmed", Message: fmt.Sprintf("version %s is confirmed", a.To.Version)}
	case cleared:
		return ownnode.Condition{Type: ConditionType, Reason: "QuarantineCleared", Message: fmt.Sprintf("version %s may be tried again", a.To.Version)}
	}
	text := fmt.Sprintf("version %s was rolled back: %s", a.To.Version, a.Reason)
	if a.Text != "" {
		text += ": " + a.Text
	}
	return ownnode.Condition{Type: ConditionType, Holds: true, Reason: a.Reason.Word(), Message: text}
}
