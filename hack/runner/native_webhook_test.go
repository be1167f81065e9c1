package runner

import (
	"fmt"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/problem"
)

// closedWebhook is to check every write. Its pod is the demonstration's, which speaks no TLS, so it never answers.
const closedWebhook = `apiVersion: admissionregistration.k8s.io/v1
kind: %sWebhookConfiguration
metadata: {name: guard}
webhooks:
- name: guard.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  failurePolicy: Fail
  clientConfig: {service: {namespace: default, name: hello, port: 80}}
  rules: [{operations: ["*"], apiGroups: ["*"], apiVersions: ["*"], resources: ["*/*"]}]
`

// TestNativeWebhook cuts the power of a server whose webhooks refuse every write, and then reboots it. Each time the control plane,
// the node and the webhooks' own pod come back. That pod is also replaced when it is gone.
func TestNativeWebhook(t *testing.T) {
	lane.Long(t, 2, lane.Native)
	const number, write = 187, "kubectl create configmap prices"
	dir := t.TempDir()
	boot := func() *Native {
		m := startNative(t, number, NativeOptions{State: filepath.Join(dir, "state")})
		check(within(t, 4*time.Minute), t, m, builtImage(t), dir)
		return m
	}
	m := boot()
	does(t, m, "kubectl apply -f -", fmt.Sprintf(closedWebhook, "Validating"), fmt.Sprintf(closedWebhook, "Mutating"))

	must(t, m.Kill())
	m = boot()
	fails(t, m, write, "guard.example.com")
	showsProblem(t, m, problem.WebhookUnavailable)

	does(t, m, "kubectl delete pod -l app=hello --as system:serviceaccount:kube-system:replicaset-controller")
	check(within(t, 2*time.Minute), t, m, builtImage(t), dir)

	does(t, m, "reboot")
	_, _, err := m.Console().Wait(within(t, 2*time.Minute), regexp.MustCompile(`^`+m.Name()+` ended: code 3$`), 0)
	must(t, err)
	m = boot()
	fails(t, m, write, "guard.example.com")
	showsProblem(t, m, problem.WebhookUnavailable)

	does(t, m, "kubectl delete validatingwebhookconfiguration guard; kubectl delete mutatingwebhookconfiguration guard")
	showsHealthy(t, m)
	does(t, m, write)
}
