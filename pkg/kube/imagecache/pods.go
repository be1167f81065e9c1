package imagecache

import (
	"slices"
	"strings"

	"github.com/distribution/reference"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
)

// optOut, as a pod's annotation with the value "false", keeps the servers from downloading its images.
const optOut = "cairn-os.io/cache-images"

// imageOf is an image of a pod.
type imageOf struct {
	name   reference.Named
	policy corev1.PullPolicy
}

// imagesOf returns the images that the kubelet may pull for a pod.
func imagesOf(pod *corev1.Pod) (all []imageOf) {
	add := func(image string, policy corev1.PullPolicy) {
		if name, err := reference.ParseDockerRef(image); err == nil && policy != corev1.PullNever {
			all = append(all, imageOf{name, policy})
		}
	}
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		add(c.Image, c.ImagePullPolicy)
	}
	for _, v := range pod.Spec.Volumes {
		if v.Image != nil {
			add(v.Image.Reference, v.Image.PullPolicy)
		}
	}
	return all
}

// isMirror reports whether a node has made the pod itself, with whichever images it likes.
func isMirror(pod *corev1.Pod) bool {
	_, annotated := pod.Annotations[corev1.MirrorPodAnnotationKey]
	owner := metav1.GetControllerOfNoCopy(pod)
	return annotated || owner != nil && owner.Kind == "Node"
}

// mayMove reports whether a controller would replace the pod on another node.
func mayMove(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOfNoCopy(pod)
	return owner != nil && owner.Kind != "DaemonSet" && !isMirror(pod)
}

// needs reports whether the cluster has told the node to run the pod, and with it the image.
func needs(node string, pod *corev1.Pod, image string) bool {
	named := slices.ContainsFunc(imagesOf(pod), func(i imageOf) bool { return i.name.String() == image })
	return named && pod.Spec.NodeName == node && !isMirror(pod)
}

// use is how the pods that may move use an image.
type use struct {
	name    reference.Named
	always  bool                        // a pod does not take it from an archive while the registry answers
	secrets map[string]sets.Set[string] // the names of imagePullSecrets, by namespace
	// marks has a new element when a pod has pulled what may be another image. That only says when to ask the registry, because the
	// node has written it. It is empty until a pod has started, so that a server does not slow down that pod's download.
	marks sets.Set[string]
}

// usesOf returns the images to keep, by their names.
func usesOf(pods []*corev1.Pod, platforms []string) map[string]*use {
	all := map[string]*use{}
	for _, pod := range pods {
		if !mayMove(pod) || pod.Annotations[optOut] == "false" {
			continue
		}
		for _, image := range imagesOf(pod) {
			u := all[image.name.String()]
			if u == nil {
				u = &use{name: image.name, secrets: map[string]sets.Set[string]{}, marks: sets.New[string]()}
				all[image.name.String()] = u
			}
			u.add(pod, image.policy, platforms)
		}
	}
	return all
}

func (u *use) add(pod *corev1.Pod, policy corev1.PullPolicy, platforms []string) {
	u.always = u.always || policy == corev1.PullAlways
	mark := append([]string{pod.Namespace}, platforms...)
	for _, secret := range pod.Spec.ImagePullSecrets {
		u.secrets[pod.Namespace] = u.secrets[pod.Namespace].Union(sets.New(secret.Name))
		mark = append(mark, secret.Name)
	}
	for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if c.ImageID == "" {
			return
		}
		mark = append(mark, c.ImageID)
	}
	if len(pod.Status.ContainerStatuses) > 0 {
		u.marks.Insert(strings.Join(mark, " "))
	}
}

// platformsOf returns the platforms of the nodes, as far as Cairn runs on them.
func platformsOf(nodes []*corev1.Node) []string {
	known := map[string]string{"amd64": "linux/amd64", "arm64": "linux/arm64", "arm": "linux/arm/v7"}
	found := sets.New[string]()
	for _, n := range nodes {
		if platform, ok := known[n.Status.NodeInfo.Architecture]; ok {
			found.Insert(platform)
		}
	}
	return sets.List(found)
}
