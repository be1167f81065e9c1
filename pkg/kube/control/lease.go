package control

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/cairn-os/cairn/pkg/cluster/presence"
)

// keptAtMost is how long a server that was alone keeps a lease that it cannot renew. Another server may have come back, and this one
// may not be able to see it.
const keptAtMost = 2 * time.Minute

// lock is client-go's, with three changes: what an earlier process of the same node or a dead machine held counts as free, not every
// renewal is written, and a server that is alone keeps the lease while its store does not answer.
type lock struct {
	*resourcelock.LeaseLock
	node     string
	alone    func(context.Context) (bool, error)
	report   func(error)
	presence *presence.Monitor
	deposed  func() // called when another server has taken the lease from this one
	times    leaseTimes
	kept     bool                              // without a renewal
	single   bool                              // the server was alone when the cluster last said something about that
	written  time.Time                         // of the last renewal
	record   resourcelock.LeaderElectionRecord // as last written
	log      *slog.Logger
}

func (l *leadership) newLock() *lock {
	return &lock{
		LeaseLock: &resourcelock.LeaseLock{
			LeaseMeta:  metav1.ObjectMeta{Namespace: leaseNamespace, Name: leaseName},
			Client:     l.client.CoordinationV1(),
			LockConfig: resourcelock.ResourceLockConfig{Identity: l.identity},
		},
		node: l.node, times: l.times, alone: l.alone, report: l.report, presence: l.presence, log: l.log,
	}
}

// Get returns the record. A lease of an earlier process of this node counts as free. After a power cut, a single server would wait 20 s
// for its own old lease otherwise. There cannot be a second process: it could not listen on the apiserver's port.
//
// So does that of a machine that is gone, which has also missed a renewal. Its controllers cannot write while it cannot renew. If it was
// only cut off, they work beside the new ones until its next attempt to renew, which ends them.
func (l *lock) Get(ctx context.Context) (*resourcelock.LeaderElectionRecord, []byte, error) {
	record, _, err := l.LeaseLock.Get(ctx)
	if err != nil {
		return nil, nil, err
	}
	if holder := nodeOfHolder(record.HolderIdentity); holder != "" && record.HolderIdentity != l.Identity() {
		if l.record.HolderIdentity == l.Identity() {
			l.deposed()
			return nil, nil, fmt.Errorf("%s has taken the lease", holder)
		}
		l.presence.Renewed(holder, leaseNamespace+"/"+leaseName, record.RenewTime.Time) // the watch may lag
		if holder == l.node || l.presence.Gone(holder) {
			record.HolderIdentity = ""
		}
	}
	raw, err := json.Marshal(record) // client-go compares it to notice changes
	return record, raw, err
}

// Create implements resourcelock.Interface.
func (l *lock) Create(ctx context.Context, r resourcelock.LeaderElectionRecord) error {
	l.countServers(ctx)
	return l.wrote(time.Now(), r, l.LeaseLock.Create(ctx, r))
}

// countServers updates single. It comes before each write, also the one that takes the lease: by the first renewal, the start of the
// controllers may have left a slow machine too busy to answer.
func (l *lock) countServers(ctx context.Context) {
	if alone, err := l.alone(ctx); err == nil {
		l.single = alone
	}
}

// Update implements resourcelock.Interface. It skips a renewal soon after another one, as each reaches the disk of every server. It also
// ignores a failed renewal on a server that is alone: nobody could have taken over, and the disk of a small board may pause for some
// seconds. But it reports that somebody else has the lease.
func (l *lock) Update(ctx context.Context, r resourcelock.LeaderElectionRecord) error {
	now := time.Now()
	renewal := r.HolderIdentity == l.Identity() && l.record.HolderIdentity == r.HolderIdentity
	age := now.Sub(l.written)
	if renewal && age < l.times.renew {
		return nil
	}
	l.countServers(ctx)
	if renewal && l.single {
		r.LeaseDurationSeconds += int(l.times.alone / time.Second)
		if age < l.times.alone && r.LeaseDurationSeconds == l.record.LeaseDurationSeconds {
			return nil
		}
	}
	err := l.wrote(now, r, l.LeaseLock.Update(ctx, r))
	mayKeep := renewal && l.single && now.Sub(l.written) < l.times.alone+keptAtMost
	if err != nil && mayKeep && !l.taken(ctx, err) {
		if !l.kept {
			l.log.Warn("cannot renew the leader lease; this server stays leader, because there is no other", "error", err)
		}
		l.kept = true
		return nil
	}
	return err
}

// taken reports whether a renewal failed with err because the lease is gone, or has another holder. A conflict does not prove that:
// a renewal that timed out may have been written after all, and then the next one conflicts with it.
func (l *lock) taken(ctx context.Context, err error) bool {
	if apierrors.IsConflict(err) {
		var record *resourcelock.LeaderElectionRecord
		if record, _, err = l.LeaseLock.Get(ctx); err == nil {
			return record.HolderIdentity != l.Identity()
		}
	}
	return apierrors.IsNotFound(err)
}

// left returns how long the controllers may still work after the lease is lost. Another server waits as long as the lease lasts after it saw the
// last renewal, which was not before this server sent it. A lease that was kept without a renewal expired long ago, and nobody
// took it until now.
func (l *lock) left(now time.Time) time.Duration {
	if l.kept {
		return controllersGrace
	}
	lasts := max(l.times.lasts, time.Duration(l.record.LeaseDurationSeconds)*time.Second)
	return max(l.written.Add(lasts-leaseMargin).Sub(now), leastGrace)
}

func (l *lock) wrote(at time.Time, r resourcelock.LeaderElectionRecord, err error) error {
	l.report(err)
	if err == nil {
		l.written, l.record, l.kept = at, r, false
	}
	return err
}

// release lets another server take over at once. It may fail: then the lease expires.
func (l *lock) release(limit time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	record, _, err := l.LeaseLock.Get(ctx)
	if err != nil || record.HolderIdentity != l.Identity() {
		return
	}
	now := metav1.Now()
	err = l.LeaseLock.Update(ctx, resourcelock.LeaderElectionRecord{
		LeaderTransitions: record.LeaderTransitions, LeaseDurationSeconds: 1, RenewTime: now, AcquireTime: now,
	})
	if err != nil {
		l.log.Info("lease not released", "error", err)
	}
}

// alone reports whether the Service default/kubernetes lists no other server.
func (l *leadership) alone(ctx context.Context) (bool, error) {
	slice, err := l.client.DiscoveryV1().EndpointSlices(metav1.NamespaceDefault).Get(ctx, "kubernetes", metav1.GetOptions{ResourceVersion: "0"})
	if err != nil {
		return false, err
	}
	addresses := 0
	for _, e := range slice.Endpoints {
		addresses += len(e.Addresses)
	}
	return addresses == 1, nil
}
