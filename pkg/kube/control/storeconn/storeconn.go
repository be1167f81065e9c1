// Package storeconn lets the API server's resources share one connection to the store.
//
// Upstream opens a gRPC connection for each resource: 80 in a new cluster, and one more for each CRD. Each costs goroutines and
// buffers at both ends, and between two servers a TLS session too. This package builds the same storage from the same parts as
// upstream's registry.StorageWithCacher and factory.Create. Compare it with these two when Kubernetes gets a new minor version.
package storeconn

import (
	"context"
	"fmt"
	"reflect"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.uber.org/zap"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/features"
	"k8s.io/apiserver/pkg/registry/generic"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/cacher"
	"k8s.io/apiserver/pkg/storage/etcd3"
	storefeature "k8s.io/apiserver/pkg/storage/feature"
	"k8s.io/apiserver/pkg/storage/storagebackend"
	"k8s.io/apiserver/pkg/storage/storagebackend/factory"
	"k8s.io/apiserver/pkg/storage/value/encrypt/identity"
	"k8s.io/apiserver/pkg/util/feature"
	"k8s.io/client-go/tools/cache"
)

// Conn is a connection to a store that needs no TLS.
type Conn struct {
	endpoint string
	client   *clientv3.Client
}

// Open returns a connection to endpoint, such as unix:///run/cairn/store.sock. It does not wait for the store, and connects again
// after a failure. The caller closes it after the API server has stopped.
func Open(endpoint string) (*Conn, error) {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{endpoint}, Logger: zap.NewNop(),
		DialKeepAliveTime: 30 * time.Second, DialKeepAliveTimeout: 10 * time.Second, // upstream's
	})
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", endpoint, err)
	}
	storefeature.DefaultFeatureSupportChecker.CheckClient(client.Ctx(), client, storage.RequestWatchProgress)
	return &Conn{endpoint, client}, nil
}

// Close ends the connection.
func (c *Conn) Close() error { return c.client.Close() }

// Share returns the options of upstream, but with c for each resource that has a watch cache and is kept at c's endpoint.
func (c *Conn) Share(upstream generic.RESTOptionsGetter) generic.RESTOptionsGetter {
	return getter{c, upstream}
}

type getter struct {
	conn     *Conn
	upstream generic.RESTOptionsGetter
}

func (g getter) GetRESTOptions(resource schema.GroupResource, example runtime.Object) (generic.RESTOptions, error) {
	o, err := g.upstream.GetRESTOptions(resource, example)
	if err != nil {
		return o, err
	}
	cached := reflect.ValueOf(o.Decorator).Pointer() != reflect.ValueOf(generic.UndecoratedStorage).Pointer()
	if servers := o.StorageConfig.Transport.ServerList; cached && len(servers) == 1 && servers[0] == g.conn.endpoint {
		o.Decorator = g.conn.cachedStorage
	}
	return o, nil
}

// cachedStorage is a generic.StorageDecorator.
func (c *Conn) cachedStorage(config *storagebackend.ConfigForResource, prefix string, key func(runtime.Object) (string, error),
	newObject, newList func() runtime.Object, attrs storage.AttrFunc, triggers storage.IndexerFuncs, indexers *cache.Indexers,
) (storage.Interface, factory.DestroyFunc, error) {
	raw, closeRaw, err := c.rawStorage(config, prefix, newObject, newList)
	if err != nil {
		return nil, nil, err
	}
	watchCache, err := cacher.NewCacherFromConfig(cacher.Config{
		Storage: raw, Versioner: storage.APIObjectVersioner{}, GroupResource: config.GroupResource, EventsHistoryWindow: config.EventsHistoryWindow,
		ResourcePrefix: prefix, KeyFunc: key, NewFunc: newObject, NewListFunc: newList, GetAttrsFunc: attrs, IndexerFuncs: triggers,
		Indexers: indexers, Codec: config.Codec,
	})
	if err != nil {
		closeRaw()
		return nil, nil, err
	}
	delegator := cacher.NewCacheDelegator(watchCache, raw)
	return delegator, sync.OnceFunc(func() { // subresources call it again
		delegator.Stop()
		watchCache.Stop()
		closeRaw()
	}), nil
}

func (c *Conn) rawStorage(config *storagebackend.ConfigForResource, prefix string, newObject, newList func() runtime.Object) (storage.Interface, func(), error) {
	// A watcher of its own has a stream of its own. A request for progress would otherwise reach the watches of all resources.
	own := clientv3.NewCtxClient(context.Background())
	own.KV, own.Lease, own.Watcher = etcd3.NewETCDLatencyTracker(c.client.KV), sharedLease{c.client.Lease}, clientv3.NewWatcher(c.client)
	client := &kubernetes.Client{Client: own}
	client.Kubernetes = client

	var compactor etcd3.Compactor
	if config.CompactionInterval > 0 {
		compactor = etcd3.StartCompactorPerEndpoint(c.client, config.CompactionInterval) // there is one in a process
	}
	transformer, decoder := config.Transformer, etcd3.NewDefaultDecoder(config.Codec, storage.APIObjectVersioner{})
	if transformer == nil {
		transformer = identity.NewEncryptCheckTransformer()
	}
	deletesCorrupt := feature.DefaultFeatureGate.Enabled(features.AllowUnsafeMalformedObjectDeletion)
	if deletesCorrupt {
		transformer, decoder = etcd3.WithCorruptObjErrorHandlingTransformer(transformer), etcd3.WithCorruptObjErrorHandlingDecoder(decoder)
	}
	store, err := etcd3.New(client, compactor, config.Codec, newObject, newList, config.Prefix, prefix, config.GroupResource, transformer,
		config.LeaseManagerConfig, decoder, storage.APIObjectVersioner{})
	if err != nil {
		_ = own.Close() // it returns only that its context has ended
		return nil, nil, err
	}
	closeStore := func() {
		store.Close()
		_ = own.Close()
	}
	if deletesCorrupt {
		return etcd3.NewStoreWithUnsafeCorruptObjectDeletion(store, config.GroupResource), closeStore, nil
	}
	return store, closeStore, nil
}

// sharedLease stays open when the storage of one resource closes, as it does when a CRD changes.
type sharedLease struct{ clientv3.Lease }

func (sharedLease) Close() error { return nil }
