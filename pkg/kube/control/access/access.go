// Package access records the kubeconfigs that servers have issued, and which of them are revoked. Kubernetes accepts a client certificate
// until it expires, so each server checks a request with a Checker before Kubernetes sees it.
//
// A record is a Secret in kube-system. It has no key.
package access

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/cluster/revocation"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
)

// RecordType is the type of the Secrets that are records.
const RecordType = corev1.SecretType("cairn-os.io/kubeconfig")

const (
	recordPrefix = "cairn-kubeconfig-"
	recordKey    = "kubeconfig.json"
)

// ErrUnknown says that no kubeconfig fits a request.
var ErrUnknown = errors.New("see \"cairnctl kubeconfig list\"")

// ID returns the name of the kubeconfig with that certificate: the end of its random serial number.
func ID(c *x509.Certificate) string {
	digits := fmt.Sprintf("%010x", c.SerialNumber)
	return digits[len(digits)-10:]
}

// Record writes that the certificate was issued at now, and deletes the records of those that expired long ago.
func Record(ctx context.Context, client kubernetes.Interface, c *x509.Certificate, now time.Time) (controlapi.Kubeconfig, error) {
	k := controlapi.Kubeconfig{
		ID: ID(c), User: c.Subject.CommonName, Groups: c.Subject.Organization, CA: c.Issuer.CommonName,
		Issued: now.UTC().Truncate(time.Second), Expires: c.NotAfter, Adopted: adopted(c),
	}
	all, err := list(ctx, client)
	if err != nil {
		return k, err
	}
	secrets := client.CoreV1().Secrets(metav1.NamespaceSystem)
	for _, old := range all {
		harmless := old.Adopted && old.Revoked.IsZero() && now.After(old.Expires) // programs may get a new one every few minutes
		if harmless || now.Sub(old.Expires) > revocation.KeepExpired {
			_ = secrets.Delete(ctx, old.secret.Name, metav1.DeleteOptions{}) // else the next call does
		}
	}
	if _, err := secrets.Create(ctx, newRecord(k).encode(), metav1.CreateOptions{}); err != nil {
		return k, fmt.Errorf("record the kubeconfig of %s: %w", k.User, err)
	}
	return k, nil
}

// List returns the recorded kubeconfigs, the oldest first.
func List(ctx context.Context, client kubernetes.Interface) ([]controlapi.Kubeconfig, error) {
	records, err := list(ctx, client)
	all := []controlapi.Kubeconfig{}
	for _, r := range records {
		all = append(all, r.Kubeconfig)
	}
	return all, err
}

// Revoke revokes the kubeconfig with the request's ID, or all of its user, and returns them. Its error wraps ErrUnknown if there are none.
func Revoke(ctx context.Context, client kubernetes.Interface, q controlapi.RevokeRequest, now time.Time) ([]controlapi.Kubeconfig, error) {
	all, err := list(ctx, client)
	if err != nil {
		return nil, err
	}
	var revoked []controlapi.Kubeconfig
	for _, r := range all {
		if r.ID != q.ID && (q.User == "" || r.User != q.User) {
			continue
		}
		if r.Revoked.IsZero() {
			r.Revoked = now.UTC().Truncate(time.Second)
			if _, err := client.CoreV1().Secrets(metav1.NamespaceSystem).Update(ctx, r.encode(), metav1.UpdateOptions{}); err != nil {
				return nil, fmt.Errorf("revoke kubeconfig %s: %w", r.ID, err)
			}
		}
		revoked = append(revoked, r.Kubeconfig)
	}
	switch {
	case len(revoked) > 0:
		return revoked, nil
	case q.User != "":
		return nil, fmt.Errorf("the user %q has no kubeconfig: %w", q.User, ErrUnknown)
	}
	return nil, fmt.Errorf("there is no kubeconfig %q: %w", q.ID, ErrUnknown)
}

// Reapply revokes the kubeconfigs in known whose records are missing or valid, because the store has gone back.
func Reapply(ctx context.Context, client kubernetes.Interface, known []revocation.Revocation) error {
	all, err := list(ctx, client)
	if err != nil {
		return err
	}
	secrets := client.CoreV1().Secrets(metav1.NamespaceSystem)
	var errs []error
	for _, k := range known {
		var err error
		switch i := slices.IndexFunc(all, func(r record) bool { return r.ID == k.ID }); {
		case k.Kind != revocation.Kubeconfig:
		case i < 0:
			r := newRecord(controlapi.Kubeconfig{ID: k.ID, User: k.User, Groups: k.Groups, CA: k.CA, Issued: k.Issued, Expires: k.Expires, Revoked: k.Time})
			_, err = secrets.Create(ctx, r.encode(), metav1.CreateOptions{})
		case all[i].Revoked.IsZero():
			all[i].Revoked = k.Time
			_, err = secrets.Update(ctx, all[i].encode(), metav1.UpdateOptions{})
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("revoke kubeconfig %s: %w", k.ID, err))
		}
	}
	return errors.Join(errs...)
}

// record is a kubeconfig with the Secret that describes it.
type record struct {
	controlapi.Kubeconfig
	secret *corev1.Secret
}

func newRecord(k controlapi.Kubeconfig) record {
	return record{k, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: recordPrefix + k.ID}, Type: RecordType}}
}

func (r record) revocation() revocation.Revocation {
	return revocation.Revocation{
		Kind: revocation.Kubeconfig, ID: r.ID, Time: r.Revoked, Expires: r.Expires, User: r.User, Groups: r.Groups, CA: r.CA, Issued: r.Issued,
	}
}

// decode reads a record. One that cannot be read counts as revoked.
func decode(s *corev1.Secret) record {
	r := record{secret: s}
	if json.Unmarshal(s.Data[recordKey], &r.Kubeconfig) != nil {
		r.Revoked, r.Expires = time.Unix(0, 0), s.CreationTimestamp.AddDate(1, 0, 0)
	}
	r.ID = strings.TrimPrefix(s.Name, recordPrefix)
	return r
}

func (r record) encode() *corev1.Secret {
	text, _ := json.Marshal(r.Kubeconfig) // fails only for a year beyond 9999
	r.secret.Data = map[string][]byte{recordKey: text}
	return r.secret
}

func onlyRecords(o *metav1.ListOptions) { o.FieldSelector = "type=" + string(RecordType) }

func list(ctx context.Context, client kubernetes.Interface) ([]record, error) {
	var options metav1.ListOptions
	onlyRecords(&options)
	found, err := client.CoreV1().Secrets(metav1.NamespaceSystem).List(ctx, options)
	if err != nil {
		return nil, fmt.Errorf("list kubeconfigs: %w", err)
	}
	var all []record
	for i := range found.Items {
		all = append(all, decode(&found.Items[i]))
	}
	slices.SortFunc(all, func(a, b record) int { return cmp.Or(a.Issued.Compare(b.Issued), cmp.Compare(a.ID, b.ID)) })
	return all, nil
}
