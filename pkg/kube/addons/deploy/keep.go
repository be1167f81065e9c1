package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
)

// PruneAnnotation overrides Cairn's decision about the object that has it. With "true" Cairn deletes the object when it leaves its
// manifest or chart, even if data goes with it. With "false" Cairn keeps it.
const PruneAnnotation = "cairn-os.io/prune"

var (
	claimKind       = schema.GroupKind{Kind: "PersistentVolumeClaim"}
	volumeKind      = schema.GroupKind{Kind: "PersistentVolume"}
	namespaceKind   = schema.GroupKind{Kind: "Namespace"}
	chartKind       = schema.GroupKind{Group: "helm.cattle.io", Kind: "HelmChart"}
	statefulSetKind = schema.GroupKind{Group: "apps", Kind: "StatefulSet"}

	// dataResources are those whose objects stand for data.
	dataResources = []schema.GroupVersionResource{
		corev1.SchemeGroupVersion.WithResource("persistentvolumeclaims"),
		corev1.SchemeGroupVersion.WithResource("persistentvolumes"),
		{Group: chartKind.Group, Version: "v1", Resource: "helmcharts"},
	}
)

// whyKeep returns why Cairn must not delete o by itself, or "" if it may. A manifest can be an older version or half a copy, so the
// absence of an object is no order to delete data. After an error the answer is unknown.
func (c *objects) whyKeep(ctx context.Context, o *unstructured.Unstructured) (string, error) {
	switch o.GetAnnotations()[PruneAnnotation] {
	case "true":
		return "", nil
	case "false":
		return "it has the annotation " + PruneAnnotation + "=false", nil
	}
	kind := o.GroupVersionKind().GroupKind()
	switch kind {
	case claimKind, volumeKind:
		return "deleting it can delete the volume's data", nil
	case chartKind:
		return "deleting it uninstalls its release", nil
	}
	if err := c.findHolders(ctx); err != nil {
		return "", err
	}
	held := c.holders[o.GetUID()]
	var err error
	switch {
	case held != "":
	case kind == namespaceKind:
		held, err = c.releaseIn(ctx, o.GetName())
	case kind.Kind == definitionKind:
		held, err = c.objectOf(ctx, o)
	}
	if held == "" {
		return "", err
	}
	return "deleting it also deletes " + held, nil
}

// findHolders finds, once, all objects whose deletion Kubernetes would pass on to a claim, a PersistentVolume or a release.
func (c *objects) findHolders(ctx context.Context) error {
	if c.holders != nil {
		return nil
	}
	found := map[types.UID]string{}
	for _, resource := range dataResources {
		list, err := c.dynamic.Resource(resource).List(ctx, metav1.ListOptions{})
		if resource.Group == chartKind.Group && apierrors.IsNotFound(err) { // the add-on helm is disabled
			continue
		} else if err != nil {
			return fmt.Errorf("list %s: %w", resource.Resource, err)
		}
		for _, o := range list.Items {
			if o.GetDeletionTimestamp() != nil {
				continue
			}
			if err := c.addHolders(ctx, found, &o, "the "+referenceTo(&o).String()); err != nil {
				return err
			}
		}
	}
	c.holders = found
	return nil
}

// addHolders adds the parents of o to found, and their parents in turn. held names the data that they hold.
func (c *objects) addHolders(ctx context.Context, found map[types.UID]string, o *unstructured.Unstructured, held string) error {
	for _, p := range parents(o) {
		if found[p.uid] != "" {
			continue
		}
		parent, err := c.get(ctx, p.reference)
		if err != nil {
			return fmt.Errorf("get %s: %w", p.reference, err)
		}
		if p.uid != "" {
			found[p.uid] = held // even if o names its owner by an apiVersion that is no longer served
		}
		if parent == nil {
			continue
		}
		replaced := p.uid != "" && p.uid != parent.GetUID()
		visited := p.uid == "" && found[parent.GetUID()] != ""
		if replaced || visited {
			continue
		}
		found[parent.GetUID()] = held
		if err := c.addHolders(ctx, found, parent, held); err != nil {
			return err
		}
	}
	return nil
}

// parent is an object whose deletion takes another one along.
type parent struct {
	reference
	uid types.UID // only of an owner
}

// parents returns the owners of o, its Namespace, and the Namespace of its release if it is a HelmChart.
func parents(o *unstructured.Unstructured) []parent {
	var all []parent
	for _, owner := range o.GetOwnerReferences() {
		if !isEphemeral(o, owner) {
			all = append(all, parent{reference{owner.APIVersion, owner.Kind, o.GetNamespace(), owner.Name}, owner.UID})
		}
	}
	namespaces := []string{o.GetNamespace()}
	if o.GroupVersionKind().GroupKind() == chartKind {
		target, _, _ := unstructured.NestedString(o.Object, "spec", "targetNamespace")
		namespaces = append(namespaces, target)
	}
	for _, name := range namespaces {
		if name != "" {
			all = append(all, parent{reference: reference{APIVersion: "v1", Kind: namespaceKind.Kind, Name: name}})
		}
	}
	return all
}

// isEphemeral reports whether o is the claim of a generic ephemeral volume of owner. Like an emptyDir, it ends with its pod anyway.
func isEphemeral(o *unstructured.Unstructured, owner metav1.OwnerReference) bool {
	controlledByPod := owner.Kind == "Pod" && ptr.Deref(owner.Controller, false)
	return controlledByPod && strings.HasPrefix(o.GetName(), owner.Name+"-")
}

// releaseIn names a Helm release that has its records in a namespace, or returns "". It finds one that no HelmChart points to.
func (c *objects) releaseIn(ctx context.Context, namespace string) (string, error) {
	for _, resource := range []string{"secrets", "configmaps"} {
		records := c.dynamic.Resource(corev1.SchemeGroupVersion.WithResource(resource)).Namespace(namespace)
		list, err := records.List(ctx, metav1.ListOptions{LabelSelector: "owner=helm", Limit: 1})
		if err != nil {
			return "", fmt.Errorf("list %s: %w", resource, err)
		}
		if len(list.Items) > 0 {
			return "the Helm release " + namespace + "/" + list.Items[0].GetLabels()["name"], nil
		}
	}
	return "", nil
}

// objectOf names an object of the kind that a CustomResourceDefinition defines, or returns "".
func (c *objects) objectOf(ctx context.Context, definition *unstructured.Unstructured) (string, error) {
	version := servedVersion(definition)
	if version == "" {
		return "any objects of its kind", nil // nobody can list them
	}
	resource := schema.ParseGroupResource(definition.GetName()).WithVersion(version)
	list, err := c.dynamic.Resource(resource).List(ctx, metav1.ListOptions{Limit: 1})
	if err != nil {
		return "", fmt.Errorf("list %s: %w", definition.GetName(), err)
	}
	if len(list.Items) == 0 {
		return "", nil
	}
	return "the " + referenceTo(&list.Items[0]).String(), nil
}

// checkScale returns an error if applying o as a field manager would make Kubernetes delete claims of a StatefulSet.
func (c *objects) checkScale(ctx context.Context, o *unstructured.Unstructured, manager string) error {
	if o.GroupVersionKind().GroupKind() != statefulSetKind {
		return nil
	}
	now, err := c.get(ctx, referenceTo(o))
	if now == nil {
		return err
	}
	if !deletesWhenScaled(now) && !deletesWhenScaled(o) {
		return nil
	}
	client, err := c.client(referenceTo(o))
	if err != nil {
		return err
	}
	// Only the API server knows what becomes of a field that o leaves out.
	next, err := client.Apply(ctx, o.GetName(), o, metav1.ApplyOptions{FieldManager: manager, Force: true, DryRun: []string{metav1.DryRunAll}})
	if err != nil {
		return err
	}
	return scaleProblem(now, next)
}

func deletesWhenScaled(set *unstructured.Unstructured) bool {
	policy, _, _ := unstructured.NestedString(set.Object, "spec", "persistentVolumeClaimRetentionPolicy", "whenScaled")
	return policy == string(appsv1.DeletePersistentVolumeClaimRetentionPolicyType)
}

// scaleProblem returns an error if a StatefulSet that changes from now to next loses a pod and with it that pod's claims.
func scaleProblem(now, next *unstructured.Unstructured) error {
	if !deletesWhenScaled(next) || next.GetAnnotations()[PruneAnnotation] == "true" {
		return nil
	}
	var before, after appsv1.StatefulSet
	convert := runtime.DefaultUnstructuredConverter.FromUnstructured
	if err := errors.Join(convert(now.Object, &before), convert(next.Object, &after)); err != nil {
		return err
	}
	first, end := ordinals(before.Spec)
	nextFirst, nextEnd := ordinals(after.Spec)
	hasClaims := len(before.Spec.VolumeClaimTemplates) > 0 && end > first
	keepsAllPods := nextFirst <= first && nextEnd >= end
	if !hasClaims || keepsAllPods {
		return nil
	}
	return refusal("not applied, because it would scale down and whenScaled: Delete would delete claims; to allow that, run: %s %s=true",
		referenceTo(now).command("annotate --overwrite"), PruneAnnotation)
}

// ordinals returns the number of a StatefulSet's first pod, and the number after its last one.
func ordinals(s appsv1.StatefulSetSpec) (first, end int32) {
	first = cmp.Or(s.Ordinals, &appsv1.StatefulSetOrdinals{}).Start
	return first, first + ptr.Deref(s.Replicas, 1)
}
