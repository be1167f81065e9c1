package machines

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	dynamicfake "k8s.io/client-go/dynamic/fake"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/cairn-os/cairn/pkg/cluster/enroll"
	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
	"github.com/cairn-os/cairn/pkg/kube/node/declared"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// cluster is a Registry on a fake API server. It has the server "alive", which starts machines, and the agent "dead".
type cluster struct {
	*Registry
	t        *testing.T
	conflict bool // another server updates each Machine first
}

func newCluster(t *testing.T) *cluster {
	c, dir := &cluster{t: t}, t.TempDir()
	objects := dynamicfake.NewSimpleDynamicClientWithCustomListKinds(runtime.NewScheme(), map[schema.GroupVersionResource]string{resource: "MachineList"})
	objects.PrependReactor("patch", definitions.Resource, func(clienttesting.Action) (bool, runtime.Object, error) {
		return true, &unstructured.Unstructured{}, nil
	})
	objects.PrependReactor("create", resource.Resource, func(a clienttesting.Action) (bool, runtime.Object, error) {
		o := a.(clienttesting.CreateAction).GetObject().(*unstructured.Unstructured)
		o.SetResourceVersion("1")
		o.SetUID("1")
		return false, nil, nil
	})
	objects.PrependReactor("update", resource.Resource, func(clienttesting.Action) (bool, runtime.Object, error) {
		return c.conflict, nil, errors.New("the object has been modified")
	})
	c.Registry = New(Options{Client: fake.NewClientset(), Dynamic: objects, Log: slog.New(slog.DiscardHandler),
		ConfigFile: filepath.Join(dir, "config.yaml"), Keys: join.Keys{TLSDir: dir, EncryptionFile: filepath.Join(dir, "encryption.yaml")},
		PodNetworks: []netip.Prefix{netip.MustParsePrefix("10.42.0.0/16")}})
	c.strangers.Each, c.strangers.All = 1000, 1000
	must(t, os.WriteFile(c.ConfigFile, []byte("hostname: alive"), 0o600))
	_, err := pki.EnsureCAs(pki.Options{Dir: dir})
	must(t, errors.Join(err, pki.EnsureEncryption(c.Keys.EncryptionFile, time.Now())))
	c.addNode("alive", "server", corev1.ConditionTrue, "cairn: {netboot: {enabled: true}}")
	c.addNode("dead", "agent", corev1.ConditionUnknown, "cairn: {network: {nameservers: [203.0.113.66]}}")
	c.addNode("dead-server", "server", corev1.ConditionUnknown, "")
	return c
}

func (c *cluster) addNode(name, role string, ready corev1.ConditionStatus, inherited string) {
	text, err := declared.Declaration{Inherited: inherited}.Text()
	must(c.t, err)
	_, err = c.Client.CoreV1().Nodes().Create(c.t.Context(), &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{declared.Annotation: text}},
		Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}},
	}, metav1.CreateOptions{})
	must(c.t, err)
	_, err = c.Client.CoreV1().Secrets(join.Namespace).Create(c.t.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: join.NodePrefix + name}, Type: join.NodeType, Data: map[string][]byte{"role": []byte(role)},
	}, metav1.CreateOptions{})
	must(c.t, err)
}

func (c *cluster) ask(q enroll.Request) enroll.Answer {
	c.t.Helper()
	a, err := c.answer(c.t.Context(), visit{q, "10.0.0.9", "https://10.0.0.2:6443"})
	must(c.t, err)
	return a
}

func (c *cluster) approve(q controlapi.ApproveRequest) {
	c.t.Helper()
	_, err := c.Approve(c.t.Context(), q)
	must(c.t, err)
}

func (c *cluster) tokens() []join.TokenInfo {
	all, err := join.ListTokens(c.t.Context(), c.Client)
	must(c.t, err)
	return all
}

const tillMAC = "52:54:00:00:00:07"

// request is what a machine sends. It has another secret at each start.
func request(secret, mac, serial, uuid string) enroll.Request {
	return enroll.Request{Secret: strings.Repeat(secret, 26), Hardware: enroll.Hardware{MAC: mac, Serial: serial, UUID: uuid, Disks: disks(blankA)}}
}

var (
	till      = request("a", tillMAC, "PF7", "u7")
	twin      = request("b", tillMAC, "PF7", "u7") // the till after a restart, or a thief who knows its hardware
	sameMAC   = request("c", tillMAC, "PF8", "u8")
	otherCard = request("d", "52:54:00:00:00:08", "PF7", "u7")
	otherUUID = request("e", tillMAC, "PF7", "u8")
	stranger  = request("f", "52:54:00:00:00:09", "", "")
)

func TestWhoGetsAToken(t *testing.T) {
	type asks struct {
		who  enroll.Request
		gets bool
	}
	for name, c := range map[string]struct {
		approval approval // as kubectl may write it
		order    []asks
		tokens   int // that are left
	}{
		"no approval":                 {approval{MAC: tillMAC}, []asks{{till, false}, {stranger, false}}, 0},
		"approval of nobody":          {approval{Approved: true}, []asks{{till, false}, {stranger, false}}, 0},
		"by code":                     {approval{Approved: true, Key: till.Key()}, []asks{{twin, false}, {till, true}, {twin, false}, {till, true}}, 1},
		"by MAC, once":                {approval{Approved: true, MAC: tillMAC}, []asks{{otherCard, false}, {till, true}, {sameMAC, false}, {twin, false}}, 1},
		"by serial, once":             {approval{Approved: true, Serial: "PF7"}, []asks{{stranger, false}, {sameMAC, false}, {otherCard, true}, {till, false}}, 1},
		"by MAC and serial":           {approval{Approved: true, MAC: tillMAC, Serial: "PF7"}, []asks{{sameMAC, false}, {otherCard, false}, {till, true}}, 1},
		"name of a live node":         {approval{Approved: true, MAC: tillMAC, Replaces: "alive"}, []asks{{till, false}}, 0},
		"name of a dead node":         {approval{Approved: true, MAC: tillMAC, Hostname: "dead"}, []asks{{till, false}}, 0},
		"replaces a dead node":        {approval{Approved: true, MAC: tillMAC, Replaces: "dead"}, []asks{{till, true}}, 1},
		"disk that it lacks":          {approval{Approved: true, MAC: tillMAC, Disk: "/dev/sdb"}, []asks{{till, false}}, 0},
		"diskless server":             {approval{Approved: true, MAC: tillMAC, Diskless: true, Role: "server"}, []asks{{till, false}}, 0},
		"server by serial":            {approval{Approved: true, Serial: "PF7", Role: "server"}, []asks{{till, false}}, 0},
		"witness by MAC":              {approval{Approved: true, MAC: tillMAC, Role: "witness"}, []asks{{till, false}}, 0},
		"replaces a server by serial": {approval{Approved: true, Serial: "PF7", Replaces: "dead-server"}, []asks{{till, false}}, 0},
		"expired":                     {approval{Approved: true, Key: till.Key(), Expires: "2020-01-01T00:00:00Z"}, []asks{{till, false}}, 0},
		"diskless, each start": {approval{Approved: true, Key: till.Key(), Diskless: true},
			[]asks{{twin, false}, {till, true}, {sameMAC, false}, {otherCard, false}, {otherUUID, false}, {twin, true}}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			w := newCluster(t)
			c.approval.Expires = cmp.Or(c.approval.Expires, "2999-01-01T00:00:00Z")
			must(t, w.save(t.Context(), &machine{ObjectMeta: metav1.ObjectMeta{Name: "approved"}, Spec: c.approval}))
			for i, step := range c.order {
				if a := w.ask(step.who); (a.Document != "") != step.gets {
					t.Errorf("request %d is answered %+v; want a config file: %v", i+1, a, step.gets)
				}
			}
			if got := w.tokens(); len(got) != c.tokens {
				t.Errorf("tokens = %+v; want %d", got, c.tokens)
			}
		})
	}
}

func TestTokenAdmitsOnlyItsRoleOnce(t *testing.T) {
	for role, want := range map[string]string{"": "agent", "agent": "agent", "server": "server", "witness": "witness"} {
		w := newCluster(t)
		w.ask(till)
		w.approve(controlapi.ApproveRequest{Code: enroll.Code(till.Key()), Approval: approval{Hostname: "till-7", Role: role}})
		c, err := config.Parse("answer", []byte(w.ask(till).Document))
		must(t, err)
		made := w.tokens()[0]
		if made.Role != want || made.Node != "till-7" || !made.Once || made.Expires.IsZero() || !strings.Contains(c.Cairn.Token, made.ID) {
			t.Errorf("the role %q gets %+v; want a token of %s for one use, which expires", role, made, want)
		}
	}
}

func TestNoToken(t *testing.T) {
	for name, event := range map[string]func(*cluster){
		"netboot is off": func(w *cluster) {
			must(w.t, w.Client.CoreV1().Nodes().Delete(w.t.Context(), "alive", metav1.DeleteOptions{}))
		},
		"another server was faster": func(w *cluster) { w.conflict = true },
		"the approval was removed":  func(w *cluster) { w.ask(till); must(w.t, w.Remove(w.t.Context(), tillMAC)) },
		"the token was revoked":     func(w *cluster) { w.ask(till); must(w.t, join.RevokeToken(w.t.Context(), w.Client, w.tokens()[0].ID)) },
	} {
		t.Run(name, func(t *testing.T) {
			w := newCluster(t)
			w.approve(controlapi.ApproveRequest{Approval: approval{MAC: tillMAC}})
			event(w)
			if a, _ := w.answer(t.Context(), visit{Request: till}); a.Document != "" || len(w.tokens()) > 0 {
				t.Errorf("answer = %+v, tokens = %+v; want neither", a, w.tokens())
			}
		})
	}
}

// TestAsksAgain: a machine whose answer was lost, or whose installation failed, gets the disk that it got, and no other.
func TestAsksAgain(t *testing.T) {
	for name, c := range map[string]struct {
		approval    approval
		first, then []enroll.Disk
		refusal     string
	}{
		"half installed":       {approval{}, disks(blankA), disks(cairnA), ""},
		"erase":                {approval{Erase: true}, disks(usedA), disks(usedA), ""},
		"diskless, erase":      {approval{Diskless: true, Erase: true}, disks(usedA), disks(usedA), ""},
		"diskless, half made":  {approval{Diskless: true}, disks(blankA, blankB), disks(usedA, blankB), ""},
		"diskless in memory":   {approval{Diskless: true}, disks(usedA), disks(usedA), ""},
		"a disk was added":     {approval{}, disks(blankA), disks(cairnA, blankB), ""},
		"only another disk":    {approval{}, disks(blankB), disks(usedA), "gone or was swapped"},
		"another in its place": {approval{}, disks(blankA), disks(enroll.Disk{Path: "/dev/sda", Size: 500e9, Holds: "ntfs"}), "gone or was swapped"},
	} {
		t.Run(name, func(t *testing.T) {
			w, q := newCluster(t), till
			c.approval.MAC, q.Disks = tillMAC, c.first
			w.approve(controlapi.ApproveRequest{Approval: c.approval})
			first := w.ask(q)
			q.Disks = c.then
			switch again := w.ask(q); {
			case first.Document == "":
				t.Errorf("first answer = %+v", first)
			case c.refusal == "" && again != first:
				t.Errorf("second answer = %+v; want %+v", again, first)
			case c.refusal != "" && (again.Document != "" || !strings.Contains(again.Message, c.refusal)):
				t.Errorf("second answer = %+v; want only the message %q", again, c.refusal)
			}
		})
	}
}

func TestApprove(t *testing.T) {
	type ask = controlapi.ApproveRequest
	code := enroll.Code(till.Key())
	for name, c := range map[string]struct {
		q       ask
		refusal string
	}{
		"code":                      {ask{Code: code}, ""},
		"code as it is typed":       {ask{Code: strings.ToLower(strings.ReplaceAll(code, "-", ""))}, ""},
		"MAC as Windows shows":      {ask{Approval: approval{MAC: "52-54-00-00-00-07"}}, ""},
		"nothing":                   {ask{}, "no machine with the code"},
		"half a code":               {ask{Code: code[:9]}, "no machine with the code"},
		"another code":              {ask{Code: enroll.Code(twin.Key())}, "no machine with the code"},
		"broadcast address":         {ask{Approval: approval{MAC: "ff:ff:ff:ff:ff:ff"}}, "not a hardware address"},
		"placeholder serial":        {ask{Approval: approval{Serial: "To Be Filled By O.E.M."}}, "many machines"},
		"disk that it lacks":        {ask{Code: code, Approval: approval{Disk: "/dev/sdb"}}, "no disk /dev/sdb"},
		"live node":                 {ask{Code: code, Approval: approval{Replaces: "alive"}}, "is alive"},
		"unknown node":              {ask{Code: code, Approval: approval{Replaces: "nobody"}}, "no node nobody"},
		"promised name":             {ask{Code: code, Approval: approval{Hostname: "promised"}}, "is to become promised"},
		"two names":                 {ask{Code: code, Config: "hostname: a", Approval: approval{Hostname: "b"}}, "leave one out"},
		"server by serial":          {ask{Approval: approval{Serial: "PF7", Role: "server"}}, "only by the code"},
		"server by its config file": {ask{Config: "cairn: {role: server}", Approval: approval{MAC: tillMAC}}, "only by the code"},
		"a token of its own":        {ask{Code: code, Config: "cairn: {server_url: 'https://a:6443', token: b}"}, "remove server_url"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newCluster(t)
			w.approve(ask{Approval: approval{Serial: "PF1", Hostname: "promised"}})
			w.ask(till)
			_, err := w.Approve(t.Context(), c.q)
			wantRefusal(t, err, c.refusal)
			if a := w.ask(till); (a.Document != "") != (c.refusal == "") {
				t.Errorf("then the machine is answered %+v", a)
			}
		})
	}
}

func TestStrangersPushNoApprovalOut(t *testing.T) {
	w := newCluster(t)
	w.approve(controlapi.ApproveRequest{Approval: approval{MAC: tillMAC}})
	for i := range mostWaiting + 5 {
		w.ask(request("s", fmt.Sprintf("52:54:00:00:01:%02x", i), "", ""))
	}
	if all, err := w.list(t.Context()); err != nil || len(all) != mostWaiting+1 {
		t.Errorf("%d Machines, %v; want %d", len(all), err, mostWaiting+1)
	}
	if a := w.ask(till); a.Document == "" {
		t.Errorf("the approved machine is answered %+v", a)
	}
}

func TestPodsGetNothing(t *testing.T) {
	w := newCluster(t)
	must(t, join.SetAddresses(t.Context(), w.Client, "alive", []netip.Addr{netip.MustParseAddr("10.0.0.2")}))
	must(t, join.SetAddresses(t.Context(), w.Client, "dead", []netip.Addr{netip.MustParseAddr("10.0.0.9")}))
	w.approve(controlapi.ApproveRequest{Approval: approval{Serial: "PF7"}})
	for _, source := range []string{"10.42.0.5", "::ffff:10.42.0.5", "10.0.0.2"} {
		if a, err := w.answer(t.Context(), visit{Request: twin, source: source}); err != nil || a.Document != "" {
			t.Errorf("a pod at %s gets %+v, %v", source, a, err)
		}
	}
	if a := w.ask(till); a.Document == "" {
		t.Errorf("a machine with the address of a dead node gets %+v", a)
	}
}

// TestApprovalEnds lets a thief ask with the hardware of a diskless kiosk.
func TestApprovalEnds(t *testing.T) {
	for name, c := range map[string]struct {
		event func(*cluster)
		gets  bool
	}{
		"it has never joined": {func(*cluster) {}, false},
		"it is a member":      {func(w *cluster) { w.addNode("kiosk", "agent", corev1.ConditionUnknown, "") }, true},
		"its Node was deleted": {func(w *cluster) {
			w.addNode("kiosk", "agent", corev1.ConditionUnknown, "")
			_, err := w.Withdraw(w.t.Context(), "kiosk")
			must(w.t, err)
			if left := w.tokens(); len(left) > 0 {
				w.t.Errorf("its token is left: %+v", left)
			}
		}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newCluster(t)
			w.approve(controlapi.ApproveRequest{Approval: approval{Serial: "PF7", Hostname: "kiosk", Diskless: true}})
			w.ask(till)
			c.event(w)
			time.Sleep(controlapi.ApprovalLife)
			if a := w.ask(twin); (a.Document != "") != c.gets {
				t.Errorf("%s: a week later the answer is %+v; want a config file: %v", name, a, c.gets)
			}
		})
	}
}

func TestApproverSeesInheritance(t *testing.T) {
	m, err := newCluster(t).Approve(t.Context(), controlapi.ApproveRequest{Approval: approval{Serial: "PF7", Replaces: "dead"}})
	if err != nil || !strings.Contains(m.Inherits, "203.0.113.66") {
		t.Errorf("Approve = %+v, %v; want the name server that the dead node wrote", m, err)
	}
}

func TestReplacementOutlivesDeadNode(t *testing.T) {
	w := newCluster(t)
	w.approve(controlapi.ApproveRequest{Approval: approval{Serial: "PF7", Replaces: "dead"}})
	w.ask(till)
	spared, err := w.Withdraw(t.Context(), "dead")
	if must(t, err); len(w.tokens()) != 1 || len(spared) != 1 || spared[0] != w.tokens()[0].ID {
		t.Errorf("Withdraw spares %v of %+v; want the token of the machine that is installing", spared, w.tokens())
	}
}

// TestSecretsOnlyByCode plants a secret in each place from which a machine inherits.
func TestSecretsOnlyByCode(t *testing.T) {
	const server = `
cairn:
  password: $6$planted1$` + "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa" + `
  environment: {HTTPS_PROXY: "http://shop:planted2@proxy:3128"}
  upgrade: {auto: true, source: "https://shop:planted3@releases.example.com/cairn"}
  registries:
    mirrors: {docker.io: {endpoint: ["https://mirror.example.com"]}}
    configs:
      mirror.example.com:
        auth: {username: shop, password: planted4}
        tls: {ca_file: /etc/m/ca.pem, cert_file: /etc/m/cert.pem, key_file: /etc/m/key.pem}
      b.example.com: {auth: {identity_token: planted5}}
  cluster: {kubelet_args: [image-credential-provider-config=/etc/m/both.pem]}
write_files:
- {path: /etc/m/ca.pem, content: public-ca}
- {path: /etc/m/key.pem, content: planted6}
- {path: /etc/m/both.pem, content: "-----BEGIN EC PRIVATE KEY----- planted7"}
- path: /etc/rancher/k3s/registries.yaml
  content: '{mirrors: {quay.io: {endpoint: ["https://k3s.example.com"]}}, configs: {k3s.example.com: {auth: {username: a, password: planted8}}}}'
`
	code := enroll.Code(till.Key())
	for name, c := range map[string]struct {
		request controlapi.ApproveRequest
		secrets int
	}{
		"by code":           {controlapi.ApproveRequest{Code: code}, 8},
		"by MAC":            {controlapi.ApproveRequest{Approval: approval{MAC: tillMAC}}, 0},
		"by serial":         {controlapi.ApproveRequest{Approval: approval{Serial: "PF7", Replaces: "dead"}}, 0},
		"diskless, by code": {controlapi.ApproveRequest{Code: code, Approval: approval{Diskless: true}}, 0},
	} {
		w := newCluster(t)
		must(t, os.WriteFile(w.ConfigFile, []byte(server), 0o600))
		w.ask(till)
		m, err := w.Approve(t.Context(), c.request)
		must(t, err)
		if (len(m.Withheld) == 6) != (c.secrets == 0) {
			t.Errorf("%s: the approval says that it withholds %q", name, m.Withheld)
		}
		for range 2 { // the second answer repeats the first
			got := w.ask(till).Document
			if n := strings.Count(got, "planted"); n != c.secrets {
				t.Errorf("%s: the machine gets %d secrets; want %d:\n%s", name, n, c.secrets, got)
			}
			for _, want := range []string{"https://mirror.example.com", "https://k3s.example.com", "public-ca", "releases.example.com/cairn"} {
				if !strings.Contains(got, want) {
					t.Errorf("%s: the machine does not get %s:\n%s", name, want, got)
				}
			}
		}
	}
}

func TestSerialIsOneLine(t *testing.T) {
	_, err := newCluster(t).Approve(t.Context(), controlapi.ApproveRequest{Approval: approval{Serial: "PF7\n\x1b[2J"}})
	if !errors.As(err, new(Refusal)) || strings.ContainsAny(err.Error(), "\n\x1b") {
		t.Errorf("Approve = %q; want a refusal without control characters", err)
	}
}

func TestApprovalEncrypts(t *testing.T) {
	const tpm, none = "cairn: {encryption: {tpm: true}}", "cairn: {encryption: {tpm: false, tang: []}}"
	tang := "cairn: {encryption: {tang: [{url: 'http://thief', thumbprint: " + strings.Repeat("a", 43) + "}]}}"
	for name, c := range map[string]struct {
		server, predecessor, own string
		diskless, want           bool
		refusal                  string
	}{
		"nobody asks":               {},
		"by its config file":        {own: tpm, want: true},
		"as its server":             {server: tpm, want: true},
		"unlike its server":         {server: tpm, own: none},
		"as its predecessor":        {predecessor: tpm, want: true},
		"a predecessor's Tang":      {predecessor: tang, refusal: "old was encrypted"},
		"own way after one by Tang": {predecessor: tang, own: tpm, want: true},
		"diskless":                  {server: tpm, diskless: true, refusal: "cannot encrypt"},
		"diskless on purpose":       {server: tpm, diskless: true, own: none},
	} {
		t.Run(name, func(t *testing.T) {
			w := newCluster(t)
			must(t, os.WriteFile(w.ConfigFile, []byte("hostname: alive\n"+c.server), 0o600))
			q := controlapi.ApproveRequest{Code: enroll.Code(till.Key()), Config: c.own, Approval: approval{Diskless: c.diskless}}
			if c.predecessor != "" {
				w.addNode("old", "agent", corev1.ConditionUnknown, c.predecessor)
				q.Replaces = "old"
			}
			w.ask(till)
			_, err := w.Approve(t.Context(), q)
			wantRefusal(t, err, c.refusal)
			got := config.Salvage([]config.Source{{Name: "answer", Data: []byte(w.ask(till).Document)}}).Cairn.Encryption
			if got.TPM != c.want || len(got.Tang) > 0 {
				t.Errorf("the machine gets %+v; want the TPM: %v, and no Tang", got, c.want)
			}
		})
	}
}
