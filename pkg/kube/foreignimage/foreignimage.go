// Package foreignimage tells a pod's owner by an Event that a container failed because its image is for another
// architecture. Kubernetes itself shows only an exit code, and "exec format error" in the container's log.
//
// It refuses nothing: some images name the wrong architecture and work, and some owners install an emulator.
package foreignimage

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/containerd/containerd/api/events"
	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/platforms"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	kubelet "k8s.io/kubelet/pkg/types"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// Reason is that of the Events.
const Reason = "WrongArchitecture"

// Watcher watches the containers of one node.
type Watcher struct {
	Node       string
	Containerd string // its socket
	API        kubernetes.Interface
	Log        *slog.Logger
}

// Run watches until ctx ends. It connects again after containerd has restarted.
func (w Watcher) Run(ctx context.Context) error {
	for {
		err := w.watch(ctx)
		w.Log.Debug("containers that fail are not watched", "error", err)
		if err := retry.Pause(ctx, 10*time.Second); err != nil {
			return err
		}
	}
}

func (w Watcher) watch(ctx context.Context) error {
	c, err := client.New(w.Containerd, client.WithDefaultNamespace("k8s.io"))
	if err != nil {
		return err
	}
	defer c.Close()
	exits, ended := c.Subscribe(ctx, `topic=="/tasks/exit"`)
	for {
		select {
		case err := <-ended:
			return err
		case e := <-exits:
			var exit events.TaskExit
			if proto.Unmarshal(e.Event.GetValue(), &exit) != nil || exit.ID != exit.ContainerID {
				continue
			}
			// When they cannot execute the program, crun ends with 1, and runc with 255.
			if exit.ExitStatus == 1 || exit.ExitStatus == 255 {
				if err := w.explain(ctx, c, exit.ContainerID); err != nil {
					w.Log.Warn("cannot tell whether a container failed for its architecture", "container", exit.ContainerID, "error", err)
				}
			}
		}
	}
}

// explain writes an Event if the container's image is not for this machine.
func (w Watcher) explain(ctx context.Context, c *client.Client, id string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	container, err := c.ContainerService().Get(ctx, id)
	if err != nil {
		return err
	}
	image, err := c.GetImage(ctx, container.Image)
	if err != nil {
		return err
	}
	spec, err := image.Spec(ctx)
	if err != nil || platforms.Default().Match(spec.Platform) {
		return err
	}
	labels, now := container.Labels, metav1.Now()
	pod := corev1.ObjectReference{
		APIVersion: "v1", Kind: "Pod", Namespace: labels[kubelet.KubernetesPodNamespaceLabel],
		Name: labels[kubelet.KubernetesPodNameLabel], UID: types.UID(labels[kubelet.KubernetesPodUIDLabel]),
	}
	_, err = w.API.CoreV1().Events(pod.Namespace).Create(ctx, &corev1.Event{
		// One name for all restarts of the container: they write nothing more.
		ObjectMeta:     metav1.ObjectMeta{Name: fmt.Sprintf("%s.%s.architecture", pod.UID, labels[kubelet.KubernetesContainerNameLabel])},
		InvolvedObject: pod, Type: corev1.EventTypeWarning, Reason: Reason, FirstTimestamp: now, LastTimestamp: now, Count: 1,
		Source: corev1.EventSource{Component: "cairn", Host: w.Node},
		Message: fmt.Sprintf("The image %s is for %s, and node %s is %s. Build it for that platform, too, or give the pod the nodeSelector %s: %s.",
			container.Image, platforms.Format(spec.Platform), w.Node, platforms.DefaultString(), corev1.LabelArchStable, spec.Architecture),
	}, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		return nil
	}
	return err
}
