// Package fleetbench measures a real hub in namespaces with many simulated sites, and what the link costs a site.
package fleetbench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cairn-os/cairn/hack/bench"
	"github.com/cairn-os/cairn/hack/runner"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/progress"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/client"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	hubAddress = "10.88.0.231"
	hubURL     = "https://" + hubAddress
	// patience bounds each wait.
	patience = 10 * time.Minute
	mebibyte = 1 << 20
)

// Options say what to measure.
type Options struct {
	Built *image.Output
	Dir   string // for the machines' disks
	Sizes []int  // numbers of simulated sites; each gets a new hub
	// IdleMinutes is how long the hub is watched. Each site pings once in a minute.
	IdleMinutes int
}

// Run measures. It needs root.
func Run(ctx context.Context, o Options) (*bench.Report, error) {
	if o.IdleMinutes < 1 || len(o.Sizes) == 0 || slices.Min(o.Sizes) < 1 {
		return nil, errors.New("the numbers of sites and the idle minutes must be at least 1")
	}
	finish := bench.Begin(ctx, "none")
	var figures []bench.Figure
	for _, size := range o.Sizes {
		r := &run{Options: o, size: size}
		r.Dir = filepath.Join(o.Dir, "fleet")
		if err := r.measure(ctx); err != nil {
			return nil, fmt.Errorf("%d sites: %w", size, err)
		}
		figures = append(figures, r.figures...)
	}
	report := finish()
	report.Figures, report.Notes = figures, []string{
		fmt.Sprintf("idle: %d min after all have reported and a rollout is done; bytes are of the hub's IP packets, both ways, scaled to one site and a day", o.IdleMinutes),
		"the hub's memory and processor time are of all its processes; resident memory counts a shared page once for each",
		"the simulated sites run on the same processors as the hub",
		"cairnd: the anonymous memory on a real site's server, less that on a server without cairn.fleet",
	}
	return report, nil
}

// run is the measurement of one size.
type run struct {
	Options
	size    int
	step    *progress.Step
	figures []bench.Figure

	machines    []*runner.Native // all that were started
	hub         *hub
	site, plain *runner.Native // real servers, with and without a link
}

func (r *run) add(name, unit string, value float64, budget bench.Budget) {
	r.figures = append(r.figures, bench.Figure{Name: fmt.Sprintf("%d sites: %s", r.size, name), Unit: unit, Cairn: value, Peer: math.NaN(), Budget: budget})
}

func (r *run) measure(ctx context.Context) (err error) {
	r.step = progress.FromContext(ctx).Start(fmt.Sprintf("%d sites", r.size))
	defer r.step.Done(&err)
	if err := errors.Join(os.RemoveAll(r.Dir), os.MkdirAll(r.Dir, 0o755)); err != nil {
		return err
	}
	// The shop also keeps the bridge while the hub is off. Without it the simulated sites would take this machine's default route.
	shop, err := runner.OpenShop(ctx, runner.ShopOptions{Name: "bench-router", Uplink: netip.MustParsePrefix("10.88.0.232/24")})
	if err != nil {
		return err
	}
	defer func() {
		for _, m := range r.machines {
			err = errors.Join(err, m.Kill())
		}
		err = errors.Join(err, shop.Close(), os.RemoveAll(r.Dir))
	}()
	if err := r.startHub(ctx); err != nil {
		return err
	}
	token, err := r.startShop(ctx, shop)
	if err != nil {
		return err
	}
	r.step.Update("register")
	all, err := newCrowd(r.size, token)
	if err != nil {
		return err
	}
	if err := r.hub.register(ctx, all.keys); err != nil {
		return err
	}
	defer all.start(ctx)()
	if err := r.await(ctx, "all have reported", func(ctx context.Context) error { return r.hub.hasReports(ctx, r.size+1) }); err != nil {
		return err
	}
	if err := r.rollout(ctx); err != nil {
		return err
	}
	if err := r.idle(ctx); err != nil {
		return err
	}
	if err := r.status(ctx); err != nil {
		return err
	}
	return r.restart(ctx, all)
}

func (r *run) start(ctx context.Context, o runner.NativeOptions) (*runner.Native, error) {
	o.State = filepath.Join(r.Dir, o.Name)
	m, err := runner.StartNative(ctx, r.Built, o)
	if err == nil {
		r.machines = append(r.machines, m)
	}
	return m, err
}

// startShop starts both real servers, and returns a token for the simulated sites.
func (r *run) startShop(ctx context.Context, shop *runner.Shop) (string, error) {
	token, err := r.hub.api.CreateToken(ctx, fleet.TokenRequest{Name: "real"})
	if err != nil {
		return "", err
	}
	config := fmt.Appendf(nil, "cairn: {fleet: {url: %q, token: %q}}", hubURL, token.Text)
	if r.site, err = r.start(ctx, runner.NativeOptions{Name: "bench-site", Address: runner.ShopAddress(10), Router: shop.Router, Config: config}); err != nil {
		return "", err
	}
	if r.plain, err = r.start(ctx, runner.NativeOptions{Name: "bench-plain", Address: runner.ShopAddress(11), Router: shop.Router}); err != nil {
		return "", err
	}
	token, err = r.hub.api.CreateToken(ctx, fleet.TokenRequest{})
	return token.Text, err
}

// await repeats cond until it returns nil.
func (r *run) await(ctx context.Context, what string, cond func(context.Context) error) (last error) {
	r.step.Update("wait until " + what)
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if err := retry.Poll(ctx, time.Second, func(ctx context.Context) bool {
		last = cond(ctx)
		return last == nil
	}); err != nil {
		return fmt.Errorf("wait until %s: %w", what, errors.Join(err, last))
	}
	return nil
}

func (r *run) idle(ctx context.Context) error {
	r.step.Update("idle")
	before, errHub := usageOf(r.hub.Native)
	plainBefore, errPlain := usageOf(r.plain)
	if err := errors.Join(errHub, errPlain); err != nil {
		return err
	}
	long := time.Duration(r.IdleMinutes) * time.Minute
	if err := retry.Pause(ctx, long); err != nil {
		return err
	}
	after, errHub := usageOf(r.hub.Native)
	site, errSite := usageOf(r.site)
	plain, errPlain := usageOf(r.plain)
	r.add("hub, anonymous memory", "MiB", after.anonymous/mebibyte, bench.AtMost(1024))
	r.add("hub, resident memory", "MiB", after.resident/mebibyte, bench.Budget{})
	r.add("hub, idle processor time", "% of a core", 100*(after.seconds-before.seconds)/long.Seconds(), bench.AtMost(5))
	r.add("a server that is no hub, the same", "% of a core", 100*(plain.seconds-plainBefore.seconds)/long.Seconds(), bench.Budget{})
	r.add("a site, traffic", "MB a day", (after.traffic-before.traffic)/float64(r.size+1)/long.Hours()*24/1e6, bench.AtMost(0.5))
	r.add("a site, more memory in cairnd", "MiB", (site.cairnd-plain.cairnd)/mebibyte, bench.AtMost(3))
	return errors.Join(errHub, errSite, errPlain)
}

// status times commands on the hub, with the start of their process, and the page from this machine.
func (r *run) status(ctx context.Context) error {
	for _, c := range []struct{ command, prints string }{
		{"status", fmt.Sprintf("^%d sites", r.size+1)},
		{"status -l region=r0", "shop-00000"},
		{"status shop-00000", "till-1"},
		{"status --output json", "shop-00000"},
		{"rollout status release", "99.0.0"},
		{"token create", "."},
		{"token list", "."},
	} {
		if err := r.median("cairnctl fleet "+c.command, func() error {
			// The exit code 1 says that a site has a problem, as the real one may.
			_, err := r.hub.Run(ctx, fmt.Sprintf("cairnctl fleet %s | grep -c '%s'", c.command, c.prints))
			return err
		}); err != nil {
			return fmt.Errorf("cairnctl fleet %s: %w", c.command, err)
		}
	}
	return r.median("the page", func() error {
		body, err := r.hub.api.API.Open(ctx, kubeclient.Request{Path: fleet.PagePath})
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, body)
		return errors.Join(err, body.Close())
	})
}

func (r *run) median(name string, do func() error) error {
	var times []float64
	for range 5 {
		begin := time.Now()
		if err := do(); err != nil {
			return err
		}
		times = append(times, time.Since(begin).Seconds())
	}
	slices.Sort(times)
	r.add(name+", median of 5", "s", times[len(times)/2], bench.AtMost(1))
	return nil
}

// rollout times a release that every site has as soon as it gets its order. That is the hub's part of a wave.
func (r *run) rollout(ctx context.Context) error {
	begin := time.Now()
	fields := client.Fields{"version": "99.0.0", "soak": "0s", "selector": fleet.Selector{MatchExpressions: []fleet.Requirement{{Key: "region", Operator: "Exists"}}}}
	if _, err := r.hub.api.StartRollout(ctx, fleet.Metadata{Namespace: fleet.Everywhere, Name: "release"}, fields); err != nil {
		return err
	}
	if err := r.await(ctx, "the rollout is done", func(ctx context.Context) error {
		got, err := r.hub.api.Rollout(ctx, "", "release")
		if err == nil && got.Status.Total().Done() < r.size {
			err = errors.New(got.Status.Summary)
		}
		return err
	}); err != nil {
		return err
	}
	r.add("a rollout in three waves, to sites that need no time", "s", time.Since(begin).Seconds(), bench.Budget{})
	return r.await(ctx, "all turns are stored", func(ctx context.Context) error { return r.hub.hasTurns(ctx, r.size) })
}

// restart switches the hub off and on. The time ends when it has told each site its name again.
func (r *run) restart(ctx context.Context, all *crowd) error {
	if err := r.hub.Stop(ctx); err != nil {
		return err
	}
	if err := r.await(ctx, "all have lost the hub", func(context.Context) error { return all.connected(0) }); err != nil {
		return err
	}
	if err := r.startHub(ctx); err != nil {
		return err
	}
	if err := r.await(ctx, "all are back", func(context.Context) error { return all.connected(r.size) }); err != nil {
		return err
	}
	r.add("from the hub's power-on until all are back", "s", time.Since(r.hub.PowerOn()).Seconds(), bench.AtMost(180))
	return nil
}
