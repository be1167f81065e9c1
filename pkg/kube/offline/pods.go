package offline

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/storage/ephemeral"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"
	"k8s.io/kubernetes/pkg/apis/core/v1/helper"

	"github.com/cairn-os/cairn/pkg/kube/podnet/podaddress"
)

// optOut is the annotation by which a pod, with the value "false", waits for a server.
const optOut = "cairn-os.io/offline-start"

// noRuntime is a RuntimeClass that no cluster can have, because a name has no capitals. The kubelet starts no sandbox for a pod with it. It
// keeps the pod's emptyDir volumes, and lets a sandbox run that is there already.
const noRuntime = "WaitsForAServer"

// mayRun reports whether the kubelet starts containers for p. It starts those of a static pod from a file, and not from its mirror.
func mayRun(p *corev1.Pod) bool {
	_, isMirror := p.Annotations[corev1.MirrorPodAnnotationKey]
	return !isMirror && !podutil.IsPodTerminal(p) && p.DeletionTimestamp == nil
}

// claimOf returns the query for the claim of a pod's volume, if it has one.
func claimOf(p *corev1.Pod, v *corev1.Volume) (query, bool) {
	switch {
	case v.PersistentVolumeClaim != nil:
		return named(claims, p.Namespace, v.PersistentVolumeClaim.ClaimName), true
	case v.Ephemeral != nil:
		return named(claims, p.Namespace, ephemeral.VolumeClaimName(p, v)), true
	}
	return query{}, false
}

// volumeOf returns the query for the volume that r knows a claim to be bound to.
func volumeOf(r record, claim query) (query, bool) {
	for _, c := range decoded[corev1.PersistentVolumeClaim](r, claim) {
		return named(volumes, "", c.Spec.VolumeName), c.Spec.VolumeName != ""
	}
	return query{}, false
}

// needs returns the queries by which the kubelet gets what p names.
func needs(r record, p *corev1.Pod) (all []query) {
	collect := func(of resource) podutil.Visitor {
		return func(name string) bool {
			all = append(all, named(of, p.Namespace, name))
			return true
		}
	}
	podutil.VisitPodSecretNames(p, collect(secrets))
	podutil.VisitPodConfigmapNames(p, collect(configMaps))
	for _, v := range p.Spec.Volumes {
		if claim, ok := claimOf(p, &v); ok {
			all = append(all, claim)
			if volume, ok := volumeOf(r, claim); ok {
				all = append(all, volume)
			}
		}
	}
	return all
}

// wait says why a pod does not start without a server.
type wait struct {
	reason string // "": it starts
	wanted bool   // its owner has asked for that, or will expect it
}

// waitOf decides whether a pod starts from r. None does that the cluster may have started elsewhere meanwhile, and that must not run twice.
func waitOf(r record, p *corev1.Pod) wait {
	if value, set := p.Annotations[optOut]; set && !strings.EqualFold(value, "true") {
		return wait{"its annotation " + optOut + ` is not "true"`, strings.EqualFold(value, "false")}
	}
	if p.Spec.RestartPolicy != corev1.RestartPolicyAlways {
		return wait{"it runs only once", true}
	}
	if len(p.Spec.ResourceClaims) > 0 {
		return wait{reason: "it has a ResourceClaim"}
	}
	if device := deviceOf(p); device != "" {
		return wait{reason: "it asks for " + device + ", and after a boot the kubelet rejects it before the device plugin runs"}
	}
	boundHere := false
	for _, v := range p.Spec.Volumes {
		claim, isClaim := claimOf(p, &v)
		if local := isClaim && isLocalClaim(r, claim) || isLocal(v.VolumeSource); !local {
			return wait{reason: "its volume " + v.Name + " is not local"}
		}
		boundHere = boundHere || v.PersistentVolumeClaim != nil && isBoundToNode(r, claim)
	}
	if owner := metav1.GetControllerOf(p); owner != nil && owner.Kind == "StatefulSet" && !boundHere {
		return wait{reason: "it belongs to a StatefulSet and has no local claim, so it may run on another machine by now"}
	}
	for _, q := range needs(r, p) {
		if _, known := r.answer(q); !known {
			_, name, _ := strings.Cut(q.Fields, "=")
			return wait{reason: "it needs the " + kinds[q.Resource].Kind + " " + name + ", which a disk without encryption does not keep"}
		}
	}
	return wait{}
}

// deviceOf returns the first extended resource that p asks for, or "".
func deviceOf(p *corev1.Pod) string {
	for c := range podutil.ContainerIter(&p.Spec, podutil.AllContainers) {
		for _, name := range slices.Sorted(maps.Keys(c.Resources.Limits)) {
			if amount := c.Resources.Limits[name]; helper.IsExtendedResourceName(name) && !amount.IsZero() {
				return string(name)
			}
		}
	}
	return ""
}

func isLocal(v corev1.VolumeSource) bool {
	if v.Projected != nil {
		return !slices.ContainsFunc(v.Projected.Sources, func(s corev1.VolumeProjection) bool {
			return s.ClusterTrustBundle != nil || s.PodCertificate != nil
		})
	}
	return slices.Contains([]bool{v.EmptyDir != nil, v.HostPath != nil, v.Image != nil, v.Secret != nil, v.ConfigMap != nil, v.DownwardAPI != nil}, true)
}

// boundVolume returns the volume of a claim, or an empty one.
func boundVolume(r record, claim query) corev1.PersistentVolumeSpec {
	volume, _ := volumeOf(r, claim)
	for _, v := range decoded[corev1.PersistentVolume](r, volume) {
		return v.Spec
	}
	return corev1.PersistentVolumeSpec{}
}

func isLocalClaim(r record, claim query) bool {
	v := boundVolume(r, claim)
	return v.Local != nil || v.HostPath != nil
}

// isBoundToNode reports whether the scheduler keeps the pods of a local claim on its node. A volume of the type hostPath may lack that.
func isBoundToNode(r record, claim query) bool { return boundVolume(r, claim).NodeAffinity != nil }

// forKubelet returns r with its pods as the kubelet must see them while no server answers.
func forKubelet(r record) record {
	own := decoded[corev1.Pod](r, podsOf(r.Node))
	for _, p := range own {
		if !mayRun(p) {
			continue
		}
		if waitOf(r, p).reason != "" {
			p.Spec.RuntimeClassName = new(noRuntime)
		}
		// The registry may be away too. The kubelet restarts no container for another policy.
		podutil.VisitContainers(&p.Spec, podutil.AllContainers, func(c *corev1.Container, _ podutil.ContainerType) bool {
			if c.ImagePullPolicy == corev1.PullAlways {
				c.ImagePullPolicy = corev1.PullIfNotPresent
			}
			return true
		})
	}
	return with(r, podsOf(r.Node), own)
}

// addressesOf returns the addresses that the pod network has given to the node's pods.
func addressesOf(r record) podaddress.ByPod {
	all := podaddress.ByPod{}
	for _, p := range decoded[corev1.Pod](r, podsOf(r.Node)) {
		if p.Spec.HostNetwork || podutil.IsPodTerminal(p) {
			continue
		}
		uid := string(p.UID)
		if static, isMirror := p.Annotations[corev1.MirrorPodAnnotationKey]; isMirror {
			uid = static
		}
		for _, ip := range p.Status.PodIPs {
			if a, err := netip.ParseAddr(ip.IP); err == nil {
				all[uid] = append(all[uid], a)
			}
		}
	}
	return all
}
