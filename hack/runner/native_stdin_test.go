package runner

import (
	"testing"
)

// testStdin sends a large file to commands that close their outputs while they still read. containerd by itself cuts it short.
func testStdin(t *testing.T, m Machine) {
	sum := does(t, m, "head -c 5000000 /dev/urandom > /tmp/dump && sha256sum < /tmp/dump")
	countFIFOs := "{ ls -l /proc/*/fd/ 2>/dev/null || true; }" + countLines("-std(out|err)") // processes come and go
	before := does(t, m, countFIFOs)
	does(t, m, "kubectl apply -f -", `apiVersion: v1
kind: Pod
metadata: {name: sink}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  volumes: [{name: data, emptyDir: {}}]
  containers:
  - {name: idle, image: "cairn.local/hello:1", volumeMounts: [{name: data, mountPath: /data}]}
  - name: reader
    image: cairn.local/hello:1
    command: [/bin/busybox, sh, -c, "read start; exec cat > /data/dump 2>&1"]
    stdin: true
    stdinOnce: true
    volumeMounts: [{name: data, mountPath: /data}]`)
	shows(t, m, "kubectl get pod sink", "2/2 +Running")

	for _, send := range []string{
		"(echo start; cat /tmp/dump) | kubectl attach -i sink -c reader",
		inPod("-i sink -c idle", "cat > /data/dump") + " < /tmp/dump",
		inPod("-i sink -c idle", "exec cat > /data/dump 2>&1") + " < /tmp/dump",
		inPod("-i sink -c idle", "exec 3<&0; (sleep 1; cat <&3 > /data/dump && true) &") + " < /tmp/dump", // a child reads
		"kubectl exec -i sink -c idle -- /bin/busybox dd of=/data/dump < /tmp/dump",
	} {
		does(t, m, send)
		if got := does(t, m, inPod("sink -c idle", "sha256sum < /data/dump; rm /data/dump")); got != sum {
			t.Errorf("%s: the file has the checksum %q; want %q", send, got, sum)
		}
	}

	t.Log("A command ends although its input does not, and nothing stays open.")
	for _, input := range []string{"while echo; do sleep 1; done", "head -c 500000 /tmp/dump", "cat /dev/zero"} {
		fails(t, m, input+" | "+inPod("-i sink -c idle", "sleep 1; exit 7"), "exit 7$")
	}
	fails(t, m, "kubectl exec -i sink -c idle -- /missing < /dev/null", "/missing")
	does(t, m, "kubectl delete pod sink && rm /tmp/dump")
	shows(t, m, countFIFOs, "^"+before+"$")
}
