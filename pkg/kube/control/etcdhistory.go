package control

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

// longHistory is a number of revisions that no cluster writes between two compactions. It takes some hundred MB of etcd's 2 GiB.
const longHistory = 200_000

// watchHistory warns while nobody compacts etcd, until ctx ends. Only etcd's role root may compact, and the apiserver only logs a refusal.
func (e Etcd) watchHistory(ctx context.Context, board *problem.Board) {
	const topic = "etcd history"
	_ = retry.Poll(ctx, 10*time.Minute, func(ctx context.Context) bool { // it ends only with ctx
		switch long, err := e.keeps(ctx, longHistory); {
		case err != nil: // the apiserver's readiness reports an etcd that is away
		case long:
			board.Set(topic, problem.EtcdNotCompacted.New("etcd", "it keeps more than %d old revisions, so nothing compacts it", longHistory))
		default:
			board.Set(topic)
		}
		return false
	})
}

// keeps reports whether etcd still has its state of that many revisions ago.
func (e Etcd) keeps(ctx context.Context, revisions int64) (kept bool, err error) {
	err = e.do(ctx, func(ctx context.Context, c *clientv3.Client) error {
		now, err := c.Get(ctx, dataVersionKey)
		if err != nil || now.Header.Revision <= revisions {
			return err
		}
		_, err = c.Get(ctx, dataVersionKey, clientv3.WithRev(now.Header.Revision-revisions))
		if errors.Is(err, rpctypes.ErrCompacted) {
			return nil
		}
		kept = err == nil
		return err
	})
	return kept, err
}
