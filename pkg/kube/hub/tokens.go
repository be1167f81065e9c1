package hub

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	coreinformers "k8s.io/client-go/informers/core/v1"

	"github.com/cairn-os/cairn/pkg/cluster/token"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// A token is a Secret of kube-system with a storedToken as JSON.
const (
	tokenType   = fleet.Group + "/token"
	tokenPrefix = "cairn-fleet-token-"
	tokenField  = "token"
	// tokenAnnotation has the ID of the token that may give a Site its key. The write that sets the key removes it. So the token works
	// once, whenever the hub crashes.
	tokenAnnotation = fleet.Group + "/token"
)

var errSpent = refuse(http.StatusForbidden, "the token was made for one site, and is used or replaced: make a new one on the hub")

// storedToken is what the hub knows of a token.
type storedToken struct {
	fleet.TokenRequest
	Hash []byte `json:"hash"` // SHA-256 of the secret, which is random
	id   string
}

func hashOf(secret string) []byte {
	sum := sha256.Sum256([]byte(secret))
	return sum[:]
}

// followTokens loads the tokens, and keeps them up to date.
func (h *Hub) followTokens(ctx context.Context, running *sync.WaitGroup) error {
	informer := coreinformers.NewFilteredSecretInformer(h.client, metav1.NamespaceSystem, 0, nil, func(o *metav1.ListOptions) {
		o.FieldSelector = "type=" + tokenType
	})
	return follow(ctx, h, running, informer, func(s *corev1.Secret, deleted bool) {
		id, ours := strings.CutPrefix(s.Name, tokenPrefix)
		if !ours {
			return
		}
		t := storedToken{id: id}
		if !deleted && s.DeletionTimestamp == nil && json.Unmarshal(s.Data[tokenField], &t) == nil {
			h.tokens[id] = t
			return
		}
		delete(h.tokens, id)
		h.dismissApplicants(time.Now())
	})
}

// checkToken returns the token of a text ID:SECRET, unless it is unknown or has expired.
func (h *Hub) checkToken(text string, now time.Time) (storedToken, error) {
	id, secret, _ := strings.Cut(text, ":")
	t := h.tokens[id]
	if subtle.ConstantTimeCompare(t.Hash, hashOf(secret)) != 1 {
		return t, refuse(http.StatusForbidden, "the hub knows neither this site nor its token, which may be revoked or used: make a new one on the hub")
	}
	if !t.Expires.IsZero() && !now.Before(t.Expires) {
		return t, refuse(http.StatusForbidden, "the token has expired: make a new one on the hub")
	}
	return t, nil
}

// spent reports whether t is for one Site, and that does not wait for it any more.
func (h *Hub) spent(t storedToken) bool {
	s := h.sites[objectID{t.Namespace, t.Name}]
	return t.Name != "" && (s == nil || s.refused || s.stored.key != "" || s.stored.token != t.id)
}

// redeem gives the key of k to the Site of its token, if the key has no Site and the token is for one.
func (h *Hub) redeem(ctx context.Context, k *link) error {
	h.mu.Lock()
	t, err := h.checkToken(k.token, time.Now())
	applies := h.byKey[k.key] == nil && err == nil && t.Name != "" && !h.spent(t)
	h.mu.Unlock()
	if !applies {
		return nil
	}
	err = h.change(ctx, objectID{t.Namespace, t.Name}, func(u *unstructured.Unstructured) error {
		if keyIn(u) != "" || u.GetAnnotations()[tokenAnnotation] != t.id {
			return nil // another link came first, perhaps of the same site
		}
		h.log.Info("a token approves its site", "site", t.Name, "token", t.id, "code", k.key.Code(), "remote", k.address)
		return setKey(u, k.key)
	})
	if apierrors.IsNotFound(err) {
		return errSpent
	}
	return err
}

// sweepTokens deletes the tokens that are spent, until ctx ends.
func (h *Hub) sweepTokens(ctx context.Context) {
	for retry.Pause(ctx, 12*h.times.tick) == nil {
		h.mu.Lock()
		spent := slices.DeleteFunc(slices.Collect(maps.Values(h.tokens)), func(t storedToken) bool { return !h.spent(t) })
		h.mu.Unlock()
		for _, t := range spent {
			if err := h.deleteToken(ctx, t.id); err != nil {
				h.log.Warn("a spent token is not deleted", "token", t.id, "error", err)
				break
			}
		}
	}
}

func (h *Hub) deleteToken(ctx context.Context, id string) error {
	err := h.client.CoreV1().Secrets(metav1.NamespaceSystem).Delete(ctx, tokenPrefix+id, metav1.DeleteOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// listTokens returns the tokens that are not spent. It has one for a Site only if the caller may list that Site.
func (h *Hub) listTokens(c caller) fleet.TokenList {
	h.mu.Lock()
	all := []fleet.Token{}
	for _, t := range h.tokens {
		if !h.spent(t) {
			all = append(all, fleet.Token{TokenRequest: t.TokenRequest, ID: t.id})
		}
	}
	h.mu.Unlock()
	visible := c.lister(fleet.Resource)
	all = slices.DeleteFunc(all, func(t fleet.Token) bool { return t.Name != "" && !visible(t.Namespace) })
	slices.SortFunc(all, func(a, b fleet.Token) int { return cmp.Compare(a.ID, b.ID) })
	return fleet.TokenList{Tokens: all}
}

func checkRequest(r fleet.TokenRequest) error {
	switch {
	case r.Name == "" && (r.Namespace != "" || len(r.Labels) > 0):
		return refuse(http.StatusBadRequest, "only a token with a name has a namespace and labels: other sites get theirs when they are approved")
	case !r.Expires.IsZero() && r.Expires.Before(time.Now()):
		return refuse(http.StatusBadRequest, "the token would have expired already")
	case clean(r.Description, maxName) != r.Description:
		return refuse(http.StatusBadRequest, "a description is one line of at most %d bytes, with single spaces", maxName)
	}
	return nil
}

// createToken makes a token. For one with a name it makes the Site too, without a key, unless that exists.
func (h *Hub) createToken(ctx context.Context, c caller, r fleet.TokenRequest) (fleet.Token, error) {
	if err := checkRequest(r); err != nil {
		return fleet.Token{}, err
	}
	id, err := token.NewID()
	if err != nil {
		return fleet.Token{}, err
	}
	undo := func() {}
	if r.Name != "" {
		r.Namespace = cmp.Or(r.Namespace, metav1.NamespaceDefault)
		if undo, err = h.reserve(ctx, c, r, id); err != nil {
			return fleet.Token{}, err
		}
	}
	secret := token.Derive([]byte(rand.Text()), []byte(rand.Text()))
	data, err := json.Marshal(storedToken{TokenRequest: r, Hash: hashOf(secret)})
	if err == nil {
		_, err = h.client.CoreV1().Secrets(metav1.NamespaceSystem).Create(ctx, &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Name: tokenPrefix + id}, Type: tokenType, Data: map[string][]byte{tokenField: data},
		}, metav1.CreateOptions{FieldManager: manager})
	}
	if err != nil {
		undo()
		return fleet.Token{}, err
	}
	made := fleet.Token{TokenRequest: r, ID: id, Text: token.Token{Pin: string(h.pin), ID: id, Secret: secret}.String()}
	err = h.await(ctx, func() bool { made.Port = h.port; return h.tokens[id].id == id })
	return made, err
}

// reserve makes the Site of r wait for the token id. undo deletes a Site that it has made.
func (h *Hub) reserve(ctx context.Context, c caller, r fleet.TokenRequest, id string) (undo func(), err error) {
	at := objectID{r.Namespace, r.Name}
	mark := func(u *unstructured.Unstructured) error {
		if keyIn(u) != "" {
			return refuse(http.StatusConflict, "the Site %s has a key already: delete it first, or approve the new site with --replace", r.Name)
		}
		u.SetAnnotations(with(u.GetAnnotations(), map[string]string{tokenAnnotation: id}))
		u.SetLabels(with(u.GetLabels(), r.Labels))
		return nil
	}
	if holder, ok := h.holderOf(r.Name); !ok || holder != at {
		return h.create(ctx, c, at, mark)
	}
	if err := c.check("update", at); err != nil {
		return nil, err
	}
	return func() {}, h.change(ctx, at, mark)
}

// revokeToken deletes a token. The sites that wait with it are gone when it returns.
func (h *Hub) revokeToken(ctx context.Context, c caller, id string) error {
	h.mu.Lock()
	t, ok := h.tokens[id]
	h.mu.Unlock()
	if !ok {
		return refuse(http.StatusNotFound, "the hub has no token with this ID")
	}
	if at := (objectID{t.Namespace, t.Name}); t.Name != "" && !c.may("create", fleet.Resource, objectID{namespace: t.Namespace}) {
		if err := c.check("update", at); err != nil {
			return err
		}
	}
	if err := h.deleteToken(ctx, id); err != nil {
		return err
	}
	return h.await(ctx, func() bool { return h.tokens[id].id == "" })
}
