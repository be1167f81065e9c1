package retry

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestPoll(t *testing.T) {
	for answer, want := range map[time.Duration]time.Duration{0: time.Second, 400 * time.Millisecond: 2 * time.Second, time.Minute: 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			begin, asked := time.Now(), 0
			err := Poll(t.Context(), time.Second, func(ctx context.Context) bool {
				asked++
				return Pause(ctx, answer) == nil && asked == 2
			})
			if got := time.Since(begin) - 2*answer; err != nil || got != want {
				t.Errorf("after an answer of %v the pause is %v, %v; want %v", answer, got, err, want)
			}
		})
	}
}
