package join

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/token"
)

// FoundOptions say what the founding server writes into its cluster.
type FoundOptions struct {
	Token      string // cairn.token of its configuration; may be empty
	AgentToken string // cairn.agent_token; the same
	Settings   membership.Settings
	Node       string
	Identity   string // see Identity
	// FormerIdentities are those of membership.Membership.
	FormerIdentities []string
	Keys             Keys
	Log              *slog.Logger // nil: none
}

// Found creates what machines need to join: the configuration's tokens, the cluster's settings, and the record of the
// server's name. It makes no other token. It keeps what exists, except that the configuration's tokens follow the configuration.
// The founding server calls it at each start of its control plane.
func Found(ctx context.Context, client kubernetes.Interface, f FoundOptions) error {
	if f.Log == nil {
		f.Log = slog.New(slog.DiscardHandler)
	}
	if err := ensureNamespace(ctx, client); err != nil {
		return err
	}
	if err := createSettings(ctx, client, f.Settings); err != nil {
		return err
	}
	if err := f.keepConfigToken(ctx, client, token.Config, f.Token, membership.Server); err != nil {
		return err
	}
	if err := f.keepConfigToken(ctx, client, token.ConfigAgent, f.AgentToken, membership.Agent); err != nil {
		return err
	}
	return Record(ctx, client, f.Node, f.Identity, membership.Server, f.FormerIdentities...)
}

// keepConfigToken makes the token id from its text in the configuration. If that is another token of the cluster, it only
// notes which: that token keeps its role, and ends when it expires or is revoked.
func (f FoundOptions) keepConfigToken(ctx context.Context, client kubernetes.Interface, id, text string, role membership.Role) error {
	key := token.ConfigKey(id)
	t, problem := token.Parse(text)
	if problem != nil {
		if text != "" { // the cluster starts all the same
			f.Log.Error(key+" of this server's configuration is of no use: no machine can join with it", "error", problem)
		}
		err := client.CoreV1().Secrets(Namespace).Delete(ctx, TokenPrefix+id, metav1.DeleteOptions{})
		if err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("remove token %s: %w", id, err)
		}
		return nil
	}
	keys, err := f.Keys.load()
	if err != nil {
		return err
	}
	if !t.Plain() && t.Pin != keys.pin {
		f.Log.Warn(key+" names another cluster's CA, or one that was replaced: no machine can join this cluster with it", "token", t.Pin, "ca", keys.pin)
	}
	return change(ctx, client, TokenPrefix+id, func(s *corev1.Secret) (*corev1.Secret, error) {
		want := newSecret(TokenPrefix+id, TokenType)
		want.Data[keyEncrypted] = keys.server.Encrypt(want.Name, []byte(t.Secret))
		var same *tokenRecord // what the cluster has, if that has this secret
		if s != nil {
			if have := readToken(s); sameText(keys.chosen(have), t.Secret) {
				same, want.Data = &have, maps.Clone(s.Data) // with the keys that only servers of another release read
			}
		}
		instead, err := insteadOf(ctx, client, keys, t, id, same)
		if err != nil {
			return nil, err
		}
		if instead == "" {
			delete(want.Data, keyInstead)
			want.Data[keyRole] = []byte(role)
			want.Data[keyDescription] = []byte(key + " of the first server's configuration")
		} else {
			f.Log.Warn(key+" of this server's configuration is another token of the cluster: machines join with it as that token allows",
				"token", instead)
			delete(want.Data, keyRole)
			want.Data[keyInstead] = []byte(instead)
			want.Data[keyDescription] = []byte(key + " of the first server's configuration is the token " + instead)
		}
		if s != nil {
			want.ObjectMeta, want.Data[keyCreated] = s.ObjectMeta, s.Data[keyCreated]
			if maps.EqualFunc(s.Data, want.Data, bytes.Equal) {
				return s, nil
			}
		}
		want.Data[keyCreated] = []byte(stamp(time.Now()))
		return want, nil
	})
}

// insteadOf returns the id of the cluster's token that the configuration holds, or "" if it holds one of its own. id is that
// of the configuration's token, and same what the cluster has of it, nil if that has another secret.
//
// The cluster printed each whole token, so another id names a token that exists or was revoked. A secret alone is compared
// with all tokens that the cluster made, and the match is saved: after that token was revoked, its secret must not admit
// anybody as the configuration's.
func insteadOf(ctx context.Context, client kubernetes.Interface, keys keyring, t token.Token, id string, same *tokenRecord) (string, error) {
	if !t.Plain() && t.ID != id {
		return t.ID, nil
	}
	if same != nil && same.instead != "" {
		return same.instead, nil
	}
	tokens, err := openTokens(ctx, client, keys)
	if err != nil {
		return "", err
	}
	for _, r := range tokens {
		if token.ConfigKey(r.ID) == "" && r.secret != "" && sameText(r.secret, t.Secret) {
			return r.ID, nil
		}
	}
	return "", nil
}
