// Package metrics serves metrics.k8s.io/v1beta1 from inside the API server, by metrics-server's library. It needs no port, certificate
// or Service. Each server collects for itself, so any one answers alone.
package metrics

import (
	"context"
	"encoding/json"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	listers "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/metadata/metadatainformer"
	"k8s.io/client-go/tools/cache"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
	"k8s.io/metrics/pkg/apis/metrics/v1beta1"
	"sigs.k8s.io/metrics-server/pkg/api"
	"sigs.k8s.io/metrics-server/pkg/scraper"
	"sigs.k8s.io/metrics-server/pkg/storage"

	"github.com/cairn-os/cairn/pkg/kube/changes"
)

// As in k3s. The first figures come with the second round.
const interval, timeout = 15 * time.Second, 10 * time.Second

// Server holds the newest figures.
type Server struct {
	store storage.Storage
	nodes listers.NodeLister
	pods  cache.SharedIndexInformer
}

// Install adds the API to a server that does not run yet.
func Install(server *genericapiserver.GenericAPIServer, shared informers.SharedInformerFactory) (*Server, error) {
	// The scheme prefers v1, which the library does not serve yet.
	if err := api.Scheme.SetVersionPriority(v1beta1.SchemeGroupVersion); err != nil {
		return nil, err
	}
	client, err := metadata.NewForConfig(server.LoopbackClientConfig)
	if err != nil {
		return nil, err
	}
	pods := metadatainformer.NewFilteredMetadataInformer(client, corev1.SchemeGroupVersion.WithResource("pods"), metav1.NamespaceAll, 0,
		cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc}, func(o *metav1.ListOptions) { o.FieldSelector = "status.phase=Running" })
	s := &Server{store: storage.NewStorage(interval), nodes: shared.Core().V1().Nodes().Lister(), pods: pods.Informer()}
	return s, api.Install(s.store, pods.Lister(), s.nodes, server, nil)
}

// Run asks the kubelets until ctx ends.
func (s *Server) Run(ctx context.Context, client kubernetes.Interface) {
	if _, err := changes.Start(ctx, s.pods); err != nil {
		return // asked to stop
	}
	all := scraper.NewScraper(s.nodes, kubelets{client}, timeout, nil)
	wait.NonSlidingUntilWithContext(ctx, func(ctx context.Context) { s.store.Store(all.Scrape(ctx)) }, interval)
}

// kubelets asks through the API server's proxy, which knows the tunnels and the current certificates.
type kubelets struct{ client kubernetes.Interface }

func (k kubelets) GetMetrics(ctx context.Context, node *corev1.Node) (*storage.MetricsBatch, error) {
	text, err := k.client.CoreV1().RESTClient().Get().Resource("nodes").Name(node.Name).SubResource("proxy").Suffix("stats/summary").
		Param("only_cpu_and_memory", "true").DoRaw(ctx)
	if err != nil {
		return nil, err
	}
	var summary stats.Summary
	if err := json.Unmarshal(text, &summary); err != nil {
		return nil, err
	}
	batch := &storage.MetricsBatch{Nodes: map[string]storage.MetricsPoint{}, Pods: map[types.NamespacedName]storage.PodMetricsPoint{}}
	if p, ok := point(metav1.Time{}, summary.Node.CPU, summary.Node.Memory); ok {
		batch.Nodes[node.Name] = p
	}
	for _, pod := range summary.Pods {
		containers := map[string]storage.MetricsPoint{}
		for _, c := range pod.Containers {
			if p, ok := point(c.StartTime, c.CPU, c.Memory); ok {
				containers[c.Name] = p
			}
		}
		if len(containers) > 0 {
			batch.Pods[types.NamespacedName{Namespace: pod.PodRef.Namespace, Name: pod.PodRef.Name}] = storage.PodMetricsPoint{Containers: containers}
		}
	}
	return batch, nil
}

func point(start metav1.Time, cpu *stats.CPUStats, memory *stats.MemoryStats) (storage.MetricsPoint, bool) {
	if cpu == nil || cpu.UsageCoreNanoSeconds == nil || memory == nil || memory.WorkingSetBytes == nil {
		return storage.MetricsPoint{}, false
	}
	return storage.MetricsPoint{
		StartTime: start.Time, Timestamp: cpu.Time.Time, CumulativeCPUUsed: *cpu.UsageCoreNanoSeconds, MemoryUsage: *memory.WorkingSetBytes,
	}, true
}
