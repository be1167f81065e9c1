package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/store/member"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

// status describes this member. With ask, a follower adds what the leader knows of the cluster.
func (a *api) status(ctx context.Context, ask bool) storeapi.Status {
	r := a.node.router.route()
	s := storeapi.Status{ID: storeapi.ID(a.member.ID()), Name: a.config.Name, Leader: storeapi.ID(r.leader), Disk: a.node.timing}
	s.Term, _ = a.member.Term() // 0 when it cannot be read.
	a.node.mu.Lock()
	joining, removed, unread := a.node.joining, a.node.removed, a.node.unread
	a.node.mu.Unlock()
	s.Loss = readLoss(a.config.Dir, a.member.ID())
	a.node.snapshots.addTo(&s, r.service != nil)
	switch {
	case r.service != nil:
		s.Phase = "leader"
		a.leaderStatus(ctx, r.service, &s)
	case joining != nil:
		s.Phase, s.Message = "joining", joining.Error()
	case removed:
		s.Phase, s.Message = "removed", "this member was removed from the cluster; "+removedHelp
	case unread != nil && (r.leader == 0 || r.leader == a.member.ID()):
		s.Phase, s.Message = "unreadable", unread.Error()+"; this member takes no part: upgrade this machine, or start the servers that were upgraded"
	case r.leader == a.member.ID():
		s.Phase, s.Message = "starting", "this member leads and opens the database"
	case r.leader == 0:
		s.Phase = "no-leader"
		a.addMembers(ctx, &s)
		s.Message = cmp.Or(s.Message, whyNoLeader(s))
	default:
		s.Phase = "follower"
		if ask {
			a.addLeaderStatus(ctx, r.leader, &s)
		}
	}
	return s
}

// whyNoLeader returns the message of a member that knows no leader.
func whyNoLeader(s storeapi.Status) string {
	if alone := len(s.Members) == 1 && s.Members[0].ID == s.ID; alone {
		return "this server is the only member, and has not become the leader yet"
	}
	return "no quorum of the voters can be reached: start the other servers; if they have new addresses, run `cairnctl cluster reconnect ADDRESS`; if they are lost, see `cairnctl store recover`"
}

// leaderStatus adds what only the leader knows.
func (a *api) leaderStatus(ctx context.Context, from *service, s *storeapi.Status) {
	if revision, err := from.backend.CurrentRevision(ctx); err == nil {
		s.Revision, s.Quorum = revision, true
	}
	s.Size, _ = from.backend.DbSize(ctx) // 0 when it cannot be read.
	s.Usage = a.node.membership.usage(ctx, from.backend)
	a.addMembers(ctx, s)
}

// addMembers lists the members. The leader asks them all the time; other members ask now.
func (a *api) addMembers(ctx context.Context, s *storeapi.Status) {
	infos, err := a.member.Members(ctx)
	if err != nil {
		s.Message = err.Error()
		return
	}
	if s.Phase != "leader" {
		a.node.observer.look(ctx, infos)
	}
	entries := a.node.addresses.entries()
	for _, info := range infos {
		e, last := entries[info.ID], a.node.observer.last(info.ID)
		m := storeapi.Member{
			ID: storeapi.ID(info.ID), Name: e.Name, Role: info.Role.String(), Witness: e.Witness, Zone: e.Zone,
			Leader: info.ID == uint64(s.Leader), Addresses: e.Addresses, Online: last.online(), LastSeen: last.at,
		}
		if m.ID == s.ID {
			m.Name, m.Online, m.LastSeen = a.config.Name, true, time.Now()
		}
		if m.Name == "" {
			m.Name = member.Name(info.ID)
		}
		s.Members = append(s.Members, m)
	}
	slices.SortFunc(s.Members, func(a, b storeapi.Member) int { return cmp.Compare(a.Name, b.Name) })
}

// addLeaderStatus asks the leader for the state of the cluster.
func (a *api) addLeaderStatus(ctx context.Context, leader uint64, s *storeapi.Status) {
	theirs, err := a.node.observer.statusOf(ctx, leader)
	if err != nil {
		s.Message = fmt.Sprintf("the leader does not answer: %v", err)
		return
	}
	s.Quorum, s.Revision, s.Size, s.Members = theirs.Quorum, theirs.Revision, theirs.Size, theirs.Members
	s.Usage, s.SnapshotError = theirs.Usage, theirs.SnapshotError
	if theirs.Snapshot != nil && (s.Snapshot == nil || theirs.Snapshot.Revision > s.Snapshot.Revision) {
		s.Snapshot = theirs.Snapshot
	}
}
