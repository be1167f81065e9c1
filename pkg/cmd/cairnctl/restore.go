//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/stage"
	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/restore"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

const (
	restoreLock = layout.RunDir + "/restore.lock"
	// joinLimit is how long --join waits for the server that was restored first, which may be rebooting.
	joinLimit = 5 * time.Minute
	// removeLimit is how long the first server tries to take the others out of the old store.
	removeLimit = 30 * time.Second
)

const restoreBackupLong = `Bring a cluster back from a file of "cairnctl backup", on a blank machine or on one of its servers.

The command first unpacks and checks the whole backup. If that fails, nothing has changed. Then the machine reboots and takes
the backup's state. What it had before is kept in /var/lib/cairn/replaced, and replaced volumes go to the trash.

A blank machine takes the place of the server that made the backup, with its volumes and its configuration. What the machine's
own config files say wins, so it may have another name and address.

With several servers, run the command on one of them. Then run it on each of the others with --join.

FILE may be - for standard input. See "cairnctl help backup".`

// restorer is one run of "cairnctl restore".
type restorer struct {
	node
	cmd *cobra.Command
	stage.Request
	keyFile              *string
	yes, force, fromSeed bool
}

// restoreResult is a restore that the next boot completes.
type restoreResult struct {
	Backup   backup.Header   `json:"backup"`
	Cluster  bool            `json:"cluster"` // false: only volumes
	Volumes  []backup.Volume `json:"volumes"`
	Notes    []string        `json:"notes,omitempty"`
	Replaced string          `json:"replaced,omitempty"` // the directory that takes the machine's former files
	// Others are the servers and witnesses that must join the restored store.
	Others []backup.Member `json:"others,omitempty"`
}

func restoreCommand(n node) *cobra.Command {
	cmd := &cobra.Command{
		Use: "restore FILE", Short: "Bring the cluster back from a backup, and reboot", Long: restoreBackupLong,
		Example: "  cairnctl restore /var/tmp/monday.age\n" +
			"  ssh root@till-1 cairnctl restore /var/tmp/monday.age --key-file - --yes < backup.key\n" +
			"  cairnctl restore /var/tmp/monday.age --join 10.0.0.2",
		Args: usage(cobra.ExactArgs(1)),
	}
	r := &restorer{node: n, cmd: cmd, keyFile: keyFileFlag(cmd)}
	flags := cmd.Flags()
	flags.StringVar(&r.Join, "join", "", "join the server at `ADDRESS`, which was restored first")
	flags.BoolVar(&r.VolumesOnly, "volumes-only", false, "restore only the volumes' files")
	flags.BoolVar(&r.KeepVolumes, "keep-volumes", false, "keep the files of volumes that this machine has")
	flags.BoolVar(&r.KeepConfig, "keep-config", false, "do not take the backup's configuration")
	flags.BoolVar(&r.force, "force", false, "restore although another server of the cluster runs")
	flags.BoolVar(&r.yes, "yes", false, "don't ask")
	flags.BoolVar(&r.fromSeed, "from-seed", false, "init runs the command at a first boot, and reboots by itself")
	_ = flags.MarkHidden("from-seed") // it exists
	var staged bool
	show(cmd, func(ctx context.Context, args []string) (restoreResult, error) {
		result, err := r.stage(ctx, args[0])
		staged = err == nil
		return result, err
	}, printRestored)
	stageAndPrint := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		err := stageAndPrint(cmd, args) // first: the reboot ends the ssh session
		if staged && !r.fromSeed {
			err = errors.Join(err, r.reboot(context.WithoutCancel(cmd.Context())))
		}
		return err
	}
	return cmd
}

// stage checks the backup in file and prepares its restore at the next boot.
func (r *restorer) stage(ctx context.Context, file string) (restoreResult, error) {
	machine, err := r.machine(ctx)
	if err != nil {
		return restoreResult{}, err
	}
	unlock, err := lockFile(filepath.Join(r.root, restoreLock), "another restore is under way")
	if err != nil {
		return restoreResult{}, err
	}
	defer unlock()
	b, err := openBackup(r.cmd, file, *r.keyFile)
	if err != nil {
		return restoreResult{}, fmt.Errorf("%w: %w", errNotConfirmed, err)
	}
	defer b.close()
	stager, err := r.prepare(ctx, b.Reader, machine)
	if err != nil {
		return restoreResult{}, fmt.Errorf("%w: %w", errNotConfirmed, err)
	}
	c := stager.Choice
	describeRestore(r.cmd.ErrOrStderr(), b.Header, c)
	warn(r.cmd, slices.Concat(b.Header.Warnings, c.Notes))
	if !r.fromSeed {
		if err := confirm(r.cmd, r.yes, "restore"); err != nil {
			return restoreResult{}, err
		}
		b.showProgress(r.cmd.ErrOrStderr())
	}
	plan, err := stager.Run(ctx, b.Reader)
	if err != nil {
		return restoreResult{}, fmt.Errorf("%w: %s: %w", errNotConfirmed, file, err)
	}
	result := restoreResult{Backup: b.Header, Cluster: c.Cluster, Volumes: c.Volumes, Notes: c.Notes}
	if c.Cluster {
		result.Replaced = plan.Replaced()
	}
	if c.Cluster && c.Join == "" {
		if !c.IsNew {
			if err := r.removeOthers(ctx); err != nil {
				warn(r.cmd, []string{"the other servers may serve the old state until they join: " + err.Error()})
			}
		}
		self := machine.Name
		if c.Membership != nil {
			self = c.Membership.Node
		}
		result.Others = slices.DeleteFunc(slices.Clone(b.Header.Members), func(m backup.Member) bool { return m.Name == self })
	}
	return result, nil
}

// machine describes this machine, or says why it cannot be restored now.
func (r *restorer) machine(ctx context.Context) (m stage.Machine, err error) {
	if !r.fromSeed {
		st, err := r.status(ctx)
		switch {
		case err != nil:
			return m, err
		case st.Trial != nil:
			return m, errors.New("this release is on trial, and the reboot would cost it a try; wait until `cairnctl status` shows it as confirmed")
		case st.Slot.Live:
			return m, errors.New("this system runs from memory, and the reboot would lose the restore; install it first")
		}
	}
	running, err := release.Load(filepath.Join(r.root, release.Path))
	if err != nil {
		return m, err
	}
	m.Kubernetes = running.Kubernetes
	m.Name, _ = os.Hostname()                                                 // it cannot fail on Linux
	m.Membership, _ = membership.Load(filepath.Join(r.root, membership.Path)) // the restore replaces a damaged one
	m.HasDir = func(path string) bool {
		_, err := os.Stat(filepath.Join(r.root, path))
		return !errors.Is(err, fs.ErrNotExist)
	}
	m.Keys, err = backup.LoadClusterKeys(filepath.Join(r.root, layout.StateDir))
	return m, err
}

// prepare decides what to restore, and checks all that can be checked without reading the whole backup.
func (r *restorer) prepare(ctx context.Context, b *backup.Reader, m stage.Machine) (s stage.Stager, err error) {
	if r.fromSeed && !b.Header.Cluster {
		return s, errAgentBackupInSeed
	}
	if r.Join, err = joinHost(r.Join); err != nil {
		return s, err
	}
	s = stage.Stager{Root: r.root, MakeStore: r.makeStore, FromSeed: r.fromSeed}
	if s.Choice, err = stage.Choose(b, m, r.Request); err != nil || !s.Choice.Cluster {
		return s, err
	}
	if s.Choice.Config {
		line, _ := cmdline.Read(filepath.Join(r.root, cmdline.Path)) // empty if it cannot be read
		own, _, err := sources.Find(r.root, line)
		if err == nil {
			s.Config, err = stage.Config(b, own)
		}
		if err != nil {
			return s, fmt.Errorf("the backup's configuration does not fit this machine's; fix that, or use --keep-config:\n%w", err)
		}
	}
	keys := m.Keys
	if s.Choice.Keys {
		keys = b.Keys
	}
	switch {
	case r.Join != "":
		return s, r.awaitServer(ctx, keys)
	case r.force || b.Header.StoreBytes == 0:
		return s, nil
	}
	return s, r.checkAlone(ctx, keys, b.Header.Members, s.Choice.IsNew)
}

// joinHost returns the host in the value of --join, which may be written like cairn.server_url.
func joinHost(value string) (string, error) {
	if _, err := netip.ParseAddr(value); err == nil || value == "" {
		return value, nil
	}
	u, err := url.Parse("https://" + strings.TrimPrefix(value, "https://"))
	otherPort := err == nil && u.Port() != "" && u.Port() != strconv.Itoa(layout.APIPort)
	if err != nil || u.Hostname() == "" || otherPort {
		return "", usageError{fmt.Errorf("--join must be a server's name or IP address, not %q", value)}
	}
	return u.Hostname(), nil
}

// awaitServer waits until the server of --join answers as one of the backup's cluster.
func (r *restorer) awaitServer(ctx context.Context, keys backup.ClusterKeys) error {
	if isOwnAddress(r.Join) {
		return fmt.Errorf("%s is this machine; --join names the server that was restored first", r.Join)
	}
	ctx, cancel := context.WithTimeout(ctx, joinLimit)
	defer cancel()
	var last error
	err := retry.Poll(ctx, 3*time.Second, func(ctx context.Context) bool {
		err := stage.Probe(ctx, keys.ServerCA(), r.Join)
		if err != nil && last == nil {
			fmt.Fprintf(r.cmd.ErrOrStderr(), "Waiting up to %v for a server of this cluster at %s: %v\n", joinLimit, r.Join, err)
		}
		if ctx.Err() == nil {
			last = err
		}
		return err == nil
	})
	if err != nil {
		return fmt.Errorf("no server of this cluster answers at %s (%v); restore that one first, without --join", r.Join, last)
	}
	return nil
}

// checkAlone refuses to begin a second store beside one that runs without this machine: there would be two clusters with the same
// keys. Servers that share a store with this machine are no obstacle. They join next.
func (r *restorer) checkAlone(ctx context.Context, keys backup.ClusterKeys, members []backup.Member, isNew bool) error {
	var partners []string
	if !isNew {
		st, _ := r.storeStatus(ctx) // a store that does not answer has no partners
		partners = othersOnline(st)
	}
	for _, m := range members {
		if m.Witness || slices.Contains(partners, m.Name) {
			continue
		}
		for _, host := range m.Hosts {
			if !isOwnAddress(host) && stage.Probe(ctx, keys.ServerCA(), host) == nil {
				return fmt.Errorf("a server of this cluster runs at %s, and a restore here would split the cluster in two. "+
					"To join that server, add --join %[1]s. To go back to the backup in spite of it, add --force", host)
			}
		}
	}
	return nil
}

func isOwnAddress(host string) bool {
	own, _ := net.InterfaceAddrs() // an error leaves none
	return slices.ContainsFunc(own, func(a net.Addr) bool { return strings.HasPrefix(a.String(), host+"/") })
}

// makeStore has cairn-store build a store from a snapshot. Its revisions begin after the microseconds since 1970. So they are
// greater than any that an agent has seen, also if the same backup was restored before on a machine that is gone.
func (r *restorer) makeStore(ctx context.Context, dir, snapshot string) error {
	after := time.Now().UnixMicro()
	if st, err := r.storeStatus(ctx); err == nil {
		after = max(after, st.Revision)
	}
	out, err := exec.CommandContext(ctx, r.storeProgram, "restore", "--dir", dir, "--from", snapshot,
		"--after", strconv.FormatInt(after, 10), "--yes").CombinedOutput()
	if err != nil {
		lines := bytes.Split(bytes.TrimSpace(out), []byte("\n"))
		return fmt.Errorf("build the store: %w: %s", err, lines[len(lines)-1])
	}
	return nil
}

// removeOthers ends the store that is replaced, by making this server its only member. Otherwise the others would keep their quorum,
// and nodes would see the old state and the restored one in turns.
func (r *restorer) removeOthers(ctx context.Context) error {
	st, err := r.storeStatus(ctx)
	if err != nil || !st.Quorum {
		return nil // nobody serves it
	}
	ctx, cancel := context.WithTimeout(ctx, removeLimit)
	defer cancel()
	c := storeapi.Open(r.store)
	defer c.Close()
	var last error
	if retry.Poll(ctx, time.Second, func(ctx context.Context) (done bool) {
		done, last = removeNext(ctx, c)
		return done
	}) != nil {
		return cmp.Or(last, ctx.Err())
	}
	return nil
}

// removeNext takes one step towards a store whose only member is that of c. Members that are offline go first, so that the quorum
// lasts.
func removeNext(ctx context.Context, c *storeapi.Client) (done bool, err error) {
	st, err := c.Status(ctx)
	if err != nil {
		return false, err
	}
	if st.Leader != st.ID {
		return false, c.Lead(ctx, st.ID)
	}
	others := slices.DeleteFunc(st.Members, func(m storeapi.Member) bool { return m.ID == st.ID })
	if len(others) == 0 {
		return true, nil
	}
	offline := slices.IndexFunc(others, func(m storeapi.Member) bool { return !m.Online })
	return false, c.Remove(ctx, others[max(offline, 0)].ID)
}

// reboot first stops the store if it is replaced, so that no server joins the old one while the pods end.
func (r *restorer) reboot(ctx context.Context) error {
	if plan, err := restore.Load(r.root); err == nil && len(plan.Paths) > 0 {
		for _, name := range storeUsers {
			_ = r.do(ctx, initctl.Request{Verb: initctl.VerbStop, Process: name}) // the machine may not have the process
		}
	}
	if err := r.do(ctx, initctl.Request{Verb: initctl.VerbReboot}); err != nil {
		return fmt.Errorf("the next boot completes the restore, but the machine did not reboot: %w", err)
	}
	return nil
}

// describeRestore tells the owner what they agree to.
func describeRestore(w io.Writer, h backup.Header, c stage.Choice) {
	fmt.Fprintf(w, "This backup was made on %s at %s. Restoring it:\n", h.Node, h.Time.Format(time.RFC3339))
	say := func(when bool, format string, args ...any) {
		if when {
			fmt.Fprintf(w, "- "+format+"\n", args...)
		}
	}
	say(c.IsNew, "makes this machine a server of that cluster, and sets its present cluster aside")
	say(c.Join != "", "sets this machine's store aside, and copies that of %s", c.Join)
	say(c.Cluster && c.Join == "" && h.StoreBytes > 0, "takes the cluster back to that time: later changes of its objects are lost")
	say(c.Config, "takes the configuration of %s, except where this machine has its own", h.Node)
	for _, v := range c.Volumes {
		say(true, "gives the claim %s the files that it had then", v)
	}
	say(true, "reboots this machine")
}

func printRestored(w io.Writer, r restoreResult) error {
	if len(r.Others) > 0 {
		fmt.Fprintln(w, "The cluster had further members. Run this on each, with the address of this machine, or remove it from the cluster:")
	}
	for _, m := range r.Others {
		if m.Witness {
			fmt.Fprintf(w, "  %s: cairnctl store rejoin\n", m.Name)
		} else {
			fmt.Fprintf(w, "  %s: cairnctl restore FILE --join ADDRESS\n", m.Name)
		}
	}
	if r.Replaced != "" {
		fmt.Fprintf(w, "This machine's former files go to %s; delete that when nothing is missing.\n", r.Replaced)
	}
	_, err := fmt.Fprintln(w, "The backup is complete and unpacked. The machine reboots now; then see `cairnctl status`.")
	return err
}
