package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/build/image"
)

const bakeUsage = `file of "docker save" whose container images machines have without a registry; may come several times`

func command() *cobra.Command {
	root := &cobra.Command{
		Use:           "build.sh",
		Short:         "Build Cairn's images and releases",
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.AddCommand(imageCommand(), releaseCommand())
	return root
}

func imageCommand() *cobra.Command {
	var o image.Options
	var largeSectors bool
	cmd := &cobra.Command{
		Use:     "image [TARGET]",
		Short:   "Build the image of a target into out/TARGET/",
		Example: "  ./build.sh image\n  ./build.sh image amd64 --out /tmp/out\n  ./build.sh image --bake traefik.tar",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				o.Target = args[0]
			}
			b, err := image.New(cmd.Context(), o)
			if err != nil {
				return err
			}
			out, err := b.Image(cmd.Context(), true)
			if err == nil && largeSectors {
				err = b.LargeSectors(cmd.Context(), out)
			}
			if err != nil {
				return err
			}
			fmt.Fprint(cmd.OutOrStdout(), out.Summary)
			return nil
		},
	}
	cmd.Flags().BoolVar(&largeSectors, "4k", false, "also write disk-4k.img.zst, for disks that have only sectors of 4096 bytes")
	cmd.Flags().StringArrayVar(&o.Bake, "bake", nil, bakeUsage)
	cmd.Flags().StringVar(&o.Out, "out", "out", "directory of the outputs")
	cmd.Flags().StringVar(&o.Version, "version", "", "version to stamp the image with (default: the tree's own)")
	cmd.Flags().StringVar(&o.Keys, "keys", "", "folder of the keys whose releases the image trusts (default: development keys)")
	return cmd
}
