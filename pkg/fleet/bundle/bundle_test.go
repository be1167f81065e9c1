package bundle_test

import (
	"bytes"
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hiddeco/sshsig"
	"go.yaml.in/yaml/v3"
	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/fleet/bundle"
	"github.com/cairn-os/cairn/pkg/fleet/bundle/bundletest"
)

const prices = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: prices}\n"

func other(name string) string { return strings.Replace(prices, "prices", name, 1) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func directory(t *testing.T, files bundle.Files) string {
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		must(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)))
	}
	return dir
}

func TestRead(t *testing.T) {
	utf16 := "\xff\xfe" + strings.Join(strings.Split(strings.ReplaceAll(prices, "\n", "\r\n"), ""), "\x00") + "\x00"
	dir := directory(t, bundle.Files{
		"README.md": "", ".git/HEAD": "", "manifests/.DS_Store": "", "manifests/till/A.YAML": utf16, "manifests/gone.yaml": "# removed\n",
		"manifests/list.json": `{"apiVersion": "v1", "kind": "List", "items": []}`, "manifests/two.yml": "---\n" + other("a") + "---\n---\n" + other("b"),
		"config/all.yaml": "cairn:\n  network: {nameservers: [10.%{LABEL:net}%.0.1]}\n",
	})
	must(t, os.Symlink("all.yaml", dir+"/config/agents.yaml"))
	files, err := bundle.Read(dir)
	if got := slices.Sorted(maps.Keys(files)); err != nil || len(got) != 6 || files["manifests/till/A.YAML"] != prices {
		t.Errorf("Read = %q, %v; want six files, as UTF-8", files, err)
	}
	must(t, os.Symlink(".", dir+"/manifests/again"))
	if _, err := bundle.Read(dir); err == nil || !strings.Contains(err.Error(), "circle") {
		t.Errorf("Read with a link in a circle = %v", err)
	}
}

func TestReadRefuses(t *testing.T) {
	many := bundle.Files{}
	for i := range bundle.MaxFiles + 1 {
		many[fmt.Sprintf("manifests/%d.yaml", i)] = "#"
	}
	for want, files := range map[string]bundle.Files{
		"has no files":                      {"README.md": "x"},
		"shop.yaml has no place":            {"shop.yaml": prices},
		"config/server.yaml has no place":   {"config/server.yaml": "#"},
		"a.yaml.txt has no place":           {"manifests/a.yaml.txt": prices},
		"a.yaml is empty":                   {"manifests/a.yaml": ""},
		"UTF-8":                             {"manifests/a.yaml": prices + "data: {a: \xe4}"},
		"at most 1 MiB":                     {"manifests/a.yaml": strings.Repeat("#", 1<<19), "manifests/b.yaml": strings.Repeat("#", 1<<19+1)},
		"and 1000 files":                    many,
		"manifests/a.yaml: line":            {"manifests/a.yaml": prices + "data: [\n"},
		"a.yaml:5: an object needs":         {"manifests/a.yaml": prices + "---\nreplicas: 2\n"},
		"a.yaml:4: %{site}% is no template": {"manifests/a.yaml": prices + "data: {a: %{site}%}"},
		"%{LABEL region}% is no template":   {"manifests/a.yaml": prices + "data: {a: %{LABEL region}%}"},
		"%{LABEL:a} is no template":         {"manifests/a.yaml": prices + "data: {a: '%{LABEL:a}'}"},
		"b.yaml:1: ConfigMap prices is in manifests/a.yaml too": {"manifests/a.yaml": prices, "manifests/b.yaml": prices},
		"a.yaml:4: a template fills only":                       {"manifests/a.yaml": prices + "data: {%{SITE}%: a}"},
		"config/all.yaml:1: ssh_keys":                           {"config/all.yaml": "ssh_keys: [%{SITE}%]"},
		"the key is cut short":                                  {"config/agents.yaml": "ssh_authorized_keys: [ssh-ed25519 AAAA]"},
		"cannot change cairn.fleet":                             {"config/servers.yaml": "cairn: {fleet: {allow: admin}}"},
		"only a boot applies: hostname, run":                    {"config/all.yaml": "{hostname: a, run_cmd: [b]}"},
	} {
		if _, err := bundle.Read(directory(t, files)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Read = %v; want %q", err, want)
		}
	}
}

func filled(t testing.TB, text, value string) (string, error) {
	signed := bundletest.Sign(t, "ci", 1, bundle.Files{"manifests/a.yaml": text})
	head, err := signed.Head()
	must(t, err)
	files, err := signed.Open(head, bundle.Manifests, bundle.Values{Site: "shop-1", Labels: map[string]string{"a/b": value}})
	return files["manifests/a.yaml"], err
}

func TestFill(t *testing.T) {
	for _, tt := range []struct{ text, value, want string }{
		{"a:   1 # as it is", "", "a:   1 # as it is"},
		{"a: %{SITE}% # of %{SITE}%", "", "a: \"shop-1\" # of %{SITE}%\n"},
		{"a: [%{LABEL:a/b}%, x-%{SITE}%, yes, 0421]", "0421", "a: [\"0421\", \"x-shop-1\", yes, 0421]\n"},
		{"a: %{LABEL:a/b}%\n---\nb: '%{LABEL:a/b}%'", "", "a: \"\"\n---\nb: \"\"\n"},
		{"a: |\n  b: %{LABEL:a/b}%\n  c: %{KUBERNETES_API}%\n", "null", "a: |\n  b: null\n  c: %{KUBERNETES_API}%\n"},
		{"# only %{SITE}%\n", "", "# only %{SITE}%\n"},
		{"a: %{LABEL:c}%", "", "manifests/a.yaml:1: the site has no label for %{LABEL:c}%"},
		{"a: %{LABEL:a/b}%", "x; reboot", "manifests/a.yaml:1: the hub's value for %{LABEL:a/b}% is not that of a label"},
		{"a: %{LABEL:a/b}%", "--flag", "manifests/a.yaml:1: the hub's value for %{LABEL:a/b}% is not that of a label"},
		{"a: %{LABEL:a/b}%", "x\n", "manifests/a.yaml:1: the hub's value for %{LABEL:a/b}% is not that of a label"},
		{"a: !!int %{LABEL:a/b}%", "1", "manifests/a.yaml:1: a template fills only a text value, and no key"},
	} {
		got, err := filled(t, tt.text, tt.value)
		if err != nil {
			got = err.Error()
		}
		if got != tt.want {
			t.Errorf("%q with %q = %q; want %q", tt.text, tt.value, got, tt.want)
		}
	}
}

// FuzzFill checks that a hub's value changes nothing but text values.
func FuzzFill(f *testing.F) {
	f.Add("a: [%{LABEL:a/b}%, {b: x%{SITE}%}]\nc: |\n  %{LABEL:a/b}%\n", "true")
	var shape func(n *yaml.Node) string
	shape = func(n *yaml.Node) string {
		text := n.Tag + "("
		for i, child := range n.Content {
			if text += shape(child); n.Kind == yaml.MappingNode && i%2 == 0 {
				text += child.Value
			}
		}
		return text + ")"
	}
	f.Fuzz(func(t *testing.T, text, value string) {
		plain, plainErr := filled(t, text, "x")
		got, err := filled(t, text, value)
		var a, b yaml.Node
		if plainErr != nil || err != nil || yaml.Unmarshal([]byte(plain), &a) != nil {
			return
		}
		if err := yaml.Unmarshal([]byte(got), &b); err != nil || shape(&a) != shape(&b) {
			t.Errorf("%q with %q = %q, %v; want the shape of %q", text, value, got, err, plain)
		}
	})
}

func TestSignature(t *testing.T) {
	files := bundle.Files{"manifests/a.yaml": prices, "config/all.yaml": "cairn: {ntp_servers: [a], time_zone: UTC}", "config/servers.yaml": "cairn: {ntp_servers: [b]}"}
	signed, signers := bundletest.Sign(t, "ci", 7, files), []string{bundletest.Line("nora"), bundletest.Line("ci") + " a comment"}
	head, err := signed.Verify(signers)
	if err != nil || head.Serial != 7 || !signed.Whole(head) || signed.Only(bundle.Agents).Whole(head) {
		t.Fatalf("Verify = %+v, %v", head, err)
	}
	for part, want := range map[bundle.Part]string{bundle.Servers: "[b] UTC", bundle.Agents: "[a] UTC"} {
		opened, err := signed.Only(part).Open(head, part, bundle.Values{})
		must(t, err)
		text, err := opened.Config(part)
		must(t, err)
		if c, err := config.Parse("", text); err != nil || fmt.Sprint(c.Cairn.NTPServers, " ", c.Cairn.TimeZone) != want || opened["manifests/a.yaml"] != "" {
			t.Errorf("%s get %q, and the config %q, %v; want %s", part, opened, text, err, want)
		}
	}
	if got := signed.Dropped(bundle.Files{"config/servers.yaml": ""}); !slices.Equal(got, []string{"config/all.yaml", "manifests/a.yaml"}) {
		t.Errorf("Dropped = %q", got)
	}
	with := func(key string, value []byte) bundle.Signed {
		changed := maps.Clone(signed)
		changed[key] = value
		return changed
	}
	ofCommit, err := sshsig.Sign(bytes.NewReader(signed["head"]), bundletest.Signer("ci"), sshsig.HashSHA512, "git")
	must(t, err)
	for want, forged := range map[string]bundle.Signed{
		"not in cairn.fleet.signers": bundletest.Sign(t, "hub", 7, files), "cannot be read": with("signature", nil),
		"changed after": with("head", bytes.Replace(signed["head"], []byte(":7"), []byte(":8"), 1)), "it was signed": with("signature", ofCommit.Marshal()),
	} {
		if _, err := forged.Verify(signers); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Verify = %v; want %q", err, want)
		}
	}
	if _, err := with("agents", signed["servers"]).Open(head, bundle.Agents, bundle.Values{}); err == nil {
		t.Error("Open takes another part than the one that was signed")
	}
}

func TestLoadSigner(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	plain, err := ssh.MarshalPrivateKey(key, "")
	must(t, err)
	locked, err := ssh.MarshalPrivateKeyWithPassphrase(key, "", []byte("open"))
	must(t, err)
	public, err := ssh.NewPublicKey(key.Public())
	must(t, err)
	dir := directory(t, bundle.Files{
		"plain": strings.ReplaceAll(string(pem.EncodeToMemory(plain)), "\n", "\r\n"), "locked": string(pem.EncodeToMemory(locked)),
		"public": string(ssh.MarshalAuthorizedKey(public)), "other": bundletest.Line("ci"), "text": "hello",
	})
	ring := agent.NewKeyring()
	must(t, ring.Add(agent.AddedKey{PrivateKey: key}))
	l, err := net.Listen("unix", dir+"/agent")
	must(t, err)
	defer l.Close()
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() { _ = agent.ServeAgent(ring, conn) }() // it ends with the connection
		}
	}()
	t.Setenv("SSH_AUTH_SOCK", dir+"/agent")
	for name, want := range map[string]string{"plain": "", "locked": "", "public": "", "other": "ssh-add", "text": "no key found"} {
		signer, err := bundle.LoadSigner(t.Context(), filepath.Join(dir, name), func() (string, error) { return "open", nil })
		var signed bundle.Signed
		if err == nil {
			signed, err = bundle.Sign(nil, bundle.Head{}, signer)
		}
		if err == nil {
			_, err = signed.Verify([]string{string(ssh.MarshalAuthorizedKey(public))})
		}
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("signing with the file %s: %v; want %q", name, err, want)
		}
	}
}

func TestFrozenEdition(t *testing.T) {
	for sample, v := range map[string]any{"bundle/1.0/head.json": new(bundle.Head), "bundle/1.0/order.json": new(bundle.Edition)} {
		frozen.Decode(t, sample, v)
		frozen.Same(t, sample, v)
	}
	var secret bundle.Secret
	frozen.Decode(t, "bundle/1.0/secret.json", &secret)
	e, err := bundle.EditionIn(secret.Data)
	must(t, err)
	head, err := e.Verify([]string{bundletest.Line("ci")})
	must(t, err)
	files, err := e.Open(head, bundle.Agents, e.Values)
	outcome := bundle.OutcomeIn(secret.Metadata.Annotations, e.Revision())
	if want := "cairn: {labels: {a: \"shop-1\", b: \"north\"}}\n"; err != nil || files["config/all.yaml"] != want || outcome.Message != "why" {
		t.Errorf("the sample has %q, %v, and the outcome %+v; want %q", files, err, outcome, want)
	}
}
