package stage

import (
	"crypto/x509"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// Request is what the owner asks for.
type Request struct {
	// Join is the host of the server that was restored first. The machine then gets the store from there. "" makes this machine
	// the first.
	Join        string
	VolumesOnly bool // restore the volumes, and leave the cluster alone
	KeepVolumes bool // leave the volumes that this machine has alone
	KeepConfig  bool // do not restore the configuration
	// Promote makes an agent the server of its cluster, in the place of the one that made the backup.
	Promote bool
}

// Machine is the machine to restore on.
type Machine struct {
	Name       string
	Kubernetes string                 // the version that it runs
	Membership *membership.Membership // nil if it belongs to no cluster
	Keys       backup.ClusterKeys
	HasDir     func(path string) bool

	// These matter only for a promotion.
	ServerCAs []*x509.Certificate // that the agent trusts
	Memory    int64               // in bytes
	Encrypted bool
}

// Choice is what a restore takes from a backup.
type Choice struct {
	// Cluster says that the machine becomes a server of the backup's cluster. If it is false, only Volumes and StaticPods are restored.
	Cluster bool
	// IsNew says that the machine is no server of that cluster yet.
	IsNew bool
	// Join and Promote are those of Request.
	Join    string
	Promote bool
	// Membership replaces the machine's, unless it is nil.
	Membership *membership.Membership

	Keys, Config, Manifests, Static, StaticPods bool
	// AddedPods are the files of the backup's static pods that a promoted agent gets beside its own.
	AddedPods []string

	Volumes []backup.Volume
	// Access is who counts again, if this machine cannot know who was put out after the backup. Only Restore sets it.
	Access *Access
	// Notes tell the owner what stays out, and why.
	Notes []string
}

// Choose decides what the machine takes from a backup, or says why it cannot restore it. It changes nothing.
//
// All servers share the store and the keys. The configuration, manifests, static pods and volumes belong to the server that made the
// backup. A machine gets those if it has that server's name, or if it is new and takes that server's place under another name.
// An agent's backup is for a machine of that agent's name, unless the request is VolumesOnly.
func Choose(b *backup.Reader, m Machine, r Request) (Choice, error) {
	if r.VolumesOnly && r.KeepVolumes {
		return Choice{}, errors.New("--volumes-only and --keep-volumes contradict each other")
	}
	if r.Promote {
		return choosePromotion(b, m, r)
	}
	isOtherAgent := !b.Header.Cluster && !strings.EqualFold(b.Header.Node, m.Name)
	if isOtherAgent && !r.VolumesOnly {
		return Choice{}, fmt.Errorf("this is the backup of the agent %s, which has its volumes but no cluster, and this machine is %s. "+
			"To bring a cluster back, use a server's backup. To put those volumes here anyway, add --volumes-only", b.Header.Node, m.Name)
	}
	if !b.Header.Cluster || r.VolumesOnly {
		return chooseVolumesOnly(b.Header, m, r)
	}
	if err := checkServer(b.Header, m); err != nil {
		return Choice{}, err
	}
	isNew := m.Membership == nil || !m.Keys.SameCluster(b.Keys)
	isOtherServer := slices.ContainsFunc(b.Header.Members, func(member backup.Member) bool { return member.Name == m.Name })
	takesPlace := isNew && r.Join == "" && !isOtherServer
	isMaker := m.Name == b.Header.Node || takesPlace

	c := Choice{
		Cluster: true, IsNew: isNew, Join: r.Join,
		// A server keeps its CAs, which its agents trust, if they were rotated since the backup.
		Keys:       isNew || m.Keys.Check() != nil,
		Config:     isNew && isMaker && !r.KeepConfig,
		Manifests:  isMaker,
		Static:     isNew || isMaker,
		StaticPods: isMaker && len(b.Header.StaticPods) > 0,
	}
	switch {
	case r.Join != "":
		c.Membership = &membership.Membership{
			Role: membership.Server, Node: m.Name, Settings: b.Membership.Settings,
			Servers: []string{layout.Address(r.Join, layout.APIPort)}, StorePeers: []string{layout.Address(r.Join, layout.StorePort)},
		}
	case isNew && isMaker:
		c.Membership = b.Membership // by the old name and identity in it, the cluster moves the old Node's volumes here
	case isNew:
		old := b.Membership
		c.Membership = &membership.Membership{
			Role: old.Role, Node: m.Name, Founded: old.Founded, Servers: old.Servers, StorePeers: old.StorePeers, Settings: old.Settings,
		}
	}
	for _, v := range b.Header.Volumes {
		switch {
		case !isMaker && !m.HasDir(v.Path):
			c.note(v, "it belongs to "+b.Header.Node+". Restore this backup there, or here with --volumes-only")
		case isNew && m.HasDir(v.Path):
			c.note(v, "this machine has its files already. They may be newer; use --volumes-only to replace them")
		default:
			c.addVolume(v, m, r)
		}
	}
	return c, nil
}

func checkServer(h backup.Header, m Machine) error {
	switch {
	case m.Membership == nil || m.Membership.Role == membership.Server:
		return checkKubernetes(h, m)
	case m.Membership.Role == membership.Agent:
		return errors.New("the backup is a server's, and this machine is an agent. If its servers are dead, add --promote: " +
			"it then becomes the server, and keeps its images and volumes")
	}
	return fmt.Errorf("the backup is a server's, and this machine's role is %s. Restore it on a server or a blank machine; "+
		"`cairnctl reset` makes this one blank", m.Membership.Role)
}

func checkKubernetes(h backup.Header, m Machine) error {
	isSame := h.Kubernetes == m.Kubernetes
	if !isSame && release.KubernetesSkips(h.Kubernetes, m.Kubernetes) {
		return fmt.Errorf("the backup is of Kubernetes %s, and this machine runs %s. Kubernetes cannot skip a minor version or go back: "+
			"restore on release %s, then upgrade", h.Kubernetes, m.Kubernetes, h.Release)
	}
	return nil
}

func chooseVolumesOnly(h backup.Header, m Machine, r Request) (Choice, error) {
	if r.Join != "" {
		return Choice{}, errors.New("--join needs a server's backup, and does not go with --volumes-only")
	}
	c := Choice{StaticPods: !r.VolumesOnly && len(h.StaticPods) > 0}
	for _, v := range h.Volumes {
		c.addVolume(v, m, r)
	}
	switch {
	case len(c.Volumes) > 0 || c.StaticPods:
		return c, nil
	case len(c.Notes) > 0:
		return c, errors.New(c.Notes[0])
	}
	return c, errors.New("the backup has no volumes")
}

func (c *Choice) addVolume(v backup.Volume, m Machine, r Request) {
	switch parent := filepath.Dir(v.Path); {
	case !m.HasDir(parent):
		c.note(v, parent+" does not exist. Mount its disk, then use --volumes-only")
	case r.KeepVolumes && m.HasDir(v.Path):
		c.note(v, "--keep-volumes keeps its files")
	default:
		c.Volumes = append(c.Volumes, v)
	}
}

func (c *Choice) note(v backup.Volume, why string) {
	c.Notes = append(c.Notes, fmt.Sprintf("the claim %s is not restored: %s", v, why))
}

// paths returns what the restore replaces below layout.StateDir.
func (c Choice) paths() []string {
	var paths []string
	add := func(when bool, more ...string) {
		if when {
			paths = append(paths, more...)
		}
	}
	add(c.Cluster, storeDir)
	add(c.Config, configFile)
	add(c.StaticPods, backup.StaticPodsDir)
	add(c.Promote, config.PromotedFile)
	for _, name := range c.AddedPods {
		paths = append(paths, path.Join(backup.StaticPodsDir, name))
	}
	if c.IsNew {
		return append(paths, "server", nodeDir) // as a whole: the rest in them is another cluster's, or an agent's
	}
	add(c.Keys, "server/tls", "server/encryption.yaml")
	add(c.Manifests, backup.ManifestsDir)
	add(c.Static, backup.StaticDir)
	add(c.Membership != nil, membershipFile)
	return paths
}
