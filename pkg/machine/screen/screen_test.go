package screen

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/problem"
)

// display keeps the time and the headline of each page.
type display struct {
	begin, plugged time.Time
	drawn          []string
}

func (d *display) Present() bool { return !time.Now().Before(d.plugged) }

func (d *display) Draw(text string) error {
	d.drawn = append(d.drawn, fmt.Sprint(time.Since(d.begin), strings.Split(words(text), "\n")[1]))
	return nil
}

// TestRun follows four hours, in the first of which the machine has no display.
func TestRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Hour-time.Second)
		defer cancel()
		d := &display{begin: time.Now(), plugged: time.Now().Add(time.Hour)}
		during := func(from, to time.Duration) bool {
			return time.Since(d.begin) >= from*time.Minute && time.Since(d.begin) < to*time.Minute
		}
		cheap := func(context.Context) (status.Status, error) {
			st := healthy()
			st.UptimeS = status.InSeconds(time.Since(d.begin))
			if during(120, 121) {
				st.Interfaces = st.Interfaces[:1]
			}
			st.Conclude(time.Now())
			return st, nil
		}
		var reads [4]int // by hour
		full := func(ctx context.Context) (status.Status, error) {
			reads[int(time.Since(d.begin).Hours())]++
			st, _ := cheap(ctx)
			if during(180, 183) {
				return status.Status{}, errors.New("out of memory")
			}
			if during(200, 207) { // the cheap status does not see that
				st.Conclude(time.Now(), problem.PodCrashing.New("Pod shop/till", "it crashes"))
			}
			return st, nil
		}
		Run(ctx, Options{Display: d, Cheap: cheap, Full: full, Log: slog.New(slog.DiscardHandler)})
		want := []string{
			"1h0m0s THIS COMPUTER IS WORKING",
			"2h0m0s THIS COMPUTER HAS NO NETWORK", "2h1m0s THIS COMPUTER IS WORKING",
			"3h1m20s THIS COMPUTER HAS A PROBLEM", "3h4m0s THIS COMPUTER IS WORKING",
			"3h24m20s THIS COMPUTER HAS A PROBLEM", "3h27m0s THIS COMPUTER IS WORKING",
		}
		if diff := cmp.Diff(want, d.drawn); diff != "" {
			t.Errorf("pages (-want +got):\n%s", diff)
		}
		if reads[0] != 0 || reads[1] != 17 {
			t.Errorf("reads of the full status by hour: %v; want none without a display, and then 17", reads)
		}
	})
}
