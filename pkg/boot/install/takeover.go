package install

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/filetree"
	"github.com/cairn-os/cairn/pkg/linux/wipe"
)

// k3OS has its data where Cairn's slots go. So a takeover first builds the machine's new /var on the USB drive, in a folder below
// takeoverDir. It erases the disk only when that copy is complete, and after a power cut it continues with the copy. In the
// end it wipes the copy, which has the cluster's secrets.
const (
	takeoverDir = layout.StateDir + "/takeover"
	// finishedCopy is where the copy lies from the end of a takeover until it is wiped.
	finishedCopy = takeoverDir + "/last"
)

// copyOf returns the folder for the copy of d. It knows the disk by its serial number, or else by its place in this machine.
func (s *System) copyOf(d Disk) string {
	read := func(patterns ...string) (text string) {
		for _, pattern := range patterns {
			paths, _ := filepath.Glob(pattern) // the patterns are right
			for _, path := range paths {
				data, _ := os.ReadFile(path) // each bus has others
				text += strings.TrimSpace(string(data))
			}
		}
		return text
	}
	disk := "/sys/block/" + d.Name
	mark := cmp.Or(read(disk+"/wwid", disk+"/serial", disk+"/device/wwid", disk+"/device/cid"),
		d.Name+read("/sys/class/dmi/id/product_uuid", "/sys/class/net/eth0/address"))
	return fmt.Sprintf("%s/disk-%.8x", s.takeovers, sha256.Sum256(fmt.Append(nil, mark, d.Size, d.Model)))
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// takeover builds Cairn's /var from the partition K3OS_STATE.
type takeover struct {
	from, to string // where the partition is mounted, and the new /var
	seed     []byte // the new disk's; it comes before k3OS's config files
	own      bool   // the machine keeps k3OS's config files
	progress func(string)
}

// saveK3OS copies what d shall keep to the USB drive, unless an earlier installation has done so and erased d.
func (s *System) saveK3OS(ctx context.Context, d Disk, o Options) error {
	if d.k3osState == "" {
		o.Progress("continue with the copy of k3OS's data on this USB drive")
		return nil
	}
	return withMounted(d.k3osState, "ext4", unix.MS_RDONLY, func(dir string) error { return s.copyState(ctx, d, dir, o) })
}

// copyState makes the copy of d, whose K3OS_STATE is mounted at dir.
func (s *System) copyState(ctx context.Context, d Disk, dir string, o Options) (err error) {
	t := takeover{from: dir, to: s.copyOf(d) + ".new", seed: s.seed, own: true, progress: o.Progress}
	if o.Config != nil {
		t.seed, t.own = o.Config, false
	}
	if err := errors.Join(wipe.Tree(t.to), os.MkdirAll(t.to+"/lib/cairn/config.d", 0o755)); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, wipe.Tree(t.to)) }()
	if err := t.check(); err != nil {
		return err
	}
	if err := t.documents(); err != nil {
		return err
	}
	if err := wipe.Tree(s.lastCopy()); err != nil { // for its room, and only now that the checks have passed
		return err
	}
	if err := t.objects(ctx); err != nil {
		return err
	}
	if err := t.files(ctx); err != nil {
		return err
	}
	data, _ := partition.Find(s.table, partition.Data)
	if used, room := filetree.Usage(t.to), (d.Size-data.Start)/10*9; used > room {
		return fmt.Errorf("k3OS's data has %s, and beside Cairn the disk has room for %s", gigabytes(used), gigabytes(room))
	}
	unix.Sync()
	return errors.Join(wipe.Tree(s.copyOf(d)), os.Rename(t.to, s.copyOf(d)), atomicfile.SyncDir(s.takeovers))
}

// lastCopy returns finishedCopy, or its place in a test.
func (s *System) lastCopy() string { return filepath.Join(s.takeovers, filepath.Base(finishedCopy)) }

// WipeCopy overwrites and removes the USB drive's copy of d, whose takeover must be complete. It also wipes what is left of earlier
// takeovers that are. It renames the copy first, so that after a power cut no takeover continues with a part of it.
func (s *System) WipeCopy(d Disk, progress func(string)) error {
	if !exists(s.copyOf(d)) && !exists(s.lastCopy()) {
		return nil
	}
	progress("wipe the copy of k3OS's data on this USB drive")
	err := wipe.Tree(s.lastCopy())
	if err == nil && exists(s.copyOf(d)) {
		if err = errors.Join(os.Rename(s.copyOf(d), s.lastCopy()), atomicfile.SyncDir(s.takeovers)); err == nil {
			err = wipe.Tree(s.lastCopy())
		}
	}
	if err != nil {
		return fmt.Errorf("this USB drive still has a copy of k3OS's data, with its secrets: %w", err)
	}
	return errors.Join(atomicfile.SyncDir(s.takeovers), wipe.Trim(strings.TrimSuffix(s.takeovers, strings.TrimPrefix(takeoverDir, "/var"))))
}

// Folders of k3OS, below K3OS_STATE.
const (
	k3osVar = "k3os/data/var"
	k3osDir = k3osVar + "/lib/rancher/k3os"
	k3sDir  = k3osVar + "/lib/rancher/k3s"
)

// check refuses a cluster in etcd, and symbolic links in the place of folders that must be kept. They may lead anywhere.
func (t takeover) check() error {
	if exists(filepath.Join(t.from, k3sDir, "server/db/etcd/member")) {
		return errors.New("k3s keeps this cluster in etcd, and a takeover reads only SQLite; save your manifests and volumes, then give --erase")
	}
	for _, dir := range []string{k3osDir, k3sDir + "/storage", k3sDir + "/server/db", k3sDir + "/server/manifests"} {
		for ; dir != "."; dir = filepath.Dir(dir) {
			if target, err := os.Readlink(filepath.Join(t.from, dir)); err == nil {
				return fmt.Errorf("k3OS's %s is a symlink to %s; put the folder itself there", strings.TrimPrefix(dir, "k3os/data"), target)
			}
		}
	}
	return nil
}

// readDocuments returns the config files of k3OS, in their order.
func (t takeover) readDocuments() (found []config.Source, err error) {
	paths, _ := filepath.Glob(filepath.Join(t.from, k3osDir, "config.d/*")) // the pattern is right
	for _, path := range slices.Concat([]string{t.from + "/k3os/system/config.yaml", filepath.Join(t.from, k3osDir, "config.yaml")}, paths) {
		if s, err := config.ReadSource(path); err == nil {
			found = append(found, config.Source{Name: "k3OS's " + strings.TrimPrefix(path, t.from), Data: s.Data})
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	return found, nil
}

// nodeName returns the name that k3OS's node has, to which its volumes are bound. old is k3OS's configuration, and next the new one.
func (t takeover) nodeName(old, next *config.Config) (string, error) {
	nameless := old.Cairn.Cluster.UniqueName && next.Hostname == ""
	if next.Cairn.Cluster.UniqueName || nameless {
		return "", errors.New("with unique_name or --with-node-id the node would get a new name, and lose its volumes; give its present name as hostname instead")
	}
	if old.Cairn.Cluster.UniqueName { // only the owner knows the name with its ID
		return next.Hostname, nil
	}
	generated, _ := os.ReadFile(filepath.Join(t.from, k3osDir, "hostname")) // only without a configured name
	return cmp.Or(old.Hostname, strings.TrimSpace(string(generated))), nil
}

// documents gives the machine its name, and the config files of k3OS if it keeps them.
func (t takeover) documents() error {
	found, err := t.readDocuments()
	if err != nil {
		return err
	}
	old := config.Salvage(found)
	if !t.own {
		found = nil
	}
	all := append([]config.Source{{Name: "the USB drive's config file", Data: t.seed}}, found...)
	c := config.Salvage(all)
	samePlace := c.EffectiveRole() == old.EffectiveRole() && c.Cairn.ServerURL == old.Cairn.ServerURL
	if t.own && !samePlace {
		return errors.New("the USB drive's config file would give the machine another role or server_url; use a USB drive without those keys, or --config")
	}
	if t.own && t.seed != nil {
		t.progress("the USB drive's config file fills in what those of k3OS leave open")
	}
	kept := &config.Config{}
	if kept.Hostname, err = t.nodeName(old, c); err != nil {
		return err
	}
	if c.EffectiveRole() == config.RoleServer && c.Cairn.Cluster.PodSecurity == "" { // k3s let pods do anything
		kept.Cairn.Cluster.PodSecurity = "privileged"
	}
	if c.EffectiveRole() == config.RoleServer && c.Cairn.ServerURL == "" && c.Cairn.Cluster.FlannelBackend() == "" { // its firewalls let that pass
		kept.Cairn.Cluster.Flannel = cmp.Or(old.Cairn.Cluster.FlannelBackend(), config.FormerFlannel)
	}
	text, err := kept.Marshal()
	if err != nil {
		return err
	}
	all = append(all, config.Source{Name: "the machine's name", Data: text})
	for _, w := range config.Warnings(all) {
		t.progress("warning: " + w.String())
	}
	if _, _, err := config.Merge(all); err != nil {
		return fmt.Errorf("the new system would refuse the configuration; fix it, or give another by --config:\n%w", err)
	}
	for i, s := range all[1:] {
		name := fmt.Sprintf("%s/k3os-%02d.yaml", sources.Dir, i)
		if i == len(found) {
			name = sources.Dir + "/takeover.yaml"
		} else if i == 0 {
			name = sources.Owner
		}
		err = errors.Join(err, os.WriteFile(t.to+strings.TrimPrefix(name, "/var"), s.Data, 0o600))
	}
	return err
}

// objects makes a store from the database of a server.
func (t takeover) objects(ctx context.Context) (err error) {
	db := filepath.Join(t.from, k3sDir, "server/db")
	if !exists(db + "/state.db") {
		return nil
	}
	scratch := t.to + "/db"
	defer func() { err = errors.Join(err, wipe.Tree(scratch)) }()
	if err := copyTree(ctx, scratch, db, "k3s's database", t.progress); err != nil {
		return err
	}
	out, err := exec.CommandContext(ctx, layout.CairnStore, "import-k3s", "--from", scratch+"/state.db", "--dir", t.to+"/lib/cairn/store").CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(out))
	}
	t.progress(string(bytes.TrimSpace(out)))
	return nil
}

// notKept are the folders of k3OS's root that only k3OS and k3s use, and those whose parts are kept one by one.
var notKept = strings.Fields(`.base .root bin boot dev etc k3os lib lib64 lost+found proc run sbin sys tmp usr var
	var/cache var/lock var/log var/run var/tmp var/lib
	var/lib/kubelet var/lib/cni var/lib/connman var/lib/dbus var/lib/nfs var/lib/rancher var/lib/rancher/k3s var/lib/rancher/k3os`)

// k3sManifests are those that k3s and k3OS put into the manifests directory.
var k3sManifests = strings.Fields(`ccm.yaml coredns.yaml local-storage.yaml metrics-server rolebindings.yaml runtimes.yaml traefik.yaml
	system-upgrade-controller.yaml system-upgrade-plans`)

// placeInVar returns where a folder of k3OS's root goes below Cairn's /var.
func placeInVar(name string) string {
	mountedFromVar := []string{"home", "opt", "data", "media", "mnt", "srv"}
	if slices.Contains(mountedFromVar, name) {
		return name
	}
	to, inVar := strings.CutPrefix(name, "var/")
	if taken := append(mountedFromVar, "k3os", "lib/cairn"); inVar && !slices.Contains(taken, to) {
		return to
	}
	return "k3os/" + name // Cairn's root is read-only, or Cairn uses that path
}

// files copies volumes, manifests, and the folders in which owners keep files.
func (t takeover) files(ctx context.Context) error {
	places := [][2]string{
		{k3sDir + "/storage", "lib/cairn/storage"}, {k3sDir + "/server/manifests", "lib/cairn/server/manifests"},
		{k3sDir + "/server/static", "lib/cairn/server/static"}, {k3sDir + "/agent/images", "lib/cairn/images"},
	}
	for _, pattern := range []string{"*", "var/*", "var/lib/*", "var/lib/rancher/*"} {
		names, _ := fs.Glob(os.DirFS(t.from+"/k3os/data"), pattern) // the pattern is right
		for _, name := range slices.DeleteFunc(names, func(name string) bool { return slices.Contains(notKept, name) }) {
			places = append(places, [2]string{"k3os/data/" + name, placeInVar(name)})
		}
	}
	for _, p := range places {
		from, shown := filepath.Join(t.from, p[0]), strings.TrimPrefix(p[0], "k3os/data")
		entries, err := os.ReadDir(from)
		if empty := err == nil && len(entries) == 0; empty || !exists(from) {
			continue
		}
		if strings.HasPrefix(p[1], "k3os/") {
			t.progress("warning: " + shown + " moves to /var/" + p[1] + "; change the pods that use it")
		}
		if err := copyTree(ctx, filepath.Join(t.to, p[1]), from, shown, t.progress); err != nil {
			return err
		}
	}
	var err error
	for _, name := range k3sManifests {
		err = errors.Join(err, os.RemoveAll(filepath.Join(t.to, "lib/cairn/server/manifests", name)))
	}
	return err
}

// copyTree copies a folder, and compares the copy on the disk with it.
func copyTree(ctx context.Context, to, from, name string, progress func(string)) error {
	total := filetree.Usage(from)
	progress(fmt.Sprintf("copy %s: %d MiB", name, total/mib))
	done := make(chan error, 1)
	go func() {
		err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), filetree.Copy(ctx, to, from))
		if err == nil {
			err = filetree.Compare(ctx, to, from)
		}
		done <- err
	}()
	for every := time.Tick(10 * time.Second); ; {
		select {
		case <-every:
			progress(fmt.Sprintf("copy and compare %s: %d of %d MiB", name, filetree.Usage(to)/mib, total/mib))
		case err := <-done:
			if errors.Is(err, unix.ENOSPC) {
				return fmt.Errorf("no room for the %d MiB of %s; use a larger USB drive or disk", total/mib, name)
			}
			return err
		}
	}
}
