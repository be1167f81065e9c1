package create

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/linux/filetree"
)

// checkAgentBackup refuses a backup that would have nothing to restore.
func checkAgentBackup(h backup.Header) error {
	switch {
	case len(h.Volumes) > 0:
		return nil
	case h.Incomplete:
		return errors.New(strings.Join(h.Warnings, "; "))
	}
	return fmt.Errorf("this machine is an agent, and none of its volumes has a claim with the annotation %s=true; back up the cluster on a server",
		volumes.BackupAnnotation)
}

// addVolumes adds this machine's volumes whose claims opted in. The warnings name those that opted in and are left out: a server's
// also name those on other machines.
func (m Machine) addVolumes(h *backup.Header) error {
	warn := func(format string, args ...any) { h.Warnings = append(h.Warnings, fmt.Sprintf(format, args...)) }
	list, err := volumes.Load(m.path(volumes.ListPath))
	if errors.Is(err, fs.ErrNotExist) {
		dirs, _ := filepath.Glob(filepath.Join(m.path(volumes.Dir), "*_*_*")) // the pattern is right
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
		_, missing := os.Stat(m.path(v.Path))
		isOwn := isOwnVolume(m.Root, list.Node, v)
		if isOwn && v.Node != list.Node {
			warn("the claim %s is bound to %s; this backup has the files that are on %s", one, v.Node, h.Node)
		}
		switch problem := cmp.Or(one.Check(), missing); {
		case isOwn && problem == nil:
			one.UsedBytes = filetree.Usage(m.path(v.Path))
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
func isOwnVolume(root, nodeName string, v volumes.Volume) bool {
	_, err := os.Stat(filepath.Join(root, v.Path))
	onDataDisk := err == nil && filepath.Dir(v.Path) == volumes.Dir
	return v.Node == nodeName || onDataDisk
}

// NotOptedIn returns the claims, as NAMESPACE/NAME, that have files on the machine and have not asked for backups.
func (m Machine) NotOptedIn() (claims []string) {
	list, _ := volumes.Load(m.path(volumes.ListPath)) // addVolumes reports the error
	for _, v := range list.Volumes {
		if !v.Backup && isOwnVolume(m.Root, list.Node, v) {
			claims = append(claims, v.ClaimName())
		}
	}
	return claims
}
