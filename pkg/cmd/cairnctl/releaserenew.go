package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/linux/table"
	"github.com/cairn-os/cairn/pkg/upgrade/signing"
)

func releaseRenewCommand() *cobra.Command {
	var keys string
	cmd := &cobra.Command{
		Use:   "renew DIR --keys KEYS",
		Short: "Renew the signatures of a release directory before they expire",
		Long: `Renew the signatures of a release directory before they expire. Signatures expire so that nobody can hold machines at an old
release: that of timestamp after 180 days, those of snapshot and targets after two years, that of root after ten years. A new
release renews all but root's. Without a new release, run this command once a month, for example by cron. Machines may use
the directory meanwhile.

KEYS is a folder that "cairnctl release keys init" made. On this machine it needs N.root.json and

  timestamp-N.key   each time
  snapshot-N.key    every 18 months, and after that key was replaced
  targets-N.key     every 18 months

If a signature expires within 180 days and its key is missing, the command renews the others and exits with code 1. Renew
root's with "cairnctl release keys rotate" and "sign-root".

"./build.sh release" without --keys signs with development keys: ~/.local/share/cairn/release-keys.

If you copy the directory to a web server afterwards, copy metadata/timestamp.json last.`,
		Example: "  cairnctl release renew /srv/cairn --keys keys\n" +
			"  @monthly cairnctl release renew /srv/cairn --keys /etc/cairn/keys >/dev/null    in a crontab: mails only errors",
		Args: usage(cobra.ExactArgs(1)),
	}
	cmd.Flags().StringVar(&keys, "keys", "", "`FOLDER` of the keys that sign the directory's releases")
	return show(cmd, func(_ context.Context, args []string) (r renewal, err error) {
		if keys == "" {
			return r, usageError{errors.New("--keys is missing: the folder of the keys that sign the directory's releases")}
		}
		k, err := signing.OpenPart(keys)
		if err != nil {
			return r, err
		}
		if r.Metadata, err = k.Renew(args[0], time.Now()); err != nil {
			return r, err
		}
		if err := lacking(r.Metadata, keys); err != nil {
			return r, finding{err}
		}
		return r, nil
	}, printRenewal)
}

// renewal is what a renewal leaves.
type renewal struct {
	Metadata []signing.Document `json:"metadata"`
}

func printRenewal(out io.Writer, r renewal) error {
	t := table.New(out)
	fmt.Fprintln(t, "METADATA\tVALID UNTIL\tNOW")
	for _, d := range r.Metadata {
		now := "as before"
		switch {
		case d.Signed:
			now = "signed anew"
		case len(d.Lacks) > 0:
			now = "to be renewed"
		}
		table.Printf(t, "%s\t%s\t%s\n", d.Role, d.Expires.Format(time.RFC3339), now)
	}
	return t.Flush()
}

// lacking returns an error for each document that must be signed elsewhere, because its key is not here.
func lacking(documents []signing.Document, keys string) error {
	var all []error
	for _, d := range documents {
		switch {
		case len(d.Lacks) == 0:
		case d.Role == "root":
			all = append(all, fmt.Errorf("root's metadata end on %s: run cairnctl release keys rotate %s, then sign-root, then this again",
				d.Expires.Format(time.DateOnly), keys))
		default:
			all = append(all, fmt.Errorf("%s's metadata end on %s: run this where the key of %s is; it is not in %s",
				d.Role, d.Expires.Format(time.DateOnly), strings.Join(d.Lacks, " and that of "), keys))
		}
	}
	return errors.Join(all...)
}
