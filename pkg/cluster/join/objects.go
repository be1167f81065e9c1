package join

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
)

// Objects of the cluster, all in Namespace.
const (
	Namespace = metav1.NamespaceSystem

	// TokenType is the type of Secrets that hold a token, TokenPrefix what their names begin with.
	TokenType   = corev1.SecretType("cairn-os.io/token")
	TokenPrefix = "cairn-token-"
	// NodeType is the type of Secrets that hold a NodeRecord, NodePrefix what their names begin with.
	NodeType   = corev1.SecretType("cairn-os.io/node")
	NodePrefix = "cairn-node-"
	// SettingsName is the ConfigMap with the cluster's settings.
	SettingsName = "cairn-cluster"
	// RotationName is the Secret that exists while the cluster's CAs are replaced. No server joins meanwhile, because
	// it could get CAs that the others do not know yet.
	RotationName = "cairn-rotation"

	settingsKey = "settings.json"
)

// conflictTries is how often an update is tried while others change the same object.
const conflictTries = 8

// LoadSettings returns the cluster's settings. The error is the apiserver's NotFound before Found has been called.
func LoadSettings(ctx context.Context, client kubernetes.Interface) (membership.Settings, error) {
	var s membership.Settings
	m, err := client.CoreV1().ConfigMaps(Namespace).Get(ctx, SettingsName, metav1.GetOptions{})
	if err != nil {
		return s, fmt.Errorf("read the cluster's settings: %w", err)
	}
	if err := json.Unmarshal([]byte(m.Data[settingsKey]), &s); err != nil {
		return s, fmt.Errorf("read the cluster's settings: %w", err)
	}
	if err := s.Validate(); err != nil {
		return s, fmt.Errorf("the cluster's settings: %w", err)
	}
	return s, nil
}

// createSettings writes the cluster's settings unless they exist: they are fixed when the cluster begins.
func createSettings(ctx context.Context, client kubernetes.Interface, s membership.Settings) error {
	if err := s.Validate(); err != nil {
		return fmt.Errorf("the cluster's settings: %w", err)
	}
	data, err := json.Marshal(s)
	if err != nil {
		return fmt.Errorf("the cluster's settings: %w", err)
	}
	m := &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: SettingsName, Namespace: Namespace},
		Data:       map[string]string{settingsKey: string(data)},
	}
	configMaps := client.CoreV1().ConfigMaps(Namespace)
	if _, err = configMaps.Get(ctx, m.Name, metav1.GetOptions{}); apierrors.IsNotFound(err) { // a full store refuses to create what exists
		_, err = configMaps.Create(ctx, m, metav1.CreateOptions{})
	}
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("write the cluster's settings: %w", err)
	}
	return nil
}

// ensureNamespace makes the namespace. The apiserver makes it too, but some time after it began to serve.
func ensureNamespace(ctx context.Context, client kubernetes.Interface) error {
	ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: Namespace}}
	_, err := client.CoreV1().Namespaces().Get(ctx, ns.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		_, err = client.CoreV1().Namespaces().Create(ctx, ns, metav1.CreateOptions{})
	}
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("create namespace %s: %w", Namespace, err)
	}
	return nil
}

// change reads a Secret, lets edit change it, and writes it if its data changed. It starts over if somebody else wrote in
// between. edit gets nil if there is no Secret, and returns the one to create. Its errors are returned as they are.
func change(ctx context.Context, client kubernetes.Interface, name string, edit func(*corev1.Secret) (*corev1.Secret, error)) error {
	secrets := client.CoreV1().Secrets(Namespace)
	var last error
	for range conflictTries {
		have, err := secrets.Get(ctx, name, metav1.GetOptions{})
		switch {
		case apierrors.IsNotFound(err):
			have = nil
		case err != nil:
			return fmt.Errorf("read secret %s: %w", name, err)
		}
		want, err := edit(have.DeepCopy())
		if err != nil {
			return err
		}
		if have != nil && maps.EqualFunc(have.Data, want.Data, bytes.Equal) {
			return nil
		}
		if have == nil {
			_, last = secrets.Create(ctx, want, metav1.CreateOptions{})
		} else {
			_, last = secrets.Update(ctx, want, metav1.UpdateOptions{})
		}
		if last == nil {
			return nil
		}
		if !apierrors.IsConflict(last) && !apierrors.IsAlreadyExists(last) && !apierrors.IsNotFound(last) {
			break
		}
	}
	return fmt.Errorf("write secret %s: %w", name, last)
}

func newSecret(name string, kind corev1.SecretType) *corev1.Secret {
	return &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: Namespace},
		Type:       kind,
		Data:       make(map[string][]byte),
	}
}

// listSecrets returns the Secrets of a type. It always reads all of them, so the time that it takes says nothing about a name.
func listSecrets(ctx context.Context, client kubernetes.Interface, kind corev1.SecretType) ([]corev1.Secret, error) {
	l, err := client.CoreV1().Secrets(Namespace).List(ctx, metav1.ListOptions{FieldSelector: "type=" + string(kind)})
	if err != nil {
		return nil, fmt.Errorf("list secrets of type %s: %w", kind, err)
	}
	var all []corev1.Secret
	for _, s := range l.Items {
		if s.Type == kind {
			all = append(all, s)
		}
	}
	return all, nil
}
