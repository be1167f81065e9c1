package runner

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/boot/firewall"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/kube/node/declared"
)

// robbedShop is a server and an agent that others have a foot in.
type robbedShop struct {
	*fleet
	server, agent *Native
}

// TestNativeThieves plays those whom the manual's page on security names. What they get from "certificate rotate" is in
// TestNativeRotation and in pkg/kube/control.
func TestNativeThieves(t *testing.T) {
	lane.Gate(t, lane.Native)
	t.Parallel()
	vault := first("vault", "10.88.0.151")
	vault.config = strings.TrimSuffix(vault.config, "}\n") + ", cluster: {profile: cis}}\n"
	f := newFleet(t, vault, agent("loot", "10.88.0.152", "https://10.88.0.151:6443"))
	f.startAll()
	s := robbedShop{f, f.machine("vault"), f.machine("loot")}
	ctx := within(t, 4*time.Minute)
	waitReady(ctx, t, f.access(ctx, t, "vault"), "vault", "loot")
	shows(t, s.server, "kubectl get helmcharts", "No resources found")
	does(t, s.server, "kubectl create namespace team && kubectl -n team create rolebinding editor --clusterrole edit --user editor")
	t.Run("rights of an agent", s.testAgentRights)
	t.Run("one list of ports", s.testListedPorts)
	t.Run("an agent waits for Traefik", s.testTraefikStays)
	t.Run("an editor wants a port", s.testEditorsPort)
	t.Run("an agent lies about itself", s.testLyingAgent)
	t.Run("an editor changes a release", s.testEditorsRelease)
	t.Run("an administrator leaves", s.testRevoked)
	t.Run("an agent is stolen", s.testStolenAgent)
}

// asAgent returns a client with the files that a thief finds on the agent's disk.
func (s robbedShop) asAgent(t *testing.T) *kubernetes.Clientset {
	dir := filepath.Join(s.dir, "loot", "var/lib/cairn/node/tls")
	pair := pki.PairFile(dir, pki.KubeletClient)
	client, err := kubernetes.NewForConfig(&rest.Config{
		Host: s.server.API(), QPS: -1,
		TLSClientConfig: rest.TLSClientConfig{CAFile: pki.CertFile(dir, pki.ServerCA), CertFile: pair, KeyFile: pair},
	})
	must(t, err)
	return client
}

// testAgentRights asks for each verb on each resource of the cluster, and compares the answers with the manual's list.
func (s robbedShop) testAgentRights(t *testing.T) {
	ctx, thief := within(t, 2*time.Minute), s.asAgent(t)
	shows(t, s.server, "kubectl -n kube-system get rolebinding cairn:addons -o name", "^rolebinding") // the last of the add-ons' rights
	_, lists, err := thief.Discovery().ServerGroupsAndResources()
	must(t, err)
	var got []string
	for _, list := range lists {
		version, err := schema.ParseGroupVersion(list.GroupVersion)
		must(t, err)
		for _, r := range list.APIResources {
			if verbs := allowedVerbs(ctx, t, thief, version.Group, r); len(verbs) > 0 {
				got = append(got, r.Name+": "+strings.Join(verbs, " "))
			}
		}
	}
	slices.Sort(got)
	page, err := os.ReadFile("../../overlay/usr/share/doc/cairn/rights.md")
	must(t, err)
	var want []string
	for _, line := range regexp.MustCompile(`(?m)^    ([a-z/]+): +(.*)$`).FindAllStringSubmatch(string(page), -1) {
		want = append(want, line[1]+": "+line[2])
	}
	if d := cmp.Diff(want, slices.Compact(got)); d != "" {
		t.Errorf("an agent's rights (-rights.md +cluster): %s", d)
	}
}

func allowedVerbs(ctx context.Context, t *testing.T, client kubernetes.Interface, group string, r metav1.APIResource) (verbs []string) {
	resource, part, _ := strings.Cut(r.Name, "/")
	for _, verb := range []string{"get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"} {
		if !slices.Contains(r.Verbs, verb) {
			continue
		}
		ask := &authorizationv1.ResourceAttributes{Verb: verb, Group: group, Resource: resource, Subresource: part}
		if r.Namespaced {
			ask.Namespace = metav1.NamespaceSystem
		}
		if !slices.Contains([]string{"list", "watch", "deletecollection"}, verb) {
			ask.Name = "somebody-elses"
		}
		answer, err := client.AuthorizationV1().SelfSubjectAccessReviews().Create(ctx,
			&authorizationv1.SelfSubjectAccessReview{Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: ask}}, metav1.CreateOptions{})
		must(t, err)
		if answer.Status.Allowed {
			verbs = append(verbs, verb)
		}
	}
	return verbs
}

// testListedPorts compares the ports that no pod can take with those on which the machines listen.
func (s robbedShop) testListedPorts(t *testing.T) {
	const firstEphemeral = 32768
	for _, m := range []*Native{s.server, s.agent} {
		// DNS listens on an address of its own.
		for text := range strings.FieldsSeq(does(t, m, `netstat -ltun | awk '$4 ~ /:[0-9]+$/ && $4 !~ /:(53|5353)$/ {sub(/.*:/, "", $4); print $4}'`)) {
			port, err := strconv.Atoi(text)
			must(t, err)
			listed := slices.ContainsFunc(firewall.MachinePorts(), func(p firewall.Port) bool { return p.First <= port && port <= p.Last })
			if !listed && port < firstEphemeral {
				t.Errorf("a machine listens on port %d, which firewall.MachinePorts lacks", port)
			}
		}
	}
}

// testTraefikStays cordons the server, as an upgrade does. An agent can get the token of each pod that it runs.
func (s robbedShop) testTraefikStays(t *testing.T) {
	does(t, s.server, "kubectl cordon vault && kubectl create ingress web --rule 'shop.test/*=web:8080'")
	shows(t, s.server, "kubectl -n kube-system events", "FailedScheduling .*traefik")
	_, err := s.asAgent(t).CoreV1().Nodes().Patch(t.Context(), "loot", "application/merge-patch+json",
		[]byte(`{"metadata":{"labels":{"node-role.kubernetes.io/control-plane":"true"}}}`), metav1.PatchOptions{})
	if err == nil {
		t.Error("the agent can call itself a server")
	}
	shows(t, s.server, "kubectl get pods -A --field-selector spec.nodeName=loot", "^No resources found")
	does(t, s.server, "kubectl uncordon vault")
	shows(t, s.server, "kubectl get pods -A --field-selector spec.nodeName=vault", "traefik")
}

func (s robbedShop) testEditorsPort(t *testing.T) {
	const (
		editor  = "kubectl --as editor -n team "
		publish = editor + `patch service old -p '{"spec":{"type":"LoadBalancer","ports":[{"$patch":"replace"},{"port":%d,"protocol":"%s"}]}}'`
		verdict = `kubectl -n team get service old -o jsonpath='{.status.conditions[*].message}'`
	)
	does(t, s.server, editor+"create service clusterip old --tcp 1 && sleep 1") // ages are whole seconds
	does(t, s.server, "kubectl run web --image cairn.local/hello:1 && kubectl expose pod web --type LoadBalancer --port 8081 --target-port 8080")
	serves(t, "10.88.0.151:8081")
	does(t, s.server, fmt.Sprintf(publish, 8081, "TCP"))
	shows(t, s.server, verdict, "8081/TCP is taken by the Service default/web")
	serves(t, "10.88.0.151:8081", "10.88.0.152:8081")
	does(t, s.server, fmt.Sprintf(publish, 8082, "TCP"))
	shows(t, s.server, verdict, "Published on")
	does(t, s.server, editor+`patch service old -p '{"metadata":{"finalizers":["team.example/stay"]}}' && `+editor+"delete service old --wait=false")
	does(t, s.server, fmt.Sprintf(publish, 8081, "TCP"))
	shows(t, s.server, "kubectl -n team get service old", "<pending>")
	does(t, s.server, fmt.Sprintf(publish, 69, "UDP"))
	shows(t, s.server, verdict, "port 69 is not free")
}

// testLyingAgent writes into the agent's Node what would harm the other nodes. It needs the Service of testEditorsPort.
func (s robbedShop) testLyingAgent(t *testing.T) {
	write := func(patch string, subresource ...string) error {
		_, err := s.asAgent(t).CoreV1().Nodes().Patch(t.Context(), "loot", types.MergePatchType, []byte(patch), metav1.PatchOptions{}, subresource...)
		return err
	}
	label := `{"metadata":{"labels":{"` + config.PublishLabel + `":"true"}}}`
	var many []string
	for i := range 200 {
		many = append(many, fmt.Sprintf(`{"type":"InternalIP","address":"192.0.2.%d"}`, i+1))
	}
	for want, err := range map[string]error{
		"cannot set or change the label": write(label),
		"set it with kubectl label":      write(label, "status"),
		"at most 16 addresses":           write(`{"status":{"addresses":[`+strings.Join(many, ",")+`]}}`, "status"),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the agent writes its Node: %v; want %q", err, want)
		}
	}
	does(t, s.agent, "kill -STOP $(ps | awk '/cairn-kube [n]ode/ {print $1}')") // it would correct the lies
	defer does(t, s.agent, "kill -CONT $(ps | awk '/cairn-kube [n]ode/ {print $1}')")
	lie, err := declared.Declaration{Labels: map[string]string{config.PublishLabel: "true"}, Addresses: []corev1.NodeAddress{
		{Type: corev1.NodeInternalIP, Address: "10.88.0.152"}, {Type: corev1.NodeExternalIP, Address: "10.43.0.1"},
		{Type: corev1.NodeExternalIP, Address: "203.0.113.9"},
	}}.Text()
	must(t, err)
	must(t, write(fmt.Sprintf(`{"metadata":{"annotations":{%q:%q}}}`, declared.Annotation, lie)))
	shows(t, s.server, "kubectl get events --field-selector reason=RestrictedLabel", "enablelb")
	shows(t, s.server, "kubectl get service web -o jsonpath='{.status.loadBalancer.ingress[*].ip}'", "^203.0.113.9 10.88.0.152 10.88.0.151$")
}

func (s robbedShop) testEditorsRelease(t *testing.T) {
	const editor = "kubectl --as editor -n team "
	chart := func(word string) string {
		return helmChart("app", "chartContent: "+packedChart(t, "stuck")+", targetNamespace: team, set: {word: "+word+"}")
	}
	does(t, s.server, "kubectl apply -f -", chart("bread"))
	shows(t, s.server, condition("app", "Deployed"), "has installed")
	record := func(name, version string) string {
		return fmt.Sprintf(editor+`create -f - <<'END'
{apiVersion: v1, kind: Secret, metadata: {name: sh.helm.release.v1.%s.v%s, labels: {owner: helm, name: %[1]s, version: "%[2]s", status: uninstalling}}}
END`, name, version)
	}
	showsError(t, s.server, editor+"label --dry-run=server --overwrite secret sh.helm.release.v1.app.v1 status=uninstalling", "belongs to a HelmChart")
	for _, attack := range []string{
		editor + `patch secret sh.helm.release.v1.app.v1 -p '{"stringData":{"release":"with a hook"}}'`,
		editor + "label secret sh.helm.release.v1.app.v1 owner- name-", // to change it out of sight
		record("app", "99"),
	} {
		fails(t, s.server, attack, "belongs to a HelmChart")
	}
	does(t, s.server, record("own", "1"))
	does(t, s.server, "kubectl apply -f -", chart("rolls"))
	shows(t, s.server, word("app")+" -n team", "^rolls$")
	does(t, s.server, "kubectl delete helmchart app")
	showsError(t, s.server, word("app")+" -n team", "NotFound")
	shows(t, s.server, strings.Replace(record("app", "1"), "create", "create --dry-run=server", 1), "created")
}

// testRevoked lets an administrator read a Secret, and keep a watch and a shell open, while the owner revokes her kubeconfigs.
func (s robbedShop) testRevoked(t *testing.T) {
	ctx := within(t, 2*time.Minute)
	const owner = "SSH_PUBKEYINFO=boss@laptop SSH_CONNECTION='192.0.2.9 50000 10.88.0.151 22' cairnctl "
	ana := s.door(ctx, t, "vault")
	text := does(t, s.server, owner+"kubeconfig --user ana --group cairn:admins 2>/dev/null --server "+s.server.API())
	must(t, os.WriteFile(filepath.Join(ana.dir, "kubeconfig"), []byte(text), 0o600))
	does(t, s.server, "kubectl create secret generic safe --from-literal pin=4711")
	if out, err := ana.kubectl(ctx, "get", "secret", "safe").CombinedOutput(); err != nil {
		t.Fatalf("cairn:admins cannot read a Secret: %v: %s", err, out)
	}
	sessions := []*exec.Cmd{
		ana.kubectl(ctx, "get", "--raw", "/api/v1/secrets?watch=true"),
		ana.kubectl(ctx, "exec", "web", "--", "/bin/busybox", "sh", "-c", "echo in; exec /bin/busybox sleep 3600"),
	}
	var outputs []io.Reader
	for _, cmd := range sessions {
		out, err := cmd.StdoutPipe()
		must(t, err)
		must(t, cmd.Start())
		_, err = out.Read(make([]byte, 1))
		must(t, err)
		outputs = append(outputs, out)
	}
	shows(t, s.server, "cairnctl kubeconfig list", `ana +cairn:admins .* valid for`)
	begin := time.Now()
	does(t, s.server, owner+"kubeconfig revoke --user ana")
	for i, cmd := range sessions {
		_, _ = io.Copy(io.Discard, outputs[i])
		if _ = cmd.Wait(); ctx.Err() != nil {
			t.Fatalf("%v outlives the revocation", cmd.Args[3:])
		}
	}
	t.Logf("her sessions ended %.1f s after the command began", time.Since(begin).Seconds())
	fails(t, s.server, "kubectl -n kube-system delete secrets --field-selector type=cairn-os.io/kubeconfig", "cannot be revoked")
	if out, _ := ana.kubectl(ctx, "get", "--raw", "/api/v1/secrets").CombinedOutput(); !strings.Contains(string(out), "was revoked") {
		t.Errorf("with the revoked kubeconfig: %.300s", out)
	}
	does(t, s.server, "cat > /run/ana.yaml", text)
	showsError(t, s.server, "kubectl --kubeconfig /run/ana.yaml --insecure-skip-tls-verify -s https://127.0.0.1:10250 get --raw /pods", "must be logged in")
	shows(t, s.server, "cairnctl kubeconfig list", `(?s)tester .* valid for.*ana .* revoked|ana .* revoked.*tester .* valid for`)
	does(t, s.server, owner+"token show config && "+owner+"machines approve --serial PF3X1")
	s.checkAudit(t,
		"ana get secrets safe",
		"cairnctl:boss@laptop from 192.0.2.9 create secrets cairn-kubeconfig-",
		"cairnctl:boss@laptop from 192.0.2.9 update secrets cairn-kubeconfig-",
		"cairnctl:boss@laptop from 192.0.2.9 get secrets cairn-token-config",
		"cairnctl:boss@laptop from 192.0.2.9 create machines serial-")
}

// checkAudit expects entries that begin with "USER VERB RESOURCE NAME", and no Secret's content.
func (s robbedShop) checkAudit(t *testing.T, want ...string) {
	var entries []string
	log := does(t, s.server, "grep -E 'secrets|machines' /var/log/cairn/audit.log")
	for line := range strings.Lines(log) {
		var e struct {
			Verb                   string
			User, ImpersonatedUser struct{ Username string }
			ObjectRef              struct{ Resource, Name string }
		}
		must(t, json.Unmarshal([]byte(line), &e))
		if e.ImpersonatedUser.Username != "" {
			e.User = e.ImpersonatedUser
		}
		entries = append(entries, strings.Join([]string{e.User.Username, e.Verb, e.ObjectRef.Resource, e.ObjectRef.Name}, " "))
	}
	for _, entry := range want {
		if !slices.ContainsFunc(entries, func(e string) bool { return strings.HasPrefix(e, entry) }) {
			t.Errorf("the audit log lacks %q", entry)
		}
	}
	if strings.Contains(log, "NDcxMQ") {
		t.Error("the audit log has the content of a Secret")
	}
}

// testStolenAgent takes the agent away, with a watch that the thief keeps open.
func (s robbedShop) testStolenAgent(t *testing.T) {
	ctx, thief := within(t, 2*time.Minute), s.asAgent(t)
	does(t, s.server, "kubectl apply -f -", "{apiVersion: cairn-os.io/v1, kind: Machine, metadata: {name: kiosk}, status: {node: loot},\n"+
		"  spec: {approved: true, diskless: true, serial: PF7, expires: '2999-01-01T00:00:00Z'}}")
	s.kill("loot")
	watch, err := thief.CoreV1().Services("").Watch(ctx, metav1.ListOptions{})
	must(t, err)
	does(t, s.server, "kubectl delete node loot")
	for range watch.ResultChan() {
	}
	if ctx.Err() != nil {
		t.Fatal("the watch outlives the Node")
	}
	if _, err := thief.CoreV1().Services("").List(ctx, metav1.ListOptions{}); err == nil || !strings.Contains(err.Error(), "was removed") {
		t.Errorf("the thief lists Services: %v", err)
	}
	showsError(t, s.server, "kubectl get machine kiosk", "NotFound")
}
