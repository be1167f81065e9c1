package runner

import (
	"fmt"
	"strconv"
	"testing"
)

// testNetworkPolicy needs the image's kernel: that of the build machine may have no queues. The agent serves its page already.
// The policies must hold while meanwhile runs.
func testNetworkPolicy(t *testing.T, server host, agent *VM, image string, meanwhile func(*testing.T, *VM)) {
	const (
		policy = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: %[1]s}, spec: {podSelector: {matchLabels: {app: %[1]s}}, %s}}"
		friend = "{apiVersion: v1, kind: Pod, metadata: {name: friend, labels: {app: friend}}, spec: {containers: [{name: c, image: %q}]}}"
		// A client asks from its first instruction on, and then logs each outcome that differs from the one before.
		client = `{apiVersion: v1, kind: Pod, metadata: {name: %[1]s, labels: {app: %[1]s}}, spec: {terminationGracePeriodSeconds: 1, containers: [{name: c, image: %q, command: [/bin/busybox, sh, -c,
  'while :; do now=blocked; timeout 5 nc %s </dev/null >/dev/null && now=open; [ $now = "$was" ] || echo $now; was=$now; sleep 1; done']}]}}`
		queued = "awk '{print $8}' /proc/net/netfilter/nfnetlink_queue"
		log    = "awk '/stdout/ {print $4}' /var/log/pods/default_%s_*/c/0.log | xargs"
	)
	does(t, server, "kubectl apply -f -",
		fmt.Sprintf(policy, helloName, "ingress: [{from: [{podSelector: {matchLabels: {app: friend}}}]}]"),
		fmt.Sprintf(policy, "prisoner", "policyTypes: [Egress]"),
		fmt.Sprintf(friend, image))
	shows(t, agent, queued, `^\d+$`)
	shows(t, server, inPod("friend", "timeout 20 wget -qO- hello"), HelloText)

	// Without CONFIG_NETFILTER_NETLINK_GLUE_CT every packet would be queued, not only the first ones, and so in each measurement.
	// The counter is the whole machine's. On an overloaded one it also counts repeated requests and failed probes.
	const measurements, firstPackets = 5, 20
	for i := 1; ; i++ {
		before, _ := strconv.Atoi(does(t, agent, queued))
		shows(t, server, inPod("friend", `(echo GET / HTTP/1.0; sleep 2; for i in $(seq 40); do echo "X: y"; usleep 50000; done; echo) | nc hello 80`), "200 OK")
		after, _ := strconv.Atoi(does(t, agent, queued))
		t.Logf("%d of some 80 packets were queued", after-before)
		if after > before && after <= before+firstPackets {
			break
		}
		if i == measurements {
			t.Error("want only the first ones")
			break
		}
	}

	does(t, server, "kubectl apply -f -", "# pods\n"+fmt.Sprintf(client, "stranger", image, "hello 80"),
		fmt.Sprintf(client, "prisoner", image, "10.0.2.15 22"))
	shows(t, server, inPod("prisoner", "nslookup hello.default.svc.cluster.local"), `Name:\s+hello`)
	meanwhile(t, agent)
	shows(t, server, inPod("friend", "timeout 20 wget -qO- hello"), HelloText)
	for _, pod := range []string{"stranger", "prisoner"} {
		if got := shows(t, agent, fmt.Sprintf(log, pod), `(blocked|open)$`); got != "blocked" {
			t.Errorf("%s was %q; want blocked all the time", pod, got)
		}
	}
	does(t, server, "kubectl delete networkpolicies --all")
	shows(t, agent, fmt.Sprintf(log+";"+log, "stranger", "prisoner"), "open\n.*open$")
	does(t, server, "kubectl delete pods friend stranger prisoner --grace-period 1 --ignore-not-found")
}

// restartNode restarts the process that enforces the policies.
func restartNode(t *testing.T, m *VM) {
	from := m.Console().Len()
	does(t, m, "cairnctl restart node")
	m.says(t, "node ready", from, bootLimit)
}
