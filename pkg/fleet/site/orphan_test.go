package site

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
)

func TestOrphan(t *testing.T) {
	up, down, refused := status.Link{}, status.Link{Problem: "no route"}, status.Link{Problem: "removed", Refused: true}
	synctest.Test(t, func(t *testing.T) {
		var running atomic.Int32
		o := orphan{link: func(ctx context.Context) { running.Add(1); <-ctx.Done(); running.Add(-1) }}
		defer o.stop()
		for minute, step := range []struct {
			links []status.Link
			want  int32
		}{
			{nil, 0}, {nil, 0}, {[]status.Link{down}, 0}, {[]status.Link{down, up}, 0}, {[]status.Link{down, up}, 0}, {[]status.Link{down}, 0},
			{[]status.Link{down}, 1}, {nil, 1}, {[]status.Link{down}, 1}, {[]status.Link{up}, 0}, {[]status.Link{refused}, 0}, {[]status.Link{refused}, 0},
		} {
			o.observe(t.Context(), step.links, time.Now())
			if time.Sleep(time.Minute); running.Load() != step.want {
				t.Errorf("minute %d, with %v: %d links to the hub; want %d", minute, step.links, running.Load(), step.want)
			}
		}
	})
}
