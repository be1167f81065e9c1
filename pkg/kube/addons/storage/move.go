package storage

import (
	"context"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"

	"github.com/cairn-os/cairn/pkg/kube/recreate"
)

// Move binds the local-path volume of a claim to another node, and sends its pods there. It copies no files. It needs an
// administrator's rights.
func Move(ctx context.Context, client kubernetes.Interface, namespace, claim, node string) error {
	core := client.CoreV1()
	if _, err := core.Nodes().Get(ctx, node, metav1.GetOptions{}); err != nil {
		return err
	}
	c, err := core.PersistentVolumeClaims(namespace).Get(ctx, claim, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if c.Spec.VolumeName == "" {
		return fmt.Errorf("the claim %s/%s has no volume yet", namespace, claim)
	}
	v, err := core.PersistentVolumes().Get(ctx, c.Spec.VolumeName, metav1.GetOptions{})
	if err != nil {
		return err
	}
	// A node chose the path, and may have chosen one that means something on the other machine.
	if !isLocalPath(v) || !describe(v).MadeByProvisioner() {
		return fmt.Errorf("the volume of %s/%s was not made by local-path", namespace, claim)
	}
	if err := change(ctx, client, v.Name, func(v *corev1.PersistentVolume) { v.Spec.NodeAffinity = affinity(node) }); err != nil {
		return err
	}
	pods, err := core.Pods(namespace).List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName!=,spec.nodeName!=" + node})
	if err != nil {
		return err
	}
	for _, pod := range pods.Items {
		if !usesClaim(&pod, claim) {
			continue
		}
		if err := recreate.MovePod(ctx, client, &pod, node); err != nil {
			return fmt.Errorf("the volume has moved, but its pod has not: %w", err)
		}
	}
	return nil
}

// MoveAll binds all volumes on the disks of the node from to the node to, also those that an administrator made. So it does with claims
// that wait for a volume there. The caller must know that both are one machine.
func MoveAll(ctx context.Context, client kubernetes.Interface, from, to string) error {
	core := client.CoreV1()
	if err := recreate.Resume(ctx, client); err != nil {
		return err
	}
	all, err := core.PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list volumes: %w", err)
	}
	for _, v := range all.Items {
		if directory(&v) == "" || !slices.ContainsFunc(hostnames(&v), func(name *string) bool { return *name == from }) {
			continue
		}
		if err := change(ctx, client, v.Name, func(v *corev1.PersistentVolume) { renameNode(v, from, to) }); err != nil {
			return err
		}
	}
	claims, err := core.PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list claims: %w", err)
	}
	for _, c := range claims.Items {
		if c.Spec.VolumeName != "" || c.Annotations[selectedNode] != from {
			continue
		}
		c.Annotations[selectedNode] = to
		if _, err := core.PersistentVolumeClaims(c.Namespace).Update(ctx, &c, metav1.UpdateOptions{}); err != nil {
			return fmt.Errorf("move the claim %s/%s: %w", c.Namespace, c.Name, err)
		}
	}
	return nil
}

func renameNode(v *corev1.PersistentVolume, from, to string) {
	for _, name := range hostnames(v) {
		if *name == from {
			*name = to
		}
	}
}

// change lets edit change the immutable fields of a volume. It also makes a volume of k3s need its directory. That one stays a host path,
// because the kubelet would change the owners of a local volume's files.
func change(ctx context.Context, client kubernetes.Interface, name string, edit func(*corev1.PersistentVolume)) error {
	old, err := client.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return fmt.Errorf("the volume %s has just changed; try again", name)
	}
	if err != nil {
		return err
	}
	v := old.DeepCopy()
	edit(v)
	if isLocalPath(v) && createsItsDirectory(v) {
		v.Spec.HostPath.Type = ptr.To(corev1.HostPathDirectory)
	}
	switch {
	case !equality.Semantic.DeepEqual(v.Spec, old.Spec):
		err = recreate.Volume(ctx, client, v)
	case !maps.Equal(v.Annotations, old.Annotations):
		_, err = client.CoreV1().PersistentVolumes().Update(ctx, v, metav1.UpdateOptions{})
	}
	return err
}
