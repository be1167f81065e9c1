package join

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/token"
	"github.com/cairn-os/cairn/pkg/linux/table"
)

// Keys of a token's Secret. None has a value by which a reader could join.
const (
	keySeed        = "seed"      // of a token that the cluster made; see keyring
	keyEncrypted   = "encrypted" // the secret of any other token, such as one in the configuration
	keyNode        = "node"      // see TokenInfo.Node
	keyRole        = "role"
	keyDescription = "description"
	keyCreated     = "created"
	keyExpires     = "expires" // RFC 3339; absent: never
	keyOnce        = "once"    // "true"
	keyUsedBy      = "used-by" // hash of the identity
	keyUsedNode    = "used-node"
	keyUsedRole    = "used-role"
	keyUsedAt      = "used-at"
	// If the configuration holds another token of the cluster, its own token has the id of that one, and admits nobody.
	keyInstead = "instead"
)

// onceGrace is how long the machine that used a one-time token may repeat its request, because the answer can get lost.
const onceGrace = 10 * time.Minute

// TokenInfo is a token without its secret.
type TokenInfo struct {
	ID          string
	Role        string // server admits servers, agents and witnesses; agent admits agents
	Node        string // if not empty, it admits only a machine of this name and exactly of Role
	Description string
	Created     time.Time
	Expires     time.Time // zero: never
	Once        bool
	UsedBy      string    // the node that used a one-time token; empty: none yet
	UsedAt      time.Time // zero: not used
}

// TokenRequest says what a new token is to be.
type TokenRequest struct {
	Role        string        // "server" or "agent", with Node also "witness"; empty: agent
	Node        string        // see TokenInfo
	TTL         time.Duration // 0: it never expires
	Once        bool
	Description string
}

// tokenRecord is a token as the cluster stores it.
type tokenRecord struct {
	TokenInfo
	seed, encrypted []byte
	secret          string // set by openTokens; empty: it opens nothing
	usedBy          use    // zero: not used
	instead         string // see keyInstead
}

// use is what a one-time token was used for. The identity alone is not enough, because its file could be copied.
type use struct {
	identity, node string
	role           membership.Role
}

func readToken(s *corev1.Secret) tokenRecord {
	get := func(key string) string { return string(s.Data[key]) }
	date := func(key string) time.Time {
		t, err := time.Parse(time.RFC3339, get(key))
		if err != nil {
			return time.Time{}
		}
		return t
	}
	r := tokenRecord{
		TokenInfo: TokenInfo{
			ID: strings.TrimPrefix(s.Name, TokenPrefix), Role: get(keyRole), Node: get(keyNode), Description: get(keyDescription),
			Created: date(keyCreated), Expires: date(keyExpires), Once: get(keyOnce) == "true",
			UsedBy: get(keyUsedNode), UsedAt: date(keyUsedAt),
		},
		seed: s.Data[keySeed], encrypted: s.Data[keyEncrypted], instead: get(keyInstead),
		usedBy: use{get(keyUsedBy), get(keyUsedNode), membership.Role(get(keyUsedRole))},
	}
	if r.Created.IsZero() {
		r.Created = s.CreationTimestamp.Time
	}
	if get(keyExpires) != "" && r.Expires.IsZero() {
		r.Expires = time.Unix(0, 0) // somebody wanted it to expire, and the date cannot be read
	}
	return r
}

func (r tokenRecord) expired(now time.Time) bool {
	return !r.Expires.IsZero() && !now.Before(r.Expires)
}

// admits returns a Refusal unless the token lets a machine of that name and role in.
func (r tokenRecord) admits(node string, role membership.Role) error {
	sameRole := r.Role == string(role)
	switch {
	case r.Node == "" && (sameRole || r.Role == string(membership.Server)):
		return nil
	case r.Node == "":
		return refuse(CodeRole, "the token %s admits agents only, and this machine asks to be a %s: use a token for servers", r.ID, role)
	case r.Node != node || !sameRole:
		return refuse(CodeRole, "the token %s admits only the %s %s, and this machine asks to be the %s %s: change its hostname or role, "+
			"or create another token", r.ID, r.Role, r.Node, role, node)
	}
	return nil
}

// used returns a Refusal if the one-time token was used for something else, or too long ago.
func (r tokenRecord) used(by use, now time.Time) error {
	if !r.Once || r.usedBy.identity == "" {
		return nil
	}
	if r.usedBy == by && now.Sub(r.UsedAt) < onceGrace {
		return nil
	}
	return refuse(CodeUsed, "the token %s could be used once, and node %s used it at %s: create another with \"cairnctl token create\"",
		r.ID, r.UsedBy, stamp(r.UsedAt))
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// consume marks a one-time token as used by the machine. It fails if another machine was faster.
func consume(ctx context.Context, client kubernetes.Interface, id string, by use, now time.Time) error {
	return change(ctx, client, TokenPrefix+id, func(s *corev1.Secret) (*corev1.Secret, error) {
		if s == nil || s.Type != TokenType {
			return nil, refuseToken(id)
		}
		r := readToken(s)
		if err := r.used(by, now); err != nil {
			return nil, err
		}
		if r.usedBy.identity != "" {
			return s, nil // repeated: the time of the first use counts
		}
		s.Data[keyUsedBy] = []byte(by.identity)
		s.Data[keyUsedNode] = []byte(by.node)
		s.Data[keyUsedRole] = []byte(by.role)
		s.Data[keyUsedAt] = []byte(stamp(now))
		return s, nil
	})
}

// ListTokens returns the cluster's tokens, sorted by id.
func ListTokens(ctx context.Context, client kubernetes.Interface) ([]TokenInfo, error) {
	tokens, err := listTokens(ctx, client)
	all := make([]TokenInfo, 0, len(tokens))
	for _, t := range tokens {
		all = append(all, t.TokenInfo)
	}
	slices.SortFunc(all, func(a, b TokenInfo) int { return cmp.Compare(a.ID, b.ID) })
	return all, err
}

func listTokens(ctx context.Context, client kubernetes.Interface) ([]tokenRecord, error) {
	secrets, err := listSecrets(ctx, client, TokenType)
	all := make([]tokenRecord, 0, len(secrets))
	for i := range secrets {
		all = append(all, readToken(&secrets[i]))
	}
	return all, err
}

// openTokens returns the cluster's tokens with their secrets.
func openTokens(ctx context.Context, client kubernetes.Interface, keys keyring) ([]tokenRecord, error) {
	all, err := listTokens(ctx, client)
	for i := range all {
		all[i].secret = keys.secret(all[i])
	}
	return all, err
}

// check returns a Refusal if there can be no such token.
func (r TokenRequest) check() error {
	role := membership.Role(r.Role)
	switch {
	case r.TTL < 0:
		return refuse(CodeExpired, "a token cannot expire %v ago", -r.TTL)
	case !role.Known():
		return refuse(CodeRole, "a token's role is server, agent or witness, not %q", r.Role)
	case !table.Plain(r.Description):
		return refuse(CodeRequest, "a token's description is one line without control characters, not %q", r.Description)
	case r.Node != "":
		return checkNodeName(r.Node)
	case role == membership.Witness:
		return refuse(CodeRole, "a token for a witness needs the name of that witness")
	}
	return nil
}

// CreateToken makes a token and returns its text. It returns a Refusal for a request that is wrong.
func CreateToken(ctx context.Context, client kubernetes.Interface, k Keys, r TokenRequest) (text string, info TokenInfo, err error) {
	r.Role = cmp.Or(r.Role, string(membership.Agent))
	if err := r.check(); err != nil {
		return "", info, err
	}
	keys, err := k.load()
	if err != nil {
		return "", info, err
	}
	id, err := token.NewID()
	if err != nil {
		return "", info, err
	}
	s := newToken(id, r, time.Now())
	if _, err = client.CoreV1().Secrets(Namespace).Create(ctx, s, metav1.CreateOptions{}); err != nil {
		return "", info, fmt.Errorf("create token: %w", err)
	}
	made := readToken(s)
	return keys.text(made), made.TokenInfo, nil
}

// newToken returns the Secret of a token with a new seed.
func newToken(id string, r TokenRequest, now time.Time) *corev1.Secret {
	s := newSecret(TokenPrefix+id, TokenType)
	s.Data[keySeed] = []byte(rand.Text())
	s.Data[keyRole] = []byte(r.Role)
	s.Data[keyCreated] = []byte(stamp(now))
	if r.Node != "" {
		s.Data[keyNode] = []byte(r.Node)
	}
	if r.Description != "" {
		s.Data[keyDescription] = []byte(r.Description)
	}
	if r.TTL > 0 {
		s.Data[keyExpires] = []byte(stamp(now.Add(r.TTL)))
	}
	if r.Once {
		s.Data[keyOnce] = []byte("true")
	}
	return s
}

// RevokeToken ends a token. Nodes that joined with it stay. Those of the first server's configuration can only be removed there.
func RevokeToken(ctx context.Context, client kubernetes.Interface, id string) error {
	if key := token.ConfigKey(id); key != "" {
		return refuse(CodeToken, "the token %s is %s of the first server's configuration: change or remove it there", id, key)
	}
	t, err := getToken(ctx, client, id)
	if err != nil {
		return err
	}
	var unrecorded error
	if now := time.Now(); !t.expired(now) {
		unrecorded = createRevocation(ctx, client, t.revocation(now))
	}
	if err := deleteSecret(ctx, client, TokenPrefix+id, nil); err != nil {
		return fmt.Errorf("revoke token %s: %w", id, err)
	}
	if unrecorded != nil {
		return fmt.Errorf("the token %s is revoked, but a restore would bring it back: %w", id, unrecorded)
	}
	return nil
}

// TokenText returns a token with its secret, as machines need it. It names the CA that signs now.
func TokenText(ctx context.Context, client kubernetes.Interface, k Keys, id string) (string, error) {
	r, err := getToken(ctx, client, id)
	if err != nil {
		return "", err
	}
	if r.instead != "" {
		return "", refuse(CodeToken, "%s of the first server's configuration is the token %s: see \"cairnctl token\" for that one", token.ConfigKey(id), r.instead)
	}
	keys, err := k.load()
	if err != nil {
		return "", err
	}
	if keys.secret(r) == "" {
		return "", refuse(CodeToken, "the token %s has no secret: revoke it and create another", id)
	}
	return keys.text(r), nil
}

func getToken(ctx context.Context, client kubernetes.Interface, id string) (tokenRecord, error) {
	if !token.ValidID(id) {
		return tokenRecord{}, refuse(CodeToken, "%q is not a token ID", id)
	}
	s, err := client.CoreV1().Secrets(Namespace).Get(ctx, TokenPrefix+id, metav1.GetOptions{})
	if apierrors.IsNotFound(err) || (err == nil && s.Type != TokenType) {
		return tokenRecord{}, refuse(CodeToken, "there is no token %s: see \"cairnctl token list\"", id)
	}
	if err != nil {
		return tokenRecord{}, fmt.Errorf("read token %s: %w", id, err)
	}
	return readToken(s), nil
}
