package main

import (
	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/build/binaries"
	"github.com/cairn-os/cairn/pkg/build/dist"
)

func distCommand() *cobra.Command {
	var o dist.Options
	cmd := &cobra.Command{
		Use:   "dist [amd64|arm64|armv7|all]",
		Short: "Make a whole release: the release directory and all downloads",
		Long: "Make a whole release. The command adds the version to the signed directory out/release, as \"release\" does, and\n" +
			"writes the downloads into out/dist/VERSION: disk images, the CD, netboot files, cairnctl for Linux and macOS, SBOMs,\n" +
			"licence texts, the list of sources, release notes and SHA256SUMS. It uploads nothing.\n\n" +
			"A version that is no pre-release needs --keys, a tree without uncommitted changes, and a section in CHANGELOG.md.\n" +
			"See overlay/usr/share/doc/cairn/publish.md.",
		Example: "  ./build.sh dist amd64 --version 1.4.0-rc.1 --cairnctl linux/amd64\n" +
			"  ./build.sh dist all --version 1.4.0 --keys keys --url https://releases.example.com/cairn",
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if o.Targets, err = namedTargets(args); err != nil {
				return err
			}
			return dist.Build(cmd.Context(), o, cmd.OutOrStdout())
		},
	}
	addReleaseFlags(cmd.Flags(), &o.Image, &o.Release)
	cmd.Flags().StringSliceVar(&o.Cairnctl, "cairnctl", binaries.Workstations, "platforms to compile cairnctl for")
	cmd.Flags().StringVar(&o.URL, "url", "", "address at which you will serve the release directory, for the release notes")
	return cmd
}
