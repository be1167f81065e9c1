package join

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/token"
)

func TestFoundIsIdempotent(t *testing.T) {
	c := newCluster(t)
	texts := map[string]string{}
	for _, id := range []string{serverToken, agentToken, token.Config} {
		texts[id] = c.token(id)
	}
	before := c.identityOf("first")
	c.found(plainSecret)
	for id, text := range texts {
		if got := c.token(id); got != text {
			t.Errorf("token %s changed", id)
		}
	}
	if c.identityOf("first") != before {
		t.Error("the record of the first server changed")
	}
	// Settings are fixed.
	other := membership.DefaultSettings()
	other.Flannel = "none"
	if err := createSettings(t.Context(), c.client, other); err != nil {
		t.Fatal(err)
	}
	if s, err := LoadSettings(t.Context(), c.client); err != nil || s.Flannel != "wireguard" {
		t.Errorf("settings %+v, %v", s, err)
	}
	// Earlier releases made this token again.
	if err := RevokeToken(t.Context(), c.client, agentToken); err != nil {
		t.Fatal(err)
	}
	c.found(plainSecret)
	if _, err := getToken(t.Context(), c.client, agentToken); !IsRefusal(err) {
		t.Error("the revoked token came back")
	}
}

func TestConfigTokenFollows(t *testing.T) {
	c := newCluster(t)
	joins := func(text string) error {
		c.advance(time.Hour)
		o, _ := c.machine(membership.Witness, fmt.Sprintf("w%d", c.clock().Unix()), text)
		return run(t, o)
	}
	if err := joins(c.token(token.Config)); err != nil { // the pinned form of a chosen secret
		t.Error(err)
	}
	c.found("another-secret")
	if err := joins(plainSecret); !IsRefusal(err) {
		t.Errorf("the old secret: %v", err)
	}
	if err := joins("another-secret"); err != nil {
		t.Error(err)
	}
	c.found(otherPin(t, token.Token{Pin: mustPin(t, c), ID: token.Config, Secret: "mine"}.String()))
	if !strings.Contains(c.log.String(), "names another cluster's CA") {
		t.Error("no warning about a foreign pin")
	}
	mine := token.Token{Pin: mustPin(t, c), ID: token.Config, Secret: "mine"}.String()
	for _, text := range []string{mine, "mine"} {
		if err := joins(text); err != nil {
			t.Error(err)
		}
	}
	if err := joins("another-secret"); !IsRefusal(err) {
		t.Errorf("the old secret: %v", err)
	}
	c.found("two words")
	if !strings.Contains(c.log.String(), "of no use") {
		t.Error("no word about a token that cannot be read")
	}
	if err := joins(mine); !IsRefusal(err) {
		t.Errorf("a removed token: %v", err)
	}
	if err := joins("another-secret"); !IsRefusal(err) {
		t.Errorf("a removed token: %v", err)
	}
	if err := RevokeToken(t.Context(), c.client, token.Config); !IsRefusal(err) {
		t.Errorf("RevokeToken(config) = %v", err)
	}
}

func TestTokens(t *testing.T) {
	c := newCluster(t)
	text, id := c.create(TokenRequest{Role: "server", TTL: time.Hour, Once: true, Description: "for the till"})
	list, err := ListTokens(t.Context(), c.client)
	if err != nil {
		t.Fatal(err)
	}
	var ids []string
	for _, info := range list {
		ids = append(ids, info.ID)
		if info.ID != id {
			continue
		}
		left := time.Until(info.Expires)
		if info.Role != "server" || !info.Once || info.Description != "for the till" || left > time.Hour || left < 50*time.Minute || info.Created.IsZero() {
			t.Errorf("info %+v", info)
		}
	}
	if len(ids) != 4 {
		t.Errorf("ids %v; want three and %s", ids, id)
	}
	if again, err := TokenText(t.Context(), c.client, c.keys(), id); err != nil || again != text {
		t.Errorf("TokenText = %q, %v; want %q", again, err, text)
	}
	for _, bad := range []TokenRequest{{Role: "witness"}, {Role: "x"}, {TTL: -1}} {
		if _, _, err := CreateToken(t.Context(), c.client, c.keys(), bad); !IsRefusal(err) {
			t.Errorf("CreateToken(%+v) = %v", bad, err)
		}
	}
	for _, id := range []string{"nope", "../x", ""} {
		if err := RevokeToken(t.Context(), c.client, id); !IsRefusal(err) {
			t.Errorf("RevokeToken(%q) = %v", id, err)
		}
	}
	// A Secret that only has the name is no token.
	c.add(&corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: TokenPrefix + "fake", Namespace: Namespace}, Data: map[string][]byte{keySeed: []byte("x"), keyRole: []byte("server")}})
	if _, err := TokenText(t.Context(), c.client, c.keys(), "fake"); !IsRefusal(err) {
		t.Errorf("TokenText of an opaque Secret = %v", err)
	}
	o, _ := c.machine(membership.Server, "s", token.Token{Pin: mustPin(t, c), ID: "fake", Secret: "x"}.String())
	wantRefusal(t, o, run(t, o), CodeToken)
}

func mustPin(t *testing.T, c *cluster) string {
	t.Helper()
	keys, err := c.keys().load()
	if err != nil {
		t.Fatal(err)
	}
	return keys.pin
}

// TestDamagedTokens shows that a token whose Secret was edited by hand admits nobody it should not.
func TestDamagedTokens(t *testing.T) {
	c := newCluster(t)
	for name, change := range map[string]func(map[string][]byte){
		"no secret":         func(d map[string][]byte) { delete(d, keySeed) },
		"no role":           func(d map[string][]byte) { delete(d, keyRole) },
		"unreadable expiry": func(d map[string][]byte) { d[keyExpires] = []byte("tomorrow") },
	} {
		text, id := c.create(TokenRequest{Role: "server"})
		s, err := c.client.CoreV1().Secrets(Namespace).Get(t.Context(), TokenPrefix+id, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		change(s.Data)
		if _, err := c.client.CoreV1().Secrets(Namespace).Update(t.Context(), s, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		o, _ := c.machine(membership.Agent, "a", text)
		if err := run(t, o); !IsRefusal(err) {
			t.Errorf("%s: Run = %v; want a refusal", name, err)
		}
	}
}

func TestBeforeFound(t *testing.T) {
	c := newCluster(t)
	if err := c.client.CoreV1().ConfigMaps(Namespace).Delete(t.Context(), SettingsName, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := LoadSettings(t.Context(), c.client); !apierrors.IsNotFound(err) {
		t.Errorf("LoadSettings = %v; want NotFound", err)
	}
	o, _ := c.machine(membership.Agent, "a", c.token(agentToken))
	if err := run(t, o); err == nil || IsRefusal(err) {
		t.Errorf("Run = %v; want an error that passes", err)
	}
}

func TestDecide(t *testing.T) {
	now := time.Date(2026, 11, 20, 12, 0, 0, 0, time.UTC)
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	node := func(id string, role membership.Role, joined time.Time, lease string) *record {
		return &record{NodeRecord: NodeRecord{Name: "n", Identity: id, Role: role, Joined: joined}, heard: lease}
	}
	const long = aliveWithin
	for _, tt := range []struct {
		name  string
		have  *record
		heard heard
		role  membership.Role
		token string
		want  Code
	}{
		{"free", nil, heard{}, membership.Agent, "agent", ""},
		{"alive without a record", nil, heard{sign: "2", node: true}, membership.Agent, "agent", CodeName},
		{"silent without a record", nil, heard{sign: "2", node: true, quiet: long}, membership.Agent, "agent", ""},
		{"own", node("me", membership.Agent, ago(time.Second), ""), heard{sign: "2", node: true}, membership.Agent, "agent", ""},
		{"alive", node("it", membership.Agent, ago(time.Hour), ""), heard{sign: "2", node: true}, membership.Agent, "server", CodeName},
		{"lost", node("it", membership.Agent, ago(time.Hour), ""), heard{sign: "2", node: true, lost: true}, membership.Agent, "agent", ""},
		{"Node deleted", node("it", membership.Agent, ago(time.Hour), ""), heard{sign: "2"}, membership.Agent, "agent", ""},
		{"silent for a minute, and nobody says that it is lost", node("it", membership.Agent, ago(time.Hour), ""), heard{sign: "2", node: true, quiet: long}, membership.Agent, "agent", ""},
		{"starting", node("it", membership.Agent, ago(2*time.Minute), ""), heard{quiet: long}, membership.Agent, "agent", CodeName},
		{"starting after a lost one", node("it", membership.Agent, ago(2*time.Minute), "2"), heard{sign: "2", node: true, lost: true, quiet: long}, membership.Agent, "agent", CodeName},
		{"started after a lost one, and lost", node("it", membership.Agent, ago(2*time.Minute), "2"), heard{sign: "3", node: true, lost: true}, membership.Agent, "agent", ""},
		{"never started", node("it", membership.Agent, ago(settling), ""), heard{quiet: long}, membership.Agent, "agent", ""},
		{"never started, not looked at for long", node("it", membership.Agent, ago(settling), ""), heard{}, membership.Agent, "agent", CodeName},
		{"record from the future", node("it", membership.Agent, ago(-time.Hour), ""), heard{quiet: long}, membership.Agent, "agent", ""},
		{"wiped server", node("it", membership.Server, ago(time.Hour), ""), heard{sign: "2", node: true, lost: true}, membership.Server, "server", ""},
		{"server in the store", node("it", membership.Server, ago(time.Hour), ""), heard{sign: "2", node: true, lost: true, online: true}, membership.Server, "server", CodeName},
		{"agent becomes server", node("it", membership.Agent, ago(time.Hour), ""), heard{quiet: long}, membership.Server, "server", ""},
		{"server becomes agent", node("me", membership.Server, ago(time.Hour), ""), heard{}, membership.Agent, "server", CodeRole},
		{"server's name, agent's token", node("me", membership.Server, ago(time.Hour), ""), heard{}, membership.Agent, "agent", CodeRole},
		{"witness's name, agent's token", node("it", membership.Witness, ago(time.Hour), ""), heard{}, membership.Agent, "agent", CodeRole},
	} {
		c := claim{record{NodeRecord: NodeRecord{Name: "n", Identity: "me", Role: tt.role, Joined: now}}, tt.token, now}
		err := c.decide(tt.have, tt.heard)
		var got Code
		if r, ok := err.(*Refusal); ok {
			got = r.Code
		}
		if got != tt.want {
			t.Errorf("%s: decide = %v; want %q", tt.name, err, tt.want)
		}
	}
}

func TestCheckVersion(t *testing.T) {
	for _, tt := range []struct {
		server, machine string
		want            Code
	}{
		{"v1.36.4", "v1.36.4", ""}, {"v1.36.4", "v1.36.9", ""}, {"v1.36.4", "1.35.0", ""}, {"v1.36.4", "v1.36.4+cairn.1", ""},
		{"v1.36.4", "v1.37.0", CodeVersion}, {"v1.36.4", "v2.0.0", CodeVersion}, {"v1.36.4", "new", CodeRequest}, {"v1.36.4", "", CodeRequest},
	} {
		err := checkVersion(tt.server, tt.machine)
		var got Code
		if r, ok := err.(*Refusal); ok {
			got = r.Code
		}
		if got != tt.want {
			t.Errorf("checkVersion(%s, %s) = %v; want %q", tt.server, tt.machine, err, tt.want)
		}
	}
}

func TestSealer(t *testing.T) {
	s := sealer{master: []byte("m"), salt: []byte("salt"), label: labelRequest, ca: sha256.Sum256([]byte("ca")), id: "x"}
	sealed, err := s.seal([]byte("text"))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := s.open(sealed); err != nil || string(got) != "text" {
		t.Fatalf("open = %q, %v", got, err)
	}
	for name, change := range map[string]func(*sealer){
		"secret": func(s *sealer) { s.master = []byte("n") },
		"salt":   func(s *sealer) { s.salt = []byte("other") },
		"label":  func(s *sealer) { s.label = labelAnswer },
		"ca":     func(s *sealer) { s.ca = sha256.Sum256([]byte("mallory")) },
		"id":     func(s *sealer) { s.id = "y" },
		"answer": func(s *sealer) { *s = s.answering([]byte("t")) },
	} {
		other := s
		change(&other)
		if _, err := other.open(sealed); err == nil {
			t.Errorf("opened with another %s", name)
		}
	}
	for n := range sealed {
		if _, err := s.open(sealed[:n]); err == nil {
			t.Errorf("opened %d of %d bytes", n, len(sealed))
		}
	}
}

// TestStretcher shows that chosen secrets are stretched once per cluster, and others not at all.
func TestStretcher(t *testing.T) {
	var s stretcher
	ca, other := sha256.Sum256([]byte("a")), sha256.Sum256([]byte("b"))
	if got, err := s.master(serverToken, "x", ca); err != nil || string(got) != "x" || s.known != nil {
		t.Errorf("master of a made secret = %q, %v", got, err)
	}
	one, err := s.master("", "x", ca)
	if err != nil {
		t.Fatal(err)
	}
	two, err := s.master(token.Config, "x", ca)
	if err != nil || &one[0] != &two[0] {
		t.Errorf("the second time the key was derived again, error %v", err)
	}
	if three, err := s.master("", "x", other); err != nil || string(three) == string(one) {
		t.Errorf("one key for two clusters: %v", err)
	}
}

// TestUnknownTokensTakeAsLong compares what is done for a token that exists and one that does not.
func TestUnknownTokensTakeAsLong(t *testing.T) {
	for _, id := range []string{"", serverToken, "nope"} {
		if got := named(id, "decoy", []tokenRecord{{TokenInfo: TokenInfo{ID: serverToken}, secret: "s"}}); got.secret == "" {
			t.Errorf("named(%q) = %v; want something to try", id, got)
		}
	}
}
