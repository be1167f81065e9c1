package runner

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/problem"
)

// asker returns a DaemonSet for one node. Its pod serves a page, asks a Service from its first instruction on, and logs each outcome that
// differs from the one before.
func asker(name, role, node, service string) string {
	return fmt.Sprintf(`{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: %[1]s}, spec: {selector: {matchLabels: {app: %[1]s}},
  template: {metadata: {labels: {app: %[1]s, role: %s}}, spec: {nodeSelector: {kubernetes.io/hostname: %s}, terminationGracePeriodSeconds: 1,
  containers: [{name: %[1]s, image: "cairn.local/hello:1", command: [/bin/busybox, sh, -c, 'httpd -p 8080 -h /www; while :; do now=blocked;
    wget -q -T 10 -O /dev/null http://%[4]s:8080 2>/dev/null && now=open; [ $now = "$was" ] || echo $now; was=$now; sleep 3; done']}]}}}}`,
		name, role, node, service)
}

// TestVMOffline has two tills meet without a server, over WireGuard and under a NetworkPolicy. The build machine's kernel may have
// neither. One till dies before the server, and the cluster deletes its pods. It boots alone, and the other one never restarts.
func TestVMOffline(t *testing.T) {
	lane.Long(t, 15, lane.VM)
	spec := first("stockroom", "10.88.0.128")
	spec.config = strings.Replace(spec.config, "{", "{taints: ['spare=true:NoSchedule'], cluster: {flannel: wireguard, disable: [traefik, metrics-server]}, ", 1)
	// The bridge goes with the server. Without this route, the tills' packets for it would then leave the build machine.
	route := "unreachable " + mustPrefix(spec.address).Masked().String() + " metric 9999"
	must(t, hostShell("ip route replace "+route))
	t.Cleanup(func() { must(t, hostShell("ip route delete "+route)) })
	f, wire := newFleet(t, spec), vm.NewWire(func([]byte) {})
	url, office := f.mustStart(spec).API(), f.at(spec.name)
	newTill := func(name, address string) *VM {
		config := fmt.Appendf(nil, "cairn: {server_url: %q, token: %s, cluster: {node_ip: %s}}", url, agentToken, address)
		m := newTestVM(t, builtImage(t), VMOptions{Name: name, CPUs: 1, Wire: wire, Address: mustPrefix(address), Config: config})
		power(t, m)
		return m
	}
	one, two := newTill("vm-1", "10.89.0.21"), newTill("vm-2", "10.89.0.22")
	shows(t, office, "kubectl get serviceaccounts", "default")
	does(t, office, "kubectl apply -f -", serviceOfApp("till-1", "till-1", ""), serviceOfApp("till-2", "till-2", ""),
		`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: tills},
  spec: {podSelector: {matchLabels: {role: till}}, ingress: [{from: [{podSelector: {matchLabels: {role: till}}}]}]}}`,
		asker("till-1", "till", "vm-1", "till-2"), asker("stranger-1", "guest", "vm-1", "till-2"),
		asker("till-2", "till", "vm-2", "till-1"), asker("stranger-2", "guest", "vm-2", "till-1"))
	// It reads the newest log file, because asking crictl again and again would starve an emulated machine.
	outcomes := func(container string) string {
		return "awk '/stdout/ {print $4}' $(ls -t /var/log/pods/*/" + container + "/*.log | sed -n 1p) </dev/null | xargs"
	}
	tillsMeet := func() {
		t.Helper()
		shows(t, one, outcomes("till-1"), "open$")
		shows(t, two, outcomes("till-2"), "open$")
	}
	tillsMeet()
	for _, m := range []*VM{one, two} {
		records(t, m, readyEndpoint("till-1"))
		records(t, m, readyEndpoint("till-2"))
	}
	shows(t, one, outcomes("stranger-1"), "blocked$")
	strangerBefore := shows(t, two, outcomes("stranger-2"), "blocked$")
	t.Log("the tills meet with a server")

	must(t, one.Kill())
	records(t, two, `"name":"till-1-[a-z0-9]*-Absent"`)
	does(t, office, "kubectl delete pods -l app=till-1 --force; kubectl create namespace later")
	records(t, two, `"name":"later"`) // so it knows of the deletion
	f.kill(spec.name)
	shows(t, two, outcomes("till-2"), "blocked$")
	power(t, one)
	shows(t, two, outcomes("till-2"), "open$") // so the other one has a new log
	tillsMeet()
	t.Log("the tills meet without a server")
	showsProblem(t, one, problem.RunsOffline, "runs 2 pods")
	answers(t, one, "cat /sys/class/net/flannel-wg/uevent", "DEVTYPE=wireguard")
	shows(t, one, "crictl ps -q --name stranger-1", `^\w+$`)
	fails(t, one, fetchIn("stranger-1", "till-2:8080"), "timed out")
	fails(t, two, fetchIn("stranger-2", "till-1:8080"), "timed out")
	answers(t, one, outcomes("stranger-1"), "^blocked$")
	answers(t, two, outcomes("stranger-2"), "^"+strangerBefore+"$")
	refusesOnlyKnownRequests(t, one)

	f.mustStart(spec)
	shows(t, office, "kubectl get networkpolicies", "tills")
	does(t, office, "kubectl delete networkpolicy tills")
	shows(t, one, outcomes("stranger-1"), "open$")
	shows(t, two, outcomes("stranger-2"), "open$")
}
