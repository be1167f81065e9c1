package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/linux/table"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
	"github.com/cairn-os/cairn/pkg/upgrade/serve"
	"github.com/cairn-os/cairn/pkg/upgrade/verify"
	"github.com/cairn-os/cairn/pkg/usertext"
)

const releaseLong = `Serve, check and renew release directories, and manage the keys that sign them. "./build.sh release" makes such a directory.
These commands need no node.`

func releaseCommand(root string) *cobra.Command {
	return group("release", "Serve, check and sign the releases that machines upgrade from", releaseLong,
		releaseServeCommand(), releaseVerifyCommand(root), releaseRenewCommand(), releaseKeysCommand())
}

func releaseServeCommand() *cobra.Command {
	var listen string
	cmd := &cobra.Command{
		Use:   "serve DIR",
		Short: "Serve a release directory to machines, until interrupted",
		Long: "Serve a release directory to machines, until interrupted. Any other web server works, too: the directory holds only files.\n" +
			"Machines continue a download that broke off.",
		Example: "  cairnctl release serve /mnt/usb/release\n  cairnctl release serve out/release --listen 192.168.1.5:8000",
		Args:    usage(cobra.ExactArgs(1)),
		RunE: func(cmd *cobra.Command, args []string) error {
			return serveRelease(cmd.Context(), args[0], listen, cmd.OutOrStdout())
		},
	}
	cmd.Flags().StringVar(&listen, "listen", ":8080", "address and port to listen on")
	return cmd
}

func serveRelease(ctx context.Context, dir, listen string, out io.Writer) error {
	if err := serve.Check(dir); err != nil {
		return err
	}
	var config net.ListenConfig
	l, err := config.Listen(ctx, "tcp", listen)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "Serving %s until interrupted. On a machine:\n", dir)
	for _, address := range serve.Addresses(l.Addr()) {
		fmt.Fprintf(out, "  cairnctl upgrade --source http://%s\n", address)
	}
	return serve.Directory(ctx, l, dir)
}

func releaseVerifyCommand(root string) *cobra.Command {
	var anchor string
	own := false // the directory's own root metadata are trusted
	cmd := &cobra.Command{
		Use:   "verify DIR",
		Short: "Check all signatures and chunks of a release directory",
		Long: "Check all signatures and chunks of a release directory. Print its releases and how long machines accept them.\n\n" +
			"--root names the root metadata to trust. By default that is the file of this machine (" + release.AnchorPath + ").\n" +
			"Without such a file the directory's own first root metadata are used, which only shows that the directory is intact.",
		Example: "  cairnctl release verify /mnt/usb/release\n  cairnctl release verify out/release --root keys/1.root.json",
		Args:    usage(cobra.ExactArgs(1)),
	}
	cmd.Flags().StringVar(&anchor, "root", "", "trusted root metadata, a `FILE`")
	return show(cmd, func(ctx context.Context, args []string) (*verify.Report, error) {
		if err := serve.Check(args[0]); err != nil {
			return nil, err
		}
		var trusted []byte
		var err error
		if trusted, own, err = readAnchor(anchor, filepath.Join(root, release.AnchorPath), args[0]); err != nil {
			return nil, err
		}
		report, err := verify.Directory(ctx, args[0], trusted, time.Now())
		if errors.Is(err, verify.ErrAnchor) && !own {
			return nil, fmt.Errorf("%s: %w", cmp.Or(anchor, release.AnchorPath), err)
		}
		if err != nil {
			return nil, fmt.Errorf("%s is damaged or not trusted: %w", args[0], err)
		}
		return report, nil
	}, func(w io.Writer, r *verify.Report) error { return printReleases(w, r, own) })
}

// readAnchor returns the trusted root metadata. own is true if they are the directory's.
func readAnchor(flag, machine, dir string) (data []byte, own bool, err error) {
	if flag != "" {
		data, err = usertext.ReadFile(flag)
		return data, false, err
	}
	data, err = os.ReadFile(machine)
	if errors.Is(err, fs.ErrNotExist) {
		data, err = os.ReadFile(filepath.Join(dir, "metadata", "1.root.json"))
		own = true
	}
	return data, own, err
}

func printReleases(out io.Writer, r *verify.Report, own bool) error {
	mb := func(n int64) float64 { return float64(n) / 1e6 }
	for _, one := range r.Releases {
		fmt.Fprintf(out, "Release %s for %s, Kubernetes %s: images of %.1f MB; full download %.1f MB in %d chunks\n",
			one.Version, one.Target, one.Kubernetes, mb(one.Size), mb(one.Full), one.Chunks)
		for _, u := range one.Updates {
			note := ""
			if !u.Checked {
				note = " (only their lengths are checked: that version is not here)"
			}
			fmt.Fprintf(out, "  from %s: %d deltas, %.1f MB%s\n", u.From, u.Deltas, mb(u.Size), note)
		}
	}
	for _, c := range r.Channels {
		floor := ""
		if c.Floor != "" {
			floor = ", floor " + c.Floor
		}
		fmt.Fprintf(out, "Channel %s of %s: %s%s\n", c.Name, c.Target, c.Version, floor)
	}
	t := table.New(out)
	fmt.Fprintln(t, "METADATA\tVALID UNTIL\tRENEWED BY")
	for _, m := range r.Metadata {
		by := "cairnctl release renew"
		if m.Role == "root" {
			by = "cairnctl release keys rotate"
		}
		table.Printf(t, "%s\t%s\t%s\n", m.Role, m.Expires.Format(time.RFC3339), by)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	trust := "Signatures and chunks are right"
	if own {
		trust = "Chunks are right, and signatures by the directory's own keys: name the keys that you trust with --root"
	}
	_, err := fmt.Fprintf(out, "%s; valid until %s\n", trust, r.Expires.Format(time.RFC3339))
	return err
}
