package stage

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/gofrs/flock"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/restore"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/meminfo"
	"github.com/cairn-os/cairn/pkg/store/offline"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

const lockPath = layout.RunDir + "/restore.lock"

// Restore is one restore on a machine: its checks, the Stager, and the end of the store that it replaces.
type Restore struct {
	Request
	// Force restores although another server of the cluster runs.
	Force bool
	// Watch is how long the servers' machines must be off before a promotion. It is for a caller who may restart a server, and must not
	// take its cluster back in time meanwhile.
	Watch time.Duration
	// FromSeed says that init restores at a first boot, when no process runs yet.
	FromSeed bool

	Root    string // of the machine's files; "/" except in tests
	Init    initctl.Machine
	Store   storeapi.Ask
	Tool    offline.Tool
	Network Network

	// Name names the backup in errors.
	Name string
	// Open opens the backup. It may ask for a passphrase, so it is called only on a machine that can be restored.
	Open func() (*backup.Reader, error)
	// Confirm returns nil if the owner agrees.
	Confirm  func(backup.Header, Choice) error
	Progress io.Writer
}

// Result is a restore that the next boot completes.
type Result struct {
	Backup   backup.Header   `json:"backup"`
	Cluster  bool            `json:"cluster"`            // false: only volumes
	Promoted bool            `json:"promoted,omitempty"` // an agent becomes the server
	Volumes  []backup.Volume `json:"volumes"`
	Notes    []string        `json:"notes,omitempty"`
	Replaced string          `json:"replaced,omitempty"` // the directory that takes the machine's former files
	// Others are the servers and witnesses that must join the restored store.
	Others []backup.Member `json:"others,omitempty"`
}

// Stage checks the backup and prepares its restore at the next boot. After an error nothing has changed.
func (r Restore) Stage(ctx context.Context) (Result, error) {
	m, err := r.machine(ctx)
	if err != nil {
		return Result{}, err
	}
	lock := flock.New(filepath.Join(r.Root, lockPath))
	if locked, err := lock.TryLock(); err != nil {
		return Result{}, err
	} else if !locked {
		return Result{}, errors.New("another restore is under way")
	}
	defer lock.Close()
	b, err := r.Open()
	if err != nil {
		return Result{}, unchanged(err)
	}
	stager, err := r.prepare(ctx, b, m)
	if err == nil {
		err = r.checkQuorum(ctx, stager.Choice)
	}
	if err != nil {
		return Result{}, unchanged(err)
	}
	c := stager.Choice
	if c.forgetsRevocations(b.Header) {
		stager.Review = func() error { return r.review(b, stager, &c) }
	} else if err := r.Confirm(b.Header, c); err != nil {
		return Result{}, err
	}
	plan, err := stager.Run(ctx, b)
	if err != nil {
		return Result{}, unchanged(fmt.Errorf("%s: %w", r.Name, err))
	}
	if err := r.checkQuorum(ctx, c); err != nil { // a server may have died meanwhile
		return Result{}, unchanged(errors.Join(err, plan.Remove(r.Root)))
	}
	if c.endsOwnStore() {
		if err := r.removeOthers(ctx); err != nil {
			fmt.Fprintln(r.Progress, "warning: the other servers may serve the old state until they join:", err)
		}
	}
	result := Result{Backup: b.Header, Cluster: c.Cluster, Promoted: c.Promote, Volumes: c.Volumes, Notes: c.Notes}
	result.Others = c.mustJoin(b.Header.Members, m.Name)
	if len(plan.Paths) > 0 {
		result.Replaced = plan.Replaced()
	}
	return result, nil
}

func unchanged(err error) error { return fmt.Errorf("nothing was changed: %w", err) }

// beginsStore reports whether the machine becomes the first member of a new store.
func (c Choice) beginsStore() bool { return c.Cluster && c.Join == "" }

// endsOwnStore reports whether the other members of the machine's present store must leave it. Those of another cluster may stay.
func (c Choice) endsOwnStore() bool { return c.beginsStore() && !c.IsNew }

// mustJoin returns the members of the backup that must join the machine of that name.
func (c Choice) mustJoin(members []backup.Member, name string) []backup.Member {
	if !c.beginsStore() {
		return nil
	}
	if c.Membership != nil {
		name = c.Membership.Node
	}
	return slices.DeleteFunc(slices.Clone(members), func(m backup.Member) bool { return m.Name == name })
}

// machine describes this machine, or says why it cannot be restored now.
func (r Restore) machine(ctx context.Context) (m Machine, err error) {
	if !r.FromSeed {
		st, err := r.Init.Status(ctx)
		if err == nil {
			err = checkReboot(st)
		}
		if err != nil {
			return m, err
		}
	}
	running, err := release.Load(filepath.Join(r.Root, release.Path))
	if err != nil {
		return m, err
	}
	m.Kubernetes = running.Kubernetes
	m.Name, _ = os.Hostname()                                                 // it cannot fail on Linux
	m.Membership, _ = membership.Load(filepath.Join(r.Root, membership.Path)) // the restore replaces a damaged one
	m.HasDir = func(path string) bool {
		_, err := os.Stat(filepath.Join(r.Root, path))
		return !errors.Is(err, fs.ErrNotExist)
	}
	if m.Keys, err = backup.LoadClusterKeys(filepath.Join(r.Root, layout.StateDir)); err != nil || !r.Promote {
		return m, err
	}
	m.Encrypted = sources.Encrypted(r.Root)
	if m.Memory, err = meminfo.Field(filepath.Join(r.Root, meminfo.Path), "MemTotal"); err != nil {
		return m, err
	}
	if err := checkPromotable(m, r.Request); err != nil {
		return m, err
	}
	m.ServerCAs, err = readCertificates(filepath.Join(r.Root, layout.AgentTLSDir, "server-ca.crt"))
	return m, err
}

func readCertificates(file string) ([]*x509.Certificate, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var der []byte
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		der = append(der, block.Bytes...)
	}
	return x509.ParseCertificates(der)
}

// checkReboot returns an error if the reboot that completes a restore would do harm.
func checkReboot(st status.Status) error {
	switch {
	case st.Trial != nil:
		return errors.New("this release is on trial, and the reboot would cost it a try; wait until `cairnctl status` shows it as confirmed")
	case st.Slot.Live:
		return errors.New("this system runs from memory, and the reboot would lose the restore; install it first")
	}
	return nil
}

// prepare decides what to restore, and checks all that can be checked without reading the whole backup.
func (r Restore) prepare(ctx context.Context, b *backup.Reader, m Machine) (s Stager, err error) {
	if r.FromSeed {
		if err := b.Header.CheckForSeed(); err != nil {
			return s, err
		}
	}
	s = Stager{Root: r.Root, MakeStore: r.makeStore, FromSeed: r.FromSeed}
	if s.Choice, err = Choose(b, m, r.Request); err != nil || !s.Choice.Cluster {
		return s, err
	}
	if s.Choice.Config {
		if err := r.addConfig(&s, b); err != nil {
			return s, fmt.Errorf("the backup's configuration does not fit this machine's; fix that, or use --keep-config:\n%w", err)
		}
	}
	keys := m.Keys
	if s.Choice.Keys {
		keys = b.Keys
	}
	switch {
	case r.Join != "":
		return s, r.awaitServer(ctx, keys.ServerCA())
	case r.Promote && !r.Force:
		if err := r.checkServersOff(ctx, b.Header.Members, m); err != nil {
			return s, err
		}
		return s, r.checkServersDead(ctx, keys.ServerCA(), b.Header, m)
	case r.Force || b.Header.StoreBytes == 0:
		return s, nil
	}
	return s, r.checkAlone(ctx, keys.ServerCA(), b.Header.Members, s.Choice.IsNew)
}

// addConfig gives s the config files to restore.
func (r Restore) addConfig(s *Stager, b *backup.Reader) error {
	own, _, err := sources.Next(r.Root)
	if err != nil {
		return err
	}
	if !r.Promote {
		s.Config, err = Config(b, own)
		return err
	}
	p, err := promoteConfig(b, own, r.KeepConfig)
	s.Config, s.Role, s.Choice.Notes = p.settings, p.role, append(s.Choice.Notes, p.notes...)
	return err
}

// makeStore has cairn-store build a store from a snapshot. Its revisions begin after the microseconds since 1970. So they are
// greater than any that an agent has seen, also if the same backup was restored before on a machine that is gone.
func (r Restore) makeStore(ctx context.Context, dir, snapshot string) error {
	st, _ := r.Store.Status(ctx) // a store that does not answer has no revision
	if err := r.Tool.Restore(ctx, dir, snapshot, max(time.Now().UnixMicro(), st.Revision)); err != nil {
		return fmt.Errorf("build the store: %w", err)
	}
	return nil
}

// Reboot completes a restore that is staged. It first stops the store if that is replaced, so that no server joins the old one while the
// pods end.
func (r Restore) Reboot(ctx context.Context) error {
	if plan, err := restore.Load(r.Root); err == nil && len(plan.Paths) > 0 {
		for _, name := range initctl.StoreUsers() {
			_ = r.Init.Do(ctx, initctl.Request{Verb: initctl.VerbStop, Process: name}) // the machine may not have the process
		}
	}
	if err := r.Init.Do(ctx, initctl.Request{Verb: initctl.VerbReboot}); err != nil {
		return fmt.Errorf("the next boot completes the restore, but the machine did not reboot: %w", err)
	}
	return nil
}
