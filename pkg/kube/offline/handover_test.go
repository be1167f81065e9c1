package offline

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/fake"
)

func TestReplacedPodsEndFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		withClaim := func(name string) *corev1.Pod {
			return &corev1.Pod{ObjectMeta: meta(name), Spec: corev1.PodSpec{
				TerminationGracePeriodSeconds: new(int64(600)),
				Volumes:                       []corev1.Volume{{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{}}}},
			}}
		}
		successor, failed := withClaim("replaced"), withClaim("failed")
		successor.UID, failed.Status.Phase = "other", corev1.PodFailed
		r := knowing(t, till, podsOf("till"), withClaim("failed"), withClaim("replaced"), withClaim("same"), &corev1.Pod{ObjectMeta: meta("stateless")})
		k := &Keeper{Options: Options{Files: Files{Node: "till"}, PodsDir: t.TempDir(), Client: fake.NewClientset(successor, failed, withClaim("same")), Log: discard}}
		running := filepath.Join(k.PodsDir, "uid-replaced")
		must(t, os.Mkdir(running, 0o700))

		shown, ended := make(chan record, 1), make(chan struct{})
		go func() {
			k.endReplaced(t.Context(), r, func(r record) { shown <- r })
			close(ended)
		}()
		var names []string
		for _, p := range decoded[corev1.Pod](<-shown, podsOf("till")) {
			names = append(names, p.Name)
		}
		if want := []string{"same", "stateless"}; !slices.Equal(names, want) {
			t.Errorf("the kubelet sees %q; want %q", names, want)
		}
		select {
		case <-ended:
			t.Fatal("the kubelet gets the successor while the replaced pod is within its grace period")
		case <-time.After(9 * time.Minute):
		}
		must(t, os.Remove(running))
		select {
		case <-ended:
		case <-time.After(time.Second):
			t.Error("the handover waits though the replaced pod has ended")
		}
	})
}
