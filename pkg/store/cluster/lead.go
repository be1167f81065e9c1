package cluster

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/store"
	"github.com/cairn-os/cairn/pkg/store/member"
)

// lead follows leadership until ctx ends. It opens a service while this member leads.
func (n *Node) lead(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		var over <-chan struct{}
		if s := n.router.route().service; s != nil {
			over = s.over
		}
		select {
		case <-ctx.Done():
			n.leave()
			return
		case <-timer.C:
		case <-n.poked:
		case <-over:
		}
		next := watchInterval / 2
		if n.step(ctx) {
			next = n.pace(ctx)
		}
		if n.router.route().leader == 0 && n.electionLikely() {
			next = electionInterval
		}
		timer.Reset(next)
	}
}

// expectElection notes that a raft connection ends, which may be the leader's.
func (s *shared) expectElection() {
	s.broken.Store(new(time.Now()))
	s.poked.send()
}

// electionLikely reports whether expectElection has just been called.
func (s *shared) electionLikely() bool {
	broken := s.broken.Load()
	return broken != nil && time.Since(*broken) < electionTime
}

// votes reports whether this member is a voter, as far as it knows.
func (n *Node) votes(ctx context.Context) bool {
	infos, _ := n.member.Members(ctx)
	return slices.ContainsFunc(infos, func(i member.Info) bool { return i.ID == n.member.ID() && i.Role == member.Voter })
}

// pace returns the pause before the next step. A member that joins appears in the address book first, and announce then wakes
// the loop.
func (n *Node) pace(ctx context.Context) time.Duration {
	if n.network == nil {
		return aloneInterval
	}
	if len(n.addresses.entries()) > 1 {
		return watchInterval
	}
	// The book is only a hint.
	if infos, err := n.membership.members(ctx); err != nil || len(infos) != 1 {
		return watchInterval
	}
	return aloneInterval
}

// step finds out who leads, and starts or ends the service accordingly. It returns false if the next step should come soon.
func (n *Node) step(ctx context.Context) bool {
	leader, own, err := n.leader(ctx)
	s := n.router.route().service
	if s != nil {
		if !n.lost(s, leader, err) {
			return true
		}
		n.log.Info("store: leadership lost", "term", s.term)
		n.endService(s)
		return false
	}
	if leader != n.member.ID() {
		n.router.setRoute(leader, own, nil)
		if leader != 0 {
			n.serving()
		}
		return leader != 0
	}
	n.router.setRoute(leader, true, nil)
	if time.Since(n.declined) < declineRest {
		return true
	}
	if s, err = n.openService(ctx); err != nil {
		var other *store.FormatError
		if errors.As(err, &other) {
			n.decline(ctx, other)
			return true // Nothing changes soon.
		}
		if ctx.Err() == nil {
			n.log.Warn("store: this member leads and cannot serve yet", "error", err)
		}
		return false
	}
	n.router.setRoute(leader, true, s)
	// followSpace reports changes from now on; this is for those that came before.
	s.backend.SetPressure(store.Pressure(n.space.pressure.Load()))
	n.log.Info("store: this member leads", "term", s.term, "revision", s.backend.Head())
	n.serving()
	return true
}

// endService stops serving. Clients' connections wait for the next leader.
func (n *Node) endService(s *service) {
	n.router.setRoute(0, false, nil)
	if err := s.close(); err != nil {
		n.log.Debug("store: close", "error", err)
	}
	n.led = time.Now()
}

// lost reports that the leadership of a service is over. If the member does not answer in time, the service continues for a
// while: comparisons and reads do not depend on that answer.
func (n *Node) lost(s *service, leader uint64, err error) bool {
	select {
	case <-s.over:
		return true
	default:
	}
	if err != nil {
		s.unsure++
		return s.unsure > unsureMost
	}
	s.unsure = 0
	term, err := n.member.Term()
	return leader != n.member.ID() || err == nil && term != s.term
}

// serving calls Config.Ready once, when clients are served for the first time.
func (n *Node) serving() {
	n.ready.Do(func() {
		n.noteBegun()
		if n.config.Ready != nil {
			n.config.Ready()
		}
	})
}

// leader returns the ID of the leader, 0 if nobody knows one. own is true if this member knows it itself. A member without a
// vote does not, and asks the others.
func (n *Node) leader(ctx context.Context) (leader uint64, own bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, roundLimit)
	defer cancel()
	info, err := n.member.Leader(ctx)
	if err != nil {
		n.log.Debug("store: look for the leader", "error", err)
		return 0, false, err
	}
	if info.ID != 0 || n.network == nil {
		return info.ID, true, nil
	}
	if n.electionLikely() && n.votes(ctx) {
		return 0, true, nil // It knows the result as soon as the others, and would wait for a dead machine's answer.
	}
	entries := n.addresses.entries()
	leader = told(n.observer.views(ctx), func(id uint64) bool { return entries[id].Witness })
	if leader == n.member.ID() {
		return 0, false, nil // This member would know.
	}
	return leader, false, nil
}

// told returns the leader that the other members name, 0 if none does. The newest term counts. Witnesses count only if no
// server names a leader: a witness that claimed to lead would otherwise get the clients' connections.
func told(views map[uint64]view, witness func(id uint64) bool) uint64 {
	var servers, witnesses view
	for id, v := range views {
		newest := &servers
		if witness(id) {
			newest = &witnesses
		}
		if v.leader != 0 && v.term > newest.term {
			*newest = v
		}
	}
	if servers.leader != 0 {
		return servers.leader
	}
	return witnesses.leader
}

// view returns what this member answers to the others. It names a leader only if its own member knows one. If members passed on
// what others told them, two could keep naming a leader that is gone. The term is read after the leader, so it may be
// newer but never older.
func (n *Node) view() (view, error) {
	ctx, cancel := context.WithTimeout(context.Background(), roundLimit)
	defer cancel()
	r := n.router.route()
	leader := r.leader
	if !r.own {
		leader = 0
		if info, err := n.member.Leader(ctx); err == nil {
			leader = info.ID
		}
	}
	term, err := n.member.Term()
	return view{term, leader, n.space.full()}, err
}

// leave ends the service, if any, and hands leadership over, so that the others need not wait for an election.
func (n *Node) leave() {
	s := n.router.route().service
	if s == nil {
		return
	}
	n.endService(s)
	if n.network == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), transferLimit)
	defer cancel()
	switch to, err := n.membership.handOver(ctx); {
	case err != nil:
		n.log.Warn("store: hand leadership over; the others elect a leader by themselves", "error", err)
	case to != 0:
		n.log.Info("store: leadership handed over", "member", member.Name(to))
	}
}

// decline handles a member that leads but cannot read its data, because another release wrote them. A lone member ends, and the
// caller of Run may call GoBack. One of several changes nothing, and lets another member lead that may be able to read them.
func (n *Node) decline(ctx context.Context, err *store.FormatError) {
	if n.network == nil || n.membership.alone(ctx) {
		n.fatal(err)
		return
	}
	n.declined = time.Now()
	n.mu.Lock()
	told := n.unread != nil
	n.unread = err
	n.mu.Unlock()
	if !told {
		n.log.Error("store: this member must not lead", "error", err)
	}
	if _, err := n.membership.handOver(ctx); err != nil {
		n.log.Debug("store: hand leadership over", "error", err)
	}
}
