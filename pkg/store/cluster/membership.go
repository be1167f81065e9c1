package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/store/member"
	"github.com/cairn-os/cairn/pkg/store/peer"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

const (
	// manageInterval is how often the leader checks the members' roles.
	manageInterval = time.Second
	// onlineFor is how long a member counts as online after it answered.
	onlineFor = 5 * time.Second
	// changeLimit bounds one change of roles: a new voter must catch up.
	changeLimit = 2 * time.Minute
	// changeRest is the pause after a change that failed.
	changeRest = 10 * time.Second
)

// membership knows who is a member. While this member leads, it also takes members in and out and assigns their roles.
type membership struct {
	*shared
	space     *diskSpace
	addresses *addresses
	observer  *observer

	changing sync.Mutex // held while the configuration changes
	mu       sync.Mutex
	gone     map[uint64]bool // members that were removed here
}

// members returns the configuration that this member knows. It does not wait longer than roundLimit.
func (ms *membership) members(ctx context.Context) ([]member.Info, error) {
	ctx, cancel := context.WithTimeout(ctx, roundLimit)
	defer cancel()
	return ms.member.Members(ctx)
}

// alone reports that there is no other member.
func (ms *membership) alone(ctx context.Context) bool {
	infos, err := ms.member.Members(ctx)
	return err == nil && len(infos) == 1
}

// voters returns the IDs of the voters that this member knows.
func (ms *membership) voters(ctx context.Context) ([]uint64, error) {
	members, err := ms.member.Members(ctx)
	return votersOf(members), err
}

func votersOf(members []member.Info) []uint64 {
	var ids []uint64
	for _, m := range members {
		if m.Role == member.Voter {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// loadVoters tells the confirmer who votes now.
func (ms *membership) loadVoters(ctx context.Context, c *confirmer) error {
	voters, err := ms.voters(ctx)
	if err != nil {
		return err
	}
	c.setVoters(voters)
	return nil
}

// manage gives members the roles that they should have, until ctx ends. Only the leader calls it.
func (ms *membership) manage(ctx context.Context, s *service) {
	ticker := time.NewTicker(manageInterval)
	defer ticker.Stop()
	began := time.Now()
	var restUntil time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		// After a change that failed, the confirmer asks the voters of both configurations until the member shows which one is in
		// force.
		if ms.changing.TryLock() {
			_ = ms.loadVoters(ctx, s.confirmer) // The next round tries again.
			ms.changing.Unlock()
		}
		members, err := ms.candidates(ctx, began)
		if err != nil || len(members) < 2 || time.Now().Before(restUntil) {
			continue
		}
		if to, ok := successor(members); ok && (ms.config.Witness || ms.space.full()) {
			// A witness may be able to do no more than vote, and a member whose disk is full would refuse what others can store.
			ms.log.Info("store: this member hands leadership over", "to", member.Name(to), "witness", ms.config.Witness, "full", ms.space.full())
			if err := ms.transfer(ctx, to); err != nil && ctx.Err() == nil {
				ms.log.Warn("store: hand leadership over", "error", err)
			}
			restUntil = time.Now().Add(changeRest)
			continue
		}
		step, ok := nextChange(members, ms.config.Voters)
		if !ok {
			continue
		}
		if err := ms.assign(ctx, s, step); err != nil && ctx.Err() == nil {
			ms.log.Warn("store: change a role; it will be tried again", "member", member.Name(step.id), "role", step.role, "error", err)
			restUntil = time.Now().Add(changeRest)
		}
	}
}

// transfer hands leadership to a member.
func (ms *membership) transfer(ctx context.Context, to uint64) error {
	ctx, cancel := context.WithTimeout(ctx, transferLimit)
	defer cancel()
	return ms.member.Transfer(ctx, to)
}

// handOver hands leadership to the best other member, and returns 0 if none can lead.
func (ms *membership) handOver(ctx context.Context) (to uint64, err error) {
	members, err := ms.candidates(ctx, time.Now())
	if err != nil {
		return 0, err
	}
	to, ok := successor(members)
	if !ok {
		return 0, nil
	}
	return to, ms.transfer(ctx, to)
}

// candidates asks every member for its view and describes them all. began is when this member became the leader; it did not
// ask before that.
func (ms *membership) candidates(ctx context.Context, began time.Time) ([]candidate, error) {
	infos, err := ms.member.Members(ctx)
	if err != nil {
		return nil, err
	}
	ms.observer.look(ctx, infos)
	entries := ms.addresses.entries()
	var all []candidate
	for _, info := range infos {
		e, last := entries[info.ID], ms.observer.last(info.ID)
		c := candidate{id: info.ID, role: info.Role, leader: info.ID == ms.member.ID(), witness: e.Witness, zone: e.Zone, full: last.full}
		if c.online = c.leader || last.online(); !c.online {
			c.away = min(time.Since(last.at), time.Since(began))
		}
		all = append(all, c)
	}
	slices.SortFunc(all, func(a, b candidate) int { return cmp.Compare(a.id, b.id) })
	return all, nil
}

// elect hands leadership to a member, or to the best one if to is 0, and returns its ID.
func (ms *membership) elect(ctx context.Context, to uint64) (uint64, error) {
	// dqlite refuses a transfer while a role changes.
	ms.changing.Lock()
	defer ms.changing.Unlock()
	ctx, cancel := context.WithTimeout(ctx, transferLimit)
	defer cancel()
	members, err := ms.candidates(ctx, time.Now())
	if err != nil {
		return 0, err
	}
	if to, err = heir(members, to); err != nil {
		return 0, fail(http.StatusConflict, err)
	}
	if to == ms.member.ID() {
		return to, nil
	}
	return to, ms.member.Transfer(ctx, to)
}

// assign gives a member a role.
func (ms *membership) assign(ctx context.Context, s *service, step change) error {
	ms.changing.Lock()
	defer ms.changing.Unlock()
	ctx, cancel := context.WithTimeout(ctx, changeLimit)
	defer cancel()
	ms.log.Info("store: change a role", "member", member.Name(step.id), "role", step.role)
	return ms.reconfigure(ctx, s, step.id, step.role == member.Voter, func() error {
		return ms.member.Assign(ctx, step.id, step.role)
	})
}

// reconfigure runs a change of the configuration. votes says whether the member with the id votes afterwards. While the voters
// change, quorums of the old and of the new ones confirm reads, because an error of run does not tell which are in force.
func (ms *membership) reconfigure(ctx context.Context, s *service, id uint64, votes bool, run func() error) error {
	before, err := ms.voters(ctx)
	if err != nil {
		return err
	}
	after := slices.DeleteFunc(slices.Clone(before), func(v uint64) bool { return v == id })
	if votes {
		after = append(after, id)
	}
	s.confirmer.setVoters(before, after)
	// A member that may be the only voter from now on must know that at its next start.
	if len(after) == 1 {
		if err := saveVoters(ms.config.Dir, 1); err != nil {
			return err
		}
	}
	if err := run(); err != nil {
		return err
	}
	return errors.Join(ms.loadVoters(ctx, s.confirmer), saveVoters(ms.config.Dir, len(after)))
}

// admit takes a member in as a spare. It removes the members that the new one replaces.
func (ms *membership) admit(ctx context.Context, s *service, req storeapi.Join) error {
	ms.changing.Lock()
	defer ms.changing.Unlock()
	ctx, cancel := context.WithTimeout(ctx, changeLimit)
	defer cancel()
	infos, err := ms.member.Members(ctx)
	if err != nil {
		return err
	}
	replaced, err := ms.replaced(ctx, infos, req)
	if err != nil {
		return fail(http.StatusConflict, err)
	}
	for _, id := range replaced {
		ms.log.Info("store: a machine came back as a new member; the old one is removed", "name", req.Name, "old", member.Name(id), "new", req.ID)
		if err := ms.remove(ctx, s, id); err != nil {
			return err
		}
	}
	// Its address must be known before entries can be sent to it.
	ms.addresses.merge(nil, []peer.Entry{{ID: uint64(req.ID), Name: req.Name, Addresses: req.Addresses, Witness: req.Witness, Zone: req.Zone, Sequence: 1}})
	if isIn(infos, uint64(req.ID)) {
		return nil
	}
	ms.log.Info("store: take a member in", "name", req.Name, "id", req.ID, "addresses", req.Addresses)
	ms.mu.Lock()
	delete(ms.gone, uint64(req.ID))
	ms.mu.Unlock()
	return ms.member.Add(ctx, uint64(req.ID))
}

// replaced returns the members whose place the new one takes: the one that it names, and one of the same name. If such a
// member answers, two machines have one name, and replaced returns an error.
func (ms *membership) replaced(ctx context.Context, infos []member.Info, req storeapi.Join) ([]uint64, error) {
	entries := ms.addresses.entries()
	var ids []uint64
	for _, info := range infos {
		if info.ID == uint64(req.ID) || info.ID != uint64(req.Replaces) && entries[info.ID].Name != req.Name {
			continue
		}
		asking, cancel := context.WithTimeout(ctx, roundLimit)
		_, err := ms.observer.ask(asking, info.ID)
		cancel()
		if info.ID == ms.member.ID() || err == nil {
			return nil, fmt.Errorf("a member named %s is in the cluster and online (%s, %v): give the new machine another name",
				req.Name, info.Address, entries[info.ID].Addresses)
		}
		ids = append(ids, info.ID)
	}
	return ids, nil
}

// expel takes out a member that the operator names.
func (ms *membership) expel(ctx context.Context, s *service, id uint64) error {
	ms.changing.Lock()
	defer ms.changing.Unlock()
	ctx, cancel := context.WithTimeout(ctx, changeLimit)
	defer cancel()
	infos, err := ms.member.Members(ctx)
	if err != nil {
		return err
	}
	if !isIn(infos, id) {
		return fail(http.StatusNotFound, fmt.Errorf("no member %s", storeapi.ID(id)))
	}
	return ms.remove(ctx, s, id)
}

// remove takes a member out and ends its connections. The caller holds ms.changing.
func (ms *membership) remove(ctx context.Context, s *service, id uint64) error {
	err := ms.reconfigure(ctx, s, id, false, func() error { return ms.member.Remove(ctx, id) })
	if err != nil {
		return err
	}
	ms.network.Book().Remove(id)
	ms.observer.forget(id)
	ms.mu.Lock()
	ms.gone[id] = true
	ms.mu.Unlock()
	s.roll.strike(id)
	for _, protocol := range []string{protocolEtcd, protocolRaft} {
		ms.network.Disconnect(id, protocol)
	}
	return nil
}

func isIn(infos []member.Info, id uint64) bool {
	return slices.ContainsFunc(infos, func(i member.Info) bool { return i.ID == id })
}

// isMember reports whether a peer is a member as far as this member knows. While it cannot know, it takes all peers for members
// except those that it removed itself.
func (ms *membership) isMember(ctx context.Context, id uint64) bool {
	infos, err := ms.members(ctx)
	if err != nil || len(infos) == 0 {
		return !ms.wasRemoved(id)
	}
	return isIn(infos, id)
}

// wasRemoved reports whether this member removed another one and did not take it in again.
func (ms *membership) wasRemoved(id uint64) bool {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	return ms.gone[id]
}

// serveRaft gives a peer's raft connection to the member. It refuses only peers that this member removed: a member that was
// away knows less about the membership than the peers that send it the news.
//
// The member starts an election when the leader's connection ends. A machine without power closes nothing, so serveRaft does that.
func (ms *membership) serveRaft(ctx context.Context, from uint64, conn net.Conn) {
	if ms.wasRemoved(from) && !ms.isMember(ctx, from) {
		ms.log.Debug("store: raft connection of a removed member refused", "member", member.Name(from))
		return
	}
	var checking sync.WaitGroup
	defer checking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	checking.Go(func() {
		if err := peer.CheckPulse(ctx, conn, ms.latency); errors.Is(err, peer.ErrNoPulse) {
			ms.log.Info("store: raft connection closed", "member", member.Name(from), "error", err)
			ms.expectElection() // before the member forgets its leader
			peer.Abort(conn)
		}
	})
	ms.member.ServeFrom(from, conn)
	ms.expectElection()
}

// roll lists peers that the leader knows to be members, so that it need not read the configuration for each connection of their
// clients. It belongs to one leadership, during which only the leader itself changes the membership.
type roll struct {
	mu      sync.Mutex // held while the configuration is read, so that strike comes before or after
	members map[uint64]bool
}

// listed reports whether a peer is a member. Only the leader, which runs s, calls it.
func (ms *membership) listed(ctx context.Context, s *service, id uint64) bool {
	s.roll.mu.Lock()
	defer s.roll.mu.Unlock()
	if s.roll.members[id] {
		return true
	}
	infos, err := ms.members(ctx)
	if err != nil {
		return !ms.wasRemoved(id) // The next connection asks again.
	}
	s.roll.members = make(map[uint64]bool, len(infos))
	for _, i := range infos {
		s.roll.members[i.ID] = true
	}
	return s.roll.members[id]
}

// strike takes a member off the roll.
func (r *roll) strike(id uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.members, id)
}
