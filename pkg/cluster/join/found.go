package join

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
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
	// CAFile is the server-ca's certificate. Found warns if a token names another one.
	CAFile string
	Log    *slog.Logger // nil: none
}

// Found creates what machines need to join: the tokens server and agent with new secrets, the configuration's tokens, the
// cluster's settings, and the record of the server's name. It keeps what exists, except that the configuration's tokens
// follow the configuration. The founding server calls it at each start of its control plane.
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
	for id, role := range map[string]membership.Role{token.Server: membership.Server, token.Agent: membership.Agent} {
		if err := createBuiltIn(ctx, client, id, role); err != nil {
			return err
		}
	}
	if err := f.keepConfigToken(ctx, client, token.Config, f.Token, membership.Server); err != nil {
		return err
	}
	if err := f.keepConfigToken(ctx, client, token.ConfigAgent, f.AgentToken, membership.Agent); err != nil {
		return err
	}
	return Record(ctx, client, f.Node, f.Identity, membership.Server, f.FormerIdentities...)
}

// createBuiltIn makes a token that each cluster has, unless it exists.
func createBuiltIn(ctx context.Context, client kubernetes.Interface, id string, role membership.Role) error {
	return change(ctx, client, TokenPrefix+id, func(s *corev1.Secret) (*corev1.Secret, error) {
		if s != nil {
			return s, nil
		}
		return newToken(id, TokenRequest{Role: string(role), Description: "made with the cluster"}, time.Now())
	})
}

// configKeys are the keys by which the first server's configuration holds tokens, by the tokens' ids.
var configKeys = map[string]string{token.Config: "cairn.token", token.ConfigAgent: "cairn.agent_token"}

// keepConfigToken makes the token id from its text in the configuration. If that is another token of the cluster, it only
// notes which: that token keeps its role, and ends when it expires or is revoked.
func (f FoundOptions) keepConfigToken(ctx context.Context, client kubernetes.Interface, id, text string, role membership.Role) error {
	key := configKeys[id]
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
	f.warnPin(t, key)
	return change(ctx, client, TokenPrefix+id, func(s *corev1.Secret) (*corev1.Secret, error) {
		instead, err := insteadOf(ctx, client, id, t, s)
		if err != nil {
			return nil, err
		}
		want := newSecret(TokenPrefix+id, TokenType)
		if instead == "" {
			want.Data[keySecret] = []byte(t.Secret)
			want.Data[keyRole] = []byte(role)
			want.Data[keyDescription] = []byte(key + " of the first server's configuration")
		} else {
			f.Log.Warn(key+" of this server's configuration is another token of the cluster: machines join with it as that token allows",
				"token", instead)
			want.Data[keyInstead] = []byte(instead)
			want.Data[keySecretHash] = []byte(secretHash(t.Secret))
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
// of the configuration's token, and s its Secret, nil for none.
//
// The cluster printed each whole token, so another id names a token that exists or was revoked. A secret alone is compared
// with all tokens that the cluster made, and the match is saved: after that token was revoked, its secret must not admit
// anybody as the configuration's.
func insteadOf(ctx context.Context, client kubernetes.Interface, id string, t token.Token, s *corev1.Secret) (string, error) {
	if !t.Plain() && t.ID != id {
		return t.ID, nil
	}
	if s != nil && sameText(string(s.Data[keySecretHash]), secretHash(t.Secret)) {
		return string(s.Data[keyInstead]), nil
	}
	secrets, err := listSecrets(ctx, client, TokenType)
	if err != nil {
		return "", err
	}
	for i := range secrets {
		if r := readToken(&secrets[i]); configKeys[r.ID] == "" && r.secret != "" && sameText(r.secret, t.Secret) {
			return r.ID, nil
		}
	}
	return "", nil
}

func secretHash(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}

// warnPin logs a warning if machines with the same token would refuse this cluster.
func (f FoundOptions) warnPin(t token.Token, key string) {
	if t.Plain() || f.CAFile == "" {
		return
	}
	if pin, err := pinOf(f.CAFile); err == nil && pin != t.Pin {
		f.Log.Warn(key+" names another cluster's CA, or one that was replaced: no machine can join this cluster with it", "token", t.Pin, "ca", pin)
	}
}
