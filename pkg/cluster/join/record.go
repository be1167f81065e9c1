package join

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
)

// Keys of a node's Secret beside keyRole. Lists are separated by spaces.
const (
	keyIdentity  = "identity"  // SHA-256 of the public key, hex
	keyJoined    = "joined"    // RFC 3339
	keyAddresses = "addresses" // checked by a server
	keyClientKey = "clientkey" // SHA-256 of public keys, hex, the newest first
	keyHeard     = "heard"     // see record.heard

	keyCAs       = "cas"       // see NodeRecord.CAs
	keyFormer    = "former"    // NodeRecord.Former, as JSON
	keyInherited = "inherited" // see record.inherited
)

// maxClientKeys is how many of a node's client keys count: the one in use, its successor, and one whose certificate got lost
// on its way.
const maxClientKeys = 3

// forgetAfter is how long a witness that joined may take to become a member of the store.
const forgetAfter = 10 * time.Minute

// NodeRecord says which machine has the name of a node.
type NodeRecord struct {
	Name     string
	Identity string // SHA-256 of the machine's public key, hex
	Role     membership.Role
	Joined   time.Time // when the machine last got the name
	// Addresses are the node's, as a server checked them. The node itself can write any address into its Node.
	Addresses []netip.Addr
	// ClientKeys are the SHA-256, in hex, of the client keys that the cluster certified for the node: the newest first, at
	// most three.
	ClientKeys []string
	// CAs says how far the machine has followed while the cluster's CAs are replaced. A server writes its own
	// mark. For an agent or a witness it is the BundleHash of the server-ca that it has; see Renewer.Follow.
	CAs string
	// Former are the machine's earlier names whose Nodes have not been cleared away yet.
	Former []FormerName
}

// record is a NodeRecord with what only this package needs.
type record struct {
	NodeRecord
	heard   string // heard.sign when the machine got the name
	version string // of the Secret
	// inherited says that the machine took the name over from another one.
	inherited bool
}

// ReadNode reads the Secret of a node's name. It returns nil for nil, and an error for a Secret of another type.
func ReadNode(s *corev1.Secret) (*NodeRecord, error) {
	r, err := recordIn(s)
	if r == nil || err != nil {
		return nil, err
	}
	return &r.NodeRecord, nil
}

func recordIn(s *corev1.Secret) (*record, error) {
	if s == nil {
		return nil, nil
	}
	if s.Type != NodeType {
		return nil, fmt.Errorf("secret %s/%s has type %s, not %s: delete it", s.Namespace, s.Name, s.Type, NodeType)
	}
	joined, err := time.Parse(time.RFC3339, string(s.Data[keyJoined]))
	if err != nil {
		joined = s.CreationTimestamp.Time
	}
	var addresses []netip.Addr
	for _, text := range strings.Fields(string(s.Data[keyAddresses])) {
		if a, err := netip.ParseAddr(text); err == nil {
			addresses = append(addresses, a)
		}
	}
	var keys []string
	if all := strings.Fields(string(s.Data[keyClientKey])); len(all) > 0 {
		keys = all[:min(len(all), maxClientKeys)]
	}
	var former []FormerName
	if json.Unmarshal(s.Data[keyFormer], &former) != nil {
		former = nil
	}
	return &record{
		NodeRecord: NodeRecord{
			Name: strings.TrimPrefix(s.Name, NodePrefix), Identity: string(s.Data[keyIdentity]),
			Role: membership.Role(s.Data[keyRole]), Joined: joined, Addresses: addresses, ClientKeys: keys,
			CAs: string(s.Data[keyCAs]), Former: former,
		},
		heard: string(s.Data[keyHeard]), version: s.ResourceVersion, inherited: len(s.Data[keyInherited]) > 0,
	}, nil
}

// fill writes the whole record into s, or into a new Secret for nil.
func (r record) fill(s *corev1.Secret) *corev1.Secret {
	if s == nil {
		s = newSecret(NodePrefix+r.Name, NodeType)
	}
	s.Data = map[string][]byte{
		keyIdentity: []byte(r.Identity), keyRole: []byte(r.Role), keyJoined: []byte(stamp(r.Joined)),
	}
	for key, text := range map[string]string{
		keyAddresses: addressText(r.Addresses), keyClientKey: strings.Join(r.ClientKeys, " "), keyHeard: r.heard,
		keyCAs: r.CAs,
	} {
		if text != "" {
			s.Data[key] = []byte(text)
		}
	}
	if len(r.Former) > 0 {
		s.Data[keyFormer], _ = json.Marshal(r.Former) // fails only for a year beyond 9999
	}
	if r.inherited {
		s.Data[keyInherited] = []byte("true")
	}
	return s
}

// keep takes over from the old record what is still true of the same machine. The machine reports its CAs anew.
func (r record) keep(have *record) record {
	if have == nil {
		return r
	}
	if have.Identity != r.Identity {
		r.inherited = true
		return r
	}
	r.ClientKeys, r.Former, r.inherited = have.ClientKeys, have.Former, have.inherited
	if len(r.Addresses) == 0 {
		r.Addresses = have.Addresses
	}
	return r
}

// plainAddresses returns the addresses in their one form, sorted, each once.
func plainAddresses(all []netip.Addr) []netip.Addr {
	var plain []netip.Addr
	for _, a := range all {
		if a.IsValid() {
			plain = append(plain, a.Unmap().WithZone(""))
		}
	}
	slices.SortFunc(plain, netip.Addr.Compare)
	return slices.Compact(plain)
}

func addressText(all []netip.Addr) string {
	var texts []string
	for _, a := range plainAddresses(all) {
		texts = append(texts, a.String())
	}
	return strings.Join(texts, " ")
}

// SetAddresses records the addresses of a node, which a server has checked. The error is the apiserver's NotFound if no
// machine has the name.
func SetAddresses(ctx context.Context, client kubernetes.Interface, node string, addresses []netip.Addr) error {
	return edit(ctx, client, node, func(r *record) { r.Addresses = addresses })
}

// AddClientKey records the SHA-256, in hex, of a public key before the cluster certifies it for the node. The oldest of four
// is dropped. The error is the apiserver's NotFound if no machine has the name.
func AddClientKey(ctx context.Context, client kubernetes.Interface, node, key string) error {
	if key == "" || strings.ContainsAny(key, " \t\n") {
		return fmt.Errorf("client key of node %s: %q is not a hash", node, key)
	}
	return edit(ctx, client, node, func(r *record) {
		all := append([]string{key}, slices.DeleteFunc(r.ClientKeys, func(k string) bool { return k == key })...)
		r.ClientKeys = all[:min(len(all), maxClientKeys)]
	})
}

// SetCAs sets NodeRecord.CAs. The error is the apiserver's NotFound if no machine has the name.
func SetCAs(ctx context.Context, client kubernetes.Interface, node, text string) error {
	return edit(ctx, client, node, func(r *record) { r.CAs = text })
}

// edit lets apply change an existing record.
func edit(ctx context.Context, client kubernetes.Interface, node string, apply func(*record)) error {
	return change(ctx, client, NodePrefix+node, func(s *corev1.Secret) (*corev1.Secret, error) {
		r, err := recordIn(s)
		if err != nil {
			return nil, err
		}
		if r == nil {
			return nil, fmt.Errorf("record of node %s: %w", node, apierrors.NewNotFound(corev1.Resource("secrets"), NodePrefix+node))
		}
		apply(r)
		return r.fill(s), nil
	})
}

// Record writes that a server has its name. It asks nobody, also after the name changed. The rest of the machine's record
// stays. formerIdentities are those of membership.Membership.
func Record(ctx context.Context, client kubernetes.Interface, node, identity string, role membership.Role, formerIdentities ...string) error {
	return change(ctx, client, NodePrefix+node, func(s *corev1.Secret) (*corev1.Secret, error) {
		have, err := recordIn(s)
		if err != nil {
			return nil, err
		}
		if have != nil && have.Identity == identity && have.Role == role {
			return s, nil
		}
		r := record{NodeRecord: NodeRecord{Name: node, Identity: identity, Role: role, Joined: time.Now()}}
		if r.Former, err = formerNames(ctx, client, r, formerIdentities); err != nil {
			return nil, err
		}
		return r.keep(have).fill(s), nil
	})
}

// ListNodes returns all servers, agents and witnesses that joined the cluster, alive or not, sorted by name.
func ListNodes(ctx context.Context, client kubernetes.Interface) ([]NodeRecord, error) {
	records, err := listRecords(ctx, client)
	all := make([]NodeRecord, 0, len(records))
	for _, r := range records {
		all = append(all, r.NodeRecord)
	}
	return all, err
}

func listRecords(ctx context.Context, client kubernetes.Interface) ([]record, error) {
	secrets, err := listSecrets(ctx, client, NodeType)
	if err != nil {
		return nil, err
	}
	all := make([]record, 0, len(secrets))
	for i := range secrets {
		r, err := recordIn(&secrets[i])
		if err != nil {
			return nil, err
		}
		all = append(all, *r)
	}
	slices.SortFunc(all, func(a, b record) int { return cmp.Compare(a.Name, b.Name) })
	return all, nil
}

// getRecord returns the record of the machine that has the name, nil for none.
func getRecord(ctx context.Context, client kubernetes.Interface, name string) (*record, error) {
	s, err := client.CoreV1().Secrets(Namespace).Get(ctx, NodePrefix+name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read record of node %s: %w", name, err)
	}
	return recordIn(s)
}

// Forget removes the record of a node. Its machine then needs a token to come back; unlike after Remove, any will do. An unknown name is no error.
func Forget(ctx context.Context, client kubernetes.Interface, name string) error {
	return deleteSecret(ctx, client, NodePrefix+name, nil)
}

// ForgetWitnesses removes the records of witnesses that are no members of the store any more, so that they get no further
// certificate. A witness has no Node whose deletion would do that. One that joined less than ten minutes ago stays, because
// it may still become a member. members are the names of all members, online or not.
func ForgetWitnesses(ctx context.Context, client kubernetes.Interface, members []string) error {
	return forgetWitnesses(ctx, client, members, time.Now())
}

func forgetWitnesses(ctx context.Context, client kubernetes.Interface, members []string, now time.Time) error {
	if len(members) == 0 {
		return errors.New("forget witnesses: the list of the store's members is empty")
	}
	records, err := listRecords(ctx, client)
	if err != nil {
		return err
	}
	for _, r := range records {
		if r.Role != membership.Witness || slices.Contains(members, r.Name) || now.Sub(r.Joined) < forgetAfter {
			continue
		}
		// If the witness joins again at this moment, its record has another version and stays.
		err = client.CoreV1().Secrets(Namespace).Delete(ctx, NodePrefix+r.Name, metav1.DeleteOptions{
			Preconditions: &metav1.Preconditions{ResourceVersion: &r.version},
		})
		if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
			return fmt.Errorf("forget witness %s: %w", r.Name, err)
		}
	}
	return nil
}
