package control

import (
	"context"
	"crypto/x509"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/cairn-os/cairn/pkg/cluster/approver"
	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/nodeaddress"
)

const (
	// askAgain is how often the book asks the cluster about the same node, and askLimit bounds the request.
	askAgain = time.Second
	askLimit = 5 * time.Second
	// backdate is how long before its signature a certificate begins; see nodecert.
	backdate = 5 * time.Minute
	// fullKeys is how many client keys a record keeps. A record with as many may have dropped an older one.
	fullKeys = 3
)

// nodeBook caches the records of the machines that joined: their roles, addresses and client keys. Kubelets cannot write these. Its
// methods may be called at any time.
type nodeBook struct {
	client  kubernetes.Interface
	cluster []netip.Prefix    // networks of pods and Services; no machine has an address there
	gone    func(node string) // called when a node was removed, or another machine got its name
	now     func() time.Time

	mu     sync.RWMutex
	synced bool
	nodes  map[string]join.NodeRecord
	asked  map[string]time.Time // by node: when the book asked the cluster last
}

func newNodeBook(client kubernetes.Interface, cluster []netip.Prefix) *nodeBook {
	return &nodeBook{
		client: client, cluster: cluster, gone: func(string) {}, now: time.Now,
		nodes: make(map[string]join.NodeRecord), asked: make(map[string]time.Time),
	}
}

// run keeps the book up to date until ctx ends.
func (b *nodeBook) run(ctx context.Context) error {
	factory := informers.NewSharedInformerFactoryWithOptions(b.client, 0, informers.WithNamespace(join.Namespace),
		informers.WithTweakListOptions(func(o *metav1.ListOptions) { o.FieldSelector = "type=" + string(join.NodeType) }))
	defer factory.Shutdown()
	informer := factory.Core().V1().Secrets().Informer()
	handler, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: b.put, UpdateFunc: func(_, o any) { b.put(o) }, DeleteFunc: b.drop,
	})
	if err != nil {
		return fmt.Errorf("watch records of nodes: %w", err)
	}
	factory.Start(ctx.Done())
	if cache.WaitForCacheSync(ctx.Done(), handler.HasSynced) {
		b.mu.Lock()
		b.synced = true
		b.mu.Unlock()
	}
	<-ctx.Done()
	return nil
}

func (b *nodeBook) put(o any) {
	s, ok := o.(*corev1.Secret)
	if !ok {
		return
	}
	r, err := join.ReadNode(s)
	if err != nil {
		return // a Secret of another type
	}
	b.mu.Lock()
	had, known := b.nodes[r.Name]
	b.nodes[r.Name] = *r
	b.mu.Unlock()
	if known && (had.Identity != r.Identity || had.Role != r.Role) {
		b.gone(r.Name)
	}
}

func (b *nodeBook) drop(o any) {
	if missed, ok := o.(cache.DeletedFinalStateUnknown); ok {
		o = missed.Obj
	}
	s, ok := o.(*corev1.Secret)
	if !ok {
		return
	}
	node := strings.TrimPrefix(s.Name, join.NodePrefix)
	b.mu.Lock()
	delete(b.nodes, node)
	b.mu.Unlock()
	b.gone(node)
}

// ready reports whether all records have been loaded once.
func (b *nodeBook) ready() bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.synced
}

func (b *nodeBook) record(node string) (r join.NodeRecord, ok bool) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	r, ok = b.nodes[node]
	return r, ok
}

// names returns the sorted names of the servers and agents.
func (b *nodeBook) names() []string {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(b.nodes)), func(name string) bool { return b.nodes[name].Role == membership.Witness })
}

// isServer reports whether the node is a server's.
func (b *nodeBook) isServer(node string) bool {
	r, ok := b.record(node)
	return ok && r.Role == membership.Server
}

// addresses returns the addresses that only this node has. If a server and an agent have the same address, it belongs to the server. If
// two servers or two agents have it, it belongs to neither.
func (b *nodeBook) addresses(node string) []netip.Addr {
	b.mu.RLock()
	defer b.mu.RUnlock()
	own, ok := b.nodes[node]
	if !ok {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(own.Addresses), func(a netip.Addr) bool {
		if !nodeaddress.IsHostAddress(a, b.cluster) {
			return true
		}
		for other := range maps.Values(b.nodes) {
			weaker := own.Role == membership.Server && other.Role != membership.Server
			if other.Name != node && !weaker && slices.Contains(other.Addresses, a) {
				return true
			}
		}
		return false
	})
}

// judge returns why the client certificate of a node is not valid any more, or nil. Before it refuses one, it asks the cluster: the book
// may not have the record of a new certificate yet. The caller has verified the certificate.
func (b *nodeBook) judge(ctx context.Context, node string, c *x509.Certificate) error {
	r, known := b.record(node)
	err := checkCertificate(r, known, node, c)
	if err == nil || !b.mayAsk(node) {
		return err
	}
	s, askErr := b.client.CoreV1().Secrets(join.Namespace).Get(ctx, join.NodePrefix+node, metav1.GetOptions{})
	if askErr != nil {
		return err // only the book knows
	}
	now, askErr := join.ReadNode(s)
	if askErr != nil {
		return askErr
	}
	return checkCertificate(*now, true, node, c)
}

// mayAsk reports whether the book may ask the cluster about the node again.
func (b *nodeBook) mayAsk(node string) bool {
	const most = 1024
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.now()
	if at, ok := b.asked[node]; ok && now.Sub(at) < askAgain && !now.Before(at) {
		return false
	}
	if len(b.asked) >= most {
		clear(b.asked)
	}
	b.asked[node] = now
	return true
}

// checkCertificate refuses the certificates of machines that were removed or replaced.
//
// Servers sign their own certificates. For an agent, the cluster records each key before it signs the certificate. A cluster that was
// restored from a snapshot may lack the last key. So a certificate that began after the machine joined is valid too: since then, no
// other machine can have got one with this name.
func checkCertificate(r join.NodeRecord, known bool, node string, c *x509.Certificate) error {
	switch {
	case !known:
		return fmt.Errorf("the node %s was removed from the cluster", node)
	case r.Role == membership.Server:
		return nil
	case r.Role != membership.Agent:
		return fmt.Errorf("%s is a %s of the cluster, which has no node", node, r.Role)
	case slices.Contains(r.ClientKeys, approver.KeyHash(c.RawSubjectPublicKeyInfo)), !c.NotBefore.Before(r.Joined):
		return nil
	case len(r.ClientKeys) >= fullKeys && !c.NotBefore.Before(r.Joined.Add(-2*backdate)):
		return nil // the first certificate, if the machine could not save the later ones
	}
	return fmt.Errorf("the name %s belongs to another machine now, which joined at %s", node, r.Joined.UTC().Format(time.RFC3339))
}
