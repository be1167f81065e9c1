package deploy

import (
	"cmp"
	"context"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"

	"github.com/cairn-os/cairn/pkg/kube/diagnosis"
	"github.com/cairn-os/cairn/pkg/kube/podsecurity"
	"github.com/cairn-os/cairn/pkg/problem"
)

// maxWarnings bounds the warnings of one Addon.
const maxWarnings = 20

// warning is what the API server said about an object that it accepted. kubectl would print it.
type warning struct {
	Object reference `json:"object"`
	Text   string    `json:"text"`
}

// WarningHandler passes the API server's warnings on to the Addon whose object caused them. Set it as the WarningHandlerWithContext of
// the dynamic client that New gets.
type WarningHandler struct{}

type warningsKey struct{}

// HandleWarningHeaderWithContext drops the warnings of other requests, such as those that only read.
func (WarningHandler) HandleWarningHeaderWithContext(ctx context.Context, _ int, _, text string) {
	if collect, ok := ctx.Value(warningsKey{}).(func(string)); ok {
		collect(text)
	}
}

// withWarnings returns a context whose requests call collect with each warning.
func withWarnings(ctx context.Context, collect func(text string)) context.Context {
	return context.WithValue(ctx, warningsKey{}, collect)
}

// Diagnose returns the manifests that fail, and the warnings about the objects of all. It quotes no value.
func Diagnose(ctx context.Context, d dynamic.Interface) problem.List {
	all, err := listAddons(ctx, d.Resource(resource).Namespace(metav1.NamespaceSystem))
	if apierrors.IsNotFound(err) { // a new cluster does not know the kind yet
		return nil
	}
	found := diagnosis.Failed("Addons", err)
	for _, addon := range all {
		object, s := "Addon "+addon.name, addon.Status
		describe := diagnosis.Describe("addon", metav1.NamespaceSystem, addon.name)
		if s.State == stateFailed {
			// A server of an earlier release writes no summary.
			p := problem.ManifestFailed.New(object, "%s", cmp.Or(s.Summary, "it is not applied"))
			if s.Node != "" {
				p = p.WithRemedy("Fix or delete %s on %s. %s", addon.Spec.Source, s.Node, describe)
			}
			found = append(found, p)
		}
		for _, w := range s.Warnings {
			remedy := describe
			if podsecurity.Mentioned(w.Text) {
				remedy = podsecurity.Advice(w.Object.namespaceOrDefault())
			}
			found = append(found, problem.ManifestWarning.New(object, "%s", w.summary()).WithRemedy("%s", remedy))
		}
	}
	return found
}
