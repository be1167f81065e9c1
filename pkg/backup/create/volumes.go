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
	"github.com/cairn-os/cairn/pkg/backup/scope"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/linux/filetree"
)

// checkAgentBackup refuses a backup that would have nothing to restore, or none of the agent's volumes.
func checkAgentBackup(h backup.Header) error {
	switch {
	case len(h.Volumes) == 0 && h.Incomplete:
		return errors.New(strings.Join(h.Warnings, "; "))
	case len(h.Volumes)+len(h.StaticPods) == 0:
		return errors.New("this machine is an agent, and has no claim and no static pod to back up; back up the cluster on a server")
	}
	return nil
}

// addScope adds this machine's volumes and static pods, and what is left out. The warnings name the volumes that it should add and cannot.
func (m Machine) addScope(h *backup.Header) error {
	s, err := scope.Of(m.Root, h.Cluster)
	if err != nil {
		return err
	}
	h.StaticPods, h.LeftOut = s.StaticPods, s.LeftOut
	warn := func(format string, args ...any) { h.Warnings = append(h.Warnings, fmt.Sprintf(format, args...)) }
	if _, err := os.Stat(m.path(volumes.ListPath)); errors.Is(err, fs.ErrNotExist) {
		dirs, _ := filepath.Glob(filepath.Join(m.path(volumes.Dir), "*_*_*")) // the pattern is right
		if h.Incomplete = len(dirs) > 0; h.Incomplete {
			warn("no volume is in this backup, because the node has not listed its claims yet")
		}
	}
	for _, v := range s.Volumes {
		one := backup.Volume{Name: v.Name, Namespace: v.Namespace, Claim: v.Claim, Path: v.Path}
		if v.Node != s.Node {
			warn("the claim %s is bound to %s; this backup has the files that are on %s", one, v.Node, h.Node)
		}
		_, missing := os.Stat(m.path(v.Path))
		if err := cmp.Or(one.Check(), missing); err != nil {
			h.Incomplete = true
			warn("the claim %s is not in this backup: %v", one, err)
			continue
		}
		one.UsedBytes = filetree.Usage(m.path(v.Path))
		h.Volumes = append(h.Volumes, one)
	}
	return nil
}
