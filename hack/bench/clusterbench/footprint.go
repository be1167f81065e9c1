package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cairn-os/cairn/hack/bench"
	"github.com/cairn-os/cairn/pkg/kube/battery/enabled"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const batteryPackages = "github.com/cairn-os/cairn/pkg/kube/battery/"

// batteries has the beginnings of the import paths through which each battery comes into cairn-kube.
var batteries = map[string][]string{
	enabled.DNS:           {batteryPackages + "dns"},
	enabled.Metrics:       {batteryPackages + "metrics"},
	enabled.LoadBalancer:  {batteryPackages + "servicelb"},
	enabled.Storage:       {batteryPackages + "storage"},
	enabled.NetworkPolicy: {batteryPackages + "netpol"},
	enabled.Helm:          {batteryPackages + "helm", batteryPackages + "ingress", "helm.sh/"},
}

// sizes measures the image, and estimates what each battery adds to it.
func (r *run) sizes(ctx context.Context) error {
	image, err := os.Stat(r.Built.Compressed)
	if err != nil {
		return err
	}
	r.add("compressed image", "MB", bench.AtMost(imageMB), megabytes(image.Size()), math.NaN())
	p, err := readProgram(ctx, filepath.Join(r.Built.Tree, "usr/bin/cairn-kube"))
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(batteries)) {
		r.add("battery "+name+": compressed", "MB", bench.Budget{}, megabytes(p.cost(batteries[name]...)), math.NaN())
	}
	r.add("all batteries: compressed", "MB", bench.AtMost(batteriesMB), megabytes(p.cost(batteryPackages, "helm.sh/")), math.NaN())
	r.notes = append(r.notes, "a battery's size is an estimate: its share of cairn-kube's machine code, with the libraries that only it needs, times the compressed program")
	return nil
}

// batteryMemory runs single servers side by side: one with all batteries, one with none, and one without each.
func (r *run) batteryMemory(ctx context.Context) (err error) {
	names := slices.Sorted(maps.Keys(batteries))
	disabled := append([][]string{nil, names}, slices.Collect(slices.Chunk(names, 1))...)
	var servers []*machine
	for i, off := range disabled {
		r.step.Update(fmt.Sprintf("start a server without %v", off))
		var c *cluster
		if c, err = newCluster(ctx, &cairn{built: r.Built, disable: off}, r.Dir, fmt.Sprint("off", i), r.Built.Tree, byte(121+i), server); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, c.end()) }()
		if err := c.form(ctx); err != nil {
			return err
		}
		servers = append(servers, c.machines[0])
	}
	used := make([]float64, len(servers))
	if err := r.sample(ctx, r.Plan.Settle, func() error {
		for i, m := range servers {
			a, err := m.account()
			if err := errors.Join(err, m.alive()); err != nil {
				return err
			}
			used[i] += mebibytes(a.total().anonymous) / samples
		}
		return nil
	}); err != nil {
		return err
	}
	for i, name := range names {
		r.add("battery "+name+": idle, anonymous", "MiB", bench.Budget{}, used[0]-used[2+i], math.NaN())
	}
	r.add("all batteries: idle, anonymous", "MiB", bench.AtMost(batteriesMiB), used[0]-used[1], math.NaN())
	r.notes = append(r.notes, "a battery's memory is what a server saves without it; two equal servers differ by a few MiB")
	return nil
}

// samples is how often memory is read. It rises and falls with the garbage collector.
const samples = 10

// sample leaves machines alone for settle, and then calls read at even intervals.
func (r *run) sample(ctx context.Context, settle time.Duration, read func() error) error {
	r.step.Update("idle")
	err := retry.Pause(ctx, settle)
	for i := 0; i < samples && err == nil; i++ {
		if err = retry.Pause(ctx, r.Plan.Idle/samples); err == nil {
			err = read()
		}
	}
	return err
}
