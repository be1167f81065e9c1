package runner

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/problem"
)

// TestNativeStatus breaks a shop's workloads and machines, and expects the server to name each cause with a remedy that works.
func TestNativeStatus(t *testing.T) {
	lane.Long(t, 6, lane.Native)
	const url, image = "https://10.88.0.106:6443", "cairn.local/hello:1"
	f := newFleet(t, first("status-hub", "10.88.0.106"), agent("status-till", "10.88.0.107", url))
	f.startAll()
	hub, till := f.at("status-hub"), f.at("status-till")
	ctx := within(t, 4*time.Minute)
	waitReady(ctx, t, f.access(ctx, t, "status-hub"), "status-hub", "status-till")
	does(t, hub, "kubectl apply -f -", onClaim("db", image, "status-till"))
	doesInPod(t, hub, "deploy/db", "echo sale-1 > /data/sales")
	showsHealthy(t, hub)
	if lines := strings.Count(does(t, hub, "cairnctl status"), "\n"); lines > 23 {
		t.Errorf("the status has %d lines; want one screen", lines)
	}
	deployment := func(name, spec string) string {
		return fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: %[1]s, namespace: kube-system}, spec: {selector: {matchLabels: {app: %[1]s}},
  template: {metadata: {labels: {app: %[1]s}}, spec: {terminationGracePeriodSeconds: 1, %[2]s}}}}`, name, spec)
	}

	t.Run("rejected by the kubelet", func(t *testing.T) {
		does(t, hub, "kubectl apply -f -", deployment("vpn",
			`securityContext: {sysctls: [{name: net.ipv4.conf.all.src_valid_mark, value: "1"}]}, containers: [{name: c, image: "`+image+`"}]`))
		showsProblem(t, hub, problem.PodRejected, "kube-system/vpn-", "SysctlForbidden")
		showsProblem(t, hub, problem.WorkloadDown, "^Deployment kube-system/vpn")
		shows(t, hub, "kubectl get --raw /api/v1/nodes/status-hub/proxy/metrics | grep ^cairn_problems", `{code="WorkloadDown",severity="error"} 1`)
		does(t, hub, "kubectl -n kube-system delete deployment vpn")
		showsHealthy(t, hub)
	})
	t.Run("no text quotes a Secret", func(t *testing.T) {
		does(t, hub, "kubectl -n kube-system create secret generic redis --from-literal=password=tulip-planted")
		does(t, hub, "kubectl apply -f -", deployment("redis", `containers: [{name: c, image: "`+image+`", command: ["redis --requirepass $(P)"],
  env: [{name: P, valueFrom: {secretKeyRef: {name: redis, key: password}}}]}]`))
		shows(t, hub, "kubectl -n kube-system get pods -o yaml", "tulip-planted")
		showsProblem(t, hub, problem.PodCrashing, "kube-system/redis-")
		lacks(t, fails(t, hub, "cairnctl status --output json", "")+fails(t, hub, "cairnctl cluster status", ""), "planted")
		does(t, hub, "kubectl -n kube-system delete deployment redis")
		showsHealthy(t, hub)
	})
	t.Run("an agent's remedy on the server", func(t *testing.T) {
		does(t, till, "rm -r /var/lib/cairn/storage/pvc-*")
		const remedy = "cairnctl volumes create-empty default/db"
		showsProblem(t, hub, problem.VolumeMissing, "^Node status-till", "On status-till: .*`"+remedy+"`")
		does(t, till, remedy)
		showsHealthy(t, hub)
	})
	t.Run("the database's machine dies", func(t *testing.T) {
		f.kill("status-till")
		showsProblem(t, hub, problem.PodOnDeadNode, "^Pod default/db-", "`cairnctl volumes recover status-till`")
		showsProblem(t, hub, problem.WorkloadDown, "^Deployment default/db")
		showsProblem(t, hub, problem.NodeDown, "^Node status-till")
	})
	t.Run("an agent boots without a server", func(t *testing.T) {
		mayRestart(t, "status-till", "node")
		f.kill("status-hub")
		f.mustStart(f.specs["status-till"])
		showsProblem(t, till, problem.ServersUnreachable, "10.88.0.106:6443")
		fails(t, till, "cairnctl status", `^Unhealthy.*\[ServersUnreachable\]\n`)
		f.mustStart(f.specs["status-hub"])
		showsHealthy(t, till)
		showsHealthy(t, hub)
	})
}
