package runner

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/problem"
)

// withNewToken returns the spec of an agent with a token that a server creates now, in the place of fleetToken.
func (f *fleet) withNewToken(name, server string) fleetSpec {
	f.t.Helper()
	s := f.specs[name]
	s.config = strings.Replace(s.config, fleetToken, fmt.Sprintf("%q", does(f.t, f.machine(server), "cairnctl token create")), 1)
	return s
}

// staysOut waits until an agent whose Node was deleted has tried its token, and says why that is refused.
func (f *fleet) staysOut(name string) {
	f.t.Helper()
	m := f.machine(name)
	if _, _, err := m.Console().Wait(within(f.t, 4*time.Minute), olderToken, 0); err != nil {
		f.t.Fatalf("%s is not refused: %v", name, err)
	}
	showsProblem(f.t, m, problem.ProcessStarting, olderToken.String())
}

var olderToken = regexp.MustCompile(`the token \S+ is older`)

// TestNativePutOut puts people, tokens and an agent out, and then takes the cluster back to a time when they were in.
func TestNativePutOut(t *testing.T) {
	lane.Long(t, 5, lane.Native)
	const url = "https://10.88.0.191:6443"
	f, o := newFleet(t), newOwner(t)
	m := f.blank(fleetSpec{name: "desk", address: "10.88.0.191"})
	answers(t, m, "cairnctl token list"+countLines("agent"), "^0$")
	joinsWith := func(token string) string { return fmt.Sprintf("cairn: {server_url: %q, token: %q}\n", url, token) }
	f.blank(fleetSpec{name: "desk-till", address: "10.88.0.192", config: joinsWith(does(t, m, "cairnctl token create --reusable --description spare"))})
	mayRestart(t, "desk-till", "node") // it ends with its Node
	revokedToken := strings.Split(does(t, m, "cairnctl token create --ttl 0 --description leaked"), ":")[2]

	kubeconfigs := map[string]string{"till": does(t, f.machine("desk-till"), "cat /var/lib/cairn/node/tls/kubelet-client.pem")}
	issue := func(user string) {
		kubeconfigs[user] = does(t, m, "cairnctl kubeconfig --group cairn:admins --user "+user)
	}
	// asks lists the Services with somebody's kubeconfig, or with the agent's copied certificate.
	asks := func(who string) string {
		f.put("desk", "/var/tmp/"+who, []byte(kubeconfigs[who]))
		if who == "till" {
			return "kubectl --kubeconfig /dev/null -s " + url + " --insecure-skip-tls-verify --client-certificate /var/tmp/till --client-key /var/tmp/till get --raw /api/v1/services"
		}
		return "kubectl --kubeconfig /var/tmp/" + who + " get --raw /api/v1/services"
	}
	issue("ana")
	issue("carl")
	backup := o.backUp(m)
	does(t, m, "cairnctl store snapshot --output-file /var/tmp/monday.db")
	issue("dora")
	issue("emil")
	for who := range kubeconfigs {
		shows(t, m, asks(who), "ServiceList")
	}
	does(t, m, "cairnctl kubeconfig revoke --user carl && cairnctl kubeconfig revoke --user dora && cairnctl token revoke "+revokedToken)
	does(t, m, "kubectl delete node desk-till")
	f.staysOut("desk-till")

	areOut := func() {
		t.Helper()
		shows(t, m, asks("ana"), "ServiceList")
		for who, why := range map[string]string{"carl": "was revoked", "dora": "was revoked", "emil": "no record", "till": "was removed"} {
			fails(t, m, asks(who), why)
		}
		shows(t, m, "cairnctl kubeconfig list"+countLines("revoked"), "^2$")
		lacks(t, answers(t, m, "cairnctl token list", "spare"), "leaked")
		fails(t, m, "kubectl get node desk-till", "NotFound")
		showsHealthy(t, m)
	}
	answers(t, m, "cairnctl store restore /var/tmp/monday.db --yes", `Restored \d+ keys`)
	areOut()
	m = o.restore(f, "desk", backup, "")
	areOut()

	f.destroy("desk")
	m = f.blank(f.specs["desk"])
	o.bring(f, "desk", backup)
	refuses(t, m, strings.TrimSuffix(restoreLine, " --yes"), `(?s)count again.* of ana in cairn:admins.* of carl .*node desk-till`)
	m = o.restore(f, "desk", backup, "")
	shows(t, m, asks("carl"), "ServiceList")
	fails(t, m, asks("dora"), "no record")
	lacks(t, does(t, m, "cairnctl token list"), "spare|leaked")
	lease := "kubectl -n kube-node-lease get lease desk-till -o jsonpath={.spec.renewTime}"
	shows(t, m, fmt.Sprintf(`test "$(%s)" != %q`, lease, does(t, m, lease+" --ignore-not-found")), "")
	showsHealthy(t, f.machine("desk-till"))

	does(t, m, "kubectl delete node desk-till")
	showsProblem(t, f.machine("desk-till"), problem.ProcessStarting, "was removed from its cluster.*does not accept the token") // the restore has ended it
	f.kill("desk-till")
	f.mustStart(fleetSpec{name: "desk-till", address: "10.88.0.192", config: joinsWith(does(t, m, "cairnctl token create"))})
	shows(t, m, "kubectl get node desk-till --no-headers", " Ready ")
}
