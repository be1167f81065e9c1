package runner

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/build/binaries"
)

// TestNativeHubProxy reaches a shop behind a NAT with kubectl and Helm from the hub, and with ssh from a workstation. The shop first
// allows admin, then operate, and then stops its API server.
func TestNativeHubProxy(t *testing.T) {
	lane.Long(t, 5, lane.Native)
	if _, err := exec.LookPath("ssh"); err != nil {
		t.Skip("needs OpenSSH's client")
	}
	shop := openShop(t, "bakery-router", "10.88.0.239", "")
	o := office{newFleet(t), t.TempDir()}
	build := exec.CommandContext(t.Context(), "go", "build", "-o", o.home, "-tags", strings.Replace(binaries.Tags, "cairnimage ", "", 1), "../../pkg/cmd/cairnctl")
	must(t, build.Start())
	key, err := NewKey(filepath.Join(o.home, "owner"))
	must(t, err)
	_, err = NewKey(filepath.Join(o.home, "stranger"))
	must(t, err)
	keys := "\nssh_authorized_keys: [" + key + "]\n"

	hub := startHub(o.fleet, "main-office", "10.88.0.238")
	spec := siteServer("bakery", shop, hub, does(t, hub, "cairnctl fleet token create --name shop-7 --namespace default"), "agent_token: "+agentToken)
	spec.config = strings.Replace(spec.config, "fleet: {", "fleet: {allow: admin, ", 1) + keys
	server := o.mustStart(spec)
	till := agent("bakery-till", "192.168.1.11", "https://192.168.1.10:6443")
	till.shop, till.config = shop, till.config+keys
	o.mustStart(till)
	does(t, hub, `cairnctl fleet kubeconfig shop-7 > /tmp/shop
		for level in view admin; do
			cairnctl kubeconfig --user $level > /tmp/$level
			kubectl create rolebinding $level --clusterrole cairn:site-$level --user $level
		done`)
	const kubectl = "kubectl --kubeconfig /tmp/shop "
	shows(t, server, "kubectl get nodes", `(?s)bakery +Ready.*bakery-till +Ready`)
	shows(t, hub, kubectl+"get nodes", `(?s)bakery +Ready.*bakery-till +Ready`)
	does(t, hub, kubectl+"run web --image "+builtImage(t).HelloTag+` --overrides '{"spec": {"securityContext": {"runAsUser": 0}}}' \
		--command -- /bin/busybox sh -ec '
		/bin/busybox --install -s /bin; mkdir -p /www /tmp; echo bread > /www/index.html; httpd -p 8080 -h /www
		trap exit TERM; while sleep 1; do echo tick; done'`)
	shows(t, hub, kubectl+"logs web", "tick")

	t.Run("admin", func(t *testing.T) { testProxyAdmin(t, hub) })
	t.Run("a user with the level view", func(t *testing.T) {
		does(t, hub, "cairnctl fleet kubeconfig shop-7 --kubeconfig /tmp/view > /tmp/shop-view")
		const viewer = "kubectl --kubeconfig /tmp/shop-view "
		answers(t, hub, viewer+"get nodes,pods", `(?s)bakery-till.*pod/web`)
		fails(t, hub, viewer+"delete pod web", `needs the level operate, and you have view`)
	})
	t.Run("allow: operate", func(t *testing.T) {
		does(t, server, "kubectl create clusterrolebinding mistake --clusterrole cluster-admin --user fleet:view")
		does(t, server, "sed 's/allow: admin/allow: operate/' /var/lib/cairn/config.yaml > /tmp/new.yaml; cairnctl config apply /tmp/new.yaml")
		shows(t, hub, kubectl+"auth whoami", `\[cairn:from-hub-operate system:authenticated\]`)
		for _, line := range []string{"get secrets -A", "exec web -- true", "port-forward web 18080:8080", "debug web --image x", "create configmap x"} {
			fails(t, hub, kubectl+line, `needs the level admin, and the site's cairn.fleet.allow is operate`)
		}
		fails(t, hub, "kubectl --kubeconfig /tmp/shop-view get secrets", `needs the level admin`)
		fails(t, hub, kubectl+"get clusterroles", `cannot list resource`)
		answers(t, hub, kubectl+"delete pod web", `deleted`)
	})

	must(t, build.Wait())
	o.write(t, "ana", does(t, hub, "cat /tmp/admin"))
	o.write(t, "viewer", does(t, hub, "cat /tmp/view"))
	const options = " -F none -o UserKnownHostsFile=known -o StrictHostKeyChecking=accept-new -o IdentitiesOnly=yes -o BatchMode=yes -o LogLevel=error "
	login := func(target, key, command string) string {
		return fmt.Sprintf("cairnctl fleet ssh %s --%s-i %s %s", target, options, key, command)
	}
	t.Run("ssh", func(t *testing.T) {
		answers(t, o.as("ana"), "cairnctl fleet kubeconfig shop-7", `server: https://10.88.0.238:6443/apis/\S+/sites/shop-7/proxy\n`)
		answers(t, o.as("ana"), login("shop-7", "owner", "hostname"), `^bakery$`)
		answers(t, o.as("nobody"), login("shop-7 --node bakery-till --kubeconfig ana", "owner", "hostname"), `^bakery-till$`)
		answers(t, o.as("ana"), "cut -d' ' -f1 known", `^bakery\.shop-7\.cairn\nbakery-till\.shop-7\.cairn$`)
		answers(t, o.as("ana"), "head -c 5000000 /dev/urandom > blob; ssh"+options+
			"-i owner -o 'ProxyCommand cairnctl fleet ssh --stdio %h' root@bakery-till.shop-7.cairn cat < blob | cmp - blob", `^$`)
		fails(t, o.as("ana"), login("shop-7", "owner", "exit 7"), `exit 7$`)
		fails(t, o.as("ana"), login("shop-7", "stranger", "true"), `Permission denied`)
		fails(t, o.as("ana"), login("shop-7 --node 192.168.1.11", "owner", "true"), `no server or agent named`)
		fails(t, o.as("viewer"), login("shop-7", "owner", "true"), `needs the level operate`)
	})
	t.Run("the API server is down", func(t *testing.T) {
		does(t, server, "cairnctl stop control")
		showsError(t, hub, kubectl+"get pods", `its API server does not answer`)
		fails(t, hub, kubectl+"get --raw /version", `its API server does not answer`)
		answers(t, o.as("ana"), login("shop-7", "owner", "hostname"), `^bakery$`)
		answers(t, o.as("ana"), login("shop-7 --node bakery-till", "owner", "hostname"), `^bakery-till$`)
	})
}

func testProxyAdmin(t *testing.T, hub host) {
	const kubectl, helm = "kubectl --kubeconfig /tmp/shop ", "HOME=/tmp helm --kubeconfig /tmp/shop "
	// These two must outlast the minute after which an API server ends ordinary requests.
	does(t, hub, kubectl+"get configmaps --watch > /tmp/watch 2>&1 &\n"+kubectl+"logs -f --tail 0 web > /tmp/follow 2>&1 &")
	answers(t, hub, kubectl+"auth whoami", `(?s)Username +fleet:\S+\n.*\[cairn:from-hub-admin system:authenticated\]`)
	does(t, hub, "head -c 3000000 /dev/urandom > /tmp/blob")
	for i, websockets := range []string{"true", "false"} {
		t.Run("WebSockets "+websockets, func(t *testing.T) {
			env := fmt.Sprintf("export KUBECTL_REMOTE_COMMAND_WEBSOCKETS=%s KUBECTL_PORT_FORWARD_WEBSOCKETS=%[1]s\n", websockets)
			out := answers(t, hub, env+"echo rolls | "+kubectl+"-v 6 exec -i web -- cat", `(?m)^rolls$`)
			if method := []string{"GET", "POST"}[i]; !regexp.MustCompile(method + `.*/exec\?.*101 Switching`).MatchString(out) {
				t.Errorf("exec with WebSockets %s has not switched protocols by %s:\n%s", websockets, method, out)
			}
			fails(t, hub, env+kubectl+"exec web -- sh -c 'exit 7'", `exit 7$`)
			does(t, hub, env+kubectl+"cp /tmp/blob web:/tmp/blob; rm -f /tmp/back; "+kubectl+"cp web:/tmp/blob /tmp/back; cmp /tmp/blob /tmp/back")
			does(t, hub, env+fmt.Sprintf("%sport-forward web 1809%d:8080 > /dev/null 2>&1 &", kubectl, i))
			shows(t, hub, fmt.Sprintf("wget -qO- http://127.0.0.1:1809%d/", i), `^bread$`)
		})
	}
	t.Run("helm", func(t *testing.T) {
		does(t, hub, `mkdir -p /tmp/prices/templates; cd /tmp/prices
		echo '{apiVersion: v2, name: prices, version: 1.0.0}' > Chart.yaml
		printf 'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: prices}\ndata: {bread: "{{ .Values.bread }}"}\n' > templates/prices.yaml`)
		does(t, hub, helm+"install prices /tmp/prices --set bread=2 --wait; "+helm+"upgrade prices /tmp/prices --set bread=3")
		answers(t, hub, kubectl+"get configmap prices -o 'jsonpath={.data.bread}'", `^3$`)
		fails(t, hub, "kubectl get configmap prices", `NotFound`)
		does(t, hub, helm+"uninstall prices")
	})

	shows(t, hub, "test $(grep -c tick /tmp/follow) -gt 65", ``)
	does(t, hub, kubectl+"apply -f -", "{apiVersion: v1, kind: ConfigMap, metadata: {name: late}}")
	shows(t, hub, "cat /tmp/watch", `(?m)^late `)
	shows(t, hub, "grep -h pods/web/exec /var/log/cairn/audit.log", `"verb":"get".*"hub.cairn-os.io/level":"admin"`)
}
