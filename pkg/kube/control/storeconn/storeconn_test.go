package storeconn

import (
	"context"
	"reflect"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/apiserver/pkg/registry/generic"
	"k8s.io/apiserver/pkg/registry/generic/registry"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/storagebackend"
	"k8s.io/client-go/kubernetes/scheme"

	"github.com/cairn-os/cairn/hack/store/etcdtest"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// upstream returns the options that the API server has for a resource at servers.
func upstream(decorator generic.StorageDecorator, servers ...string) generic.RESTOptions {
	config := storagebackend.NewDefaultConfig("/registry", runtime.NewCodec(scheme.Codecs.LegacyCodec(corev1.SchemeGroupVersion), scheme.Codecs.UniversalDeserializer()))
	config.Transport.ServerList = servers
	return generic.RESTOptions{StorageConfig: config.ForResource(schema.GroupResource{Resource: "configmaps"}), Decorator: decorator}
}

func TestWhatIsShared(t *testing.T) {
	c := &Conn{endpoint: "own"}
	for name, tt := range map[string]struct {
		options generic.RESTOptions
		shared  bool
	}{
		"the usual resource":       {upstream(registry.StorageWithCacher(), "own"), true},
		"--watch-cache=false":      {upstream(generic.UndecoratedStorage, "own"), false},
		"--etcd-servers-overrides": {upstream(registry.StorageWithCacher(), "other"), false},
	} {
		got, err := c.Share(tt.options).GetRESTOptions(schema.GroupResource{}, nil)
		if shared := reflect.ValueOf(got.Decorator).Pointer() != reflect.ValueOf(tt.options.Decorator).Pointer(); shared != tt.shared || err != nil {
			t.Errorf("%s: shared is %t, error %v; want %t", name, shared, err, tt.shared)
		}
	}
}

// TestOneResourceCloses is what happens when a CRD changes: the others must keep their watches, writes and leases.
func TestOneResourceCloses(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	endpoint := "http://" + etcdtest.Start(t, t.TempDir(), nil).Clients[0].Addr().String()
	c, err := Open(endpoint)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	open := func(prefix string) (storage.Interface, func()) {
		key := func(o runtime.Object) (string, error) { return storage.NoNamespaceKeyFunc(prefix+"/", o) }
		s, destroy, err := c.cachedStorage(upstream(nil, endpoint).StorageConfig, prefix, key, func() runtime.Object { return new(corev1.ConfigMap) },
			func() runtime.Object { return new(corev1.ConfigMapList) }, storage.DefaultClusterScopedAttr, nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := retry.Poll(ctx, 10*time.Millisecond, func(context.Context) bool { return s.ReadinessCheck() == nil }); err != nil {
			t.Fatal(err)
		}
		return s, destroy
	}
	_, closeOther := open("/others")
	tills, closeTills := open("/tills")
	defer closeTills()
	w, err := tills.Watch(ctx, "/tills/", storage.ListOptions{ResourceVersion: "0", Recursive: true, Predicate: storage.Everything})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Stop()
	closeOther()
	closeOther()
	const ttl = 3600
	if err := tills.Create(ctx, "/tills/one", &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "one"}}, nil, ttl); err != nil {
		t.Fatal(err)
	}
	if e := <-w.ResultChan(); e.Type != watch.Added {
		t.Errorf("the watch got %+v; want the new object", e)
	}
	var list corev1.ConfigMapList
	if err := tills.GetList(ctx, "/tills/", storage.ListOptions{Recursive: true, Predicate: storage.Everything}, &list); err != nil || len(list.Items) != 1 {
		t.Errorf("a consistent list has %d objects, error %v; want one", len(list.Items), err)
	}
}
