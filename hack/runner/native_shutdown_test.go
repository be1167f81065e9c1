package runner

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cairn-os/cairn/pkg/build/image"
)

// lastWords is a pod without a controller. Its preStop hook writes a file after longer than init gives a process to end.
const lastWords = "last-words"

// startLastWords starts the pod, and returns it once it is ready.
func startLastWords(t *testing.T, c *Cluster, built *image.Output) *corev1.Pod {
	t.Helper()
	root, grace := int64(0), int64(60)
	hook := &corev1.LifecycleHandler{Exec: &corev1.ExecAction{
		Command: []string{"/bin/busybox", "sh", "-c", "/bin/busybox sleep 18 && echo done >/data/written"},
	}}
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: lastWords, Labels: map[string]string{"app": lastWords}},
		Spec: corev1.PodSpec{
			TerminationGracePeriodSeconds: &grace, SecurityContext: &corev1.PodSecurityContext{RunAsUser: &root},
			Containers: []corev1.Container{{
				Name: lastWords, Image: built.HelloTag, ImagePullPolicy: corev1.PullNever, Lifecycle: &corev1.Lifecycle{PreStop: hook},
				VolumeMounts: []corev1.VolumeMount{{Name: "data", MountPath: "/data"}},
			}},
			Volumes: []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{
				HostPath: &corev1.HostPathVolumeSource{Path: "/var/lib/" + lastWords, Type: new(corev1.HostPathDirectoryOrCreate)},
			}}},
		},
	}
	ctx := within(t, time.Minute)
	label := []byte(`{"metadata":{"labels":{"pod-security.kubernetes.io/enforce":"privileged"}}}`)
	if _, err := c.CoreV1().Namespaces().Patch(ctx, namespace, types.MergePatchType, label, metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	must(t, c.addPod(ctx, namespace, pod))
	ready, err := c.WaitPod(ctx, lastWords)
	if err != nil {
		t.Fatal(err)
	}
	return ready
}

// checkLastWords asserts after a reboot that the hook ran to its end, and that the pod came back.
func checkLastWords(t *testing.T, c *Cluster, state string, before *corev1.Pod) {
	t.Helper()
	if _, err := os.Stat(filepath.Join(state, "var/lib", lastWords, "written")); err != nil {
		t.Errorf("the preStop hook did not end: %v", err)
	}
	after, err := c.WaitPod(within(t, time.Minute), lastWords)
	if err != nil {
		t.Fatal(err)
	}
	if after.UID != before.UID || after.Status.ContainerStatuses[0].ContainerID == before.Status.ContainerStatuses[0].ContainerID {
		t.Errorf("the pod was %s and is %s; want the same pod with a new container", before.UID, after.UID)
	}
}
