package cluster

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/store/space"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

// reportInterval is how often a member looks at the store's usage and snapshots.
const reportInterval = 5 * time.Second

// Topics of the Board.
const (
	topicDisk  = "disk"
	topicStore = "store"
)

// report keeps the problems of the whole store on the Board until ctx ends. While no leader answers, the last ones stay: nothing
// can have mended them.
func (n *Node) report(ctx context.Context) {
	var leader uint64
	var client *storeapi.Client // of that leader; it keeps its connection
	hangUp := func() {
		if client != nil {
			client.Close()
		}
	}
	defer hangUp()
	ticker := time.NewTicker(reportInterval)
	defer ticker.Stop()
	for {
		r := n.router.route()
		switch {
		case r.service != nil:
			s := storeapi.Status{Name: n.config.Name, Usage: n.membership.usage(ctx, r.service.backend), SnapshotError: n.snapshots.lastError(true)}
			n.config.Problems.Set(topicStore, storeProblems(s, true)...)
		case r.leader != 0 && r.leader != n.member.ID():
			if r.leader != leader {
				hangUp()
				leader, client = r.leader, n.observer.client(r.leader)
			}
			if s, err := localStatus(ctx, client); err == nil && s.Quorum {
				n.config.Problems.Set(topicStore, storeProblems(s, false)...)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-r.changed:
		case <-ticker.C:
		}
	}
}

// storeProblems returns the problems that the leader's status shows. own says that this member is the leader, which reports its
// disk by diskProblems.
func storeProblems(leader storeapi.Status, own bool) (all problem.List) {
	u := cmp.Or(leader.Usage, &storeapi.Usage{}) // An earlier release tells none.
	taken := fmt.Sprintf("objects take %d of the %d MiB that fit %s", u.Used>>20, u.Quota>>20, u.QuotaOf)
	switch {
	case u.AtQuota:
		all = append(all, withLargest(problem.StoreAtQuota.New("store", "%s, so it refuses new ones", taken), u.Largest))
	case u.NearQuota:
		all = append(all, withLargest(problem.StoreNearQuota.New("store", "%s, so it drops Events", taken), u.Largest))
	}
	if u.DiskFull && !own {
		all = append(all, problem.StoreLeaderDiskFull.New("store", "it refuses new objects, because the disk of its leader %s is full", leader.Name))
	}
	if leader.SnapshotError != "" {
		all = append(all, problem.StoreSnapshotFailed.New("store", "its leader %s could not take the last snapshot", leader.Name))
	}
	return all
}

// withLargest adds to the remedy where to look first.
func withLargest(p problem.Problem, g storeapi.Group) problem.Problem {
	if g.Resource == "" {
		return p
	}
	list := "kubectl get " + g.Resource
	if g.Namespace != "" {
		list += " -n " + g.Namespace
	}
	return p.WithRemedy("%s `%s` lists those that take most, %d MiB.", p.Remedy, list, g.Size>>20)
}

// diskProblems returns the problems of this member's disk. waits says that the member does not start because of them.
func diskProblems(s space.Shortage, waits bool) (all problem.List) {
	const object = "disk /var"
	effect := "the store refuses new objects while this server leads"
	if waits {
		effect = "the store does not start on this machine"
	}
	for _, r := range []struct {
		space.Level
		what      string
		low, full problem.Code
	}{
		{s.Bytes, "space", problem.StoreDiskLow, problem.StoreDiskFull},
		{s.Inodes, "inodes", problem.StoreInodesLow, problem.StoreNoInodes},
	} {
		switch {
		case r.State >= space.Full:
			all = append(all, r.full.New(object, "it has run out of %s, so %s", r.what, effect))
		case r.Borrowed:
			all = append(all, r.full.New(object, "it has run out of %s, except for the store's reserve", r.what))
		case r.State == space.Low:
			all = append(all, r.low.New(object, "it is short of %s, so the store drops Events while this server leads", r.what))
		}
	}
	return all
}
