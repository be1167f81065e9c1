package stage

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"path"
	"path/filepath"
	"slices"
	"sync"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/cluster/balancer"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/layout"
)

// serverMemory is what the kernel leaves of the 1 GiB that a server needs, on a board that gives some to its GPU.
const serverMemory = 850 << 20

// errOtherCluster says that a backup is not one that an agent can be promoted from.
var errOtherCluster = errors.New("this agent does not trust the backup's CA: the backup is of another cluster, or older than the last " +
	"`cairnctl certificate rotate`. To restore it anyway, make this machine blank with `cairnctl reset`, which deletes its images and volumes")

// checkPromotable returns an error unless the machine can become a server, whatever the backup holds.
func checkPromotable(m Machine, r Request) error {
	switch {
	case r.Join != "" || r.VolumesOnly:
		return errors.New("--promote goes with neither --join nor --volumes-only")
	case m.Membership == nil:
		return errors.New("--promote is for an agent, and this machine belongs to no cluster; leave the flag out")
	case m.Membership.Role != membership.Agent:
		return fmt.Errorf("--promote is for an agent, and this machine is a %s", m.Membership.Role)
	case m.Memory < serverMemory:
		return fmt.Errorf("a server needs 1 GiB of memory, and this machine has %d MiB; promote another agent", m.Memory>>20)
	}
	return nil
}

// checkSource returns an error unless b is the backup of a server of the agent's cluster.
func (m Machine) checkSource(b *backup.Reader) error {
	if !b.Header.Cluster {
		return fmt.Errorf("this is the backup of the agent %s, which has no cluster; --promote needs a server's", b.Header.Node)
	}
	if !slices.ContainsFunc(m.ServerCAs, b.Keys.ServerCA().Equal) {
		return errOtherCluster
	}
	return nil
}

// choosePromotion is Choose for an agent that takes the place of the backup's server. What the agent has stays.
func choosePromotion(b *backup.Reader, m Machine, r Request) (Choice, error) {
	if err := checkPromotable(m, r); err != nil {
		return Choice{}, err
	}
	if err := m.checkSource(b); err != nil {
		return Choice{}, err
	}
	if err := checkKubernetes(b.Header, m); err != nil {
		return Choice{}, err
	}
	c := Choice{
		Cluster: true, IsNew: true, Promote: true, Keys: true, Config: true, Manifests: true, Static: true,
		Membership: b.Membership, // by the old name and identity in it, the cluster moves the old Node's volumes here
	}
	for _, name := range b.Header.StaticPods {
		switch file := path.Join(layout.StaticPodDir, name); {
		case path.Dir(file) != layout.StaticPodDir:
			return Choice{}, fmt.Errorf("%w: it names a static pod %q", backup.ErrNotBackup, name)
		case m.HasDir(file):
			c.Notes = append(c.Notes, fmt.Sprintf("the static pod %s is not restored: this machine has its own of that name", name))
		default:
			c.AddedPods = append(c.AddedPods, name)
		}
	}
	for _, v := range b.Header.Volumes {
		if m.HasDir(v.Path) {
			c.note(v, "this machine has its files already, and keeps them")
		} else {
			c.addVolume(v, m, r)
		}
	}
	if !m.Encrypted {
		c.Notes = append(c.Notes, "this machine's disk is not encrypted, and a server holds all keys and Secrets of the cluster: whoever takes the disk has them")
	}
	return c, nil
}

// checkServersDead returns ErrSplit if a server with that CA answers: one that the backup or the agent knows, or any on the local network.
func (r Restore) checkServersDead(ctx context.Context, ca *x509.Certificate, h backup.Header, m Machine) error {
	latest, _ := balancer.Kept(filepath.Join(r.Root, layout.NodeDir, balancer.FileName)) // the other lists remain
	var hosts []string
	for _, address := range slices.Concat(m.Membership.Servers, latest, r.Network.Find(ctx)) {
		host, _, _ := net.SplitHostPort(address) // all were checked
		hosts = append(hosts, host)
	}
	for _, member := range h.Members {
		hosts = append(hosts, member.Hosts...)
	}
	slices.Sort(hosts)
	hosts = slices.Compact(hosts)
	answers := make([]bool, len(hosts))
	var probing sync.WaitGroup
	for i, host := range hosts {
		probing.Go(func() { answers[i] = r.Network.Probe(ctx, ca, host) == nil })
	}
	probing.Wait()
	if i := slices.Index(answers, true); i >= 0 {
		return fmt.Errorf("a server of this cluster runs at %s, and %w. If it lacks a quorum, `cairnctl store recover` there loses less. "+
			"To replace it anyway, switch it off, or add --force", hosts[i], ErrSplit)
	}
	return ctx.Err() // a probe that was interrupted proves nothing
}

// agentFiles are the files of layout.NodeDir that make a machine an agent. The process join makes a server's.
var agentFiles = []string{"membership.json", "identity.pem", "identity.pem.damaged", "joining", "removed", balancer.FileName}

// keepNodeFiles stages all that a promoted agent still needs of layout.NodeDir: the key and addresses of its pod network, its record for a
// start without a server, and what it knows of its volumes and backups.
func (s Stager) keepNodeFiles() error {
	dir := filepath.Join(s.Root, layout.NodeDir)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		isTemporary := e.Name()[0] == '.'
		if !e.Type().IsRegular() || isTemporary || slices.Contains(agentFiles, e.Name()) {
			continue
		}
		data, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			return err
		}
		if err := s.write(path.Join(nodeDir, e.Name()), data); err != nil {
			return err
		}
	}
	return nil
}

// newerVolumes returns a note for each volume of this machine that the snapshot in file does not know.
func (r Restore) newerVolumes(file string) (notes []string, err error) {
	list, err := volumes.Load(filepath.Join(r.Root, volumes.ListPath))
	if err != nil {
		return nil, nil // after the reboot, the status names their directories all the same
	}
	known, err := backup.PersistentVolumes(file)
	for _, v := range list.Volumes {
		if v.Node == list.Node && !slices.Contains(known, v.Name) {
			notes = append(notes, fmt.Sprintf("the claim %s is newer than the backup. Its files stay; after the reboot, "+
				"`cairnctl volumes restore %[1]s` brings it back", v.ClaimName()))
		}
	}
	return notes, err
}
