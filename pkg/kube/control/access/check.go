package access

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/cairn-os/cairn/pkg/cluster/revocation"
)

// Unit is the organizational unit in the certificate of each kubeconfig that a server issues. Such a certificate needs its record.
const Unit = "cairn:kubeconfig"

// askLimit bounds what a Checker asks the cluster about one request.
const askLimit = 5 * time.Second

// Refusal says why a kubeconfig does not count any more.
type Refusal string

func (r Refusal) Error() string { return string(r) }

// Checker judges client certificates by their records, without asking the cluster each time. Its methods may be called at any time.
type Checker struct {
	client   kubernetes.Interface
	known    *revocation.List
	informer cache.SharedIndexInformer
}

// NewChecker returns a Checker that also refuses the kubeconfigs in known. It calls revoked for each record that Check refuses. It knows no
// records before Run.
func NewChecker(client kubernetes.Interface, known *revocation.List, revoked func(revocation.Revocation)) (*Checker, error) {
	factory := informers.NewSharedInformerFactoryWithOptions(client, 0,
		informers.WithNamespace(metav1.NamespaceSystem), informers.WithTweakListOptions(onlyRecords))
	informer := factory.Core().V1().Secrets().Informer()
	seen := func(object any) {
		if r := decode(object.(*corev1.Secret)); !r.Revoked.IsZero() {
			revoked(r.revocation())
		}
	}
	_, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: seen, UpdateFunc: func(_, object any) { seen(object) }})
	return &Checker{client, known, informer}, err
}

// Run follows the records until ctx ends. It returns nil.
func (k *Checker) Run(ctx context.Context) error {
	k.informer.RunWithContext(ctx)
	return nil
}

// Ready reports whether the records have been loaded.
func (k *Checker) Ready() bool { return k.informer.HasSynced() }

// Check returns a Refusal if c is revoked, or if it has Unit and no record. Any other error says that the cluster did not answer.
//
// The CA of clients also signs certificates without Unit: for Kubernetes' CSR API, and in earlier releases. Check adopts those at their
// first use, so that they are listed and can be revoked. trusted reports whether that CA has signed c. Kubernetes decides alone about
// all other certificates.
func (k *Checker) Check(ctx context.Context, c *x509.Certificate, trusted func() bool) error {
	id := ID(c)
	revoked := Refusal("the kubeconfig " + id + " was revoked")
	if k.known.Has(revocation.Kubeconfig, id) {
		return revoked
	}
	object, found, _ := k.informer.GetStore().GetByKey(metav1.NamespaceSystem + "/" + recordPrefix + id) // it has no errors
	s, _ := object.(*corev1.Secret)
	if !found {
		if !trusted() {
			return nil
		}
		ctx, cancel := context.WithTimeout(ctx, askLimit)
		defer cancel()
		var err error
		s, err = k.client.CoreV1().Secrets(metav1.NamespaceSystem).Get(ctx, recordPrefix+id, metav1.GetOptions{}) // it may be new
		switch {
		case apierrors.IsNotFound(err) && adopted(c):
			_, _ = Record(ctx, k.client, c, time.Now()) // else its next request does
			return nil
		case apierrors.IsNotFound(err):
			return Refusal("the cluster has no record of the kubeconfig " + id + ", as after a restore of an older backup: " +
				"make another with \"cairnctl kubeconfig\"")
		case err != nil:
			return fmt.Errorf("read the record of the kubeconfig %s: %w", id, err)
		}
	}
	if !decode(s).Revoked.IsZero() {
		return revoked
	}
	return nil
}

// adopted reports whether c works without a record.
func adopted(c *x509.Certificate) bool { return !slices.Contains(c.Subject.OrganizationalUnit, Unit) }
