package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/cairn-os/cairn/hack/freeport"
	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/cluster/rotation"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
	"github.com/cairn-os/cairn/pkg/linux/socketapi"
)

// TestBeginAnew has the controllers begin again under the same lease, as long as it is held.
func TestBeginAnew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var terms atomic.Int32
		l, client := testLeadershipOf(t, "", func(ctx context.Context, started func()) error {
			if terms.Add(1) < 3 {
				return fmt.Errorf("CAs: %w", errBeginAnew)
			}
			return willing(ctx, started)
		})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- l.run(ctx) }()
		if err := l.awaitSettled(ctx); err != nil || terms.Load() != 3 {
			t.Errorf("settled with %v in term %d; want the third", err, terms.Load())
		}
		lease, err := client.CoordinationV1().Leases(leaseNamespace).Get(t.Context(), leaseName, metav1.GetOptions{})
		if err != nil || *lease.Spec.HolderIdentity != l.identity || *lease.Spec.LeaseTransitions != 0 {
			t.Errorf("lease = %+v, %v; want it held all the time", lease, err)
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// TestCertificateFiles writes the configurations of clients after a change, and again until that succeeded.
func TestCertificateFiles(t *testing.T) {
	o := cas(t)
	o.AdminKubeconfig = filepath.Join(t.TempDir(), "kubeconfig")
	c := &certificateFiles{options: o, log: slog.New(slog.DiscardHandler)}
	change := func(changed bool, err error) error {
		return c.change(func(pki.Options) (bool, error) { return changed, err })
	}
	exists := func() bool { _, err := os.Stat(o.AdminKubeconfig); return err == nil }
	if err := c.ensure(); err != nil || !exists() {
		t.Fatalf("ensure = %v, kubeconfig written: %v", err, exists())
	}
	if err := os.Remove(o.AdminKubeconfig); err != nil {
		t.Fatal(err)
	}
	wrong := errors.New("wrong")
	if err := change(false, wrong); !errors.Is(err, wrong) || exists() {
		t.Errorf("a change of nothing: %v, kubeconfig written: %v", err, exists())
	}
	certificate, err := os.ReadFile(o.pair(pki.Admin))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(o.pair(pki.Admin), []byte("damaged"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := change(true, nil); err == nil {
		t.Fatal("a kubeconfig of a damaged certificate was written")
	}
	if err := os.WriteFile(o.pair(pki.Admin), certificate, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := change(false, nil); err != nil || !exists() {
		t.Errorf("after what failed: %v, kubeconfig written: %v", err, exists())
	}
}

// TestAllCertificates lists CAs first, and beside each the one that is to replace it.
func TestAllCertificates(t *testing.T) {
	o := cas(t)
	all, err := pki.Successors(o.pki())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := pki.Trust(o.pki(), all); err != nil {
		t.Fatal(err)
	}
	v := &clusterView{node: o.Node, tls: o.tls(), now: time.Now}
	list, err := v.allCertificates()
	if err != nil {
		t.Fatal(err)
	}
	var signing, idle, leaves int
	for i, c := range list {
		switch {
		case c.Idle:
			idle++
			if before := list[i-1]; before.Name != c.Name || before.Idle || before.Issuer == c.Issuer || !strings.HasPrefix(c.Issuer, "cairn-"+c.Name+"@") {
				t.Errorf("%+v follows on %+v", c, before)
			}
		case c.CA:
			signing++
		default:
			if leaves++; !strings.HasPrefix(c.Issuer, "cairn-") || c.Left <= 0 {
				t.Errorf("leaf %+v", c)
			}
		}
	}
	if signing != 6 || idle != 6 || leaves != 10 || !list[0].CA || list[len(list)-1].CA {
		t.Errorf("%d CAs that sign, %d that do not, %d leaves: %+v", signing, idle, leaves, list)
	}
}

// TestRotation replaces the CAs of a server that is alone, and sees that nothing restarts, no write fails, a thief
// is out, and everything that Kubernetes publishes is new.
func TestRotation(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a control plane")
	}
	t.Parallel()
	s := newServer(t, 1, int(freeport.For(t).Port()), startEtcd(t, nil))
	s.Identity, s.Life = strings.Repeat("a", 64), 30*time.Second
	s.start(t)
	o := s.options()
	rereadCertificates(o.Life)
	client := clientOf(t, o)
	old, watched := operatorClient(t, o), watchLong(t, o)
	control := controlapi.Open(o.AdminSocket)
	defer control.Close()
	token, err := control.CreateToken(t.Context(), controlapi.TokenRequest{Role: "agent"})
	if err != nil {
		t.Fatal(err)
	}
	before := rootOf(t, client, "default")
	stopWriting := writeAlways(t, client)
	stolen := stealTokens(t, client, o)
	byToken, err := tokenClient(t, o, stolen[0]).CertificatesV1().ClusterTrustBundles().Watch(t.Context(), metav1.ListOptions{}) // any account may
	if err != nil {
		t.Fatal(err)
	}
	defer byToken.Stop()

	begin := time.Now()
	r, err := control.Rotate(t.Context(), controlapi.RotationRequest{Check: true})
	if err != nil || r.ID != "" {
		t.Fatalf("check = %+v, %v", r, err)
	}
	if r, err = control.Rotate(t.Context(), controlapi.RotationRequest{}); err != nil || r.Stage != "trust" {
		t.Fatalf("rotate = %+v, %v", r, err)
	}
	var problem *socketapi.Error
	if _, err := control.Rotate(t.Context(), controlapi.RotationRequest{}); !errors.As(err, &problem) || problem.Code != http.StatusConflict {
		t.Errorf("rotate again = %v; want a conflict", err)
	}
	if state, err := control.Cluster(t.Context()); err != nil || state.Rotation == nil || state.Rotation.ID != r.ID {
		t.Errorf("cluster tells %+v, %v", state.Rotation, err)
	}
	if s, err := old.CoreV1().Secrets(join.Namespace).Get(t.Context(), join.RotationName, metav1.GetOptions{}); err != nil || hasKey(t, s) {
		t.Errorf("the kubeconfig that is to be locked out reads a new key, or nothing: %v", err)
	}
	awaitRotation(t, control, client, r.ID)
	checkTokensEnded(t, client, o, stolen)
	t.Logf("replaced within %s", time.Since(begin))

	if now := rootOf(t, client, "default"); now == before || strings.Count(now, "BEGIN") != 1 {
		t.Errorf("kube-root-ca.crt holds %d certificates, the one of before: %v", strings.Count(now, "BEGIN"), now == before)
	}
	checkPublished(t, client, o)
	if _, err := old.CoreV1().Nodes().List(t.Context(), metav1.ListOptions{}); !apierrors.IsUnauthorized(err) {
		t.Errorf("the operator of before: %v; want that it is unauthorized", err)
	}
	if _, err := operatorClient(t, o).CoreV1().Nodes().List(t.Context(), metav1.ListOptions{}); err != nil {
		t.Errorf("a new operator: %v", err)
	}
	if now, err := control.Token(t.Context(), token.ID); err != nil || !strings.HasPrefix(now.Text, "K10"+r.ID+"::") || strings.HasSuffix(token.Text, now.Text[len(now.Text)-32:]) {
		t.Errorf("the token is %q, %v; want the new CA's", now.Text, err)
	}
	if all, err := control.Kubeconfigs(t.Context()); err != nil || !all[0].CAReplaced || all[len(all)-1].CAReplaced {
		t.Errorf("kubeconfigs = %+v, %v; want only the old ones marked", all, err)
	}
	if n := stopWriting(); n > 0 {
		t.Errorf("%d writes failed", n)
	}
	for name, events := range map[string]<-chan watch.Event{"kubeconfig": watched, "token": byToken.ResultChan()} {
		eventually(t, 10*time.Second, "the end of the watch by the old "+name, func() bool {
			select {
			case _, open := <-events:
				return !open
			default:
				return false
			}
		})
	}
	s.end(t, unix.SIGTERM) // it is the same process still
}

// hasKey reports whether the Secret of a rotation has a private key that can be read.
func hasKey(t *testing.T, s *corev1.Secret) bool {
	var state rotation.State
	if err := json.Unmarshal(s.Data["state.json"], &state); err != nil || len(state.Successors) == 0 {
		t.Fatalf("no successors: %v", err)
	}
	return slices.ContainsFunc(state.Successors, func(s pki.Successor) bool { return strings.Contains(string(s.Key), "PRIVATE KEY") })
}

// stealTokens returns the tokens that a thief can take along: one that he asks for, and one from a Secret.
func stealTokens(t *testing.T, client kubernetes.Interface, o Options) []string {
	t.Helper()
	tenYears := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{ExpirationSeconds: new(int64(10 * 365 * 24 * 3600))}}
	asked, err := client.CoreV1().ServiceAccounts("default").CreateToken(t.Context(), "default", tenYears, metav1.CreateOptions{})
	if err != nil || time.Until(asked.Status.ExpirationTimestamp.Time) > 24*time.Hour {
		t.Fatalf("a token for ten years: %+v, %v; want one for a day", asked, err)
	}
	if _, err = client.CoreV1().Secrets("default").Create(t.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "lasting", Annotations: map[string]string{corev1.ServiceAccountNameKey: "default"}},
		Type:       corev1.SecretTypeServiceAccountToken,
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	return []string{asked.Status.Token, lastingToken(t, client, o)}
}

// lastingToken waits until the Secret of stealTokens has a token that works.
func lastingToken(t *testing.T, client kubernetes.Interface, o Options) (token string) {
	t.Helper()
	eventually(t, time.Minute, "a token that works in the Secret", func() bool {
		s, err := client.CoreV1().Secrets("default").Get(t.Context(), "lasting", metav1.GetOptions{})
		if err != nil {
			return false
		}
		token = string(s.Data[corev1.ServiceAccountTokenKey])
		return token != "" && tryToken(t, o, token) == nil
	})
	return token
}

func tokenClient(t *testing.T, o Options, token string) kubernetes.Interface {
	client, err := kubernetes.NewForConfig(&rest.Config{Host: o.url(), BearerToken: token, TLSClientConfig: rest.TLSClientConfig{Insecure: true}})
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func tryToken(t *testing.T, o Options, token string) error {
	_, err := tokenClient(t, o, token).Discovery().ServerVersion()
	return err
}

func checkTokensEnded(t *testing.T, client kubernetes.Interface, o Options, stolen []string) {
	t.Helper()
	for _, token := range stolen { // Kubernetes remembers a token for 10 s
		eventually(t, 20*time.Second, "the end of a stolen token", func() bool { return apierrors.IsUnauthorized(tryToken(t, o, token)) })
	}
	lastingToken(t, client, o)
}

// operatorClient is a client with a new kubeconfig.
func operatorClient(t *testing.T, o Options) kubernetes.Interface {
	t.Helper()
	operator := controlapi.Open(o.AdminSocket)
	defer operator.Close()
	text, err := operator.Kubeconfig(t.Context(), controlapi.KubeconfigRequest{User: "ana", Groups: []string{mastersGroup}, TTL: time.Hour, Server: o.url()})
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
	return client
}

// rootOf is what pods of a namespace believe.
func rootOf(t *testing.T, client kubernetes.Interface, namespace string) string {
	t.Helper()
	var text string
	eventually(t, 20*time.Second, "root of "+namespace, func() bool {
		m, err := client.CoreV1().ConfigMaps(namespace).Get(t.Context(), "kube-root-ca.crt", metav1.GetOptions{})
		if err != nil {
			return false
		}
		text = m.Data["ca.crt"]
		return true
	})
	return text
}

// writeAlways writes until what it returns is called, which tells how many writes failed.
func writeAlways(t *testing.T, client kubernetes.Interface) func() int {
	t.Helper()
	failed := 0
	maps := client.CoreV1().ConfigMaps("default")
	written := func(n int) *corev1.ConfigMap {
		return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "written"}, Data: map[string]string{"n": strconv.Itoa(n)}}
	}
	if _, err := maps.Create(t.Context(), written(0), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for n := 1; ctx.Err() == nil; n++ {
			_, err := maps.Update(ctx, written(n), metav1.UpdateOptions{})
			if errors.Is(err, net.ErrClosed) { // by this client itself, in the middle of a request, as it read a new certificate
				_, err = maps.Update(ctx, written(n), metav1.UpdateOptions{})
			}
			if err != nil && ctx.Err() == nil {
				t.Logf("write %d: %v", n, err)
				failed++
			}
			select {
			case <-ctx.Done():
			case <-time.After(100 * time.Millisecond):
			}
		}
	}()
	stop := func() int { cancel(); <-done; return failed }
	t.Cleanup(func() { stop() })
	return stop
}

// awaitRotation waits for the end, and sees each stage.
func awaitRotation(t *testing.T, control *controlapi.Client, client kubernetes.Interface, id string) {
	t.Helper()
	begin, stages := time.Now(), ""
	eventually(t, 4*time.Minute, "end of the rotation", func() bool {
		r, err := control.Rotation(t.Context())
		if err != nil {
			t.Error(err)
		}
		if r.Stage != "" && !strings.HasSuffix(stages, r.Stage+" ") {
			t.Logf("after %s: %s", time.Since(begin).Round(time.Second), r.Stage)
			stages += r.Stage + " "
			checkStageMetric(t, client)
		}
		return r.ID == "" && r.CA == id
	})
	if stages != "trust sign retire " {
		t.Errorf("stages %s; want all three", stages)
	}
}

func checkStageMetric(t *testing.T, client kubernetes.Interface) {
	t.Helper()
	if !strings.Contains(string(serverMetrics(t, client)), "\ncairn_rotation_stage ") {
		t.Error("no metric of the stage")
	}
}

// checkPublished sees that no old CA is told to anybody, and that the controllers that tell new namespaces know
// the new one.
func checkPublished(t *testing.T, client kubernetes.Interface, o Options) {
	t.Helper()
	m, err := client.CoreV1().ConfigMaps(metav1.NamespaceSystem).Get(t.Context(), "extension-apiserver-authentication", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for key, name := range map[string]string{"client-ca-file": pki.ClientCA, "requestheader-client-ca-file": pki.RequestHeaderCA} {
		if want, err := os.ReadFile(o.ca(name)); err != nil || m.Data[key] != string(want) {
			t.Errorf("extensions are told %d certificates of %s, %v; want the new one", strings.Count(m.Data[key], "BEGIN"), name, err)
		}
	}
	if _, err := client.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "after"}}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	want, err := os.ReadFile(o.ca(pki.ServerCA))
	if got := rootOf(t, client, "after"); err != nil || got != string(want) {
		t.Errorf("a new namespace is told %q, %v", got, err)
	}
	if _, err := client.CoreV1().Secrets(join.Namespace).Get(t.Context(), join.RotationName, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("the Secret with the keys: %v; want that it is gone", err)
	}
}
