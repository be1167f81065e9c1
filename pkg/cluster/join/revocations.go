package join

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	clientretry "k8s.io/client-go/util/retry"

	"github.com/cairn-os/cairn/pkg/cluster/revocation"
	"github.com/cairn-os/cairn/pkg/cluster/token"
)

const (
	// RevocationType is the type of Secrets that say that a token was revoked, or a node removed.
	RevocationType   = corev1.SecretType("cairn-os.io/revocation")
	revocationPrefix = "cairn-revoked-"
	keyRevocation    = "revocation.json"
)

// Withdraw ends the approvals by which a removed node could come back. It returns the IDs of the tokens that its replacement is about to
// join with. It may be called twice for one node.
type Withdraw func(ctx context.Context, node string) (spared []string, err error)

// ReadRevocation reads a Secret of RevocationType. It returns false for one that is damaged.
func ReadRevocation(s *corev1.Secret) (r revocation.Revocation, ok bool) {
	return r, json.Unmarshal(s.Data[keyRevocation], &r) == nil && s.Name == revocationName(r)
}

func revocationName(r revocation.Revocation) string {
	return revocationPrefix + string(r.Kind) + "-" + r.ID
}

func listRevocations(ctx context.Context, client kubernetes.Interface) ([]revocation.Revocation, error) {
	secrets, err := listSecrets(ctx, client, RevocationType)
	var all []revocation.Revocation
	for i := range secrets {
		if r, ok := ReadRevocation(&secrets[i]); ok {
			all = append(all, r)
		}
	}
	return all, err
}

func createRevocation(ctx context.Context, client kubernetes.Interface, r revocation.Revocation) error {
	text, _ := json.Marshal(r) // fails only for a year beyond 9999
	s := newSecret(revocationName(r), RevocationType)
	s.Data[keyRevocation] = text
	return clientretry.OnError(clientretry.DefaultBackoff, func(error) bool { return ctx.Err() == nil }, func() error {
		return change(ctx, client, s.Name, func(have *corev1.Secret) (*corev1.Secret, error) { return cmp.Or(have, s), nil })
	})
}

func deleteSecret(ctx context.Context, client kubernetes.Interface, name string, only *metav1.Preconditions) error {
	err := client.CoreV1().Secrets(Namespace).Delete(ctx, name, metav1.DeleteOptions{Preconditions: only})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("delete secret %s: %w", name, err)
	}
	return nil
}

// Remove deletes s, the record of a machine whose Node was deleted, unless that has changed since it was read. From then on the tokens
// that exist admit neither that machine nor its name. The former name of a renamed machine is just deleted. withdraw may be nil.
func Remove(ctx context.Context, client kubernetes.Interface, s *corev1.Secret, withdraw Withdraw) error {
	gone, err := recordIn(s)
	if err != nil {
		return err
	}
	tokens, err := listTokens(ctx, client) // first: the owner may be about to create the one for the next machine
	if err != nil {
		return err
	}
	records, err := listRecords(ctx, client)
	if err != nil {
		return err
	}
	spared, err := withdraw.call(ctx, gone.Name)
	if err != nil {
		return err
	}
	renamed := slices.ContainsFunc(records, func(r record) bool {
		return slices.ContainsFunc(r.Former, func(f FormerName) bool { return f.Name == gone.Name && f.Identity == gone.Identity })
	})
	if !renamed {
		tokens = slices.DeleteFunc(tokens, func(t tokenRecord) bool { return slices.Contains(spared, t.ID) })
		err = createRevocation(ctx, client, removalOf(*gone, records, tokens, time.Now()))
	}
	// A store that is too full for the revocation must not keep the machine in.
	return errors.Join(err, deleteSecret(ctx, client, s.Name, &metav1.Preconditions{UID: &s.UID, ResourceVersion: &s.ResourceVersion}))
}

func (w Withdraw) call(ctx context.Context, node string) (spared []string, err error) {
	if w == nil {
		return nil, nil
	}
	if spared, err = w(ctx, node); err != nil {
		return nil, fmt.Errorf("withdraw the approval of %s: %w", node, err)
	}
	return spared, nil
}

// removalOf returns the revocation of a node. It names the tokens, because neither clocks nor a restore can make those newer.
func removalOf(gone record, records []record, tokens []tokenRecord, now time.Time) revocation.Revocation {
	r := revocation.Revocation{
		Kind: revocation.Node, ID: fmt.Sprintf("%.8x", sha256.Sum256([]byte(gone.Name+" "+gone.version))), Time: now.UTC().Truncate(time.Second),
		Node: gone.Name, Tokens: map[string][]byte{},
	}
	if !slices.ContainsFunc(records, func(other record) bool { return other.Name != gone.Name && other.Identity == gone.Identity }) {
		r.Identity = gone.Identity
	}
	for _, t := range tokens {
		switch {
		case token.ConfigKey(t.ID) != "":
			r.Tokens[t.ID] = t.encrypted
		case !t.revocation(now).Obsolete(now):
			r.Tokens[t.ID] = []byte{}
		}
	}
	return r
}

// revocation returns the revocation of the token.
func (r tokenRecord) revocation(now time.Time) revocation.Revocation {
	return revocation.Revocation{Kind: revocation.Token, ID: r.ID, Time: now.UTC().Truncate(time.Second), Expires: r.Expires}
}

// checkRemovals refuses a machine, or its name, that was removed while its token existed. have is the machine that has the name, nil for
// none. That one was admitted after each removal of the name.
func (s *Server) checkRemovals(ctx context.Context, o *opened, have *record) error {
	if have != nil && have.Identity == o.identity {
		return nil
	}
	all, err := listRevocations(ctx, s.Client)
	if err != nil {
		return err
	}
	keys, err := Keys{s.TLSDir, s.EncryptionFile}.load()
	if err != nil {
		return err
	}
	for _, r := range all {
		sameName := r.Node == o.request.Node && have == nil
		if (sameName || r.Identity == o.identity) && keys.existed(o.token, r) {
			return refuse(CodeToken, "the node %s was removed from the cluster at %s, and the token %s is older than that: "+
				"create another with \"cairnctl token create\", and make it cairn.token of this machine", r.Node, stamp(r.Time), o.token.ID)
		}
	}
	return nil
}

// existed reports whether the token existed when a node was removed.
func (k keyring) existed(t tokenRecord, removal revocation.Revocation) bool {
	if token.ConfigKey(t.ID) == "" {
		_, listed := removal.Tokens[t.ID]
		return listed
	}
	for _, id := range []string{token.Config, token.ConfigAgent} {
		if sameText(k.chosen(tokenRecord{TokenInfo: TokenInfo{ID: id}, encrypted: removal.Tokens[id]}), t.secret) {
			return true
		}
	}
	return false
}

// Reapply revokes the tokens and removes the nodes of those revocations in known that the cluster lacks, because its store has gone
// back. It never removes self, the node of this server. It also deletes the cluster's obsolete revocations. withdraw may be nil.
func Reapply(ctx context.Context, client kubernetes.Interface, known []revocation.Revocation, self string, withdraw Withdraw) error {
	stored, err := listRevocations(ctx, client)
	if err != nil {
		return err
	}
	has := map[string]bool{}
	for _, r := range stored {
		if has[revocationName(r)] = true; r.Obsolete(time.Now()) {
			_ = deleteSecret(ctx, client, revocationName(r), nil) // else the next start does
		}
	}
	var errs []error
	for _, r := range known {
		switch {
		case has[revocationName(r)]:
			continue
		case r.Kind == revocation.Token:
			err = deleteSecret(ctx, client, TokenPrefix+r.ID, nil)
		case r.Kind == revocation.Node:
			err = removeAgain(ctx, client, r, self, withdraw)
		default:
			continue
		}
		if err == nil { // last, because it says that all is done
			err = createRevocation(ctx, client, r)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// removeAgain deletes the Nodes and the records that had the name or the identity of a removed node before its removal.
func removeAgain(ctx context.Context, client kubernetes.Interface, removal revocation.Revocation, self string, withdraw Withdraw) error {
	records, err := listRecords(ctx, client)
	if err != nil {
		return err
	}
	for _, r := range records {
		same := r.Name == removal.Node || r.Identity == removal.Identity
		if !same || r.Name == self || r.Joined.After(removal.Time) {
			continue
		}
		if _, err := withdraw.call(ctx, r.Name); err != nil {
			return err
		}
		// The record goes first. With it, the controller of Nodes would take this for a new removal, which bars newer tokens too.
		if err := deleteSecret(ctx, client, NodePrefix+r.Name, nil); err != nil {
			return err
		}
		if err := client.CoreV1().Nodes().Delete(ctx, r.Name, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("delete node %s: %w", r.Name, err)
		}
	}
	return nil
}
