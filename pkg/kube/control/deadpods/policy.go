package deadpods

import (
	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
)

// NoRejections is a validation for the status that kubelets give pods. It keeps a pod Pending that its kubelet rejects during a shutdown,
// if no other machine would get it instead. The pod then starts after the boot. Otherwise its controller would make a new one at once,
// for the same machine, until that is off.
func NoRejections() admissionv1.Validation {
	const (
		rejected = "object.status.?reason.orValue('') == '" + RejectedReason + "' && oldObject.status.phase == 'Pending'" +
			" && !has(object.metadata.deletionTimestamp)"
		// The scheduler sets this condition. A pod without it has named its node itself.
		pinned   = "!oldObject.status.?conditions.orValue([]).exists(c, c.type == 'PodScheduled')"
		tolerant = "object.spec.?tolerations.orValue([]).exists(t, t.?key.orValue('') in ['', '" + corev1.TaintNodeNotReady + "']" +
			" && t.?effect.orValue('') in ['', 'NoSchedule'])"
		bare = "!has(object.metadata.ownerReferences)"
	)
	return admissionv1.Validation{
		Expression: "!(" + rejected + " && (" + pinned + " || " + tolerant + " || " + bare + "))",
		Message:    "the pod starts with its machine, because no other machine would get it",
	}
}
