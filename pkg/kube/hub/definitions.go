package hub

import (
	"context"
	_ "embed" // definitions.yaml
	"fmt"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/yaml"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

//go:embed definitions.yaml
var definitions string

// Resource is that of Sites.
var Resource = schema.GroupVersionResource{Group: fleet.Group, Version: "v1", Resource: fleet.Resource}

const (
	manager = "cairn-hub"
	// requestLimit is how long the hub waits for Kubernetes.
	requestLimit = 30 * time.Second
)

// define applies the definitions, and returns once the API server serves their kinds.
func (h *Hub) define(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	for text := range strings.SplitSeq(definitions, "\n---\n") {
		var o unstructured.Unstructured
		if err := yaml.Unmarshal([]byte(text), &o.Object); err != nil {
			return err
		}
		resource, _ := meta.UnsafeGuessKindToResource(o.GroupVersionKind())
		if _, err := h.objects.Resource(resource).Apply(ctx, o.GetName(), &o, metav1.ApplyOptions{FieldManager: manager, Force: true}); err != nil {
			return fmt.Errorf("apply %s %s: %w", o.GetKind(), o.GetName(), err)
		}
	}
	_ = retry.Poll(ctx, 100*time.Millisecond, func(ctx context.Context) bool { // err says more
		for _, resource := range []schema.GroupVersionResource{Resource, rolloutResource, bundleResource} {
			if _, err = h.objects.Resource(resource).List(ctx, metav1.ListOptions{Limit: 1}); err != nil {
				return false
			}
		}
		return true
	})
	return err
}
