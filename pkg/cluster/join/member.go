package join

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"syscall"

	"github.com/cairn-os/cairn/pkg/cluster/balancer"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/cluster/split"
)

// resume gives a member what it lacks. The membership stays whatever the configuration says now. Only a new name makes an
// agent or a witness join again, because its certificates hold the name.
func (j Joiner) resume(ctx context.Context, m *membership.Membership) error {
	j.compare(m)
	j.Role = m.Role
	if m.Role == membership.Server {
		return j.resumeServer(ctx, m)
	}
	if err := remove(j.joiningFile()); err != nil { // after a cut behind the membership
		return err
	}
	const lost = "this machine lost the identity by which its cluster knows it"
	identity, err := Identity(j.Dir)
	lacking := j.lacking(m.Role)
	replaced := err == nil && m.Identity != "" && m.Identity != identity
	switch {
	case errors.Is(err, fs.ErrNotExist) || replaced:
		return j.joinAgain(ctx, CodeIdentity, lost)
	case lacking != "":
		return j.joinAgain(ctx, CodeConfig, lacking+" is missing")
	case m.Node != j.Node:
		return j.joinAgain(ctx, CodeConfig, fmt.Sprintf("this machine joined as %s and is called %s now", m.Node, j.Node))
	}
	err = j.refresh(ctx, m)
	switch code := refusalCode(err); {
	case code == CodeRemoved:
		return j.joinAgain(ctx, CodeRemoved, "this machine was removed from its cluster")
	case code == CodeIdentity && j.canJoin():
		// It joined again by another identity, was cut off before it saved that, and bringBack restored the old one.
		return j.joinAgain(ctx, CodeIdentity, lost)
	}
	return err
}

// resumeServer is resume for a server. It has the keys of the CAs, so it makes most files by itself.
func (j Joiner) resumeServer(ctx context.Context, m *membership.Membership) error {
	if successor := split.Successor(j.Dir); successor != "" {
		return refuse(CodeConfig, "%s has replaced this server: copy what you need from its volumes, then flash it again; "+
			"see \"cairnctl help dead-machine\"", successor)
	}
	if err := j.checkDatastore(m); err != nil {
		return err
	}
	if err := remove(j.joiningFile()); err != nil {
		return err
	}
	if _, err := os.Stat(j.identityFile()); err != nil {
		if _, err := j.ensureIdentity(); err != nil {
			return err
		}
	}
	if m.Founded {
		if err := j.checkClusterKeys(); err != nil {
			return err
		}
		if err := j.ensureFounded(m); err != nil {
			return err
		}
	} else {
		if lacking := j.lacking(m.Role); lacking != "" {
			return j.joinAgain(ctx, CodeConfig, lacking+" is missing")
		}
		if err := j.ensurePKI(m); err != nil {
			return err
		}
	}
	return j.followServer(m)
}

// followServer saves the membership if the server has a new name, or a new identity as after a restore. The control plane finds
// the Nodes of earlier names by the identities; see FormerName.
func (j Joiner) followServer(m *membership.Membership) error {
	identity, err := Identity(j.Dir)
	if err != nil {
		return err
	}
	renamed := m.Node != j.Node
	newIdentity := m.Identity != "" && m.Identity != identity
	if !renamed && !newIdentity {
		return nil
	}
	if renamed {
		if err := checkNodeName(j.Node); err != nil {
			return err
		}
		j.Log.Warn("join: this server has a new name; its volumes move to the new Node, and the old one is deleted", "was", m.Node, "is", j.Node)
		m.Node = j.Node
	}
	if newIdentity {
		m.FormerIdentities = append(m.FormerIdentities, m.Identity)
	}
	return j.save(m)
}

// checkClusterKeys refuses to start a founding server that lacks a key which nobody can make again.
func (m Machine) checkClusterKeys() error {
	keys := []string{m.path(serverDir, encryptionName)}
	for _, name := range pki.CAs() {
		keys = append(keys, pki.PairFile(m.path(serverTLS), name))
	}
	if lost := missing(keys...); lost != "" {
		return refuse(CodeConfig, "%s is missing, and the whole cluster depends on it: copy it from another server or a backup. "+
			"Without it, \"cairnctl reset\" makes this machine begin anew, without its cluster", lost)
	}
	return nil
}

func (j Joiner) canJoin() bool { return j.ServerURL != "" && j.Token != "" }

// joinAgain lets a member join its cluster once more. why tells its owner what is wrong. The old membership stays until
// the machine has joined.
func (j Joiner) joinAgain(ctx context.Context, code Code, why string) error {
	if !j.canJoin() {
		return refuse(code, "%s: give this machine cairn.server_url and a valid cairn.token to join its cluster again, "+
			"or return it to its factory state with \"cairnctl reset\"", why)
	}
	j.Log.Warn("join: joining again", "cause", why)
	err := j.join(ctx)
	if dial, ok := errors.AsType[*net.OpError](err); ok && dial.Op == "dial" {
		if other := j.otherServer(ctx); other != "" {
			j.ServerURL = "https://" + other
			err = j.join(ctx)
		}
	}
	if r := new(Refusal); errors.As(err, &r) {
		return refuse(r.Code, "%s, and joining again fails: %s", why, r.Text)
	}
	return err
}

// otherServer returns host:port of a server that has the CA of this machine's cluster, or "". The configured one may be dead for good.
func (j Joiner) otherServer(ctx context.Context) (found string) {
	known, _ := balancer.Kept(j.path("node", balancer.FileName)) // the local network may still offer one
	r := Renewer{Machine: j.Machine, Servers: func() []string { return known }}
	_ = r.each(ctx, func(s remote, roots []*x509.Certificate) error { // the caller reports the configured server's error
		_, err := s.do(ctx, s.client(roots), http.MethodGet, CAPath, nil, maxCA)
		if err == nil {
			found = s.address
		}
		return err
	})
	return found
}

// compare logs where the configuration differs from the membership.
func (j Joiner) compare(m *membership.Membership) {
	if j.Role != m.Role {
		j.Log.Warn("join: the configuration names another role; this machine keeps the one it joined with until it is reset", "role", m.Role, "configured", j.Role)
	}
	u, err := url.Parse(j.ServerURL)
	unknown := err == nil && !slices.Contains(m.Servers, hostPort(u))
	if j.ServerURL != "" && (m.Founded || unknown) {
		j.Log.Warn("join: the configuration names another server; this machine uses it if it is of its cluster, and joins another cluster only after a reset", "configured", j.ServerURL)
	}
	if j.Settings == nil {
		return
	}
	for _, c := range m.Settings.Conflicts(*j.Settings) {
		if c.Key != membership.KeyDatastore { // see checkDatastore
			j.Log.Warn("join: a setting of the cluster is fixed when it begins; this machine uses the cluster's", "key", c.Key, "configured", c.Own, "cluster", c.Cluster)
		}
	}
}

// checkDatastore refuses to start a server whose configuration names another datastore than its cluster's. The server would
// serve another state under the cluster's name, without any of the running pods.
func (j Joiner) checkDatastore(m *membership.Membership) error {
	if j.Settings == nil {
		return nil
	}
	have, want := m.Settings.Datastore, j.Settings.Datastore
	if want == "" || have == want {
		return nil
	}
	return refuse(CodeConfig, "%s is %v here, and this server's cluster keeps its state in %v: restore the configuration. "+
		"A cluster cannot move to another datastore; \"cairnctl reset\" makes this machine begin anew", membership.KeyDatastore, want, have)
}

// worksWithoutIdentity reports whether an agent has lost its identity and can do without, and says so. Its node works with
// the certificates, and renews them by themselves. To join again at once, maybe with an expired token or while no server
// answers, would only stop what works.
func (j Joiner) worksWithoutIdentity(m *membership.Membership) bool {
	_, err := Identity(j.Dir)
	sameAgent := m.Role == membership.Agent && m.Node == j.Node
	if err == nil || !sameAgent {
		return false
	}
	if Removed(j.Dir) || j.lacking(m.Role) != "" {
		return false
	}
	for _, name := range ownFiles(m.Role) {
		if leaf, err := loadLeaf(j.path(name)); err != nil || !j.clock().Before(leaf.NotAfter) {
			return false
		}
	}
	j.Log.Error("join: this node works with its certificates, without its identity", "error", err)
	j.Status(fmt.Sprintf("%v: this machine goes on by the certificates that it has. When they have expired, "+
		"it needs cairn.server_url and a valid cairn.token to join its cluster again", err))
	return true
}

// mendIdentity sets a damaged identity aside if the machine can get another one. m is nil while it is no member. A server
// simply makes one, and so does a machine that is no member yet. The cluster knows agents and witnesses by theirs, so they
// need a token first.
func (j Joiner) mendIdentity(ctx context.Context, m *membership.Membership) error {
	err := j.readIdentity(ctx)
	if errors.Is(err, syscall.EIO) && !errors.Is(err, errDamaged) {
		return err
	}
	if !errors.Is(err, errDamaged) {
		return nil // whoever needs the identity reports what else is wrong with it
	}
	if m != nil && m.Role != membership.Server && !j.canJoin() {
		return j.joinAgain(ctx, CodeIdentity, err.Error())
	}
	j.Log.Error("join: this machine gets another identity", "error", err, "kept", j.damagedFile())
	j.Status(fmt.Sprintf("%v: this machine gets another one", err))
	return j.setAside()
}

// readings is how often the disk may fail to read an identity before it counts as damaged: half a minute in all.
const readings = 5

// readIdentity reads the identity, and tries again while the disk fails: a bus that resets, or a low voltage, passes.
func (j Joiner) readIdentity(ctx context.Context) error {
	wait := firstPause
	for n := 1; ; n++ {
		_, err := loadIdentity(j.identityFile())
		if !errors.Is(err, syscall.EIO) {
			return err
		}
		if n == readings {
			return fmt.Errorf("identity %s %w: %w", j.identityFile(), errDamaged, err)
		}
		j.Log.Warn("join: the disk does not read the identity", "error", err, "again", wait)
		j.Status(fmt.Sprintf("the disk does not read this machine's %v (trying again in %v)", err, wait))
		if j.pause(ctx, wait) != nil {
			return err
		}
		wait = min(2*wait, maxPause)
	}
}

// refresh renews the certificates of an agent or a witness if they are missing or have expired, and a witness's when it is
// due. It asks no server while all is well. A Refusal with CodeRemoved says that the machine is no member any more.
func (j Joiner) refresh(ctx context.Context, m *membership.Membership) error {
	removed := Removed(j.Dir) // it may be a member again: an older snapshot of the cluster's data was restored
	due, works := j.due()
	if !due && !removed {
		return nil
	}
	bootstrap, err := j.renewer(m).Renew(ctx)
	if err == nil && m.Role == membership.Agent {
		if removed { // the restored data may not know the latest keys
			err = j.dropNode()
		}
		if err == nil {
			err = j.obtainNode(ctx, bootstrap, m)
		}
	}
	stillMember := !removed && refusalCode(err) != CodeRemoved
	if err != nil && works && stillMember {
		j.Log.Warn("join: this machine's certificates are not renewed yet", "error", err)
		return nil
	}
	return err
}

// due reports whether the machine needs new certificates, and whether it can start without them.
func (j Joiner) due() (due, works bool) {
	if j.Role == membership.Witness {
		leaf, err := loadLeaf(pki.PairFile(j.path(serverTLS), pki.Store))
		return !j.storeServes(), err == nil && j.clock().Before(leaf.NotAfter)
	}
	for _, name := range ownFiles(j.Role) {
		if _, err := os.Stat(j.path(name)); errors.Is(err, fs.ErrNotExist) {
			return true, false
		}
	}
	// An agent's node renews its certificates in time. One that has expired shows that the machine was off for long, and
	// may have been removed since. The node repairs all other damage.
	leaf, err := loadLeaf(pki.PairFile(j.path(nodeTLS), pki.KubeletClient))
	return err == nil && !j.clock().Before(leaf.NotAfter), true
}

// renewer asks the servers that the machine knows, and the one that the configuration names now.
func (j Joiner) renewer(m *membership.Membership) Renewer {
	servers := m.Servers
	if r, err := newRemote(j.ServerURL, j.clock); err == nil && !slices.Contains(servers, r.address) {
		servers = append(slices.Clip(servers), r.address)
	}
	return Renewer{Machine: j.Machine, Servers: func() []string { return servers }}
}
