package join

import (
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/cluster/token"
)

func (c *cluster) parsed(id string) token.Token {
	c.t.Helper()
	parsed, err := token.Parse(c.token(id))
	if err != nil {
		c.t.Fatal(err)
	}
	return parsed
}

// TestReaderOfSecrets plays a thief who has read all Secrets, and tries each of their values as the secret of its token.
func TestReaderOfSecrets(t *testing.T) {
	c := newCluster(t)
	secrets, err := listSecrets(t.Context(), c.client, TokenType)
	if err != nil || len(secrets) != 3 {
		t.Fatalf("%d tokens, %v; want 3", len(secrets), err)
	}
	for _, s := range secrets {
		real := c.parsed(strings.TrimPrefix(s.Name, TokenPrefix))
		for key, value := range s.Data {
			if strings.Contains(string(value), real.Secret) {
				t.Errorf("%s of %s has the token's secret", key, s.Name)
			}
			guess, err := token.Parse(token.Token{Pin: real.Pin, ID: real.ID, Secret: string(value)}.String())
			if err != nil {
				continue
			}
			c.advance(time.Hour) // for the limit of failures
			o, _ := c.machine(membership.Agent, "thief", guess.String())
			wantRefusal(t, o, run(t, o), CodeToken)
		}
	}
}

// TestWriterOfSecrets plays a thief who plants a token for servers.
func TestWriterOfSecrets(t *testing.T) {
	c := newCluster(t)
	planted := newToken("planted", TokenRequest{Role: "server"}, c.clock())
	planted.Data[keySeed] = nil
	config, err := c.client.CoreV1().Secrets(Namespace).Get(t.Context(), TokenPrefix+token.Config, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	planted.Data[keyEncrypted] = config.Data[keyEncrypted] // of a secret that he knows
	c.add(planted)
	o, _ := c.machine(membership.Server, "thief", token.Token{Pin: mustPin(t, c), ID: "planted", Secret: plainSecret}.String())
	wantRefusal(t, o, run(t, o), CodeToken)
}

func TestNewClusterHasNoToken(t *testing.T) {
	c := newCluster(t)
	c.client = fake.NewClientset()
	c.found("")
	all, err := ListTokens(t.Context(), c.client)
	if err != nil || len(all) > 0 {
		t.Errorf("a new cluster has the tokens %+v, %v; want none", all, err)
	}
}

// TestRotationReplacesSecrets plays a thief who puts the new CA's hash, which is public, before a secret that he copied.
func TestRotationReplacesSecrets(t *testing.T) {
	c := newRotating(t)
	stolen := c.parsed(serverToken)
	c.bring(pki.Trust, pki.Succeed, pki.Retire)
	now := c.parsed(serverToken)
	stolen.Pin = now.Pin
	o, _ := c.machine(membership.Server, "thief", stolen.String())
	wantRefusal(t, o, run(t, o), CodeToken)
	o, _ = c.machine(membership.Server, "second", now.String())
	mustRun(t, o)
}

func TestTokenOfOneNode(t *testing.T) {
	c := newCluster(t)
	for i, role := range []membership.Role{membership.Server, membership.Witness, membership.Agent} {
		name := fmt.Sprint("till-", i)
		text, _ := c.create(TokenRequest{Role: string(role), Node: name})
		c.advance(time.Hour)
		o, _ := c.machine(role, "another", text)
		wantRefusal(t, o, run(t, o), CodeRole)
		for _, other := range []membership.Role{membership.Server, membership.Witness, membership.Agent} {
			if o, _ := c.machine(other, name, text); other != role {
				wantRefusal(t, o, run(t, o), CodeRole)
			}
		}
		o, _ = c.machine(role, name, text)
		o.Addresses[0] = o.Addresses[0].Next()
		for range i {
			o.Addresses[0] = o.Addresses[0].Next()
		}
		mustRun(t, o)
	}
}
