// Package scope decides which of a machine's data go into its backups, and names the rest. The status and the backup both ask it. It
// touches only the data disk, because other disks may hang.
package scope

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/layout"
)

// Scope is what a backup made now would have and lack, beside the cluster and the configuration.
type Scope struct {
	// Node is the name to which the machine's volumes should be bound. It is "" if the node has no list of them.
	Node       string
	Volumes    []volumes.Volume
	StaticPods []string // the names of their files
	LeftOut    status.Omissions
}

// Of returns the Scope of the machine below root. Only a server names the claims of other machines.
func Of(root string, server bool) (s Scope, err error) {
	list, err := volumes.Load(filepath.Join(root, volumes.ListPath))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return s, err
	}
	omit := func(kind status.OmissionKind, names ...string) {
		for _, name := range names {
			s.LeftOut = append(s.LeftOut, status.Omission{Kind: kind, Name: name})
		}
	}
	if s.Node = list.Node; s.Node == "" {
		omit(status.Unlisted, "")
	}
	for _, v := range list.Volumes {
		switch own := isOwn(root, list.Node, v); {
		case own && v.Backup:
			s.Volumes = append(s.Volumes, v)
		case !own && !server:
		case v.Backup:
			s.LeftOut = append(s.LeftOut, status.Omission{Kind: status.OtherMachine, Name: v.ClaimName(), Node: v.Node})
		default:
			omit(status.OptedOut, v.ClaimName())
		}
	}
	omit(status.OtherClass, list.OtherClaims...)
	for _, v := range list.Unbound {
		if v.MadeByProvisioner() && !slices.Contains(list.OtherClaims, v.ClaimName()) {
			omit(status.Released, v.ClaimName())
		}
	}
	omit(status.HostPath, list.HostPaths...)
	omit(status.OtherFiles, "")
	s.StaticPods, err = staticPods(root)
	return s, err
}

// Claims returns NAMESPACE/CLAIM of each of the Volumes.
func (s Scope) Claims() (names []string) {
	for _, v := range s.Volumes {
		names = append(names, v.ClaimName())
	}
	return names
}

// isOwn reports whether a volume is on the machine with that root and node name. For some minutes after a new hostname, a volume on the
// machine's own disk is still bound to the old name.
func isOwn(root, node string, v volumes.Volume) bool {
	if v.Node == node || filepath.Dir(v.Path) != volumes.Dir {
		return v.Node == node
	}
	_, err := os.Stat(filepath.Join(root, v.Path))
	return err == nil
}

// staticPods returns the names of the files that the kubelet reads.
func staticPods(root string) (names []string, err error) {
	entries, err := os.ReadDir(filepath.Join(root, layout.StaticPodDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if !e.IsDir() && !strings.HasPrefix(e.Name(), ".") {
			names = append(names, e.Name())
		}
	}
	return names, err
}
