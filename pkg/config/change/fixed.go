package change

import (
	"cmp"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/token"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/problem"
)

const keyRole, keyToken = "cairn.role", "cairn.token"

// Settings returns the cluster's settings as far as a machine's own configuration has them; nil if it has none. A server always says
// where it keeps the cluster's state.
func Settings(cfg *config.Config, role membership.Role) *membership.Settings {
	c := cfg.Cairn.Cluster
	s := membership.Settings{PodCIDRs: c.PodCIDRs(), ServiceCIDRs: c.ServiceCIDRs(), Flannel: c.FlannelBackend()}
	if role == membership.Server {
		s.Datastore = datastore(cfg.Cairn.Datastore)
	}
	noNetworks := len(s.PodCIDRs) == 0 && len(s.ServiceCIDRs) == 0
	if noNetworks && s.Flannel == "" && s.Datastore == "" {
		return nil
	}
	return &s
}

// datastore is the kind of a datastore whose endpoint has been checked.
func datastore(d config.Datastore) membership.Datastore {
	switch kind := d.Kind(); {
	case kind == config.Own:
		return membership.OwnStore
	case kind == config.Etcd:
		return membership.Etcd
	case strings.HasPrefix(d.Endpoint, "mysql:"):
		return membership.MySQL
	}
	return membership.Postgres
}

// member is what was fixed when a machine began or joined its cluster.
type member struct {
	*membership.Membership
	pins []string // of the cluster's server CAs, as tokens have them; empty if they are not known
}

// loadMember reads the membership below root. It returns nil if there is none.
func loadMember(root string) (*member, error) {
	own, err := membership.Load(filepath.Join(root, membership.Path))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	m, dir := &member{Membership: own}, layout.ServerTLSDir
	if own.Role == membership.Agent {
		dir = layout.AgentTLSDir
	}
	data, _ := os.ReadFile(filepath.Join(root, dir, "server-ca.crt")) // the process join reports a missing CA
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		m.pins = append(m.pins, token.Pin(block.Bytes))
	}
	return m, nil
}

// conflicts returns where c differs from what is fixed.
func (m *member) conflicts(c *config.Config) []membership.Conflict {
	var all []membership.Conflict
	namesRole := c.Cairn.Role != "" || c.Cairn.ServerURL != "" // a member needs neither
	if role := membership.Role(c.EffectiveRole()); namesRole && role != m.Role {
		all = append(all, membership.Conflict{Key: keyRole, Own: string(role), Cluster: string(m.Role)})
	}
	// A token alone says little: it also names another CA after the cluster has replaced its own.
	t, err := token.Parse(c.Cairn.Token)
	otherCA := err == nil && !t.Plain() && len(m.pins) > 0 && !slices.Contains(m.pins, t.Pin)
	otherServer := c.Cairn.ServerURL != "" && !slices.Contains(m.Servers, c.Cairn.Server())
	if otherCA && otherServer {
		all = append(all, membership.Conflict{Key: keyToken, Own: "for the CA " + t.Pin, Cluster: "for " + m.pins[0]})
	}
	if own := Settings(c, m.Role); own != nil {
		all = append(all, m.Settings.Conflicts(*own)...)
	}
	return all
}

// Ignored returns a problem for each key of c that the machine below root does not follow, because it is a member of a cluster.
func Ignored(root string, c *config.Config) problem.List {
	m, _ := loadMember(root) // the process join reports a damaged membership
	if m == nil {
		return nil
	}
	var all problem.List
	for _, conflict := range m.conflicts(c) {
		text := "has no effect: the cluster has another value, which cannot change"
		switch conflict.Key {
		case keyRole:
			text = "has no effect: this machine keeps its role, " + string(m.Role)
		case keyToken:
			text = "is for another cluster, or for a CA that was replaced: this machine stays in its cluster, whatever cairn.server_url says"
		}
		all = append(all, problem.SettingIgnored.New(keyOf(conflict, c), "%s", text))
	}
	return all
}

// keyOf returns the key of c that causes a conflict.
func keyOf(conflict membership.Conflict, c *config.Config) string {
	if conflict.Key == membership.KeyFlannel && c.Cairn.Cluster.Disabled("flannel") {
		return "cairn.cluster.disable"
	}
	return conflict.Key
}

// Check returns an error that names each change from one configuration to another that the machine below root would not follow. A
// difference that from has already does not stand in the way of other changes. A machine without a cluster follows all.
func Check(root string, from, to *config.Config) error {
	m, _ := loadMember(root) // a damaged membership must not keep the owner from changing the network or a key
	if m == nil {
		return nil
	}
	var errs []error
	before := m.conflicts(from)
	for _, c := range m.conflicts(m.withDefaults(from, to)) {
		sameToken := c.Key == keyToken && from.Cairn.Token == to.Cairn.Token
		if slices.Contains(before, c) || sameToken {
			continue
		}
		c.Key = keyOf(c, to)
		errs = append(errs, fmt.Errorf("%v, and only `cairnctl reset` changes that, which erases this machine's data", c))
	}
	return errors.Join(append(errs, m.checkUnread(from, to)...)...)
}

// withDefaults returns to with the default for each setting of the cluster that it removes. On the first server, that asks for the default.
func (m *member) withDefaults(from, to *config.Config) *config.Config {
	if !m.Founded {
		return to
	}
	c := *to
	was, is := from.Cairn.Cluster, &c.Cairn.Cluster
	if len(was.PodCIDR) > 0 && len(is.PodCIDR) == 0 {
		is.PodCIDR = []string{config.DefaultPodCIDR}
	}
	if len(was.ServiceCIDR) > 0 && len(is.ServiceCIDR) == 0 {
		is.ServiceCIDR = []string{config.DefaultServiceCIDR}
	}
	if backend := was.FlannelBackend(); backend != "" && backend != config.FormerFlannel { // no key also means that on an older cluster
		is.Flannel = cmp.Or(is.Flannel, config.DefaultFlannel)
	}
	return &c
}

// unread lists the keys that some members never read. A config file may have them from its first boot, because machines share files.
var unread = []struct {
	keys string
	by   func(*member) bool
	why  string
}{
	{"cairn.install", func(*member) bool { return true }, "only a USB drive or CD installs"},
	{"cairn.agent_token", func(m *member) bool { return !m.Founded }, "only that of the first server counts; `cairnctl token create` makes another token"},
	{controlKeys + " cairn.cluster.virtual_ip", func(m *member) bool { return m.Role != membership.Server }, "set it on the servers"},
	{nodeKeys + " cairn.cluster.external_ip", func(m *member) bool { return m.Role == membership.Witness }, "a witness is no Kubernetes node"},
}

// registration lists the kubelet's arguments that count only when it registers its Node, and the keys that work at any time.
var registration = map[string]string{"node-labels": "cairn.labels", "register-with-taints": "cairn.taints", "hostname-override": "hostname"}

// checkUnread returns an error for each key with a new value that this machine never reads.
func (m *member) checkUnread(from, to *config.Config) (errs []error) {
	added := newValues(from, to)
	for _, u := range unread {
		for key := range strings.FieldsSeq(u.keys) {
			if u.by(m) && slices.ContainsFunc(added, func(s config.Setting) bool { return below(s.Path, key) }) {
				errs = append(errs, fmt.Errorf("%s has no effect on this machine: %s", key, u.why))
			}
		}
	}
	for _, s := range added {
		if name, _, _ := strings.Cut(s.Value, "="); s.Path == "cairn.cluster.kubelet_args" && registration[name] != "" {
			errs = append(errs, fmt.Errorf("%s has %s, which cannot change a Node that exists: use %s", s.Path, name, registration[name]))
		}
	}
	return errs
}

// newValues returns the settings that only to has. Their paths end before a list's index: a value that moves up is not new.
func newValues(from, to *config.Config) (added []config.Setting) {
	had := map[config.Setting]bool{}
	for _, s := range from.Settings() {
		s.Path, _, _ = strings.Cut(s.Path, "[")
		had[s] = true
	}
	for _, s := range to.Settings() {
		if s.Path, _, _ = strings.Cut(s.Path, "["); !had[s] {
			added = append(added, s)
		}
	}
	return added
}
