package main

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/hack/bench"
	"github.com/cairn-os/cairn/hack/bench/clusterbench"
	"github.com/cairn-os/cairn/hack/bench/fleetbench"
	"github.com/cairn-os/cairn/hack/bench/storebench"
	"github.com/cairn-os/cairn/hack/bench/upgradebench"
	"github.com/cairn-os/cairn/hack/nodens"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/kernel"
)

// recording is where the sources keep the apiserver's requests.
const recording = "hack/bench/storebench/apiserver.gob.zst"

func benchCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "bench NAME",
		Short: "Measure beside the peer, on this machine and in the same run",
		Long: "Measure beside the peer, on this machine and in the same run: print a table and write out/bench/NAME.json.\n\n" +
			"A missed budget is told in the table and is no failure of the command.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return errors.New("what is to be measured? See ./build.sh bench --help")
		},
	}
	cmd.AddCommand(benchStoreCommand(), benchClusterCommand(), benchUpgradeCommand(), benchFleetCommand())
	return cmd
}

// benchStoreOptions are the flags of "build.sh bench store".
type benchStoreOptions struct {
	quick, record bool
	idle          time.Duration
	out           string
}

func benchStoreCommand() *cobra.Command {
	var o benchStoreOptions
	cmd := &cobra.Command{
		Use:   "store",
		Short: "Measure the store beside etcd: one and three nodes, eight minutes",
		Long: "Measure the store beside etcd: real processes of both take turns, with the requests and objects of a recorded\n" +
			"apiserver. Writes and their latency, bytes written, lists, watches, memory, start and fail-over, on one node\n" +
			"and on three, all on this machine and its one disk.",
		Example: "  ./build.sh bench store\n  ./build.sh bench store --quick\n  ./build.sh bench store --idle 1h",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return benchStore(cmd, o) },
	}
	f := cmd.Flags()
	f.BoolVar(&o.quick, "quick", false, "about a minute: shows that it works, its figures are no basis for anything")
	f.DurationVar(&o.idle, "idle", 0, "instead: what an idle apiserver makes each store do for this long (needs root)")
	f.BoolVar(&o.record, "record", false, "instead: record an apiserver's requests anew, into "+recording+" (needs root)")
	f.StringVar(&o.out, "out", "out/bench", "directory of the outputs")
	cmd.MarkFlagsMutuallyExclusive("quick", "idle", "record")
	return cmd
}

func benchStore(cmd *cobra.Command, o benchStoreOptions) error {
	ctx := cmd.Context()
	b, err := image.New(ctx, image.Options{})
	if err != nil {
		return err
	}
	out, err := filepath.Abs(o.out)
	if err != nil {
		return err
	}
	work := filepath.Join(out, "work")
	if o.record {
		built, err := b.Image(ctx, false)
		if err != nil {
			return err
		}
		return storebench.Record(ctx, built, work, recording)
	}
	report, name, err := measureStore(ctx, b, o, work)
	if err != nil {
		return err
	}
	return errors.Join(report.Print(cmd.OutOrStdout()), report.Write(filepath.Join(out, name+".json")))
}

func measureStore(ctx context.Context, b *image.Builder, o benchStoreOptions, work string) (*bench.Report, string, error) {
	env, err := b.StoreEnv(ctx)
	if err != nil {
		return nil, "", err
	}
	programs, err := storebench.Compile(ctx, work, env)
	if err != nil {
		return nil, "", err
	}
	if o.idle > 0 {
		built, err := b.Image(ctx, false)
		if err != nil {
			return nil, "", err
		}
		report, err := storebench.Idle(ctx, programs, built, work, o.idle)
		return report, "store-idle", err
	}
	plan := storebench.Full
	if o.quick {
		plan = storebench.Quick
	}
	report, err := storebench.Run(ctx, programs, plan, work)
	return report, "store", err
}

// benchClusterOptions are the flags of "build.sh bench cluster".
type benchClusterOptions struct {
	quick      bool
	idle, rest time.Duration
	out        string
}

func benchClusterCommand() *cobra.Command {
	var o benchClusterOptions
	cmd := &cobra.Command{
		Use:   "cluster [size|vm|kernels|shop|addons|commands|data|rounds|single|pods|cuts|cluster|offline|ingress|traffic]...",
		Short: "Measure machines and clusters beside vanilla Kubernetes: three hours (needs root)",
		Long: "Measure machines and clusters beside vanilla Kubernetes of the same version, from the same modules: etcd, containerd\n" +
			"and Kubernetes' own programs with kubeadm's flags. Both run as machines in namespaces of this one. Power-on to Ready,\n" +
			"what idle machines use, pods started and deleted, and the API's latency meanwhile.\n\n" +
			"  size       the compressed image, and each add-on's part of it\n" +
			"  vm         the memory of an idle server with 1 GiB, in QEMU\n" +
			"  kernels    that server's start and memory beside one with --kernel small, which takes half an hour to compile\n" +
			"  shop       a server with 2 GiB in QEMU, with CRDs like those of cert-manager, Flux and Prometheus, and 20 pods\n" +
			"  addons     the memory of each add-on\n" +
			"  commands   cairnctl status, support and --node, with few objects and with ten times as many\n" +
			"  data       backup, restore and the import of an image, up to 2 GB\n" +
			"  rounds     a server's memory after ten rounds of pods that come and go\n" +
			"  single     the starts of a single server, and what it uses when it is idle, beside vanilla\n" +
			"  pods       pods that start and go, what a server with 50 uses at rest, and its API, beside vanilla\n" +
			"  cuts       from power-on after a cut to an application's first answer, with one server and with three\n" +
			"  cluster    three servers and an agent beside vanilla\n" +
			"  offline    from power-on of two tills whose only server is destroyed to their first sale\n" +
			"  ingress    from the death of one of three servers, with Traefik, to steady answers of an Ingress (needs micromamba or traefik)\n" +
			"  traffic    connections and bytes a second through a load balancer and between machines, and DNS, beside vanilla",
		Example:   "  ./build.sh bench cluster\n  ./build.sh bench cluster --quick\n  ./build.sh bench cluster size vm --idle 1h",
		Args:      cobra.OnlyValidArgs,
		ValidArgs: clusterbench.Parts,
		RunE:      func(cmd *cobra.Command, parts []string) error { return benchCluster(cmd, o, parts) },
	}
	f := cmd.Flags()
	f.BoolVar(&o.quick, "quick", false, "a single server each, a few minutes: shows that it works, its figures are no basis for anything")
	f.DurationVar(&o.rest, "rest", clusterbench.Full.Rest, "for how long machines are left alone after they were used once")
	f.DurationVar(&o.idle, "idle", clusterbench.Full.Idle, "for how long idle machines are watched")
	f.StringVar(&o.out, "out", "out/bench", "directory of the outputs")
	cmd.MarkFlagsMutuallyExclusive("quick", "idle")
	cmd.MarkFlagsMutuallyExclusive("quick", "rest")
	return cmd
}

func benchCluster(cmd *cobra.Command, o benchClusterOptions, parts []string) error {
	ctx := cmd.Context()
	if err := nodens.Available(); err != nil {
		return err
	}
	out, err := filepath.Abs(o.out)
	if err != nil {
		return err
	}
	b, err := image.New(ctx, image.Options{})
	if err != nil {
		return err
	}
	measured := clusterbench.Options{Plan: clusterbench.Full, Dir: filepath.Join(out, "work")}
	measured.Plan.Idle, measured.Plan.Rest = o.idle, o.rest
	if o.quick {
		measured.Plan = clusterbench.Quick
	}
	if len(parts) > 0 {
		measured.Plan.Parts = parts
	}
	if measured.Built, err = b.Image(ctx, slices.Contains(measured.Plan.Parts, "size")); err != nil {
		return err
	}
	if slices.Contains(measured.Plan.Parts, "kernels") {
		small, err := image.New(ctx, image.Options{Kernel: kernel.Small, Out: filepath.Join(out, "small")})
		if err != nil {
			return err
		}
		if measured.Small, err = small.Image(ctx, false); err != nil {
			return err
		}
	}
	if measured.Plan.NeedsPeer() {
		if measured.Upstream, err = b.Upstream(ctx, clusterbench.PeerInit); err != nil {
			return err
		}
	}
	report, err := clusterbench.Run(ctx, measured)
	if err != nil {
		return err
	}
	return errors.Join(report.Print(cmd.OutOrStdout()), report.Write(filepath.Join(out, "cluster.json")))
}

func benchUpgradeCommand() *cobra.Command {
	var out string
	cmd := &cobra.Command{
		Use:   "upgrade [file|kubernetes|kernel]...",
		Short: "Measure what updates download, beside the full download: half an hour at first",
		Long: "Measure what updates download, beside the full download of the same release: real builds in one release directory, and\n" +
			"the update engine that goes from one to the other.\n\n" +
			"  file        one Go file of the node's program differs\n" +
			"  kubernetes  its last patch version, from the one before\n" +
			"  kernel      the same of the kernel, as Debian released them\n\n" +
			"What is built is kept: the next run takes minutes.",
		Example:   "  ./build.sh bench upgrade\n  ./build.sh bench upgrade file",
		Args:      cobra.OnlyValidArgs,
		ValidArgs: upgradebench.Names,
		RunE: func(cmd *cobra.Command, args []string) error {
			dir, err := filepath.Abs(out)
			if err != nil {
				return err
			}
			save := func(r *bench.Report) error { return r.Write(filepath.Join(dir, "upgrade.json")) }
			report, err := upgradebench.Run(cmd.Context(), filepath.Join(dir, "work", "upgrade"), save, args...)
			if err != nil {
				return err
			}
			return report.Print(cmd.OutOrStdout())
		},
	}
	cmd.Flags().StringVar(&out, "out", "out/bench", "directory of the outputs")
	return cmd
}

func benchFleetCommand() *cobra.Command {
	var o fleetbench.Options
	var out string
	cmd := &cobra.Command{
		Use:   "fleet",
		Short: "Measure a hub with 1,000 and with 10,000 simulated sites (needs root)",
		Long: "Measure a real hub in namespaces, with simulated sites that speak the real protocol: its memory, its idle processor time,\n" +
			"cairnctl fleet status, the page, a rollout, and the time until all sites are back after its restart. Also a site's traffic and memory.",
		Example: "  ./build.sh bench fleet\n  ./build.sh bench fleet --sites 1000 --idle-minutes 10",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return benchFleet(cmd, o, out) },
	}
	cmd.Flags().IntSliceVar(&o.Sizes, "sites", []int{1000, 10000}, "the numbers of sites; each gets a new hub")
	cmd.Flags().IntVar(&o.IdleMinutes, "idle-minutes", 2, "for how long the idle hub is watched")
	cmd.Flags().StringVar(&out, "out", "out/bench", "directory of the outputs")
	return cmd
}

func benchFleet(cmd *cobra.Command, o fleetbench.Options, out string) error {
	ctx := cmd.Context()
	if err := nodens.Available(); err != nil {
		return err
	}
	b, err := image.New(ctx, image.Options{})
	if err != nil {
		return err
	}
	if o.Built, err = b.Image(ctx, false); err != nil {
		return err
	}
	o.Dir = filepath.Join(out, "work")
	report, err := fleetbench.Run(ctx, o)
	if err != nil {
		return err
	}
	return errors.Join(report.Print(cmd.OutOrStdout()), report.Write(filepath.Join(out, "fleet.json")))
}
