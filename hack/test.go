package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/build/binaries"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/build/target"
)

const testHelp = `Run one of the three sets of tests. All need root.

  gate     what each change must pass, and the default: the linter, all unit tests, clusters in namespaces, and an upgrade and a
           rollback of the real image in QEMU
  long     all other tests in namespaces; disks, firmware, TPM, installation and netboot in QEMU; a boot of arm64; samples of
           chaos and of power cuts
  release  Kubernetes' conformance tests, all of chaos and of the power cuts, ARM, and other projects' programs

long and release take hours, so run them in shards. With CI set, a test that starts machines or is of long or
release fails if it skips itself. hack/README.md has the details.`

func testCommand() *cobra.Command {
	var choice lane.Choice
	var list bool
	cmd := &cobra.Command{
		Use:   "test [gate|long|release]",
		Short: "Run the tests: what each change must pass, or one of the two longer sets",
		Long:  testHelp,
		Example: "  ./build.sh test\n  ./build.sh test --lane unit\n  ./build.sh test long --shard 3/27\n  ./build.sh test release --list\n" +
			"  ./build.sh test --run TestNativeMembers",
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				choice.Set = lane.Set(args[0])
			}
			all, err := lane.Find(os.DirFS("."))
			if err != nil {
				return err
			}
			tests, err := choice.Of(all)
			if err != nil {
				return err
			}
			if list {
				return listTests(cmd.OutOrStdout(), tests)
			}
			o, err := laneOptions(cmd, choice)
			if err != nil {
				return err
			}
			return lane.Run(cmd.Context(), tests, o)
		},
	}
	f := cmd.Flags()
	f.Var(&choice.Shard, "shard", "only part I of N parts of about the same length")
	f.StringVar((*string)(&choice.Lane), "lane", "", "only one lane: "+lane.Names())
	f.StringVar(&choice.Run, "run", "", "only tests that match this pattern, as in go test -run; of all sets unless you name one")
	f.BoolVar(&list, "list", false, "print the tests and run nothing; those of long and release have their minutes")
	cmd.SetOut(os.Stdout)
	cmd.AddCommand(&cobra.Command{
		Use:     "govulncheck",
		Short:   "Look for known vulnerabilities in the Go code of the image",
		Long:    "Look for known vulnerabilities in the Go code of the image. This needs Go's vulnerability database, or the URL of a copy in CAIRN_VULNDB.",
		Example: "  ./build.sh test govulncheck",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			o, err := laneOptions(cmd, lane.Choice{})
			if err != nil {
				return err
			}
			return lane.CheckVulnerabilities(cmd.Context(), binaries.Packages(), o)
		},
	})
	return cmd
}

// laneOptions connects package lane with the build.
func laneOptions(cmd *cobra.Command, choice lane.Choice) (lane.Options, error) {
	b, err := image.New(cmd.Context(), image.Options{})
	if err != nil {
		return lane.Options{}, err
	}
	storeEnv, errStore := b.StoreEnv(cmd.Context())
	images, errImages := filepath.Abs(filepath.Dir(b.Dir()))
	return lane.Options{
		Choice: choice, Images: images, Output: cmd.OutOrStdout(), Tags: binaries.Tags, StoreEnv: storeEnv,
		Build: buildImage, InstallQEMU: vm.Install, MustRun: os.Getenv("CI") != "",
	}, errors.Join(errStore, errImages)
}

func buildImage(ctx context.Context, t target.Target) error {
	b, err := image.New(ctx, image.Options{Target: t})
	if err != nil {
		return err
	}
	_, err = b.Image(ctx, false)
	return err
}

func listTests(out io.Writer, tests []lane.Test) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "SET\tLANE\tMINUTES\tPACKAGE\tTEST")
	for _, t := range tests {
		minutes := "-"
		if t.Minutes > 0 {
			minutes = fmt.Sprint(t.Minutes)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", t.Set, t.Lane, minutes, t.Package, t.Name)
	}
	if sum := lane.Sum(tests); sum > 0 {
		fmt.Fprintf(w, "tests: %d; minutes on two cores without KVM: about %d\n", len(tests), sum)
	}
	return w.Flush()
}
