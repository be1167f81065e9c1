package control

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
	appsv1 "k8s.io/api/apps/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"

	"github.com/cairn-os/cairn/hack/freeport"
	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/cluster/revocation"
	"github.com/cairn-os/cairn/pkg/cluster/tunnel"
	"github.com/cairn-os/cairn/pkg/kube/control/access"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
	"github.com/cairn-os/cairn/pkg/linux/socketapi"
)

// localOptions are those of a server that listens on one loopback address, and says that it has another address:
// Kubernetes refuses to announce a loopback one.
func localOptions(dir, node, store string, listen, announce netip.Addr, port int) Options {
	o := DefaultOptions(node)
	o.Store, o.StoreSocket, o.Port = store, filepath.Join(dir, "none.sock"), port
	o.DataDir, o.RunDir, o.AuditDir = filepath.Join(dir, "data"), filepath.Join(dir, "run"), filepath.Join(dir, "audit")
	o.AdminKubeconfig, o.AdminSocket = filepath.Join(dir, "admin.kubeconfig"), filepath.Join(dir, "s")
	o.NodeIPs, o.listen = []netip.Addr{announce}, listen
	o.SANs = []string{listen.String()}
	return o
}

// planeOptions add what TestPlane looks at.
func planeOptions(o *Options) {
	o.Audit = true
	o.Settings.PodCIDRs, o.Settings.ServiceCIDRs = parsePrefixes("10.42.0.0/16", "fd42::/48"), parsePrefixes("10.43.0.0/16", "fd43::/112")
	o.Arguments.APIServer = []string{"service-node-port-range=31000-31009"}
	o.Founding.Token = "plain-secret-of-the-shop"
	o.lease = nodeLease() // but a lost one is noticed and given up sooner
	o.lease.deadline, o.lease.retry, o.lease.renew, o.lease.alone = 3*time.Second, 400*time.Millisecond, 500*time.Millisecond, time.Second
	var working atomic.Int32
	count := func(n int32) error {
		return os.WriteFile(workingFile(*o), []byte(strconv.Itoa(int(working.Add(n)))), 0o600)
	}
	o.Controllers = []Controller{{"counter", func(ctx context.Context, _ kubernetes.Interface) error {
		err := count(1)
		<-ctx.Done()
		return errors.Join(err, count(-1))
	}}}
}

// workingFile tells how many of Cairn's own controllers work.
func workingFile(o Options) string { return o.runtime("working") }

// TestPlane runs a whole control plane on an etcd and looks at what Cairn adds to Kubernetes' own. Its certificates live
// for half a minute: everything goes through several renewals.
func TestPlane(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a control plane")
	}
	t.Parallel()
	s := newServer(t, 1, int(freeport.For(t).Port()), startEtcd(t, nil))
	s.Identity, s.Life, s.Plane = strings.Repeat("a", 64), 30*time.Second, true
	t.Logf("ready after %s", s.start(t))
	defer s.end(t, unix.SIGTERM)
	o := s.options()
	rereadCertificates(o.Life)
	client := clientOf(t, o)
	working := func() string {
		text, err := os.ReadFile(workingFile(o))
		if err != nil {
			t.Error(err)
		}
		return string(text)
	}
	eventually(t, 5*time.Second, "own controller", func() bool { return working() == "1" })
	watching := watchLong(t, o)
	born := serving(t, o)
	t.Run("front", func(t *testing.T) { testFront(t, o) })
	t.Run("nodes", func(t *testing.T) { testNodes(t, client, o) })
	t.Run("arguments", func(t *testing.T) { testExtra(t, client) })
	t.Run("host ports", func(t *testing.T) { testHostPorts(t, client) })
	t.Run("pod security", func(t *testing.T) { testPodSecurity(t, client) })
	t.Run("schemas", func(t *testing.T) { testSchemas(t, client) })
	t.Run("audit", func(t *testing.T) { testAudit(t, client, o) })
	t.Run("metrics", func(t *testing.T) { testExpiryMetric(t, client) })
	t.Run("operator", func(t *testing.T) { testOperator(t, o) })
	t.Run("leadership", func(t *testing.T) { testLeadership(t, client, working) })
	eventually(t, o.Life, "renewal of the apiserver's certificate", func() bool { return serving(t, o).After(born) })
	select {
	case e, ok := <-watching:
		t.Errorf("a watch did not outlive the renewals: %v, %v", e, ok)
	default:
	}
}

// watchLong watches something that never happens, with a certificate that lives longer than the test.
func watchLong(t *testing.T, o Options) <-chan watch.Event {
	t.Helper()
	operator := controlapi.Open(o.AdminSocket)
	defer operator.Close()
	text, err := operator.Kubeconfig(t.Context(), controlapi.KubeconfigRequest{User: "root", Groups: []string{mastersGroup}, TTL: time.Hour, Server: o.url()})
	if err != nil {
		t.Fatal(err)
	}
	config, err := clientcmd.RESTConfigFromKubeConfig(text)
	if err != nil {
		t.Fatal(err)
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	w, err := client.CoreV1().Pods("kube-public").Watch(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Stop)
	return w.ResultChan()
}

// serving tells until when the certificate is valid that the apiserver shows.
func serving(t *testing.T, o Options) time.Time {
	t.Helper()
	conn, err := tls.Dial("tcp", strings.TrimPrefix(o.url(), "https://"), &tls.Config{InsecureSkipVerify: true}) // its end is wanted
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	return conn.ConnectionState().PeerCertificates[0].NotAfter
}

func clientOf(t *testing.T, o Options) *kubernetes.Clientset {
	t.Helper()
	config, err := o.AdminConfig()
	if err != nil {
		t.Fatal(err)
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// httpClient asks the apiserver with the certificate of that name, or with none.
func httpClient(t *testing.T, o Options, name string) *http.Client {
	t.Helper()
	config := rest.Config{Host: o.url(), TLSClientConfig: rest.TLSClientConfig{CAFile: o.ca(pki.ServerCA)}}
	if name != "" {
		config.CertFile, config.KeyFile = o.pair(name), o.pair(name)
	}
	client, err := rest.HTTPClientFor(&config)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// testFront asks Cairn's own paths without credentials and with a node's, and Kubernetes' without.
func testFront(t *testing.T, o Options) {
	ca, err := os.ReadFile(o.ca(pki.ServerCA))
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		method, path, body string
		status             int
		want               string
	}{
		{"GET", join.CAPath, "", 200, string(ca)},
		{"POST", join.JoinPath, "me", 400, ""},
		{"POST", join.RenewPath, strings.Repeat("x", 64<<10+1), 413, ""},
		{"GET", tunnel.Path, "", 426, ""}, // it wants an upgrade before it looks who asks
		{"GET", "/readyz", "", 200, "ok"},
		{"GET", "/version", "", 401, ""},
		{"GET", "/cairn/v1/else", "", 401, ""},
		{"GET", "/api/v1/secrets", "", 401, ""},
	} {
		r, err := http.NewRequestWithContext(t.Context(), tt.method, o.url()+tt.path, strings.NewReader(tt.body))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := httpClient(t, o, "").Do(r)
		if err != nil {
			t.Errorf("%s %s: %v", tt.method, tt.path, err)
			continue
		}
		body, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode != tt.status || tt.want != "" && string(body) != tt.want {
			t.Errorf("%s %s = %d %q; want %d %q", tt.method, tt.path, resp.StatusCode, body, tt.status, tt.want)
		}
	}
	for name, want := range map[string]string{pki.KubeletClient: "HTTP/1.1 101 ", pki.Admin: "HTTP/1.1 403 ", pki.APIServer: "HTTP/1.1 403 ", "": "HTTP/1.1 403 "} {
		if got := askTunnel(t, o, name); !strings.HasPrefix(got, want) {
			t.Errorf("a tunnel for the certificate %q: %q; want %q", name, got, want)
		}
	}
}

// askTunnel returns the first line of the answer.
func askTunnel(t *testing.T, o Options, name string) string {
	t.Helper()
	config := &tls.Config{NextProtos: []string{"http/1.1"}, InsecureSkipVerify: true} // the path is tested, not the server
	if name != "" {
		pair, err := tls.LoadX509KeyPair(o.pair(name), o.pair(name))
		if err != nil {
			t.Fatal(err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	conn, err := tls.Dial("tcp", strings.TrimPrefix(o.url(), "https://"), config)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: cairn-tunnel\r\n\r\n", tunnel.Path)
	line, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil {
		t.Errorf("answer: %v", err)
	}
	return line
}

// testExtra sees that an operator's argument counts, and that both families are there.
func testExtra(t *testing.T, client kubernetes.Interface) {
	service := func(name string, port int32) *corev1.Service {
		both := corev1.IPFamilyPolicyRequireDualStack
		return &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.ServiceSpec{
			Type: corev1.ServiceTypeNodePort, IPFamilyPolicy: &both,
			Ports: []corev1.ServicePort{{Port: 80, NodePort: port, TargetPort: intstr.FromInt32(80)}},
		}}
	}
	services := client.CoreV1().Services("default")
	if _, err := services.Create(t.Context(), service("outside", 30080), metav1.CreateOptions{}); err == nil {
		t.Error("port 30080 was taken; want the operator's range to count")
	}
	s, err := services.Create(t.Context(), service("inside", 31001), metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if len(s.Spec.ClusterIPs) != 2 || !strings.HasPrefix(s.Spec.ClusterIPs[1], "fd43::") {
		t.Errorf("ClusterIPs = %v; give one of each family", s.Spec.ClusterIPs)
	}
}

// testPodSecurity asks for a pod with the machine's network, which only a namespace with a label and kube-system admit.
func testPodSecurity(t *testing.T, client kubernetes.Interface) {
	labelled := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "monitoring", Labels: map[string]string{"pod-security.kubernetes.io/enforce": "privileged"}}}
	if _, err := client.CoreV1().Namespaces().Create(t.Context(), labelled, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	for namespace, want := range map[string]string{
		"default": `violates PodSecurity "baseline:latest": host namespaces (hostNetwork=true)`, "kube-system": "", labelled.Name: "",
	} {
		eventually(t, 10*time.Second, "service account in "+namespace, func() bool {
			_, err := client.CoreV1().ServiceAccounts(namespace).Get(t.Context(), "default", metav1.GetOptions{})
			return err == nil
		})
		_, err := client.CoreV1().Pods(namespace).Create(t.Context(), &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: "exporter"},
			Spec:       corev1.PodSpec{HostNetwork: true, Containers: []corev1.Container{{Name: "exporter", Image: "none"}}},
		}, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("a pod with the machine's network in %s: %v; want %q", namespace, err, want)
		}
	}
}

func testAudit(t *testing.T, client kubernetes.Interface, o Options) {
	const secret = "9f2c1d-not-to-be-seen"
	_, err := client.CoreV1().Secrets("default").Create(t.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "audited"}, StringData: map[string]string{"password": secret},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := client.CoreV1().Secrets("default").Get(t.Context(), "audited", metav1.GetOptions{}); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(o.AuditDir, "audit.log")
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var verbs []string
	for line := range strings.Lines(string(data)) {
		var e struct {
			Verb      string
			Level     string
			ObjectRef struct{ Resource, Name string }
			User      struct{ Username string }
		}
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatal(err)
		}
		if e.ObjectRef.Resource == "leases" || e.Level != "Metadata" {
			t.Errorf("recorded: %s", line)
		}
		if e.ObjectRef.Name == "audited" {
			verbs = append(verbs, e.Verb+" by "+e.User.Username)
		}
	}
	if len(verbs) != 1 || verbs[0] != "create by "+pki.ControlUser || strings.Contains(string(data), secret) {
		t.Errorf("recorded of the Secret: %v; want its creation, no read of the control plane, and no value", verbs)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("audit log: %v, %v; want mode 0600", info.Mode(), err)
	}
}

func serverMetrics(t *testing.T, client kubernetes.Interface) (data []byte) {
	t.Helper()
	eventually(t, 10*time.Second, "the server's metrics", func() bool { // a renewed certificate closes the connection
		var err error
		data, err = client.Discovery().RESTClient().Get().AbsPath("/metrics").DoRaw(t.Context())
		return err == nil
	})
	return data
}

func testExpiryMetric(t *testing.T, client kubernetes.Interface) {
	data := serverMetrics(t, client)
	for _, name := range []string{pki.APIServer, pki.KubeletClient, pki.ServerCA} {
		if !strings.Contains(string(data), fmt.Sprintf("cairn_certificate_expiry_seconds{name=%q} ", name)) {
			t.Errorf("no metric of %s", name)
		}
	}
}

func testOperator(t *testing.T, o Options) {
	if info, err := os.Stat(o.AdminSocket); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("socket: %v, %v; want mode 0600", info.Mode(), err)
	}
	client := controlapi.Open(o.AdminSocket)
	defer client.Close()
	state, err := client.Cluster(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if state.Controllers != "shop-1" || len(state.Certificates) < 8 || len(state.Servers) != 1 || state.Servers[0].Address != fmt.Sprintf("192.0.2.1:%d", o.Port) {
		t.Errorf("cluster = %+v", state)
	}
	if state.Servers[0].Reachable || state.Servers[0].Problem == "" {
		t.Errorf("server = %+v; want it to be out of reach, with a reason: nobody has its address", state.Servers[0])
	}
	if len(state.Problems) != 1 || !strings.HasPrefix(state.Problems[0], "store: ") {
		t.Errorf("problems = %v; want the store's: there is none", state.Problems)
	}
	testTokens(t, client)
	client.Operator = "local"
	lastYear := time.Now().AddDate(-1, 0, 0)
	old, err := access.Record(t.Context(), clientOf(t, o), &x509.Certificate{SerialNumber: big.NewInt(7), NotAfter: lastYear}, lastYear)
	if err != nil {
		t.Fatal(err)
	}
	text, err := client.Kubeconfig(t.Context(), controlapi.KubeconfigRequest{User: "ann", Groups: []string{"auditors"}, TTL: time.Hour, Server: o.url()})
	if err != nil {
		t.Fatal(err)
	}
	_, err = clientOf(t, o).CoreV1().Secrets(metav1.NamespaceSystem).Get(t.Context(), "cairn-kubeconfig-"+old.ID, metav1.GetOptions{})
	if !apierrors.IsNotFound(err) {
		t.Errorf("get the record of last year: %v; want that the new kubeconfig deleted it, past the policy", err)
	}
	config, err := clientcmd.RESTConfigFromKubeConfig(text)
	if err != nil {
		t.Fatal(err)
	}
	ann, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	who, err := ann.AuthenticationV1().SelfSubjectReviews().Create(t.Context(), &authenticationv1.SelfSubjectReview{}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if got := who.Status.UserInfo; got.Username != "ann" || !strings.Contains(strings.Join(got.Groups, " "), "auditors") {
		t.Errorf("the configuration is of %+v; want ann of auditors", got)
	}
	if _, err := ann.CoreV1().Nodes().List(t.Context(), metav1.ListOptions{}); err == nil {
		t.Error("ann may list nodes; want nothing that nobody granted")
	}
	testUnrecorded(t, o, client, config)
}

// testUnrecorded uses certificates of which the cluster has no record, in the place of that in config.
func testUnrecorded(t *testing.T, o Options, operator *controlapi.Client, config *rest.Config) {
	asks := func(r pki.Request) func() error {
		c, key := certificate(t, o, pki.ClientCA, r)
		config := rest.CopyConfig(config)
		config.CertData, _ = cert.EncodeCertificates(c) // it writes to memory
		config.KeyData, _ = keyutil.MarshalPrivateKeyToPEM(key)
		client := kubernetes.NewForConfigOrDie(config)
		return func() error {
			_, err := client.CoreV1().Nodes().List(t.Context(), metav1.ListOptions{})
			return err
		}
	}
	dora := pki.ClientRequest("dora", adminsGroup)
	dora.Units = []string{access.Unit}
	if err := asks(dora)(); !apierrors.IsUnauthorized(err) {
		t.Errorf("a kubeconfig from after the backup: %v; want it refused", err)
	}
	ci := asks(pki.ClientRequest("ci", adminsGroup))
	if err := ci(); err != nil {
		t.Errorf("a certificate as the CSR API makes it: %v", err)
	}
	if _, err := operator.RevokeKubeconfigs(t.Context(), controlapi.RevokeRequest{User: "ci"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, 10*time.Second, "the revocation on the disk, and its effect", func() bool {
		list, _ := os.ReadFile(filepath.Join(o.DataDir, revocation.FileName))
		return strings.Contains(string(list), `"user":"ci"`) && apierrors.IsUnauthorized(ci())
	})
}

func testTokens(t *testing.T, client *controlapi.Client) {
	all, err := client.Tokens(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var ids []string
	for _, token := range all {
		ids = append(ids, token.ID+":"+token.Role+token.Text)
	}
	if d := cmp.Diff([]string{"config:server"}, ids); d != "" {
		t.Errorf("tokens of a new cluster: %s", d)
	}
	made, err := client.CreateToken(t.Context(), controlapi.TokenRequest{Role: "agent", TTL: time.Hour, Once: true, Description: "till 4"})
	if err != nil {
		t.Fatal(err)
	}
	told, err := client.Token(t.Context(), made.ID)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(made, told); d != "" || !strings.HasPrefix(made.Text, "K10") || made.Expires.IsZero() {
		t.Errorf("made %+v, told otherwise: %s", made, d)
	}
	if err := client.RevokeToken(t.Context(), made.ID); err != nil {
		t.Error(err)
	}
	var problem *socketapi.Error
	if _, err := client.Token(t.Context(), made.ID); !errors.As(err, &problem) || problem.Code != http.StatusNotFound {
		t.Errorf("a revoked token: %v; want that there is none", err)
	}
	for _, bad := range []controlapi.TokenRequest{{Role: "witness"}, {Role: "agent", TTL: -time.Hour}} {
		if _, err := client.CreateToken(t.Context(), bad); !errors.As(err, &problem) || problem.Code != http.StatusBadRequest {
			t.Errorf("create %+v: %v; want it refused", bad, err)
		}
	}
}

// testLeadership loses and regains the lease three times, and sees each time that the controllers of the same process
// work again and have left nothing behind.
func testLeadership(t *testing.T, client *kubernetes.Clientset, working func() string) {
	makeNode(t, client)
	deploy(t, client, "before")
	first := goroutines(t, client)
	for range 5 { // until it has come to rest
		time.Sleep(500 * time.Millisecond)
		first = min(first, goroutines(t, client))
	}
	for round := range 3 {
		lost := time.Now()
		stealLease(t, client)
		eventually(t, 20*time.Second, "end of the controllers", func() bool { return working() == "0" })
		ended := time.Since(lost)
		eventually(t, 30*time.Second, "return of the controllers", func() bool { return working() == "1" })
		t.Logf("round %d: controllers ended after %s, began again after %s", round, ended, time.Since(lost))
		deploy(t, client, "after-"+strconv.Itoa(round))
	}
	last := 0
	eventually(t, 20*time.Second, "end of what the three terms left behind", func() bool {
		last = goroutines(t, client)
		return last <= first+first/10
	})
	t.Logf("goroutines: %d before, %d after", first, last)
}

// goroutines is how many the server's process has.
func goroutines(t *testing.T, client *kubernetes.Clientset) int {
	t.Helper()
	data := serverMetrics(t, client)
	_, after, _ := strings.Cut(string(data), "\ngo_goroutines ")
	text, _, _ := strings.Cut(after, "\n")
	n, err := strconv.Atoi(text)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// stealLease gives the lease to another server for a little longer than this one tries to renew it.
func stealLease(t *testing.T, client kubernetes.Interface) {
	t.Helper()
	leases := client.CoordinationV1().Leases(leaseNamespace)
	eventually(t, 10*time.Second, "taking the lease away", func() bool {
		lease, err := leases.Get(t.Context(), leaseName, metav1.GetOptions{})
		if err != nil {
			return false
		}
		other, now, seconds := "other_x", metav1.NowMicro(), int32(4)
		lease.Spec.HolderIdentity, lease.Spec.RenewTime, lease.Spec.LeaseDurationSeconds = &other, &now, &seconds
		_, err = leases.Update(t.Context(), lease, metav1.UpdateOptions{})
		return err == nil
	})
}

func eventually(t *testing.T, limit time.Duration, what string, is func() bool) {
	t.Helper()
	err := wait.PollUntilContextTimeout(t.Context(), 100*time.Millisecond, limit, true, func(context.Context) (bool, error) { return is(), nil })
	if err != nil {
		t.Fatalf("%s: not within %s", what, limit)
	}
}

// makeNode registers a node that nobody runs.
func makeNode(t *testing.T, client kubernetes.Interface) {
	t.Helper()
	room := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("8"), corev1.ResourceMemory: resource.MustParse("8Gi"), corev1.ResourcePods: resource.MustParse("100")}
	node := &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "till-1"},
		Status:     corev1.NodeStatus{Capacity: room, Allocatable: room, Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
	}
	if _, err := client.CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
}

// deploy makes a Deployment and waits until its pod has a node.
func deploy(t *testing.T, client kubernetes.Interface, name string) {
	t.Helper()
	labels := map[string]string{"app": name}
	deployment := &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: appsv1.DeploymentSpec{
			Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: labels},
				Spec: corev1.PodSpec{
					Containers:  []corev1.Container{{Name: "c", Image: "none"}},
					Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
				},
			},
		},
	}
	_, err := client.AppsV1().Deployments("default").Create(t.Context(), deployment, metav1.CreateOptions{})
	if errors.Is(err, net.ErrClosed) { // the client closes its connections whenever its short certificate is renewed
		_, err = client.AppsV1().Deployments("default").Create(t.Context(), deployment, metav1.CreateOptions{})
	}
	if err != nil && !apierrors.IsAlreadyExists(err) {
		t.Fatal(err)
	}
	begin := time.Now()
	eventually(t, time.Minute, "pod of "+name+" on a node", func() bool {
		pods, err := client.CoreV1().Pods("default").List(t.Context(), metav1.ListOptions{LabelSelector: "app=" + name})
		return err == nil && len(pods.Items) == 1 && pods.Items[0].Spec.NodeName == "till-1"
	})
	t.Logf("%s: scheduled after %s", name, time.Since(begin))
}
