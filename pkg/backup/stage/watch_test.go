package stage

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// TestWatchedPromotion plays a caller who restarts a server to promote an agent meanwhile.
func TestWatchedPromotion(t *testing.T) {
	b := frozenBackup(t)
	for _, tt := range []struct {
		name   string
		onFrom int32 // the attempt from which the server's machine answers
		want   error
	}{{"only Kubernetes is down", 1, ErrSplit}, {"it reboots", 20, ErrSplit}, {"it is off", 1000, nil}} {
		r := newAgent(t, b.Keys, b.Header.Kubernetes)
		m, err := r.machine(t.Context())
		must(t, err)
		var attempts atomic.Int32
		r.Watch, r.Network.IsOn = RebootTime, func(_ context.Context, host string) bool { return host == "latest" && attempts.Add(1) >= tt.onFrom }
		synctest.Test(t, func(t *testing.T) {
			if _, err := r.prepare(t.Context(), b, m); !errors.Is(err, tt.want) {
				t.Errorf("%s: %v; want %v", tt.name, err, tt.want)
			}
		})
	}
}
