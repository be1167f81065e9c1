// Package recreate changes immutable fields of PersistentVolumes and Pods: it deletes the object, and creates it again with the same name.
//
// The power may fail between the two. So it first writes the new object into a Secret in kube-system, the journal, and deletes that last.
// Resume finishes what the journals describe. Several servers may work on one journal at the same time.
package recreate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"
)

const (
	journalType corev1.SecretType = "cairn-os.io/recreate"
	// The key in a journal says which kind of object it has.
	volumeKey = "volume"
	podKey    = "pod"
	// replaces is an annotation of the new object. It has the UID of the old one.
	replaces = "cairn-os.io/replaces"
)

// Volume replaces the PersistentVolume with the UID of changed by changed. Its data stays. Its claim is Lost for some seconds, and then
// Bound again.
func Volume(ctx context.Context, client kubernetes.Interface, changed *corev1.PersistentVolume) error {
	v := &corev1.PersistentVolume{ObjectMeta: successor(changed.ObjectMeta), Spec: changed.Spec}
	if err := try(ctx, client.CoreV1().PersistentVolumes(), v); err != nil {
		return err
	}
	return begin(ctx, client, volumeKey, v)
}

// MovePod takes a pod off its node, without waiting for its containers. A pod that nothing would replace is created again on the node to.
func MovePod(ctx context.Context, client kubernetes.Interface, pod *corev1.Pod, to string) error {
	pods := client.CoreV1().Pods(pod.Namespace)
	if !Irreplaceable(pod) {
		if err := pods.Delete(ctx, pod.Name, atOnce(pod.UID)); err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("delete pod %s/%s: %w", pod.Namespace, pod.Name, err)
		}
		return nil
	}
	p := &corev1.Pod{ObjectMeta: successor(pod.ObjectMeta), Spec: *pod.Spec.DeepCopy()}
	p.Spec.NodeName, p.Spec.EphemeralContainers = to, nil // a new pod cannot have any
	if p.Spec.NodeSelector[corev1.LabelHostname] != "" {
		p.Spec.NodeSelector[corev1.LabelHostname] = to
	}
	if err := try(ctx, pods, p); err != nil {
		return err
	}
	return begin(ctx, client, podKey, p)
}

// Irreplaceable reports whether a pod is meant to run, and no controller would create it again.
func Irreplaceable(p *corev1.Pod) bool {
	_, static := p.Annotations[corev1.MirrorPodAnnotationKey]
	if static || metav1.GetControllerOf(p) != nil || p.DeletionTimestamp != nil {
		return false
	}
	if p.Spec.RestartPolicy == corev1.RestartPolicyNever {
		return p.Status.Phase == corev1.PodPending // it must not run twice
	}
	return p.Status.Phase != corev1.PodSucceeded && p.Status.Phase != corev1.PodFailed
}

func atOnce(uid types.UID) metav1.DeleteOptions {
	return metav1.DeleteOptions{GracePeriodSeconds: ptr.To[int64](0), Preconditions: &metav1.Preconditions{UID: &uid}}
}

// Resume finishes the replacements that were interrupted.
func Resume(ctx context.Context, client kubernetes.Interface) error {
	list, err := client.CoreV1().Secrets(metav1.NamespaceSystem).List(ctx, metav1.ListOptions{FieldSelector: "type=" + string(journalType)})
	if err != nil {
		return fmt.Errorf("look for interrupted replacements: %w", err)
	}
	for _, journal := range list.Items {
		err = errors.Join(err, finish(ctx, client, &journal))
	}
	return err
}

func successor(old metav1.ObjectMeta) metav1.ObjectMeta {
	old = *old.DeepCopy()
	m := metav1.ObjectMeta{
		Name: old.Name, Namespace: old.Namespace, Labels: old.Labels, Annotations: old.Annotations,
		OwnerReferences: old.OwnerReferences, Finalizers: old.Finalizers,
	}
	metav1.SetMetaDataAnnotation(&m, replaces, string(old.UID))
	return m
}

// resource is the client of one kind of object.
type resource[T metav1.Object] interface {
	Get(context.Context, string, metav1.GetOptions) (T, error)
	Create(context.Context, T, metav1.CreateOptions) (T, error)
	Update(context.Context, T, metav1.UpdateOptions) (T, error)
	Delete(context.Context, string, metav1.DeleteOptions) error
}

// try returns an error if the API server would not admit the new object. It checks the name last.
func try[T metav1.Object](ctx context.Context, r resource[T], want T) error {
	_, err := r.Create(ctx, want, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("recreate %s: %w", want.GetName(), err)
	}
	return nil
}

func begin(ctx context.Context, client kubernetes.Interface, key string, want metav1.Object) error {
	data, err := json.Marshal(want)
	if err != nil {
		return err
	}
	journal, err := client.CoreV1().Secrets(metav1.NamespaceSystem).Create(ctx, &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "cairn-recreate-" + want.GetAnnotations()[replaces]},
		Type:       journalType, Data: map[string][]byte{key: data},
	}, metav1.CreateOptions{})
	if err != nil {
		return fmt.Errorf("begin to recreate %s: %w", want.GetName(), err)
	}
	return finish(ctx, client, journal)
}

func finish(ctx context.Context, client kubernetes.Interface, journal *corev1.Secret) (err error) {
	if data, ok := journal.Data[volumeKey]; ok {
		want := new(corev1.PersistentVolume)
		if err = json.Unmarshal(data, want); err == nil {
			err = replace(ctx, client.CoreV1().PersistentVolumes(), want, func(have *corev1.PersistentVolume) bool {
				// Nodes may create volumes. One that took the name in between must not keep the claim.
				return equality.Semantic.DeepEqual(have.Spec.NodeAffinity, want.Spec.NodeAffinity)
			})
		}
	} else {
		want := new(corev1.Pod)
		if err = json.Unmarshal(journal.Data[podKey], want); err == nil {
			err = replace(ctx, client.CoreV1().Pods(want.Namespace), want, func(*corev1.Pod) bool { return true })
		}
		if apierrors.IsNotFound(err) || apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) {
			err = nil // its namespace was deleted
		}
	}
	if err != nil {
		return fmt.Errorf("recreate the object in Secret %s/%s: %w", journal.Namespace, journal.Name, err)
	}
	err = client.CoreV1().Secrets(journal.Namespace).Delete(ctx, journal.Name, metav1.DeleteOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// replace takes steps until want has the name, or another new object that accept agrees to.
func replace[T metav1.Object](ctx context.Context, r resource[T], want T, accept func(T) bool) error {
	old := types.UID(want.GetAnnotations()[replaces])
	for {
		have, err := r.Get(ctx, want.GetName(), metav1.GetOptions{})
		switch {
		case apierrors.IsNotFound(err):
			if _, err = r.Create(ctx, want, metav1.CreateOptions{}); !apierrors.IsAlreadyExists(err) {
				return err
			}
			continue
		case err != nil:
			return err
		case have.GetUID() != old && accept(have):
			return nil
		case have.GetDeletionTimestamp() != nil && len(have.GetFinalizers()) > 0:
			have.SetFinalizers(nil)
			_, err = r.Update(ctx, have, metav1.UpdateOptions{})
		default:
			err = r.Delete(ctx, want.GetName(), atOnce(have.GetUID()))
		}
		changedMeanwhile := apierrors.IsConflict(err) || apierrors.IsNotFound(err)
		if err != nil && !changedMeanwhile {
			return err
		}
	}
}
