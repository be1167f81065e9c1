package runner

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/layout"
)

// TestNativeShims breaks shims that pods share. Replicas in other shims must go on, and the broken shim's must come back.
func TestNativeShims(t *testing.T) {
	lane.Long(t, 2, lane.Native)
	f := newFleet(t, fleetSpec{name: "shop", address: "10.88.0.164"})
	f.startAll()
	m := f.machine("shop")
	showsHealthy(t, m)
	const (
		shims    = `ps | awk '/[c]ontainerd-shim/ {print $1}'`
		restarts = `kubectl get pods -l app=till -o jsonpath='{range .items[*]}{..ready} {..restartCount}{"\n"}{end}' | sort | uniq -c | xargs`
	)
	answers(t, m, "kubectl create deployment till --image cairn.local/hello:1 --replicas 12", "created")
	shows(t, m, restarts, "^12 true 0$")
	all := strings.Fields(does(t, m, shims))
	if len(all) != 4 {
		t.Fatalf("12 pods have the shims %v; want four", all)
	}

	t.Run("containerd restarts", func(t *testing.T) {
		does(t, m, "cairnctl restart containerd")
		showsHealthy(t, m)
		shows(t, m, restarts, "^12 true 0$")
	})
	t.Run("a shim dies", func(t *testing.T) {
		does(t, m, "kill -KILL "+all[0])
		shows(t, m, restarts, "^9 true 0 3 true 1$")
	})
	t.Run("a shim hangs", func(t *testing.T) {
		does(t, m, "kill -STOP "+all[1])
		shows(t, m, fmt.Sprintf("test -e /proc/%s || echo gone", all[1]), "gone")
		shows(t, m, restarts, "^6 true 0 6 true 1$")
	})
	t.Run("a shim outlives the pod that started it", func(t *testing.T) {
		does(t, m, "kubectl scale deployment till --replicas 24 && kubectl rollout status deployment till")
		does(t, m, "kubectl rollout restart deployment till && kubectl rollout status deployment till")
		shows(t, m, restarts, "^24 true 0$")
		shows(t, m, "for pod in $(kubectl get pods -o name); do kubectl exec $pod -- /bin/busybox echo here; done"+countLines("here"), "^24$")
	})
	t.Run("runc beside crun", func(t *testing.T) { testBothRuntimes(t, m) })
	t.Run("nothing is left", func(t *testing.T) {
		does(t, m, "kubectl delete deployment till")
		shows(t, m, "{ "+shims+"; ls /run/containerd/s; } | wc -l", "^0$")
	})
}

// testBothRuntimes backs up a volume to which a pod of each OCI runtime writes all the time. That fails unless both are paused.
func testBothRuntimes(t *testing.T, m Machine) {
	const writer = `{apiVersion: v1, kind: Pod, metadata: {name: %[1]s}, spec: {runtimeClassName: %[1]s, terminationGracePeriodSeconds: 1,
  volumes: [{name: data, persistentVolumeClaim: {claimName: sales}}],
  containers: [{name: c, image: "cairn.local/hello:1", volumeMounts: [{name: data, mountPath: /data}],
    command: [/bin/busybox, sh, -c, "while :; do echo >> /data/%[1]s; done"]}]}}`
	does(t, m, "kubectl apply -f -", salesClaim)
	for _, runtime := range layout.Runtimes() {
		class := fmt.Sprintf("{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: %[1]s}, handler: %[1]s}", runtime)
		does(t, m, "kubectl apply -f -", class, fmt.Sprintf(writer, runtime))
	}
	shows(t, m, inPod("crun", "ls /data"), `^crun\s+runc$`)
	shows(t, m, "runc --root /run/containerd/runc/k8s.io list"+countLines("running"), "^2$")
	does(t, m, "echo a-long-passphrase-of-the-test > /var/tmp/key && cairnctl backup --passphrase-file /var/tmp/key --output-file /var/tmp/busy.age")
	for _, pod := range []string{"crun", "runc"} {
		answers(t, m, inPod(pod, "echo running"), "^running$")
	}
	does(t, m, "kubectl delete pod crun runc")
}
