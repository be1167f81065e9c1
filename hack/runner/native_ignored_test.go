package runner

import (
	"os"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/problem"
)

// TestNativeNothingIgnored reboots a server with workloads, a foreign address and a changed pod network. Then it fills the server's disk.
func TestNativeNothingIgnored(t *testing.T) {
	lane.Long(t, 5, lane.Native)
	f := newFleet(t)
	f.useRoomyDisk()
	must(t, unix.Mount("", f.dir, "", unix.MS_REMOUNT, "size=1g"))
	m := f.mustStart(fleetSpec{name: "tidy", address: "10.88.0.118", config: "boot_cmd: [ip address add 10.88.0.117/32 dev eth0, ip address add 10.88.0.119/24 dev eth0]\n" +
		"cairn: {cluster: {kubelet_args: ['eviction-hard=nodefs.available<40%']}}\n"})

	t.Log("The node has its configured address, although another one was on its card before.")
	shows(t, m, "kubectl get nodes -o wide --no-headers", ` Ready .* 10\.88\.0\.118 `)
	answers(t, m, "ip -4 address show eth0", `(?s)10\.88\.0\.117.*10\.88\.0\.119`)

	t.Log("A new pod network is refused.")
	const network = "cairn: {cluster: {pod_cidr: [10.50.0.0/16]}}"
	fails(t, m, apply(network, "--reboot"), `(?s)nothing is changed.*cairn.cluster.pod_cidr`)

	t.Log("A reboot leaves no dead pods, and the shutdown makes no more pods than it ends.")
	workloads, err := os.ReadFile("testdata/dead-pods.yaml")
	must(t, err)
	shows(t, m, "kubectl get serviceaccount default", "default")
	does(t, m, "kubectl apply -f -", string(workloads))
	const listing = "kubectl get pods --no-headers | awk '{sub(/-.*/, \"\", $1); printf \"%s %s, \", $1, $3}'"
	const tidy = `^by Running, db Running, pinned Running, report Completed, tolerant Running, web Running, web Running,\s*$`
	shows(t, m, listing, tidy)
	does(t, m, "cat > /var/lib/cairn/config.d/network.yaml", network)
	does(t, m, "cairnctl reboot")
	m = f.rebooted("tidy")
	shows(t, m, "kubectl get pod by-hand --no-headers", `Running +1 `)
	shows(t, m, listing, tidy)
	shows(t, m, "kubectl get pods -A --no-headers"+countLines("Completed|Error|NodeShutdown"), `^1$`)
	answers(t, m, "kubectl get events --no-headers"+countLines("SuccessfulCreate.*replicaset.(tolerant|pinned)"), `^4$`)

	t.Log("The pod network that came by a file is a problem, and its remedy works.")
	showsProblem(t, m, problem.SettingIgnored, "cairn.cluster.pod_cidr")
	does(t, m, "rm /var/lib/cairn/config.d/network.yaml && cairnctl config apply --reboot")
	m = f.rebooted("tidy")
	shows(t, m, "kubectl get pod by-hand --no-headers", `Running +2 `)
	shows(t, m, listing, tidy)
	awaitProblems(t, m, "cairnctl", func(all problem.List) error { return unless(!all.Has(problem.SettingIgnored), "there are %v", all) })

	t.Log("A container that prints in a loop does not fill the disk.")
	does(t, m, "kubectl run flood --image cairn.local/hello:1 --command -- /bin/busybox yes $(printf %0500d 0)")
	shows(t, m, "cairnctl logs node", "floods its log")
	most, err := strconv.Atoi(does(t, m, "for i in $(seq 75); do du -sm /var/log/pods 2>/dev/null; sleep 0.2; done | sort -n | tail -n 1 | cut -f 1"))
	must(t, err)
	if t.Logf("the logs took %d MiB at most", most); most > 100 {
		t.Errorf("the logs took %d MiB; want at most 100", most)
	}
	shows(t, m, "kubectl logs flood --tail 1", `^0+$`)
	does(t, m, "kubectl delete pod flood --now")

	t.Log("The node takes pods again when its disk has space.")
	const taints = "kubectl get node tidy -o jsonpath='[{.spec.taints[*].key}]'"
	does(t, m, "dd if=/dev/zero of=/var/tmp/ballast bs=1M count=600")
	shows(t, m, taints, "disk-pressure")
	does(t, m, "rm /var/tmp/ballast")
	freed := time.Now()
	shows(t, m, taints, `^\[\]$`)
	t.Logf("that took %v", time.Since(freed).Round(time.Second))
}
