package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/hack/bench"
	"github.com/cairn-os/cairn/pkg/build/binaries"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/progress"
)

// Plan says how much is measured. The two systems take turns in each round.
type Plan struct {
	Starts int           // of each sort
	Settle time.Duration // for how long a machine is left alone before it counts as idle
	Rest   time.Duration // the same, after it was used once
	Idle   time.Duration // for how long it is watched then
	Pods   int
	Rounds int           // in which pods start and go, and in which clients ask
	Asked  time.Duration // how long clients ask the API in each round
	Parts  []string      // of Parts
}

// Parts are what can be measured: the image's size, a server in QEMU, that server beside one with the small kernel, a
// shop's server, the memory of each add-on, the operator's commands, large data and rounds of pods; and beside vanilla Kubernetes a
// single server, pods, power cuts, a cluster, two outages, and traffic.
var Parts = []string{
	"size", "vm", "kernels", "shop", "addons", "commands", "data", "rounds", "single", "pods", "cuts", "cluster", "offline", "ingress", "traffic",
}

// NeedsPeer reports whether vanilla Kubernetes takes part.
func (p Plan) NeedsPeer() bool {
	return p.has("single", "pods", "cuts", "cluster", "offline", "ingress", "traffic")
}

// has reports whether the plan has one of the parts.
func (p Plan) has(parts ...string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return slices.Contains(p.Parts, part) })
}

// Full takes about three hours.
var Full = Plan{Starts: 3, Settle: time.Minute, Rest: 10 * time.Minute, Idle: 3 * time.Minute, Pods: 50, Rounds: 3, Asked: 10 * time.Second, Parts: Parts}

// Quick takes about three minutes.
var Quick = Plan{Starts: 1, Settle: 5 * time.Second, Rest: 5 * time.Second, Idle: 15 * time.Second, Pods: 10, Rounds: 1, Asked: 3 * time.Second, Parts: []string{"single", "pods"}}

// Budgets. The report marks the figures that miss theirs.
const (
	serverMiB      = 280 // a whole server, idle
	smallKernelMiB = 260 // the same with the small kernel
	imageMB        = 170
	kernelMiB      = 20   // what Debian's kernel may use beyond the small one
	kernelStart    = 1.15 // of the small kernel's time
	addonsMiB      = 30
	addonsMB       = 8
	agentMiB       = 128 // a whole agent, idle
	perPodMB       = 1   // a pod's pause and its share of the shims
	halfOfEtcd     = 0.5 // of what etcd writes
	writtenMB      = 147 // by a single server in a day

	offlineAim = 45 * time.Second // from power-on without a server to a sale
	ingressAim = 15 * time.Second // from a server's death to steady answers

	// These are shares of vanilla's figures.
	firstStartGoal = 0.7
	restartGoal    = 0.8
	answerGoal     = 0.5 // from power-on after a cut to an application's answer
	memoryGoal     = 0.5 // of a single server at rest, with pods or without
	processorGoal  = 0.5 // the same
	rateGoal       = 1   // requests a second
	podsGoal       = 1.3 // pods started a minute
	goneGoal       = 1   // until deleted pods are gone
	listGoal       = 1.2 // p99

	// These are shares of a server's own memory before.
	levelGoal = 1.05 // after all rounds of pods, of that after half of them
	backGoal  = 1.25 // when the pods have gone, of that before the first
)

// PeerInit is the main that a vanilla machine starts with, for
// image.Builder.Upstream.
const PeerInit = "./hack/bench/peerinit"

// Options say what is measured and where.
type Options struct {
	Built    *image.Output
	Small    *image.Output // with the small kernel; nil unless the plan has the part "kernels"
	Upstream *binaries.Set // with PeerInit; nil unless the plan needs the peer
	Plan     Plan
	Dir      string // the machines' trees and disks go below; on the disk that is to be measured
}

// pair is what was measured of Cairn and of vanilla Kubernetes.
type pair[T any] [2]T

// run is a measurement on its way.
type run struct {
	Options
	step    *progress.Step
	figures []bench.Figure
	notes   []string
}

// Run measures. It needs root.
func Run(ctx context.Context, o Options) (report *bench.Report, err error) {
	r := &run{Options: o}
	// The socket of containerd is reached through a path that must stay short.
	r.Dir = filepath.Join(o.Dir, "cluster")
	if err := errors.Join(os.RemoveAll(r.Dir), os.MkdirAll(r.Dir, 0o755)); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(r.Dir)) }()
	peer := "none"
	if o.Plan.NeedsPeer() {
		if peer, err = describe(ctx, o.Upstream); err != nil {
			return nil, err
		}
	}
	finish := bench.Begin(ctx, peer)
	parts := map[string]func(context.Context) error{
		"size": r.sizes, "vm": r.wholeMachine, "kernels": r.kernels, "addons": r.addonMemory, "single": r.single, "cluster": r.three,
		"shop": r.shop, "cuts": r.cuts, "offline": r.offline, "ingress": r.ingress, "traffic": r.traffic, "commands": r.commands, "data": r.data,
		"pods": r.pods, "rounds": r.rounds,
	}
	for _, name := range o.Plan.Parts {
		if err := r.part(ctx, name, parts[name]); err != nil {
			return nil, err
		}
	}
	report = finish()
	report.Figures, report.Notes = r.figures, r.notes
	if !o.Plan.has("single", "pods", "cuts", "cluster") {
		return report, nil
	}
	report.Notes = append(r.notes,
		fmt.Sprintf("starts: median of %d, on an empty disk; \"again\" is after a power cut, with the disk kept; cold is without the disk cache", r.Plan.Starts),
		fmt.Sprintf("pods: median of %d times; API: clients ask for %d times %s, with both systems and all pods on this machine", r.Plan.Rounds+1, r.Plan.Rounds, r.Plan.Asked),
		fmt.Sprintf("idle: %s after kubectl apply, kubectl explain and helm install, for %s; processor time and written bytes are scaled from that", r.Plan.Rest, r.Plan.Idle),
		fmt.Sprintf("idle with pods: %s after they have started, for %s", r.Plan.Settle, r.Plan.Idle),
		"memory: anonymous and PSS are of smaps_rollup; the sums of a machine leave out pods, and vanilla's its service manager",
		"in use: what the machine's cgroup is charged without disk cache, kernel memory and files in memory included; nearest to a real machine's MemTotal - MemAvailable",
		"a LIST that is not from the cache waits, under writes, for the store to tell the cache of its progress: the apiserver asks each 100 ms",
		"an answer through a load balancer: vanilla has none, and answers on a node port",
		"vanilla's certificates are there before its first start; its pod network is two lines of CNI configuration",
	)
	return report, nil
}

// describe names what is measured beside, such as "vanilla Kubernetes v1.36.4,
// etcd 3.6.13".
func describe(ctx context.Context, upstream *binaries.Set) (string, error) {
	path := upstream.Files["usr/bin/etcd"]
	out, err := exec.CommandContext(ctx, path, "--version").Output()
	if err != nil {
		return "", fmt.Errorf("%s --version: %w", path, err)
	}
	line, _, _ := strings.Cut(string(out), "\n")
	return "vanilla Kubernetes " + upstream.Kubernetes + ", " + strings.Replace(line, "etcd Version:", "etcd", 1), nil
}

func (r *run) part(ctx context.Context, name string, of func(context.Context) error) (err error) {
	r.step = progress.FromContext(ctx).Start("measure: " + name)
	defer r.step.Done(&err)
	return of(ctx)
}

func (r *run) kinds() pair[kind] {
	return pair[kind]{&cairn{built: r.Built}, &vanilla{built: r.Built, upstream: r.Upstream}}
}

// both makes a cluster of each kind, alike.
func (r *run) both(ctx context.Context, label string, first byte, roles ...role) (both pair[*cluster], err error) {
	for i, k := range r.kinds() {
		r.step.Update("install " + k.name())
		if both[i], err = newCluster(ctx, k, r.Dir, label, r.Built.Tree, first+byte(i*len(roles)), roles...); err != nil {
			return both, err
		}
	}
	return both, nil
}

// turns calls f for the first machines of both so many times, beginning with
// each in turn.
func (r *run) turns(times int, what string, both pair[*cluster], f func(i int, m *machine) error) error {
	for round := range times {
		for turn := range both {
			i := (round + turn) % 2
			r.step.Update(fmt.Sprintf("%s %d/%d, %s", what, round+1, times, both[i].kind.name()))
			if err := f(i, both[i].machines[0]); err != nil {
				return fmt.Errorf("%s: %w", both[i].kind.name(), err)
			}
		}
	}
	return nil
}

// sameVersion makes sure that the comparison is one.
func sameVersion(ctx context.Context, both pair[*cluster]) error {
	var versions pair[string]
	for i, c := range both {
		var err error
		if versions[i], err = c.version(ctx); err != nil {
			return err
		}
	}
	if versions[0] != versions[1] {
		return fmt.Errorf("compare Kubernetes %s with vanilla %s: build the image anew", versions[0], versions[1])
	}
	return nil
}

// endAll adds what went wrong at the end to err.
func endAll(both pair[*cluster], err *error) {
	for _, c := range both {
		if c != nil {
			*err = errors.Join(*err, c.end())
		}
	}
}

// single measures machines that are a cluster each.
func (r *run) single(ctx context.Context) (err error) {
	both, err := r.both(ctx, "one", 101, server)
	defer endAll(both, &err)
	if err != nil {
		return err
	}
	if err := r.starts(ctx, both); err != nil {
		return err
	}
	return r.idle(ctx, both, []roleName{{server, singleServer}})
}

// pods measures single servers with pods.
func (r *run) pods(ctx context.Context) (err error) {
	both, err := r.both(ctx, "pods", 103, server)
	defer endAll(both, &err)
	if err != nil {
		return err
	}
	for _, c := range both {
		if err := c.form(ctx); err != nil {
			return err
		}
	}
	return r.load(ctx, both)
}

// cuts measures the first answer after a power cut, of one server and of three.
func (r *run) cuts(ctx context.Context) error {
	if err := r.answers(ctx, 1, 131); err != nil {
		return err
	}
	return r.answers(ctx, 3, 133)
}

// three measures clusters of three servers and an agent.
func (r *run) three(ctx context.Context) (err error) {
	both, err := r.both(ctx, "four", 111, server, server, server, agent)
	defer endAll(both, &err)
	if err != nil {
		return err
	}
	return r.idle(ctx, both, []roleName{{server, "server of three"}, {agent, "agent"}})
}
