package objects

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	dynamicfake "k8s.io/client-go/dynamic/fake"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/upgrade/migrate"
)

const agentSecret, revokedSecret = "the-secret-of-the-agents", "the-secret-of-a-revoked-token"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func meta(name string) metav1.ObjectMeta { return metav1.ObjectMeta{Name: name, Namespace: namespace} }

func secret(name string, kind corev1.SecretType, pairs ...string) *corev1.Secret {
	s := &corev1.Secret{ObjectMeta: meta(name), Type: kind, Data: map[string][]byte{}}
	for pair := range slices.Chunk(pairs, 2) {
		s.Data[pair[0]] = []byte(pair[1])
	}
	return s
}

// oldCluster is a cluster of format 1, with the servers a and b and the agent till.
type oldCluster struct {
	Cluster
	t    *testing.T
	api  *fake.Clientset
	keys join.Keys
}

func newOldCluster(t *testing.T, more ...runtime.Object) *oldCluster {
	t.Helper()
	policy := metav1.ObjectMeta{Name: "cairn-node-pod-cidrs"}
	all := append(more,
		secret("cairn-token-agent", tokenType, "secret", agentSecret, "role", "agent"),
		&corev1.ConfigMap{ObjectMeta: meta("cairn-batteries"), Data: map[string]string{"dns": "true"}},
		&rbacv1.Role{ObjectMeta: meta("cairn:batteries")}, &rbacv1.RoleBinding{ObjectMeta: meta("cairn:batteries")},
		&admissionv1.ValidatingAdmissionPolicy{ObjectMeta: policy}, &admissionv1.ValidatingAdmissionPolicyBinding{ObjectMeta: policy},
	)
	for name, role := range map[string]string{"a": "server", "b": "server", "till": "agent"} {
		all = append(all, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}, secret("cairn-node-"+name, nodeType, "role", role, "authorities", "mark"))
	}
	dir := t.TempDir()
	c := &oldCluster{t: t, api: fake.NewClientset(all...), keys: join.Keys{TLSDir: dir, EncryptionFile: filepath.Join(dir, "encryption.yaml")}}
	_, err := pki.EnsureCAs(pki.Options{Dir: dir})
	must(t, errors.Join(err, os.WriteFile(c.keys.EncryptionFile, []byte("a key"), 0o600)))
	c.Cluster = Cluster{Client: c.api, Dynamic: dynamicfake.NewSimpleDynamicClient(runtime.NewScheme()), EncryptionFile: c.keys.EncryptionFile}
	return c
}

// declare ends the trial of machines.
func (c *oldCluster) declare(names ...string) {
	c.t.Helper()
	for _, name := range names {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{Annotation: migrate.Current.String()}}}
		_, err := c.api.CoreV1().Nodes().Update(c.t.Context(), n, metav1.UpdateOptions{})
		must(c.t, err)
	}
}

// confirm is declare, and gives the leading server a turn.
func (c *oldCluster) confirm(names ...string) (done bool) {
	c.t.Helper()
	c.declare(names...)
	done, err := c.advance(c.t.Context())
	must(c.t, err)
	return done
}

func (c *oldCluster) value(name, key string) string {
	c.t.Helper()
	s, err := c.api.CoreV1().Secrets(namespace).Get(c.t.Context(), name, metav1.GetOptions{})
	must(c.t, err)
	return string(s.Data[key])
}

func (c *oldCluster) wantToken(id, secret string) {
	c.t.Helper()
	if text, err := join.TokenText(c.t.Context(), c.api, c.keys, id); err != nil || !strings.HasSuffix(text, ":"+secret) {
		c.t.Errorf("TokenText(%s) = %q, %v; want the secret %s", id, text, err, secret)
	}
}

// has names what the cluster has of the things that the migrations add or remove.
func (c *oldCluster) has() string {
	ctx, get := c.t.Context(), metav1.GetOptions{}
	exists := func(_ any, err error) bool { return err == nil }
	var all []string
	for name, there := range map[string]bool{
		"secret":            c.value("cairn-token-agent", "secret") == agentSecret,
		"authorities":       c.value("cairn-node-till", "authorities") == "mark",
		"cas":               c.value("cairn-node-till", "cas") == "mark",
		"policy":            exists(c.api.AdmissionregistrationV1().ValidatingAdmissionPolicies().Get(ctx, "cairn-node-pod-cidrs", get)),
		"policy-binding":    exists(c.api.AdmissionregistrationV1().ValidatingAdmissionPolicyBindings().Get(ctx, "cairn-node-pod-cidrs", get)),
		"batteries":         exists(c.api.CoreV1().ConfigMaps(namespace).Get(ctx, "cairn-batteries", get)),
		"batteries-role":    exists(c.api.RbacV1().Roles(namespace).Get(ctx, "cairn:batteries", get)),
		"batteries-binding": exists(c.api.RbacV1().RoleBindings(namespace).Get(ctx, "cairn:batteries", get)),
		"addons":            exists(c.api.CoreV1().ConfigMaps(namespace).Get(ctx, "cairn-addons", get)),
		"addons-role":       exists(c.api.RbacV1().Roles(namespace).Get(ctx, "cairn:addons", get)),
		"addons-binding":    exists(c.api.RbacV1().RoleBindings(namespace).Get(ctx, "cairn:addons", get)),
		"format":            exists(c.api.CoreV1().ConfigMaps(namespace).Get(ctx, formatMap, get)),
	} {
		if there {
			all = append(all, name)
		}
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

const (
	withAddons    = "addons addons-binding addons-role "
	withBatteries = "batteries batteries-binding batteries-role "
	finished      = withAddons + "cas format"
)

func TestRollout(t *testing.T) {
	const both = withAddons + "authorities " + withBatteries + "cas policy policy-binding secret"
	c := newOldCluster(t)
	must(t, c.Convert(t.Context()))
	for _, step := range []struct {
		confirmed []string
		want      string
	}{{nil, both}, {[]string{"a"}, both}, {[]string{"b"}, withAddons + withBatteries + "cas"}, {[]string{"till"}, finished}} {
		done := c.confirm(step.confirmed...)
		if got := c.has(); got != step.want || done != (step.want == finished) {
			t.Errorf("with %q confirmed: done %v, and the cluster has %q; want %q", step.confirmed, done, got, step.want)
		}
		c.wantToken("agent", agentSecret)
	}
	m, err := c.api.CoreV1().ConfigMaps(namespace).Get(t.Context(), "cairn-addons", metav1.GetOptions{})
	must(t, err)
	if diff := cmp.Diff(map[string]string{"dns": "true"}, m.Data); diff != "" {
		t.Errorf("the add-ons (-want +got):\n%s", diff)
	}
}

func TestServerWithoutNodeHoldsUp(t *testing.T) {
	c := newOldCluster(t, secret("cairn-node-joining", nodeType, "role", "server"))
	if c.confirm("a", "b", "till") || c.value("cairn-token-agent", "secret") == "" {
		t.Errorf("the migration is finished: the cluster has %q", c.has())
	}
}

func TestTokenOfAnEarlierServer(t *testing.T) {
	c := newOldCluster(t)
	c.confirm("a")
	must(t, c.api.Tracker().Add(secret("cairn-token-late", tokenType, "secret", "made-during-the-rollout", "role", "agent")))
	c.confirm("b", "till")
	c.wantToken("late", "made-during-the-rollout")
}

// TestConfigTokens starts the founding server on trial. The earlier release must still find its keys, and the secret of a revoked token
// must not become a token for servers.
func TestConfigTokens(t *testing.T) {
	const own = "a-secret-of-the-tills-0421"
	hash := fmt.Sprintf("%x", sha256.Sum256([]byte(revokedSecret)))
	c := newOldCluster(t,
		secret("cairn-token-config", tokenType, "instead", "gone", "secret-hash", hash),
		secret("cairn-token-config-agent", tokenType, "secret", own, "role", "agent"))
	c.ConfigTokens = []string{revokedSecret, own}
	must(t, c.Convert(t.Context()))
	must(t, join.Found(t.Context(), c.api, join.FoundOptions{
		Token: revokedSecret, AgentToken: own, Settings: membership.DefaultSettings(), Node: "a", Keys: c.keys,
	}))
	c.wantToken("config-agent", own)
	got := []string{c.value("cairn-token-config", "instead"), c.value("cairn-token-config", "secret-hash"), c.value("cairn-token-config-agent", "secret")}
	if diff := cmp.Diff([]string{"gone", hash, own}, got); diff != "" {
		t.Errorf("on trial (-want +got):\n%s", diff)
	}
	c.confirm("a", "b")
	if left := c.value("cairn-token-config", "secret-hash") + c.value("cairn-token-config-agent", "secret"); left != "" {
		t.Errorf("a reader of Secrets still finds %q", left)
	}
}

func TestRotationUnderWay(t *testing.T) {
	for _, tt := range []struct {
		successor        string
		onTrial, refused bool
	}{{"server-ca", true, true}, {"server-ca", false, false}, {"service-account", true, false}} {
		c := newOldCluster(t, secret("cairn-rotation", "cairn-os.io/rotation", "state.json", `{"successors":[{"name":"`+tt.successor+`"}]}`))
		c.OnTrial = func(context.Context) (bool, error) { return tt.onTrial, nil }
		if err := c.Convert(t.Context()); (err != nil) != tt.refused {
			t.Errorf("%+v: Convert() = %v", tt, err)
		}
	}
}

// TestPowerCut ends a migration at each of its requests, and starts it again.
func TestPowerCut(t *testing.T) {
	errCut := errors.New("the power is cut")
	for cut := 1; ; cut++ {
		c, left := newOldCluster(t), cut
		c.declare("a", "b", "till")
		c.api.PrependReactor("*", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
			left--
			return left < 0, nil, errCut
		})
		_, err := c.advance(t.Context())
		left = 1000
		if !c.confirm() || c.has() != finished {
			t.Fatalf("after a cut at request %d the cluster has %q; want %q", cut, c.has(), finished)
		}
		c.wantToken("agent", agentSecret)
		if err == nil {
			return
		}
	}
}

func TestLaterFormatIsRefused(t *testing.T) {
	c := newOldCluster(t, &corev1.ConfigMap{ObjectMeta: meta(formatMap), Data: map[string]string{formatKey: (migrate.Current + 1).String()}})
	before := c.has()
	if err := c.Convert(t.Context()); !errors.Is(err, migrate.ErrLater) || c.has() != before {
		t.Errorf("Convert() = %v, and the cluster has %q; want %v and %q", err, c.has(), migrate.ErrLater, before)
	}
}
