package machines

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
	"github.com/cairn-os/cairn/pkg/kube/node/declared"
	"github.com/cairn-os/cairn/pkg/upgrade/nodeupgrade"
)

// configKey is the key of the config file in a machine's Secret.
const configKey = "config.yaml"

// inherited returns what a node has declared for its successor. A node may declare anything, so only those keys count.
// Its Tang servers do not: a stolen node could name its thief's.
func inherited(n *corev1.Node) (c *config.Config, wasEncrypted bool) {
	d, _ := declared.Parse(n.Annotations[declared.Annotation]) // what is wrong is left out
	c = config.Salvage([]config.Source{{Name: n.Name, Data: []byte(d.Inherited)}}).Inherited()
	wasEncrypted = c.Cairn.Encryption.Wanted()
	c.Cairn.Encryption.Tang = nil
	return c, wasEncrypted
}

// compose returns the configuration that an approval gives the machine with mac, without a real server and token. It merges what
// this server passes on, the inherited settings, and the owner's config file: that of the approval's Secret, or else own.
// lastName is the node that a diskless machine was at its last start.
func (r *Registry) compose(ctx context.Context, s controlapi.Approval, mac, lastName, own string) (*config.Config, error) {
	if s.ConfigSecret != "" {
		secret, err := r.Client.CoreV1().Secrets(metav1.NamespaceSystem).Get(ctx, s.ConfigSecret, metav1.GetOptions{})
		if apierrors.IsNotFound(err) || err == nil && secret.Data[configKey] == nil {
			return nil, refuse("there is no Secret kube-system/%s with a %s", s.ConfigSecret, configKey)
		} else if err != nil {
			return nil, err
		}
		own = string(secret.Data[configKey])
	}
	owners := config.Source{Name: "its config file", Data: []byte(own)}
	given, before := config.Salvage([]config.Source{owners}), &config.Config{}
	identity := &config.Config{
		Hostname: cmp.Or(s.Replaces, s.Hostname, given.Hostname, "cairn-"+strings.ReplaceAll(mac, ":", "")),
		Cairn:    config.Cairn{Role: cmp.Or(s.Role, given.Cairn.Role), ServerURL: "https://server", Token: "not-generated-until-it-asks"},
	}
	record, node, err := r.node(ctx, identity.Hostname)
	returns, wasEncrypted := s.Diskless && lastName == identity.Hostname, false
	switch {
	case err != nil:
		return nil, err
	case node != nil && ready(node):
		return nil, refuse("the node %s is alive; only a node that is not Ready gives up its name", identity.Hostname)
	case s.Replaces != "" && record == nil:
		return nil, refuse("the cluster has no node %s to replace", s.Replaces)
	case s.Replaces == "" && record != nil && !returns:
		return nil, refuse("the cluster has a node %[1]s; to take its place, approve with --replace %[1]s", identity.Hostname)
	case s.Replaces != "":
		if identity.Cairn.Role = string(record.Role); node != nil {
			before, wasEncrypted = inherited(node)
		}
		if !before.MoveToCard(mac) && len(given.Cairn.Network.Interfaces) == 0 {
			return nil, refuse("%s chose several network cards by their MAC or driver; give cairn.network.interfaces by --config", s.Replaces)
		}
	}
	identity.Cairn.Role = cmp.Or(identity.Cairn.Role, config.RoleAgent)
	switch {
	case s.Diskless && identity.Cairn.Role != config.RoleAgent:
		return nil, refuse("only an agent can be diskless, and this would be a %s", identity.Cairn.Role)
	case s.Key == "" && identity.Cairn.Role != config.RoleAgent:
		return nil, refuse("a %s is approved only by the code on its screen, because any device can claim a MAC or a serial number", identity.Cairn.Role)
	case given.Cairn.Cluster.UniqueName:
		return nil, refuse("remove unique_name from its config file; its token is for one name, and without a hostname that has the MAC in it")
	case cmp.Or(given.Hostname, identity.Hostname) != identity.Hostname:
		return nil, refuse("its config file has hostname: %s, and the approval says %s; leave one out", given.Hostname, identity.Hostname)
	case cmp.Or(given.Cairn.Role, identity.Cairn.Role) != identity.Cairn.Role:
		return nil, refuse("its config file has the role %s, and the approval says %s; leave one out", given.Cairn.Role, identity.Cairn.Role)
	case given.Cairn.ServerURL+given.Cairn.Token != "" || !reflect.ValueOf(given.Cairn.Install).IsZero():
		return nil, refuse("remove server_url, token and install from its config file; the approval takes their place")
	}
	server, err := config.Load(r.ConfigFile)
	if err != nil {
		return nil, err
	}
	if s.Diskless {
		server.Cairn.Netboot.Enabled, before.Cairn.Netboot = false, config.Netboot{} // it would keep its old release alive
		identity.Cairn.Labels = map[string]string{nodeupgrade.DisklessLabel: "true"}
	}
	delete(before.Cairn.Labels, nodeupgrade.DisklessLabel)
	site, _ := passedOn(server, s, identity.Cairn.Role)
	var all []config.Source
	for _, part := range []*config.Config{site, before, identity} {
		text, err := part.Marshal()
		if err != nil {
			return nil, err
		}
		all = append(all, config.Source{Name: "the approval", Data: text})
	}
	c, _, err := config.Merge(slices.Insert(all, 2, owners))
	if err != nil {
		problems, _ := errors.AsType[config.Problems](err)
		for i, p := range problems {
			if p.File != owners.Name {
				problems[i].Line = 0 // nobody has seen those config files
			}
		}
		return nil, refuse("its configuration would be wrong:\n%v", err)
	}
	return c, checkEncryption(s, c.Cairn.Encryption, wasEncrypted)
}

// passedOn returns what a machine inherits from the server, and the names of the secrets that it does not get. Only a code proves which
// device asks. A diskless machine has shown one at its first start at most.
func passedOn(server *config.Config, s controlapi.Approval, role string) (c *config.Config, withheld []string) {
	if s.Key == "" || s.Diskless {
		return server.PassedOnToAnybody()
	}
	return server.PassedOn(role), nil
}

// checkEncryption refuses an approval whose machine cannot encrypt, or would keep in clear what its predecessor has encrypted.
func checkEncryption(s controlapi.Approval, e config.Encryption, wasEncrypted bool) error {
	switch {
	case s.Diskless && e.Wanted():
		return refuse("a diskless machine cannot encrypt; to approve it all the same, give `cairn: {encryption: {tpm: false, tang: []}}` by --config")
	case wasEncrypted && !e.Wanted():
		return refuse("%s was encrypted; give cairn.encryption by --config, or delete its Node and approve a new machine", s.Replaces)
	}
	return nil
}

// node returns what the cluster knows of a name. Each may be nil: a witness has no Node.
func (r *Registry) node(ctx context.Context, name string) (*join.NodeRecord, *corev1.Node, error) {
	records, err := join.ListNodes(ctx, r.Client)
	i := slices.IndexFunc(records, func(n join.NodeRecord) bool { return n.Name == name })
	if err != nil || i < 0 {
		return nil, nil, err
	}
	node, err := r.Client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return &records[i], nil, nil
	}
	return &records[i], node, err
}

func ready(n *corev1.Node) bool {
	return slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	})
}
