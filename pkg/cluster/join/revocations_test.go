package join

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/revocation"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// deleteNode does what the controller of Nodes does after "kubectl delete node".
func (c *cluster) deleteNode(name string, spared ...string) {
	c.t.Helper()
	_ = c.client.CoreV1().Nodes().Delete(c.t.Context(), name, metav1.DeleteOptions{}) // it may have none
	must(c.t, Remove(c.t.Context(), c.client, c.secretOf(name), func(context.Context, string) ([]string, error) { return spared, nil }))
}

// backUp returns a function that takes the Secrets back to what they are now.
func (c *cluster) backUp() (restore func()) {
	secrets := c.client.CoreV1().Secrets(Namespace)
	then, err := secrets.List(c.t.Context(), metav1.ListOptions{})
	must(c.t, err)
	return func() {
		now, err := secrets.List(c.t.Context(), metav1.ListOptions{})
		must(c.t, err)
		for _, s := range now.Items {
			must(c.t, secrets.Delete(c.t.Context(), s.Name, metav1.DeleteOptions{}))
		}
		for _, s := range then.Items {
			c.add(&s)
		}
	}
}

func (c *cluster) revocations() []revocation.Revocation {
	all, err := listRevocations(c.t.Context(), c.client)
	must(c.t, err)
	return all
}

func TestDeletedNodeNeedsNewToken(t *testing.T) {
	const otherSecret = "another-horse-another-battery"
	type machine struct {
		name string
		same bool // it has the identity of the deleted one
	}
	itself, renamed, successor, stranger := machine{"till", true}, machine{"other", true}, machine{"till", false}, machine{"other", false}
	old := func(text string) func(*cluster, string) string { return func(*cluster, string) string { return text } }
	own := func(_ *cluster, text string) string { return text }
	created := func(c *cluster, _ string) string { text, _ := c.create(TokenRequest{Once: true}); return text }
	for _, tt := range []struct {
		name   string
		once   bool // the token by which the deleted machine had joined
		who    machine
		token  func(c *cluster, own string) string // after the removal
		admits bool
	}{
		{"itself, with its token", false, itself, own, false},
		{"itself, repeating its one use", true, itself, own, false},
		{"itself, under another name", false, renamed, own, false},
		{"itself, with the config file's token", false, itself, old(plainSecret), false},
		{"its name, with its token", false, successor, own, false},
		{"its name, with the config file's token", false, successor, old(plainSecret), false},
		{"its name, with that secret as agent_token", false, successor, func(c *cluster, _ string) string {
			c.agents = plainSecret
			c.found(otherSecret)
			return plainSecret
		}, false},
		{"another machine, with its token", false, stranger, own, true},
		{"another machine, with the config file's token", false, stranger, old(plainSecret), true},
		{"itself, with a new token", false, itself, created, true},
		{"its name, with a new token", false, successor, created, true},
		{"itself, with a new secret in the config file", false, itself, func(c *cluster, _ string) string { c.found(otherSecret); return otherSecret }, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newCluster(t)
			text, _ := c.create(TokenRequest{Once: tt.once, TTL: time.Hour})
			till, _ := c.machine(membership.Agent, "till", text)
			mustRun(t, till)
			c.deleteNode("till")
			o, _ := c.machine(membership.Agent, tt.who.name, tt.token(c, text))
			if tt.who.same {
				o.Dir = till.Dir
				o.ObtainNode = c.obtain(&o)
				must(t, o.unjoin())
			}
			if err := run(t, o); tt.admits {
				must(t, err)
			} else {
				wantRefusal(t, o, err, CodeToken, "till was removed", "is older")
			}
		})
	}
}

// TestNameIsFreeAgain replaces the successor of a deleted node as any other agent, with the file that it had.
func TestNameIsFreeAgain(t *testing.T) {
	c := newCluster(t)
	first, _ := c.machine(membership.Agent, "till", plainSecret)
	mustRun(t, first)
	installing, id := c.create(TokenRequest{Once: true, Node: "till"})
	c.deleteNode("till", id)
	second, _ := c.machine(membership.Agent, "till", installing)
	mustRun(t, second)
	must(t, first.unjoin())
	if _, err := c.again(t, first, 10*time.Minute, nil); refusalCode(err) != CodeToken {
		t.Errorf("the deleted machine asks for its name, whose holder is off: %v; want its token refused", err)
	}
	third, _ := c.machine(membership.Agent, "till", plainSecret)
	_, err := c.again(t, third, 10*time.Minute, nil)
	must(t, err)
}

func TestRenameIsNoRemoval(t *testing.T) {
	c := newCluster(t)
	o, _ := c.machine(membership.Agent, "till", plainSecret)
	mustRun(t, o)
	o.Node = "counter"
	o.ObtainNode = c.obtain(&o)
	mustRun(t, o)
	if c.deleteNode("till"); len(c.revocations()) > 0 {
		t.Errorf("the revocations are %+v; want none", c.revocations())
	}
}

// TestReapply goes back to a store from before a token was revoked, and from before three nodes were deleted.
func TestReapply(t *testing.T) {
	c := newCluster(t)
	ctx := t.Context()
	machines := map[string]Joiner{}
	for _, name := range []string{"stays", "deleted", "renamed"} {
		machines[name], _ = c.machine(membership.Agent, name, plainSecret)
		mustRun(t, machines[name])
	}
	restore := c.backUp()
	moved := machines["renamed"]
	moved.Node = "moved"
	moved.ObtainNode = c.obtain(&moved)
	mustRun(t, moved)
	for _, name := range []string{"renamed", "moved", "deleted", "first"} {
		c.deleteNode(name)
	}
	must(t, RevokeToken(ctx, c.client, agentToken))
	known := c.revocations()

	restore()
	c.heartbeat("deleted")
	var withdrawn []string
	withdraw := func(_ context.Context, node string) ([]string, error) {
		withdrawn = append(withdrawn, node)
		return nil, nil
	}
	must(t, Reapply(ctx, c.client, known, "first", withdraw))
	wantNodes := func(want ...string) {
		t.Helper()
		records, err := ListNodes(ctx, c.client)
		if must(t, err); !slices.EqualFunc(records, want, func(r NodeRecord, name string) bool { return r.Name == name }) {
			t.Errorf("the records are %+v; want %v", records, want)
		}
	}
	wantNodes("first", "stays")
	nodes, _ := c.client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if slices.Sort(withdrawn); len(nodes.Items) > 0 || !slices.Equal(withdrawn, []string{"deleted", "renamed"}) {
		t.Errorf("the Nodes %v are left, and the approvals of %v are withdrawn", nodes.Items, withdrawn)
	}
	if tokens, _ := ListTokens(ctx, c.client); len(tokens) != 2 || tokens[0].ID != "config" || tokens[1].ID != serverToken {
		t.Errorf("the tokens are %+v; want all but the revoked one", tokens)
	}
	o := machines["deleted"]
	must(t, o.unjoin())
	wantRefusal(t, o, run(t, o), CodeToken, "is older")

	o.Token, _ = c.create(TokenRequest{})
	mustRun(t, o)
	must(t, Reapply(ctx, c.client, known, "first", withdraw)) // the next start
	wantNodes("deleted", "first", "stays")
}

func TestObsoleteRevocationsEnd(t *testing.T) {
	c := newCluster(t)
	for id, expires := range map[string]time.Time{"lasting": {}, "old": time.Now().AddDate(-1, 0, 0)} {
		must(t, createRevocation(t.Context(), c.client, revocation.Revocation{Kind: revocation.Token, ID: id, Expires: expires}))
	}
	must(t, Reapply(t.Context(), c.client, nil, "first", nil))
	if left := c.revocations(); len(left) != 1 || left[0].ID != "lasting" {
		t.Errorf("the revocations are %+v; want that of the lasting token", left)
	}
}

func TestFullStorePutsOut(t *testing.T) {
	c := newCluster(t)
	o, _ := c.machine(membership.Agent, "till", plainSecret)
	mustRun(t, o)
	full := errors.New("database space exceeded")
	c.client.PrependReactor("create", "secrets", func(clienttesting.Action) (bool, runtime.Object, error) { return true, nil, full })
	if err := Remove(t.Context(), c.client, c.secretOf("till"), nil); !errors.Is(err, full) {
		t.Errorf("Remove = %v; want the store's error", err)
	}
	if err := RevokeToken(t.Context(), c.client, agentToken); !errors.Is(err, full) {
		t.Errorf("RevokeToken = %v; want the store's error", err)
	}
	r, _ := getRecord(t.Context(), c.client, "till")
	if _, err := getToken(t.Context(), c.client, agentToken); r != nil || err == nil {
		t.Errorf("the record %+v or the token is left", r)
	}
}

func TestDescriptionIsOneLine(t *testing.T) {
	c := newCluster(t)
	if _, _, err := CreateToken(t.Context(), c.client, c.keys(), TokenRequest{Description: "a\n\x1b[2J"}); !IsRefusal(err) {
		t.Errorf("CreateToken = %v; want a refusal", err)
	}
}

// TestLostBeforeItsLease loses an agent within the 10 s between its Node and its Lease. It has started, so its name is free after a minute.
func TestLostBeforeItsLease(t *testing.T) {
	c := newCluster(t)
	machine := func() Joiner { o, _ := c.machine(membership.Agent, "till", plainSecret); return o }
	mustRun(t, machine())
	c.add(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "till"}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{
		{Type: corev1.NodeReady, Status: corev1.ConditionTrue, LastHeartbeatTime: metav1.Unix(7, 0)},
	}}})
	if took, err := c.again(t, machine(), 10*time.Minute, nil); err != nil || took != aliveWithin {
		t.Errorf("the replacement gets the name after %v: %v; want %v", took, err, aliveWithin)
	}
	// That heartbeat says nothing of the replacement.
	if took, err := c.again(t, machine(), 10*time.Minute, nil); err != nil || took != settling {
		t.Errorf("a third machine gets the name after %v: %v; want %v", took, err, settling)
	}
}
