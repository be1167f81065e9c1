package machines

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/pkg/cluster/enroll"
	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
	"github.com/cairn-os/cairn/pkg/linux/table"
)

// List returns all Machines.
func (r *Registry) List(ctx context.Context) ([]controlapi.Machine, error) {
	all, err := r.list(ctx)
	if err != nil {
		return nil, err
	}
	tokens, err := join.ListTokens(ctx, r.Client)
	list := []controlapi.Machine{}
	for _, m := range all {
		list = append(list, describe(m, tokens))
	}
	return list, err
}

func describe(m *machine, tokens []join.TokenInfo) controlapi.Machine {
	d := controlapi.Machine{Name: m.Name, State: "waiting", Spec: m.Spec, Status: m.Status}
	switch {
	case m.Status.Token != "":
		d.State = "joined"
		if i := slices.IndexFunc(tokens, func(t join.TokenInfo) bool { return t.ID == m.Status.Token && t.UsedBy == "" }); i >= 0 {
			switch {
			case time.Now().After(tokens[i].Expires):
				d.State = "expired"
			case m.Spec.Diskless:
				d.State = "starting"
			default:
				d.State = "installing"
			}
		}
	case m.Spec.Approved && m.expired(time.Now()):
		d.State = "expired"
	case m.Status.Key == "":
		d.State = "expected"
	case m.Spec.Approved && cmp.Or(m.Spec.Key, m.Status.Key) == m.Status.Key:
		d.State = "approved"
	}
	return d
}

// Approve replaces the approval of a machine. It returns a Refusal for all that would fail later, as far as that is known.
func (r *Registry) Approve(ctx context.Context, q controlapi.ApproveRequest) (controlapi.Machine, error) {
	all, err := r.list(ctx)
	if err != nil {
		return controlapi.Machine{}, err
	}
	m, err := choose(all, &q)
	if err != nil {
		return controlapi.Machine{}, err
	}
	if staysDiskless := q.Diskless && m.Spec.Diskless; m.Status.Token != "" && !staysDiskless { // this approval is for its next start
		m.Status = controlapi.Sighting{}
	}
	if given := config.Salvage([]config.Source{{Data: []byte(q.Config)}}); q.Replaces == "" { // so that the list shows them
		q.Hostname, q.Role = cmp.Or(q.Hostname, given.Hostname), cmp.Or(q.Role, given.Cairn.Role)
	}
	if m.Status.Key != "" {
		_, err = chooseDisk(q.Approval, m.Status.Disks)
	}
	if err == nil {
		_, err = r.compose(ctx, q.Approval, cmp.Or(m.Status.MAC, q.MAC, "02:00:00:00:00:00"), m.Status.Node, q.Config)
	}
	if err == nil {
		err = r.unpromised(ctx, cmp.Or(q.Replaces, q.Hostname), m)
	}
	if err == nil && q.Config != "" {
		q.ConfigSecret, err = r.keepDocument(ctx, m, q.Config)
	}
	if err != nil {
		return controlapi.Machine{}, err
	}
	m.Spec, m.Spec.Approved, m.Status.Message = q.Approval, true, ""
	m.Spec.Expires = time.Now().Add(cmp.Or(q.TTL, controlapi.ApprovalLife)).UTC().Format(time.RFC3339)
	if err := r.save(ctx, m); err != nil {
		return controlapi.Machine{}, err
	}
	r.Log.Info("machine approved", "machine", m.Name, "approval", fmt.Sprintf("%+v", m.Spec))
	d := describe(m, nil)
	d.Inherits = r.inherited(ctx, q.Replaces)
	if server, err := config.Load(r.ConfigFile); err == nil { // compose has just read it
		_, d.Withheld = passedOn(server, m.Spec, "")
	}
	return d, nil
}

// inherited returns, as YAML, what a replacement takes from a dead node. That node wrote it, so the owner must see it.
func (r *Registry) inherited(ctx context.Context, name string) string {
	_, node, _ := r.node(ctx, name) // compose has just read it
	if node == nil {
		return ""
	}
	settings, _ := inherited(node)
	if reflect.ValueOf(*settings).IsZero() {
		return ""
	}
	text, _ := settings.Marshal() // compose has done this, too
	return string(text)
}

// unpromised returns a Refusal if a machine other than m is on its way to become the node with a name.
func (r *Registry) unpromised(ctx context.Context, name string, m *machine) error {
	if name == "" {
		return nil
	}
	all, err := r.List(ctx)
	for _, other := range all {
		sameCard := m.Status.MAC != "" && other.Status.MAC == m.Status.MAC
		if other.Name == m.Name || sameCard {
			continue
		}
		if underWay := other.State != "joined" && other.State != "expired"; underWay && other.Node() == name {
			return refuse("the machine %[1]s is to become %[2]s; to take that back, run \"cairnctl machines remove %[1]s\"", other.Name, name)
		}
	}
	return err
}

// placeholder matches what makers write into the firmware of all their boards in the place of a serial number.
var placeholder = regexp.MustCompile(`(?i)^\s*(|0+|0?123456789|none|default string|not specified|system serial number|to be filled by o\.e\.m\.)\s*$`)

// choose returns the Machine that q means, which is new for a rule that no machine matches yet. For a code it sets q's key.
func choose(all []*machine, q *controlapi.ApproveRequest) (*machine, error) {
	if q.MAC != "" {
		mac, err := net.ParseMAC(q.MAC)
		if err != nil || len(mac) != 6 || mac[0]&1 != 0 { // that bit marks a group
			return nil, refuse("%q is not a hardware address such as 52:54:00:12:34:56", q.MAC)
		}
		q.MAC = mac.String()
	}
	if !table.Plain(q.Serial) {
		return nil, refuse("a serial number is one line without control characters, not %q", q.Serial)
	}
	if q.MAC == "" && q.Serial != "" && placeholder.MatchString(q.Serial) {
		return nil, refuse("many machines have the serial number %q; approve this one by its code or MAC", q.Serial)
	}
	if q.MAC+q.Serial != "" {
		name := cmp.Or(nameOf(q.MAC), fmt.Sprintf("serial-%.6x", sha256.Sum256([]byte(q.Serial))))
		if i := slices.IndexFunc(all, func(m *machine) bool {
			return m.Name == name || is(q.MAC, m.Status.MAC) && is(q.Serial, m.Status.Serial)
		}); i >= 0 {
			return all[i], nil
		}
		return &machine{ObjectMeta: metav1.ObjectMeta{Name: name}}, nil
	}
	code := strings.NewReplacer("-", "", "O", "0", "I", "1", "L", "1").Replace(strings.ToUpper(q.Code))
	i := slices.IndexFunc(all, func(m *machine) bool {
		return m.Status.Token == "" && enroll.Code(code) != "" && enroll.Code(m.Status.Key) == enroll.Code(code)
	})
	if i < 0 {
		return nil, refuse("no machine with the code %s waits; a machine generates a new code at each start. See \"cairnctl machines list\"", q.Code)
	}
	q.Key = all[i].Status.Key
	return all[i], nil
}

// keepDocument puts a config file into a Secret that goes with m, and returns its name.
func (r *Registry) keepDocument(ctx context.Context, m *machine, document string) (string, error) {
	if m.UID == "" {
		if err := r.save(ctx, m); err != nil {
			return "", err
		}
	}
	secret := &corev1.Secret{Data: map[string][]byte{configKey: []byte(document)}, ObjectMeta: metav1.ObjectMeta{
		Name:            "cairn-machine-" + m.Name + "-" + strings.ToLower(rand.Text()[:5]),
		OwnerReferences: []metav1.OwnerReference{{APIVersion: m.APIVersion, Kind: m.Kind, Name: m.Name, UID: m.UID}},
	}}
	_, err := r.Client.CoreV1().Secrets(metav1.NamespaceSystem).Create(ctx, secret, metav1.CreateOptions{})
	return secret.Name, err
}

// Remove deletes a Machine with its approval, and revokes its token. A node that has joined stays.
func (r *Registry) Remove(ctx context.Context, name string) error {
	all, err := r.list(ctx)
	i := slices.IndexFunc(all, func(m *machine) bool { return m.Name == nameOf(name) })
	if err != nil || i < 0 {
		return cmp.Or(err, refuse("there is no machine %s; give a NAME from \"cairnctl machines list\"", name))
	}
	return r.remove(ctx, all[i])
}

// Withdraw deletes the Machines that have become the node of that name, with their approvals and tokens. It spares a replacement
// that is still installing, and returns the ID of its token.
func (r *Registry) Withdraw(ctx context.Context, node string) (spared []string, err error) {
	all, err := r.list(ctx)
	if err != nil {
		return nil, err
	}
	tokens, err := join.ListTokens(ctx, r.Client)
	if err != nil {
		return nil, err
	}
	for _, m := range all {
		switch {
		case !strings.EqualFold(m.Status.Node, node):
		case describe(m, tokens).State == "installing":
			spared = append(spared, m.Status.Token)
		default:
			err = errors.Join(err, r.remove(ctx, m))
		}
	}
	return spared, err
}

func (r *Registry) remove(ctx context.Context, m *machine) error {
	if id := m.Status.Token; id != "" {
		if err := join.RevokeToken(ctx, r.Client, id); err != nil && !join.IsRefusal(err) { // else it is gone
			return err
		}
	}
	return r.Dynamic.Resource(resource).Delete(ctx, m.Name, metav1.DeleteOptions{})
}
