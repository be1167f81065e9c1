package failover

import (
	"bytes"
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/cairn-os/cairn/pkg/kube/nodefit"
)

// defaultToleration is the tolerationSeconds that Kubernetes gives a pod whose owner has chosen none.
const defaultToleration = 300

// canMove reports whether deleting a pod brings it up on one of the nodes, with all its data.
func canMove(ctx context.Context, client kubernetes.Interface, pod *corev1.Pod, nodes []corev1.Node) (bool, error) {
	if !isReplaced(pod) || hasOwnPatience(pod) || namesItsNode(pod) {
		return false, nil
	}
	if !slices.ContainsFunc(nodes, func(n corev1.Node) bool { return nodefit.Obstacle(&n, pod) == "" }) {
		return false, nil
	}
	for _, v := range pod.Spec.Volumes {
		if follows, err := volumeFollows(ctx, client, pod, v); !follows {
			return false, err
		}
	}
	return true, nil
}

// isReplaced reports whether a controller makes another pod as soon as this one is deleted. A StatefulSet waits until the machine has
// ended it, and of an operator's own kinds nothing is known.
func isReplaced(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOf(pod)
	return owner != nil && slices.Contains([]string{"ReplicaSet", "ReplicationController", "Job"}, owner.Kind) &&
		pod.DeletionTimestamp == nil && !podutil.IsPodTerminal(pod)
}

// hasOwnPatience reports whether a pod says for itself how long it stays on a machine that does not answer.
func hasOwnPatience(pod *corev1.Pod) bool {
	unreachable := &corev1.Taint{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute}
	return slices.ContainsFunc(pod.Spec.Tolerations, func(t corev1.Toleration) bool {
		return t.ToleratesTaint(klog.Background(), unreachable, false) && (t.TolerationSeconds == nil || *t.TolerationSeconds != defaultToleration)
	})
}

// namesItsNode reports whether a pod's template has nodeName. The scheduler's choice is not among the managed fields.
func namesItsNode(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.ManagedFields, func(f metav1.ManagedFieldsEntry) bool {
		return f.FieldsV1 != nil && bytes.Contains(f.FieldsV1.GetRawBytes(), []byte(`"f:nodeName"`))
	})
}

// volumeFollows reports whether a volume is scratch space, or the same on another machine and made for several users.
func volumeFollows(ctx context.Context, client kubernetes.Interface, pod *corev1.Pod, v corev1.Volume) (bool, error) {
	switch {
	case v.HostPath != nil:
		return !isWritten(pod, v.Name), nil
	case v.PersistentVolumeClaim != nil:
		claim, err := client.CoreV1().PersistentVolumeClaims(pod.Namespace).Get(ctx, v.PersistentVolumeClaim.ClaimName, metav1.GetOptions{})
		if err != nil || claim.Spec.VolumeName == "" {
			return false, err
		}
		volume, err := client.CoreV1().PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		shared := slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteMany) || slices.Contains(claim.Spec.AccessModes, corev1.ReadOnlyMany)
		return shared && volume.Spec.Local == nil && volume.Spec.HostPath == nil, nil
	}
	return slices.Contains([]bool{
		v.EmptyDir != nil, v.Ephemeral != nil, v.ConfigMap != nil, v.Secret != nil, v.Projected != nil, v.DownwardAPI != nil, v.Image != nil, v.NFS != nil,
		v.CSI != nil,
	}, true), nil
}

func isWritten(pod *corev1.Pod, volume string) bool {
	for c := range podutil.ContainerIter(&pod.Spec, podutil.AllContainers) {
		if slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == volume && !m.ReadOnly }) {
			return true
		}
	}
	return false
}
