package control

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	genericapiserver "k8s.io/apiserver/pkg/server"

	"github.com/cairn-os/cairn/pkg/problem"
)

// TestAHookThatFails fails for an hour. Only the first start of a cluster waits for it, and none ends.
func TestAHookThatFails(t *testing.T) {
	for _, isNew := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			board, over, attempts := &problem.Board{}, time.Now().Add(time.Hour), make(chan context.Context, 100)
			hook := onlyFirstWaits(func(context.Context) bool { return isNew }, persistent(func(c genericapiserver.PostStartHookContext) error {
				if attempts <- c; time.Now().Before(over) {
					return errNoSpace
				}
				return nil
			}, "roles", slog.New(slog.DiscardHandler), board))
			ended := make(chan error, 1)
			go func() { ended <- hook(genericapiserver.PostStartHookContext{Context: t.Context()}) }()
			time.Sleep(time.Hour - time.Second)
			if waits := len(ended) == 0; waits != isNew || !board.List().Has(problem.SetupIncomplete) {
				t.Errorf("new cluster: %t; the start waits: %t, problems %v", isNew, waits, board.List())
			}
			time.Sleep(2 * time.Minute)
			if err := <-ended; err != nil || len(board.List()) > 0 {
				t.Errorf("afterwards: %v, problems %v; want none", err, board.List())
			}
			for len(attempts) > 0 {
				if attempt, last := <-attempts, len(attempts) == 0; (attempt.Err() == nil) != last {
					t.Errorf("context of an attempt: %v; want only that of the successful one to last", attempt.Err())
				}
			}
		})
	}
}
