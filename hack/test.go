package main

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/build/binaries"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/target"
)

func testCommand() *cobra.Command {
	var run string
	cmd := &cobra.Command{
		Use:   "test [all|unit|native|vm|chaos|sweep|conformance|arm64|armv7|mixed|govulncheck]",
		Short: "Run the tests: one lane, or what every change must pass",
		Long: "Run the tests: one lane, or unit, native, vm and arm64 without most of the tests that take minutes. Those run with\n" +
			"\"all\", and when the change at hand touches what they test. A change is what differs from the branch that the current\n" +
			"one follows. Every run upgrades, rolls back, installs, starts from the network and enforces a NetworkPolicy in QEMU.\n\n" +
			"  unit    values, formats, state machines, fuzz seeds; staticcheck, vet and the race detector\n" +
			"  native  machines in namespaces of this one; needs root\n" +
			"  vm      the real image in QEMU; minutes, tens of minutes without KVM\n" +
			"  all     these three with all of their tests: hours\n" +
			"  chaos   the store of three nodes under faults, judged by porcupine; needs root, 40 to 60 minutes.\n" +
			"          CAIRN_CHAOS_SEED=N and CAIRN_CHAOS_RUNS=N repeat a run; the unit lane runs it briefly\n" +
			"  sweep   power cuts at every moment of an upgrade, judged by the boot selector's rules, and more than a\n" +
			"          hundred of them booted in QEMU; CAIRN_RECORDING=DIR keeps what was recorded, and uses it again.\n" +
			"          \"all\" runs a sample\n" +
			"  conformance  Kubernetes' conformance tests and its tests of NetworkPolicies, on two machines in namespaces; needs\n" +
			"          root, an hour. Results go to out/conformance/. --run TestConformance/kubernetes or TestConformance/policies\n" +
			"          chooses one of the two, and CAIRN_FOCUS=PATTERN some of its tests\n" +
			"  arm64, armv7  that image in QEMU: boot, upgrade, roll-back, pulled plugs, Wi-Fi, the store, the Raspberry Pi.\n" +
			"          About two hours for arm64, and more than three for armv7.\n" +
			"          A run without a lane boots arm64 once, and tests more of it when images, kernel-config or pkg/build changed.\n" +
			"          The first run on a slow machine skips it\n" +
			"  mixed   a cluster of all three architectures forms and upgrades\n" +
			"  govulncheck  known vulnerabilities in the Go code of the image; needs Go's vulnerability database,\n" +
			"          or the URL of a copy in CAIRN_VULNDB",
		Example: "  ./build.sh test\n  ./build.sh test unit\n  ./build.sh test all --run TestVMUpgrade\n" +
			"  CAIRN_CHAOS_SEED=17 CAIRN_CHAOS_RUNS=1 ./build.sh test chaos --run TestCluster",
		Args:      cobra.MatchAll(cobra.MaximumNArgs(1), cobra.OnlyValidArgs),
		ValidArgs: slices.Concat([]string{"all"}, lane.Names, lane.Apart),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx := cmd.Context()
			b, err := image.New(ctx, image.Options{})
			if err != nil {
				return err
			}
			o := lane.Options{Lanes: args, Run: run, Output: cmd.OutOrStdout(), Tags: binaries.Tags, Programs: binaries.Packages()}
			switch strings.Join(args, "") {
			case "":
				o.Lanes = lane.Default
			case "all":
				o.Lanes, o.Long = lane.Names, true
			case "arm64", "armv7":
				o.Long = true
			}
			if o.StoreEnv, err = b.StoreEnv(ctx); err != nil {
				return err
			}
			if o.Images, err = filepath.Abs(filepath.Dir(b.Dir())); err != nil {
				return err
			}
			o.Build = func(ctx context.Context, t target.Target) error {
				// A run without a lane tests a sample of arm64. The lane arm64 tests the image as it is released.
				b, err := image.New(ctx, image.Options{Target: t, Quick: len(args) == 0 && t == target.ARM64})
				if err != nil {
					return err
				}
				_, err = b.Image(ctx, false)
				return err
			}
			if slices.ContainsFunc(o.Lanes, lane.StartsQEMU) {
				if err := vm.Install(ctx); err != nil {
					return err
				}
			}
			return lane.Run(ctx, o)
		},
	}
	cmd.Flags().StringVar(&run, "run", "", "only tests that match this pattern, as in go test -run")
	cmd.SetOut(os.Stdout)
	return cmd
}
