package runner

import (
	"strings"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
)

// apply returns the line that runs "cairnctl config apply" with a config file and flags.
func apply(document, flags string) string {
	return withInput("cairnctl config apply - "+flags, document)
}

// TestNativeApply changes the configuration of a running server.
func TestNativeApply(t *testing.T) {
	lane.Gate(t, lane.Native)
	t.Parallel()
	m := nativeWith(t, 7, "")
	shows(t, m, "kubectl get nodes", ` Ready `)
	own := does(t, m, "cat /var/lib/cairn/config.yaml") + "\n"
	changed := strings.Replace(own, "cairn:\n", "cairn:\n  labels: {store: '7'}\n  ntp_servers: [192.0.2.123]\n  dns_nameservers: [192.0.2.53]\n"+
		"  environment: {HTTPS_PROXY: 'http://192.0.2.9:3128'}\n  registries: {mirrors: {docker.io: {endpoint: [192.0.2.5]}}}\n", 1)
	answers(t, m, apply(changed, "--dry-run"), `(?s)\+ cairn.labels.store = 7\n.*HTTPS_PROXY = \(secret\).*restart: containerd, control, node, cairnd, dns.$`)
	fails(t, m, apply(changed+"hostnam: a", ""), `(?s)nothing is changed.*hostnam: unknown key.*exit 1`)
	fails(t, m, apply(strings.Replace(changed, "native-7", "other", 1), ""), `(?s)must restart for hostname.*give --reboot.*exit 1`)
	shows(t, m, "cairnctl config generations | wc -l", `^2$`)

	does(t, m, apply(changed, "--try 1h"))
	showsStatus(t, m, `ON TRIAL for`)
	shows(t, m, "kubectl get nodes -l store=7", `native-7 +Ready`)
	shows(t, m, `grep nameserver /etc/resolv.conf; for p in $(pidof cairn-kube cairnd); do tr '\0' '\n' </proc/$p/environ; done | grep -c 192.0.2.9:3128`,
		`^nameserver 192\.0\.2\.53\n5$`)
	shows(t, m, "find /run/cairn -name hosts.toml -exec cat {} +", `https://192\.0\.2\.5`)
	answers(t, m, "cairnctl config confirm; cairnctl config diff", `(?s)is confirmed.*\+ cairn.labels.store = 7`)

	answers(t, m, apply(own, ""), `^No setting differs.$`)
	answers(t, m, apply(own, "--replace"), `- cairn.labels.store = 7`)
	shows(t, m, "kubectl get nodes -l '!store'", `native-7 +Ready`)
	showsError(t, m, "cat /etc/environment", `No such file`)
	showsHealthy(t, m)
}
