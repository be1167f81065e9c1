package objects

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/cairn-os/cairn/pkg/cluster/serverkey"
	"github.com/cairn-os/cairn/pkg/cluster/token"
)

const (
	tokenType corev1.SecretType = "cairn-os.io/token"
	nodeType  corev1.SecretType = "cairn-os.io/node"
)

// refuseRotation fails the trial while the earlier release replaces the CAs. Each release would refuse the other's record of that.
func refuseRotation(ctx context.Context, c Cluster) error {
	s, err := c.Client.CoreV1().Secrets(namespace).Get(ctx, "cairn-rotation", metav1.GetOptions{})
	if err != nil || bytes.Contains(s.Data["state.json"], []byte(`"service-account"`)) {
		return unlessNotFound(err)
	}
	if trial, err := c.OnTrial(ctx); err != nil || !trial {
		return err
	}
	return errors.New("the release before has begun a CA rotation: let it end there, then upgrade again")
}

// encryptTokens stores the secret of each token as format 2 stores one that a person chose.
func encryptTokens(ctx context.Context, c Cluster) error {
	key, err := serverkey.Load(c.EncryptionFile)
	if err != nil {
		return err
	}
	return editSecrets(ctx, c, tokenType, func(s *corev1.Secret) {
		if secret := c.plainSecret(s); len(secret) > 0 && len(s.Data["encrypted"]) == 0 {
			s.Data["encrypted"] = key.Encrypt(s.Name, secret)
		}
	})
}

// plainSecret returns the secret of a token of format 1, or nil. If the config file holds the secret of another token, the cluster has
// only a hash. Format 2 must recognize that secret too, or it would admit servers after the other token was revoked.
func (c Cluster) plainSecret(s *corev1.Secret) []byte {
	for _, text := range c.ConfigTokens {
		t, err := token.Parse(text)
		if sum := sha256.Sum256([]byte(t.Secret)); err == nil && hex.EncodeToString(sum[:]) == string(s.Data["secret-hash"]) {
			return []byte(t.Secret)
		}
	}
	return s.Data["secret"]
}

func removePlainTokens(ctx context.Context, c Cluster) error {
	return editSecrets(ctx, c, tokenType, func(s *corev1.Secret) {
		if len(s.Data["encrypted"]) > 0 {
			delete(s.Data, "secret")
			delete(s.Data, "secret-hash")
		}
	})
}

// addCAs copies how far a node has followed a CA rotation. Each release drops the other's key when it writes a record.
func addCAs(ctx context.Context, c Cluster) error {
	return editSecrets(ctx, c, nodeType, func(s *corev1.Secret) {
		if old := s.Data["authorities"]; len(old) > 0 {
			s.Data["cas"] = old
		}
	})
}

func removeAuthorities(ctx context.Context, c Cluster) error {
	return editSecrets(ctx, c, nodeType, func(s *corev1.Secret) { delete(s.Data, "authorities") })
}

// editSecrets writes the Secrets of a type whose data edit changes.
func editSecrets(ctx context.Context, c Cluster, kind corev1.SecretType, edit func(*corev1.Secret)) error {
	secrets := c.Client.CoreV1().Secrets(namespace)
	list, err := secrets.List(ctx, metav1.ListOptions{FieldSelector: "type=" + string(kind)})
	if err != nil {
		return fmt.Errorf("list secrets of type %s: %w", kind, err)
	}
	for _, s := range list.Items {
		before := maps.Clone(s.Data)
		if edit(&s); maps.EqualFunc(before, s.Data, bytes.Equal) {
			continue
		}
		if _, err := secrets.Update(ctx, &s, metav1.UpdateOptions{}); unlessNotFound(err) != nil {
			return fmt.Errorf("write secret %s: %w", s.Name, err)
		}
	}
	return nil
}

func removeNodePolicy(ctx context.Context, c Cluster) error {
	const name = "cairn-node-pod-cidrs"
	admission := c.Client.AdmissionregistrationV1()
	return errors.Join(
		unlessNotFound(admission.ValidatingAdmissionPolicyBindings().Delete(ctx, name, metav1.DeleteOptions{})),
		unlessNotFound(admission.ValidatingAdmissionPolicies().Delete(ctx, name, metav1.DeleteOptions{})),
	)
}

// addAddons tells upgraded nodes which add-ons to run while a server of the earlier release leads. Without it they would start no DNS
// and make no volumes. The first upgraded server that leads takes these objects over.
func addAddons(ctx context.Context, c Cluster) error {
	configMaps, rbac := c.Client.CoreV1().ConfigMaps(namespace), c.Client.RbacV1()
	old, err := configMaps.Get(ctx, "cairn-batteries", metav1.GetOptions{})
	if err != nil {
		return unlessNotFound(err)
	}
	if _, err := configMaps.Get(ctx, "cairn-addons", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		return err
	}
	role := metav1.ObjectMeta{Name: "cairn:addons"}
	_, err = rbac.Roles(namespace).Create(ctx, &rbacv1.Role{ObjectMeta: role, Rules: []rbacv1.PolicyRule{{
		APIGroups: []string{""}, Resources: []string{"configmaps"}, ResourceNames: []string{"cairn-addons", "coredns-custom"},
		Verbs: []string{"get", "list", "watch"},
	}}}, metav1.CreateOptions{})
	if unlessExists(err) != nil {
		return err
	}
	_, err = rbac.RoleBindings(namespace).Create(ctx, &rbacv1.RoleBinding{
		ObjectMeta: role,
		RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "Role", Name: role.Name},
		Subjects:   []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: rbacv1.GroupKind, Name: "system:nodes"}},
	}, metav1.CreateOptions{})
	if unlessExists(err) != nil {
		return err
	}
	_, err = configMaps.Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "cairn-addons"}, Data: old.Data}, metav1.CreateOptions{})
	return unlessExists(err)
}

func removeBatteries(ctx context.Context, c Cluster) error {
	addons := schema.GroupVersionResource{Group: "k3s.cattle.io", Version: "v1", Resource: "addons"}
	var options metav1.DeleteOptions
	return errors.Join(
		unlessNotFound(c.Client.CoreV1().ConfigMaps(namespace).Delete(ctx, "cairn-batteries", options)),
		unlessNotFound(c.Client.RbacV1().RoleBindings(namespace).Delete(ctx, "cairn:batteries", options)),
		unlessNotFound(c.Client.RbacV1().Roles(namespace).Delete(ctx, "cairn:batteries", options)),
		unlessNotFound(c.Dynamic.Resource(addons).Namespace(namespace).Delete(ctx, "cairn-batteries", options)),
	)
}

func unlessNotFound(err error) error {
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

func unlessExists(err error) error {
	if apierrors.IsAlreadyExists(err) {
		return nil
	}
	return err
}
