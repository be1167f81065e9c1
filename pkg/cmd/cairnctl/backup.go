//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/create"
	"github.com/cairn-os/cairn/pkg/backup/limit"
	"github.com/cairn-os/cairn/pkg/backup/target"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/usertext"
)

const backupLong = `Write one encrypted file with all that the cluster is: the store, the key of Secrets, the CAs, the key of service
accounts, manifests, static charts, this machine's configuration, its static pods, and its local-path volumes. A claim stays
out if it has the annotation cairn-os.io/backup=false. "cairnctl restore" brings the cluster back, also on a new machine.

Without --output-file the backup goes to /var/tmp. Copy it off this machine, and keep its key in another place.

The backup is encrypted with age. Without flags it uses cairn.backup.recipients or cairn.backup.passphrase, or else your keys
in ssh_authorized_keys. If there are none, it asks for a passphrase.

On an agent the backup has only that machine's volumes, static pods and configuration. See "cairnctl help backup".`

// backupResult is a backup in a file.
type backupResult struct {
	backup.Summary
	File string `json:"file"`
	// OptedOut repeats the claims of that kind in LeftOut, as NAMESPACE/NAME.
	OptedOut []string `json:"not_opted_in,omitempty"`
	// ImageDirs are the directories to which the owner has copied container images. No backup has them.
	ImageDirs []string `json:"image_dirs,omitempty"`
}

func backupCommand(n node) *cobra.Command {
	var file string
	var keys keyFlags
	cmd := &cobra.Command{
		Use: "backup", Short: "Write an encrypted backup of the cluster, or verify one", Long: backupLong,
		Example: "  ssh root@till-1 cairnctl backup --output-file - > monday.age\n" +
			"  cairnctl backup --output-file /var/lib/usb/monday.age --recipient age1ql3z7hjy54pw3...\n" +
			"  cairnctl backup --passphrase-file /run/passphrase",
		Args: usage(cobra.NoArgs),
	}
	cmd.Flags().StringVar(&file, "output-file", "", "write it to `FILE`, which must not exist; - is standard output")
	keys.add(cmd)
	rateText := cmd.Flags().String("rate-limit", "", "write at most `RATE` a second, such as 500KiB or 2Mbit")
	cmd.AddCommand(backupVerifyCommand())
	cmd.AddCommand(targetCommands(n)...)
	return show(cmd, func(ctx context.Context, _ []string) (r backupResult, err error) {
		rate, err := parseRateFlag(*rateText)
		if err != nil {
			return r, err
		}
		cfg, err := n.effectiveConfig()
		if err != nil {
			return r, err
		}
		to, err := keys.choose(cmd, cfg)
		if err != nil {
			return r, err
		}
		m := n.backedUp(cmd.ErrOrStderr())
		r.ImageDirs = m.ImageDirs()
		write := func(w io.Writer) (err error) {
			meter := startMeter(cmd.ErrOrStderr(), "Written")
			defer meter.stop()
			r.Summary, err = m.Write(ctx, limit.Rate(ctx, io.MultiWriter(w, meter), rate), to)
			for _, o := range r.LeftOut {
				if o.Kind == status.OptedOut {
					r.OptedOut = append(r.OptedOut, o.Name)
				}
			}
			return err
		}
		if r.File = file; file == standardStream {
			out := cmd.OutOrStdout()
			if isTerminal(out) {
				return r, usageError{errors.New("standard output is a terminal; redirect it to a file, and run ssh without -t")}
			}
			cmd.SetOut(cmd.ErrOrStderr()) // the summary must not end up in the backup
			return r, write(out)
		}
		hostname, _ := os.Hostname() // it cannot fail on Linux
		r.File = cmp.Or(file, filepath.Join(n.root, layout.TempDir, backup.FileName(hostname, time.Now())))
		return r, atomicfile.Create(r.File, func(f *os.File) error {
			if target.CheckAway(filepath.Dir(r.File), filepath.Join(n.root, layout.StateDir)) == nil {
				return write(f)
			}
			if err := write(limit.Room(f)); !errors.Is(err, limit.ErrNoRoom) {
				return err
			}
			return fmt.Errorf("%w; make room, or give --output-file with - or a file on another disk", limit.ErrNoRoom)
		})
	}, printBackup)
}

func (n node) backedUp(progress io.Writer) create.Machine {
	return create.Machine{Root: n.root, Store: n.askStore, Progress: progress}
}

func printBackup(w io.Writer, r backupResult) error {
	place := r.File
	if place == standardStream {
		place = "standard output"
	}
	fmt.Fprintf(w, "Wrote %s to %s.\n", mebibytes(r.Bytes), place)
	for _, v := range r.Volumes {
		fmt.Fprintf(w, "It has the files of the claim %s, %s.\n", v, mebibytes(v.UsedBytes))
	}
	for _, name := range r.StaticPods {
		fmt.Fprintf(w, "It has the static pod %s.\n", name)
	}
	printOmissions(w, r.LeftOut, r.Recipients)
	for _, dir := range r.ImageDirs {
		fmt.Fprintf(w, "The container images in %s are not included. Keep a copy of them for a restore.\n", dir)
	}
	for _, warning := range r.Warnings {
		fmt.Fprintf(w, "Warning: %s\n", warning)
	}
	_, err := fmt.Fprintln(w, "Keep the backup off this machine, and check it there with `cairnctl backup verify`.")
	return err
}

// effectiveConfig returns the configuration that the machine runs with.
func (n node) effectiveConfig() (*config.Config, error) {
	cfg, err := config.Load(filepath.Join(n.root, sources.Effective))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%w: run this command on the machine, or give --node NAME", errUnreachable)
	case errors.Is(err, config.ErrNoConfig):
		return new(config.Config), nil
	}
	return cfg, explain(err)
}

// parseRateFlag returns the bytes per second of --rate-limit, or 0 if that is not given.
func parseRateFlag(text string) (int64, error) {
	n, err := config.ParseRate(text)
	if err != nil && text != "" {
		return 0, usageError{fmt.Errorf("--rate-limit %w", err)}
	}
	return n, nil
}

// keyFlags say who can decrypt a new backup.
type keyFlags struct {
	recipients                     []string
	recipientsFile, passphraseFile string
}

func (f *keyFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringArrayVarP(&f.recipients, "recipient", "r", nil, "encrypt to this age or SSH public `KEY`; may be repeated")
	cmd.Flags().StringVarP(&f.recipientsFile, "recipients-file", "R", "", "encrypt to the public keys in `FILE`, one on each line; - is standard input")
	cmd.Flags().StringVar(&f.passphraseFile, "passphrase-file", "", "encrypt to the passphrase in `FILE`; - is standard input")
}

// choose returns the keys of the flags, else those of the configuration, else a passphrase that it asks for.
func (f *keyFlags) choose(cmd *cobra.Command, cfg *config.Config) (backup.Keys, error) {
	keys, err := f.read(cmd)
	if err != nil {
		return keys, err
	}
	if len(keys.Recipients) > 0 || keys.Passphrase != "" {
		return keys, keys.Check()
	}
	if keys.Recipients, keys.Passphrase = cfg.BackupKeys(); len(keys.Recipients) > 0 || keys.Passphrase != "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "Encrypting to %s.\n", configuredKeys(cfg))
		for _, key := range cfg.BackupRecipients().Skipped {
			fmt.Fprintf(cmd.ErrOrStderr(), "Not encrypting to %s.\n", key)
		}
		return keys, nil
	}
	if !isTerminal(cmd.InOrStdin()) {
		return keys, errors.New("backups are encrypted, and there is no key: give --recipient or --passphrase-file, or set cairn.backup.recipients")
	}
	if keys.Passphrase, err = askSecret(cmd, "Passphrase for the backup: "); err != nil {
		return keys, err
	}
	if err := keys.Check(); err != nil {
		return keys, err
	}
	again, err := askSecret(cmd, "The same again: ")
	if err == nil && again != keys.Passphrase {
		err = errors.New("the two passphrases differ")
	}
	return keys, err
}

func (f *keyFlags) read(cmd *cobra.Command) (backup.Keys, error) {
	keys := backup.Keys{Recipients: f.recipients}
	if f.recipientsFile != "" {
		data, err := readKeyFile(cmd, f.recipientsFile)
		if err != nil {
			return keys, err
		}
		for line := range strings.Lines(string(usertext.Decode(data))) {
			if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
				keys.Recipients = append(keys.Recipients, line)
			}
		}
		if len(keys.Recipients) == len(f.recipients) {
			return keys, fmt.Errorf("%s has no public key", f.recipientsFile)
		}
	}
	if f.passphraseFile != "" {
		data, err := readKeyFile(cmd, f.passphraseFile)
		if err != nil {
			return keys, err
		}
		if keys.Passphrase, err = backup.ParsePassphrase(data); err != nil {
			return keys, fmt.Errorf("%s: %w", f.passphraseFile, err)
		}
	}
	return keys, nil
}

// configuredKeys names where Config.BackupKeys are from.
func configuredKeys(cfg *config.Config) string {
	switch b := cfg.Cairn.Backup; {
	case b.Passphrase != "":
		return "cairn.backup.passphrase"
	case len(b.Recipients) > 0:
		return "cairn.backup.recipients"
	}
	return "the ed25519 and RSA keys in ssh_authorized_keys"
}
