// Package ingress installs Traefik when a cluster first wants it: with its first Ingress, or with a HelmChartConfig for it. Until then it
// costs no pod, no download and no memory for its kinds.
package ingress

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/dynamicinformer"
	informers "k8s.io/client-go/informers/networking/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/yaml"

	"github.com/cairn-os/cairn/pkg/kube/battery/addon"
	"github.com/cairn-os/cairn/pkg/kube/battery/enabled"
	"github.com/cairn-os/cairn/pkg/kube/battery/helm"
	"github.com/cairn-os/cairn/pkg/kube/changes"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

const (
	name = "traefik" // of the IngressClass, the HelmChart and its HelmChartConfig
	dir  = "/usr/share/cairn/traefik/"
	// The value cairn makes each release of Cairn upgrade the chart. Disabling the add-on uninstalls the release, which loses
	// nothing: the chart tells Helm to keep its only claim.
	chart = `apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata: {name: traefik, namespace: kube-system, annotations: {` + addon.PruneAnnotation + `: "true"}}
spec: {chart: ` + dir + `chart, forceConflicts: true, set: {cairn: %q}}
`
)

// Run works until ctx ends.
func Run(ctx context.Context, client kubernetes.Interface, d dynamic.Interface, applier *addon.Applier) error {
	ingresses, classes := informers.NewIngressInformer(client, metav1.NamespaceAll, 0, nil), informers.NewIngressClassInformer(client, 0, nil)
	configs := dynamicinformer.NewFilteredDynamicInformer(d, helm.Configs, metav1.NamespaceSystem, 0, nil, func(o *metav1.ListOptions) {
		o.FieldSelector = "metadata.name=" + name
	}).Informer()
	changed, err := changes.Start(ctx, ingresses, classes, configs)
	if err != nil {
		return err
	}
	on, err := applier.Exists(ctx, addon.BuiltIn(enabled.Traefik, nil))
	if err != nil {
		return err
	}
	var applied []string
	for more := true; more; more = changed.Wait(ctx, time.Minute) {
		config := changes.List[unstructured.Unstructured](configs)
		on = on || len(config) > 0 || wanted(changes.List[networkingv1.Ingress](ingresses), changes.List[networkingv1.IngressClass](classes))
		kinds := []string{"traefik-crds.yaml"}
		if slices.ContainsFunc(config, wantsGateways) {
			kinds = append(kinds, "gateway-crds.yaml")
		}
		if !on || slices.Equal(kinds, applied) {
			continue
		}
		documents := [][]byte{fmt.Appendf(nil, chart, release.Version)}
		for _, file := range kinds {
			text, err := os.ReadFile(dir + file)
			if err != nil {
				return err
			}
			documents = append(documents, text)
		}
		// The Addon shows a failure, and the next round tries again.
		if applier.Sync(ctx, addon.BuiltIn(enabled.Traefik, bytes.Join(documents, []byte("\n---\n")))) == nil {
			applied = kinds
		}
	}
	return nil
}

// wanted reports whether an Ingress waits for Traefik, and the owner has no controller for it.
func wanted(ingresses []*networkingv1.Ingress, classes []*networkingv1.IngressClass) bool {
	if slices.ContainsFunc(classes, func(c *networkingv1.IngressClass) bool { return c.Name == name }) {
		return false
	}
	return slices.ContainsFunc(ingresses, func(i *networkingv1.Ingress) bool {
		class := ptr.Deref(i.Spec.IngressClassName, i.Annotations["kubernetes.io/ingress.class"])
		return class == name || class == "" && len(classes) == 0
	})
}

// wantsGateways reports whether a HelmChartConfig enables the Gateway API.
func wantsGateways(config *unstructured.Unstructured) bool {
	path := []string{"providers", "kubernetesGateway", "enabled"}
	if on, found, _ := unstructured.NestedBool(config.Object, append([]string{"spec", "values"}, path...)...); found {
		return on
	}
	text, _, _ := unstructured.NestedString(config.Object, "spec", "valuesContent")
	var values map[string]any
	_ = yaml.Unmarshal([]byte(text), &values) // Helm reports bad values
	on, _, _ := unstructured.NestedBool(values, path...)
	return on
}
