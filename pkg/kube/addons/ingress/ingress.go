// Package ingress installs Traefik when a cluster first wants it: with its first Ingress or IngressRoute, or with a HelmChartConfig for
// it. Until then it costs no pod and no download. Only Traefik's kinds exist from the start, so that people can apply their objects.
//
// The chart is Cairn's own. values.go and arguments.go give it the values of Traefik's chart. placement.go runs it on two servers.
package ingress

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"helm.sh/helm/v4/pkg/chart/v2/loader"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/dynamicinformer"
	informers "k8s.io/client-go/informers/networking/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/yaml"

	"github.com/cairn-os/cairn/pkg/kube/addons/deploy"
	"github.com/cairn-os/cairn/pkg/kube/addons/enabled"
	"github.com/cairn-os/cairn/pkg/kube/addons/event"
	"github.com/cairn-os/cairn/pkg/kube/addons/helm"
	"github.com/cairn-os/cairn/pkg/kube/changes"
	"github.com/cairn-os/cairn/pkg/kube/diagnosis"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

const (
	name = "traefik" // of the IngressClass, the HelmChart and its HelmChartConfig
	dir  = "/usr/share/cairn/traefik/"
	// Chart is spec.chart of Traefik's HelmChart.
	Chart = dir + "chart"
	// The value cairn makes each release of Cairn upgrade the chart. Disabling the add-on uninstalls the release, which loses
	// nothing: the chart tells Helm to keep its only claim.
	helmChart = `apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata: {name: traefik, namespace: kube-system, annotations: {` + deploy.PruneAnnotation + `: "true"}}
spec: {chart: ` + Chart + `, forceConflicts: true, set: {cairn: %q}}
`
	// The Addons of the kinds. Each is named as its file.
	traefikKinds, gatewayKinds = "traefik-crds", "gateway-crds"
	// interval is how often Traefik's pods are looked at while Ingresses need them, and a failure is tried again.
	interval = 30 * time.Second
)

var definitions = schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"}

// routeKinds are the resources of traefik.io that ask for Traefik, as an Ingress does.
var routeKinds = []string{"ingressroutes", "ingressroutetcps", "ingressrouteudps"}

// Remove uninstalls Traefik. The kinds that have objects stay, for the owner's own Traefik.
func Remove(ctx context.Context, applier *deploy.Applier) error {
	return applier.Sync(ctx, deploy.BuiltIn(enabled.Traefik, nil), deploy.BuiltIn(traefikKinds, nil), deploy.BuiltIn(gatewayKinds, nil))
}

// installer is the state of Run.
type installer struct {
	client  kubernetes.Interface
	dynamic dynamic.Interface
	applier *deploy.Applier
	events  record.EventRecorder
	files   fs.FS // has the files of the kinds

	ingresses, classes, configs cache.SharedIndexInformer
	routes                      []cache.SharedIndexInformer

	ownKinds bool                 // the owner has not installed Traefik's kinds
	applied  map[string]bool      // by Addon
	told     map[types.UID]string // what the last Event of each Ingress said
}

// Run works until ctx ends.
func Run(ctx context.Context, client kubernetes.Interface, d dynamic.Interface, applier *deploy.Applier) error {
	in := &installer{
		client: client, dynamic: d, applier: applier, events: event.NewRecorder(ctx, client, "ingress"), files: os.DirFS(dir),
		applied: map[string]bool{},
	}
	on, err := applier.Exists(ctx, deploy.BuiltIn(enabled.Traefik, nil))
	if err != nil {
		return err
	}
	// The Addon shows a failure. Returning it would end the runs of other charts.
	if retry.Until(ctx, time.Second, interval, func() error { return in.offerKinds(ctx, on) }, func(error, time.Duration) {}) != nil {
		return nil // asked to stop
	}
	in.ingresses, in.classes = informers.NewIngressInformer(client, metav1.NamespaceAll, 0, nil), informers.NewIngressClassInformer(client, 0, nil)
	in.configs = dynamicinformer.NewFilteredDynamicInformer(d, helm.Configs, metav1.NamespaceSystem, 0, nil, func(o *metav1.ListOptions) {
		o.FieldSelector = "metadata.name=" + name
	}).Informer()
	if in.ownKinds {
		for _, resource := range routeKinds {
			kind := schema.GroupVersionResource{Group: "traefik.io", Version: "v1alpha1", Resource: resource}
			in.routes = append(in.routes, dynamicinformer.NewFilteredDynamicInformer(d, kind, metav1.NamespaceAll, 0, nil, nil).Informer())
		}
	}
	changed, err := changes.Start(ctx, append(slices.Clone(in.routes), in.ingresses, in.classes, in.configs)...)
	if err != nil {
		return err
	}
	for more := true; more; more = changed.Wait(ctx, interval) {
		if on = on || in.wanted(); on {
			_ = in.install(ctx) // the Addon shows a failure, and the next round tries again
			in.tellIngresses(ctx)
		}
	}
	return nil
}

// offerKinds defines Traefik's kinds if the cluster lacks them. Until Cairn's Traefik is on, the owner's chart may take them over.
func (in *installer) offerKinds(ctx context.Context, on bool) error {
	existing, err := in.definition(ctx, traefikKinds)
	if err != nil {
		return err
	}
	in.ownKinds = existing == nil || deploy.IsBuiltIn(existing)
	if existing == nil {
		err = in.define(ctx, traefikKinds)
	} else {
		err = in.finish(ctx, traefikKinds)
	}
	if err != nil || on || !in.ownKinds {
		return err
	}
	in.applied[traefikKinds] = false
	return in.applier.Disown(ctx, deploy.BuiltIn(traefikKinds, nil))
}

// definition returns one of the last CustomResourceDefinitions of a file as it is in the cluster, or nil.
func (in *installer) definition(ctx context.Context, kinds string) (*unstructured.Unstructured, error) {
	last := "traefikservices.traefik.io"
	if kinds == gatewayKinds {
		last = "referencegrants.gateway.networking.k8s.io"
	}
	existing, err := in.dynamic.Resource(definitions).Get(ctx, last, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	return existing, err
}

// define applies a file of CustomResourceDefinitions once, unless the owner has installed them.
func (in *installer) define(ctx context.Context, kinds string) error {
	if in.applied[kinds] {
		return nil
	}
	existing, err := in.definition(ctx, kinds)
	if err != nil {
		return err
	}
	if existing != nil && !deploy.IsBuiltIn(existing) {
		return in.applier.Abandon(ctx, deploy.BuiltIn(kinds, nil))
	}
	text, err := fs.ReadFile(in.files, kinds+".yaml")
	if err != nil {
		return err
	}
	return in.apply(ctx, kinds, text)
}

// finish repeats a define that failed or was interrupted. Its last definition may exist all the same.
func (in *installer) finish(ctx context.Context, kinds string) error {
	if unfinished, err := in.applier.Unfinished(ctx, deploy.BuiltIn(kinds, nil)); !unfinished {
		return err
	}
	return in.define(ctx, kinds)
}

func (in *installer) apply(ctx context.Context, manifest string, text []byte) error {
	if in.applied[manifest] {
		return nil
	}
	err := in.applier.Sync(ctx, deploy.BuiltIn(manifest, text))
	in.applied[manifest] = err == nil
	return err
}

func (in *installer) install(ctx context.Context) error {
	if err := in.define(ctx, traefikKinds); err != nil {
		return err
	}
	defineGateways := in.finish
	if slices.ContainsFunc(changes.List[unstructured.Unstructured](in.configs), wantsGateways) {
		defineGateways = in.define
	}
	if err := defineGateways(ctx, gatewayKinds); err != nil {
		return err
	}
	return in.apply(ctx, enabled.Traefik, fmt.Appendf(nil, helmChart, release.Version))
}

// wanted reports whether something waits for Traefik, and the owner has none of their own.
func (in *installer) wanted() bool {
	if len(in.configs.GetStore().ListKeys()) > 0 {
		return true
	}
	classes := changes.List[networkingv1.IngressClass](in.classes)
	if slices.ContainsFunc(classes, func(c *networkingv1.IngressClass) bool {
		return c.Name == name || c.Spec.Controller == "traefik.io/ingress-controller"
	}) {
		return false
	}
	hasRoutes := slices.ContainsFunc(in.routes, func(i cache.SharedIndexInformer) bool { return len(i.GetStore().ListKeys()) > 0 })
	return hasRoutes || slices.ContainsFunc(changes.List[networkingv1.Ingress](in.ingresses), func(i *networkingv1.Ingress) bool {
		return classOf(i) == name || classOf(i) == "" && len(classes) == 0
	})
}

func classOf(i *networkingv1.Ingress) string {
	return ptr.Deref(i.Spec.IngressClassName, i.Annotations["kubernetes.io/ingress.class"])
}

// tellIngresses says by an Event on each of Traefik's Ingresses why no pod of Traefik can start.
func (in *installer) tellIngresses(ctx context.Context) {
	pods, err := in.client.CoreV1().Pods(metav1.NamespaceSystem).List(ctx, metav1.ListOptions{
		LabelSelector: "app.kubernetes.io/name=" + name, ResourceVersion: "0",
	})
	if err != nil {
		return // the next round asks again
	}
	why := ""
	for _, pod := range pods.Items {
		f, fails := diagnosis.Pod(&pod, "", time.Now())
		if !fails {
			why = ""
			break
		}
		why = "Traefik does not serve this Ingress. " + f.String()
	}
	before := in.told
	in.told = map[types.UID]string{}
	for _, i := range changes.List[networkingv1.Ingress](in.ingresses) {
		if class := classOf(i); why != "" && (class == name || class == "") {
			if in.told[i.UID] = why; before[i.UID] != why {
				in.events.Event(i, corev1.EventTypeWarning, "NotServed", why)
			}
		}
	}
}

// wantsGateways reports whether a HelmChartConfig enables the Gateway API.
func wantsGateways(config *unstructured.Unstructured) bool {
	text, _, _ := unstructured.NestedString(config.Object, "spec", "valuesContent")
	var content tree
	_ = yaml.Unmarshal([]byte(text), &content) // the HelmChart reports bad values
	structured, _, _ := unstructured.NestedMap(config.Object, "spec", "values")
	values := loader.MergeMaps(content, structured)
	modernize(values)
	return at(values, "providers.kubernetesGateway.enabled") == true
}
