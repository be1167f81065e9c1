//go:build linux

package main

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/volumetar"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	clustervolumes "github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/filetree"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// backupLock is held during a backup, so that one does not resume the containers that another has paused.
const backupLock = layout.RunDir + "/backup-write.lock"

const backupLong = `Write one encrypted file with all that the cluster is: the store, the key of Secrets, the CAs, the key of service
accounts, manifests, static charts, this machine's configuration, and its volumes whose claims have the annotation
cairn-os.io/backup=true. "cairnctl restore" brings the cluster back from it, also on a new machine.

Without --output-file the backup goes to /var/tmp. Copy it off this machine, and keep its key in another place.

The backup is encrypted with age. Without flags it uses cairn.backup.recipients or cairn.backup.passphrase, or else your keys
in ssh_authorized_keys. If there are none, it asks for a passphrase.

On an agent the backup has only that machine's volumes and configuration. See "cairnctl help backup".`

// backupResult is a backup in a file.
type backupResult struct {
	backup.Summary
	File string `json:"file"`
	// NotOptedIn are the claims, as NAMESPACE/NAME, that have files on this machine and have not asked for backups.
	NotOptedIn []string `json:"not_opted_in,omitempty"`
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
	cmd.AddCommand(backupVerifyCommand())
	cmd.AddCommand(targetCommands(n)...)
	return show(cmd, func(ctx context.Context, _ []string) (r backupResult, err error) {
		cfg, err := n.effectiveConfig()
		if err != nil {
			return r, err
		}
		to, err := keys.choose(cmd, cfg)
		if err != nil {
			return r, err
		}
		r.NotOptedIn, r.ImageDirs = n.claimsNotOptedIn(), imageDirs(n.root)
		write := func(w io.Writer) (err error) {
			r.Summary, err = n.writeBackup(ctx, w, to, cmd.ErrOrStderr())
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
		return r, atomicfile.Create(r.File, func(f *os.File) error { return write(f) })
	}, printBackup)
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
	for _, claim := range r.NotOptedIn {
		fmt.Fprintf(w, "The files of the claim %s are not included.\n", claim)
	}
	if len(r.Volumes) == 0 || len(r.NotOptedIn) > 0 {
		fmt.Fprintf(w, "A volume is backed up only if its claim has the annotation %s=true.\n", clustervolumes.BackupAnnotation)
	}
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

// writeBackup streams a backup of this machine to w, and reports its progress.
func (n node) writeBackup(ctx context.Context, w io.Writer, to backup.Keys, progress io.Writer) (backup.Summary, error) {
	unlock, err := lockFile(filepath.Join(n.root, backupLock), "another backup is being written; try again when it has ended")
	if err != nil {
		return backup.Summary{}, err
	}
	defer unlock()
	source, err := n.backupSource(ctx)
	if err != nil {
		return backup.Summary{}, err
	}
	source.Volumes = func(ctx context.Context, w *tar.Writer) error {
		capture := volumetar.Capture{Volumes: source.Header.Volumes, SpoolDir: filepath.Join(n.root, layout.TempDir), Pause: volumetar.PauseContainers}
		paused, err := capture.Write(ctx, w)
		if err == nil {
			fmt.Fprintf(progress, "The containers that use the volumes were paused for %v.\n", paused.Round(10*time.Millisecond))
		}
		return err
	}
	meter := startMeter(progress, "Written")
	defer meter.stop()
	return backup.Write(ctx, io.MultiWriter(w, meter), to, source)
}

// backupSource gathers what goes into a backup. On a server it has the store take a snapshot.
func (n node) backupSource(ctx context.Context) (s backup.Source, err error) {
	m, err := membership.Load(filepath.Join(n.root, membership.Path))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return s, errors.New("this machine belongs to no cluster yet, so there is nothing to back up; see `cairnctl status`")
	case err != nil:
		return s, err
	case m.Role == membership.Witness:
		return s, errors.New("a witness has neither the cluster's keys nor volumes; make the backup on a server")
	}
	running, err := release.Load(filepath.Join(n.root, release.Path))
	if err != nil {
		return s, err
	}
	s.Header = backup.Header{
		Time: time.Now().UTC().Truncate(time.Second), Node: m.Node, Release: running.Version, Kubernetes: running.Kubernetes,
		Cluster: m.Role == membership.Server,
	}
	if s.Config, err = os.ReadFile(filepath.Join(n.root, sources.Effective)); err != nil {
		return s, err
	}
	if err := n.addVolumes(&s.Header); err != nil {
		return s, err
	}
	if !s.Header.Cluster {
		return s, checkAgentBackup(s.Header)
	}
	s.Dir = filepath.Join(n.root, layout.StateDir)
	if s.Membership, err = m.Encode(); err != nil {
		return s, err
	}
	if s.Keys, err = backup.LoadClusterKeys(s.Dir); err != nil {
		return s, err
	}
	if kind := m.Settings.Datastore; kind != "" && kind != membership.OwnStore {
		s.Header.Warnings = append(s.Header.Warnings, fmt.Sprintf("the cluster's objects are in an external datastore (%v), which needs its own backup", kind))
		return s, nil
	}
	err = n.addSnapshot(ctx, &s)
	return s, err
}

// checkAgentBackup refuses a backup that would have nothing to restore.
func checkAgentBackup(h backup.Header) error {
	switch {
	case len(h.Volumes) > 0:
		return nil
	case h.Incomplete:
		return errors.New(strings.Join(h.Warnings, "; "))
	}
	return fmt.Errorf("this machine is an agent, and none of its volumes has a claim with the annotation %s=true; back up the cluster on a server",
		clustervolumes.BackupAnnotation)
}

// addVolumes adds this machine's volumes whose claims opted in. The warnings name those that opted in and are left out: a server's
// also name those on other machines.
func (n node) addVolumes(h *backup.Header) error {
	warn := func(format string, args ...any) { h.Warnings = append(h.Warnings, fmt.Sprintf(format, args...)) }
	list, err := clustervolumes.Load(filepath.Join(n.root, clustervolumes.ListPath))
	if errors.Is(err, fs.ErrNotExist) {
		dirs, _ := filepath.Glob(filepath.Join(n.root, clustervolumes.Dir, "*_*_*")) // the pattern is right
		if h.Incomplete = len(dirs) > 0; h.Incomplete {
			warn("no volume is in this backup, because the node has not listed its claims yet")
		}
		return nil
	}
	for _, v := range list.Volumes {
		if !v.Backup {
			continue
		}
		one := backup.Volume{Name: v.Name, Namespace: v.Namespace, Claim: v.Claim, Path: v.Path}
		_, missing := os.Stat(filepath.Join(n.root, v.Path))
		isOwn := isOwnVolume(n.root, list.Node, v)
		if isOwn && v.Node != list.Node {
			warn("the claim %s is bound to %s; this backup has the files that are on %s", one, v.Node, h.Node)
		}
		switch problem := cmp.Or(one.Check(), missing); {
		case isOwn && problem == nil:
			one.UsedBytes = filetree.Usage(filepath.Join(n.root, v.Path))
			h.Volumes = append(h.Volumes, one)
		case isOwn:
			h.Incomplete = true
			warn("the claim %s is not in this backup: %v", one, problem)
		case h.Cluster:
			warn("the claim %s is on %s, so its files are only in that machine's backups", one, v.Node)
		}
	}
	return err
}

// isOwnVolume reports whether a volume is on the machine with that root and node name. For some minutes after a new hostname, a volume
// on the machine's own disk is still bound to the old name.
func isOwnVolume(root, nodeName string, v clustervolumes.Volume) bool {
	_, err := os.Stat(filepath.Join(root, v.Path))
	onDataDisk := err == nil && filepath.Dir(v.Path) == clustervolumes.Dir
	return v.Node == nodeName || onDataDisk
}

// claimsNotOptedIn returns backupResult.NotOptedIn.
func (n node) claimsNotOptedIn() (claims []string) {
	list, _ := clustervolumes.Load(filepath.Join(n.root, clustervolumes.ListPath)) // addVolumes reports the error
	for _, v := range list.Volumes {
		if !v.Backup && isOwnVolume(n.root, list.Node, v) {
			claims = append(claims, v.ClaimName())
		}
	}
	return claims
}

// imageDirs returns backupResult.ImageDirs for the machine below root.
func imageDirs(root string) (paths []string) {
	for _, dir := range []string{filepath.Join(root, partition.DataImages), filepath.Join(sources.SeedRoot(root), partition.SeedImages)} {
		if files, _ := os.ReadDir(dir); len(files) > 0 { // most machines have neither directory
			paths = append(paths, dir)
		}
	}
	return paths
}

// addSnapshot has the store take a snapshot, which s reads when it is written.
func (n node) addSnapshot(ctx context.Context, s *backup.Source) error {
	return n.askStore(ctx, func(ctx context.Context, c *storeapi.Client) error {
		st, err := c.Status(ctx)
		if err != nil {
			return err
		}
		taken, err := c.Take(ctx)
		if err != nil {
			return fmt.Errorf("take a snapshot of the store: %w", err)
		}
		s.Header.StoreBytes = taken.Size
		for _, m := range st.Members {
			s.Header.Members = append(s.Header.Members, backup.Member{Name: m.Name, Witness: m.Witness, Hosts: hostsOf(m.Addresses)})
		}
		s.Store = func(ctx context.Context, w io.Writer) error {
			return n.askStore(ctx, func(ctx context.Context, c *storeapi.Client) error { return c.Download(ctx, taken, w) })
		}
		return nil
	})
}

func hostsOf(addresses []string) (hosts []string) {
	for _, address := range addresses {
		if host, _, err := net.SplitHostPort(address); err == nil {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// lockFile takes a lock that ends with the process. If somebody has it, the error's text is busy.
func lockFile(path, busy string) (unlock func(), err error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, explain(err)
	}
	unlock = func() { _ = f.Close() } // nothing was written
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		unlock()
		if errors.Is(err, unix.EWOULDBLOCK) {
			return nil, errors.New(busy)
		}
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}
	return unlock, nil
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
		for line := range strings.Lines(string(data)) {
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
