package main

import (
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/cairn-os/cairn/pkg/build/image"
)

func releaseCommand() *cobra.Command {
	var o image.Options
	var r image.ReleaseOptions
	cmd := &cobra.Command{
		Use:   "release [amd64|arm64|armv7|all]",
		Short: "Build the image of a target and add it to the release directory",
		Long: "Build the image of a target and add it to the release directory, out/release: what machines upgrade from, on\n" +
			"any web server or USB drive. The directory is signed; it may hold several versions and targets. It writes no\n" +
			"disk.img.zst: for new machines, run \"./build.sh image\" with the same --version and --keys.\n\n" +
			"Deltas are made against the newest other version in the directory, and in each that --base names. A version that\n" +
			"is there already is replaced only if it is a pre-release, such as 1.2.0-rc.1.\n\n" +
			"Without --keys your development keys sign, which are made at first use and trusted by images that you build without\n" +
			"--keys. For others see cairnctl release keys --help; build all images with them. A directory that other keys signed\n" +
			"is refused, also as --base.",
		Example: "  ./build.sh release\n  ./build.sh release all --version 1.2.0 --keys keys --base /srv/cairn/1.1.0\n" +
			"  ./build.sh release --version 1.3.0 --keys keys --channel stable --floor 1.2.0 --from 1.1.0",
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return forTargets(cmd.Context(), args, o, func(b *image.Builder) error {
				report, err := b.Release(cmd.Context(), r)
				if err != nil {
					return err
				}
				_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s  release directory: %s\n", report, filepath.Join(o.Out, "release"))
				return err
			})
		},
	}
	addReleaseFlags(cmd.Flags(), &o, &r)
	cmd.Flags().StringArrayVar(&o.Bake, "bake", nil, bakeUsage)
	return cmd
}

// addReleaseFlags adds the flags that release and dist share.
func addReleaseFlags(f *pflag.FlagSet, o *image.Options, r *image.ReleaseOptions) {
	f.StringVar(&o.Out, "out", "out", "directory of the outputs")
	f.StringVar(&o.Version, "version", "", "version of the release (default: the tree's own)")
	f.StringVar(&o.Keys, "keys", "", "folder of the keys that sign (default: development keys)")
	o.AddKernelFlags(f)
	f.StringVar(&r.Channel, "channel", "stable", "channel whose newest version this becomes; empty for none")
	f.StringVar(&r.Floor, "floor", "", "version below which no machine of the channel may go down (default: as before)")
	f.StringVar(&r.From, "from", "", "oldest version from which machines may come here directly (default: any)")
	f.StringArrayVar(&r.Bases, "base", nil, "release directory with an earlier version that machines come from; may come several times")
}
