package stage

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/cluster/atrest"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/revocation"
	"github.com/cairn-os/cairn/pkg/cluster/split"
	"github.com/cairn-os/cairn/pkg/cluster/token"
)

// revocationsFile is below layout.StateDir.
const revocationsFile = "server/" + revocation.FileName

// Access is who may use the cluster of a backup. A machine that was no server of that cluster cannot know who was put out since. So its
// owner must see who counts again, and the join tokens end.
type Access struct {
	Kubeconfigs  []Kubeconfig // those that are valid
	Nodes        []string     // but the one whose place this machine takes
	ConfigTokens []string     // the keys of the first server's configuration whose tokens stay

	tokens  []revocation.Revocation // all others
	servers []string                // their identities
}

// Kubeconfig is the record of a kubeconfig. Package access writes it.
type Kubeconfig struct {
	ID, User         string
	Groups           []string
	Expires, Revoked time.Time
}

// forgetsRevocations reports whether the restored cluster will not know who was put out after the backup.
func (c Choice) forgetsRevocations(h backup.Header) bool {
	return c.beginsStore() && c.IsNew && h.StoreBytes > 0
}

// review completes c and asks the owner once s has unpacked the snapshot. It stages the end of the join tokens, and for a promotion that of the
// backup's servers.
func (r Restore) review(b *backup.Reader, s Stager, c *Choice) error {
	now := time.Now()
	a, err := readAccess(b, s.staged(backup.StoreEntry), now)
	if err != nil {
		return err
	}
	a.Nodes = slices.DeleteFunc(a.Nodes, func(name string) bool { return name == c.Membership.Node })
	c.Access = &a
	if c.Promote {
		notes, err := r.newerVolumes(s.staged(backup.StoreEntry))
		if err != nil {
			return err
		}
		c.Notes = append(c.Notes, notes...)
	}
	if err := r.Confirm(b.Header, *c); err != nil {
		return err
	}
	if err := a.endTokens(s.staged(revocationsFile), now); err != nil || !c.Promote {
		return err
	}
	return split.SavePredecessors(s.staged(""), a.servers)
}

// readAccess reads the snapshot of b that was unpacked to file.
func readAccess(b *backup.Reader, file string, now time.Time) (a Access, err error) {
	err = b.Secrets(file, "kube-system", func(s atrest.Secret) { a.add(s, now) })
	slices.Sort(a.Nodes)
	slices.Sort(a.ConfigTokens)
	slices.SortFunc(a.Kubeconfigs, func(a, b Kubeconfig) int { return strings.Compare(a.User+" "+a.ID, b.User+" "+b.ID) })
	return a, err
}

// add reads a Secret of package access or join. It spells out their names, because those packages link Kubernetes.
func (a *Access) add(s atrest.Secret, now time.Time) {
	switch s.Type {
	case "cairn-os.io/kubeconfig":
		var k Kubeconfig
		if json.Unmarshal(s.Data["kubeconfig.json"], &k) == nil && k.Revoked.IsZero() && now.Before(k.Expires) {
			a.Kubeconfigs = append(a.Kubeconfigs, k)
		}
	case "cairn-os.io/node":
		a.Nodes = append(a.Nodes, strings.TrimPrefix(s.Name, "cairn-node-"))
		if membership.Role(s.Data["role"]) == membership.Server {
			a.servers = append(a.servers, string(s.Data["identity"]))
		}
	case "cairn-os.io/token":
		id := strings.TrimPrefix(s.Name, "cairn-token-")
		if key := token.ConfigKey(id); key == "" {
			expires, _ := time.Parse(time.RFC3339, string(s.Data["expires"])) // zero: never
			a.tokens = append(a.tokens, revocation.Revocation{Kind: revocation.Token, ID: id, Time: now.UTC().Truncate(time.Second), Expires: expires})
		} else if len(s.Data["instead"]) == 0 {
			a.ConfigTokens = append(a.ConfigTokens, key)
		}
	}
}

// endTokens writes the revocations of the join tokens to path. The restored server applies them before it admits a machine.
func (a Access) endTokens(path string, now time.Time) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	list, err := revocation.Open(path)
	if err != nil {
		return err
	}
	for _, r := range a.tokens {
		list.Add(r)
	}
	if err := list.Save(now); err != nil {
		return fmt.Errorf("end the backup's join tokens: %w", err)
	}
	return nil
}
