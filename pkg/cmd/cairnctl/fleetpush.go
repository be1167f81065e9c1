package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/crypto/ssh"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/bundle"
	"github.com/cairn-os/cairn/pkg/fleet/client"
	"github.com/cairn-os/cairn/pkg/linux/table"
)

const fleetPushLong = `Check and sign a bundle, store it on the hub, and roll it out in waves. DIRECTORY has any of these:

  manifests/            objects of Kubernetes, and HelmCharts
  config/all.yaml       a cloud-config for all machines
  config/servers.yaml   one for servers
  config/agents.yaml    one for agents

Values may have %{SITE}% and %{LABEL:key}%. A site takes the bundle only if its cairn.fleet.signers has the key.
The rollout keeps the sites of the last push, unless you give others. "cairnctl help bundles" on any machine has more.`

// pushed is the JSON of a push. A dry run has no rollout.
type pushed struct {
	Files   []string       `json:"files"`
	Signer  string         `json:"signer,omitempty"`
	Rollout *fleet.Rollout `json:"rollout,omitempty"`
}

func fleetPushCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "push DIRECTORY", Short: "Sign manifests and machine configuration, and roll them out", Long: fleetPushLong,
		Example: "  cairnctl fleet push shops --dry-run\n  cairnctl fleet push shops --key fleet.key\n" +
			"  cairnctl fleet push shops --key fleet.key --wave ring=pilot --soak 10m --wait",
		Args: usage(cobra.ExactArgs(1)),
	}
	flags := addRolloutFlags(cmd, "bundle")
	key := cmd.Flags().String("key", "", "sign with the private SSH key in `FILE`; with a public key, ssh-agent signs")
	prune := cmd.Flags().Bool("prune", false, "also remove from the sites what earlier bundles had, and this one lacks")
	dryRun := cmd.Flags().Bool("dry-run", false, "only check the files; that needs no key and no hub")
	return show(cmd, func(_ context.Context, args []string) (p pushed, err error) {
		fields, err := flags.fields()
		if err != nil {
			return p, err
		}
		if *key == "" && !*dryRun {
			return p, usageError{errors.New("give --key, an SSH key that is in the sites' cairn.fleet.signers")}
		}
		files, err := bundle.Read(args[0])
		if p.Files = slices.Sorted(maps.Keys(files)); err != nil || *dryRun {
			return p, err
		}
		signer, err := bundle.LoadSigner(cmd.Context(), *key, func() (string, error) {
			if !isTerminal(cmd.InOrStdin()) {
				return "", errors.New("it has a passphrase; add it to ssh-agent, and give its public key")
			}
			return askSecret(cmd, "Passphrase of "+*key+": ")
		})
		if err != nil {
			return p, err
		}
		r, err := flags.await(push(flags, files, fields, signer, *prune))
		p.Signer, p.Rollout = ssh.FingerprintSHA256(signer.PublicKey()), &r
		return p, err
	}, func(w io.Writer, p pushed) error {
		if p.Rollout == nil {
			for _, name := range p.Files {
				table.Printf(w, "%s\n", name)
			}
			_, err := fmt.Fprintln(w, "These files make a bundle. Each site checks them again with its own values.")
			return err
		}
		table.Printf(w, "Signed with %s.\n", p.Signer)
		return printRollout(w, *p.Rollout)
	})
}

// push also names the files that the last bundle had and this one lacks.
func push(flags *rolloutFlags, files bundle.Files, fields client.Fields, signer ssh.Signer, prune bool) (fleet.Rollout, error) {
	cmd, at := flags.cmd, flags.place()
	now := time.Now()
	last, err := askHub(cmd, func(c client.Client, ctx context.Context) (bundle.Signed, error) {
		if err := c.CheckClock(ctx, at.Namespace, now); err != nil {
			return nil, err
		}
		return c.LastBundle(ctx, at)
	})
	if err != nil {
		return fleet.Rollout{}, err
	}
	signed, err := bundle.Sign(files, bundle.Head{Serial: now.Unix(), Prune: prune}, signer)
	if err != nil {
		return fleet.Rollout{}, err
	}
	if dropped := last.Dropped(files); len(dropped) > 0 {
		fate := "What they brought stays at the sites, unless you push with --prune."
		if prune {
			fate = "What they brought is removed."
		}
		table.Printf(cmd.ErrOrStderr(), "The last bundle also had %s. %s\n", strings.Join(dropped, ", "), fate)
	}
	return askHub(cmd, func(c client.Client, ctx context.Context) (fleet.Rollout, error) {
		return c.Push(ctx, at, signed, fields)
	})
}
