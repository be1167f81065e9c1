package redact

import (
	"encoding/base64"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/generation"
	"github.com/cairn-os/cairn/pkg/config/sources"
)

func write(t *testing.T, root, path, text string) {
	t.Helper()
	path = filepath.Join(root, path)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func encoded(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }

var joinToken = "K10" + strings.Repeat("ab", 32) + "::x4k2p9:"

var document = `
hostname: till-07
run_cmd: ["enroll --api-key flag-planted"]
write_files:
- {path: /var/lib/a, encoding: b64, content: ` + encoded("metadata:\n  db_password: file-planted\nwhole line planted\n") + `}
cairn:
  server_url: https://10.0.0.2:6443
  token: ` + joinToken + `token-planted
  password: 'quo"ted<planted'
  wifi: [{name: Bakery, passphrase: fresh bread planted}]
  environment: {HTTPS_PROXY: "http://ana:proxy%2Dplanted@10.0.0.9:3128", NO_PROXY: 10.0.0.0/8, HOOK: "https://example.com/hook-planted"}
  datastore: {endpoint: "mysql://shop:my@sql/planted@tcp(db:3306)/shop"}
  upgrade: {source: "https://example.com/releases"}
  health: {probes: [{name: till, http: {url: "https://example.com/ok?sig=query-planted"}}]}
  backup: {passphrase: oven tulip planted, s3: {bucket: shop, access_key: access-planted, secret_key: s3-key-planted}}
  registries:
    configs:
      a.example.com: {auth: {username: shop, password: registry-planted}}
      b.example.com: {auth: {auth: ` + encoded("shop:pair-planted") + `}}
`

func TestString(t *testing.T) {
	root := t.TempDir()
	write(t, root, sources.Effective, document)
	write(t, root, sources.Dir+"/wrong.yaml", "hostnam: a\ncairn: {password: wrong-file-planted}\n")
	write(t, root, config.K3sRegistries, "configs: {c.example.com: {auth: {identity_token: k3s-planted}}}\n")
	write(t, root, "/proc/cmdline", "quiet k3os.password=cmdline-planted\n")
	write(t, root, generation.Dir+"/.keep", "")
	newer := generation.Store{Dir: filepath.Join(root, generation.Dir), Release: "9.0.0", Schema: 99}
	if _, err := newer.Keep([]config.Source{{Name: "old.yaml", Data: []byte("cairn: {password: earlier-planted}\n")}}, time.Now()); err != nil {
		t.Fatal(err)
	}
	r := &Redactor{Root: root, Warn: func(err error) { t.Error(err) }}
	for _, secret := range []string{
		"flag-planted", "file-planted", "whole line planted", "token-planted", `quo"ted<planted`, `quo\"ted<planted`, `quo\"ted\u003cplanted`,
		"fresh bread planted", "fresh+bread+planted", "proxy-planted", "https://example.com/hook-planted", "my@sql/planted",
		"mysql://shop:my@sql/planted@tcp(db:3306)/shop", "query-planted", "oven tulip planted", "access-planted", "s3-key-planted",
		"registry-planted", encoded("shop:registry-planted"), "pair-planted",
		"wrong-file-planted", "k3s-planted", "cmdline-planted", "earlier-planted",
	} {
		if got, want := r.String("a "+secret+" b"), "a (secret) b"; got != want {
			t.Errorf("%q becomes %q; want %q", secret, got, want)
		}
	}
	const public = "till-07 joins Bakery, https://example.com/releases by 10.0.0.9:3128 but 10.0.0.0/8, metadata: reg:5000/a@sha256:12\n"
	if got := r.String(public); got != public {
		t.Errorf("text without secrets becomes %q", got)
	}
}

func TestPatterns(t *testing.T) {
	r := &Redactor{Root: t.TempDir()}
	for text, want := range map[string]string{
		`Command line: cairn.slot=a cairn.tokn=abc quiet`:           `Command line: cairn.slot=a cairn.tokn=(secret) quiet`,
		`k3os.password="two words" "run_cmd=echo it" ro`:            `k3os.password="(secret)" "run_cmd=(secret)" ro`,
		`args "cairn.slot=a cairn.token=abc"`:                       `args "cairn.slot=a cairn.token=(secret)"`,
		"join by " + joinToken + "abc now":                          "join by " + joinToken + "(secret) now",
		"get https://ana:p@ss@example.com/a, https://reg:5000/a@b":  "get https://ana:(secret)@example.com/a, https://reg:5000/a@b",
		"Authorization: Bearer 0123456789abcdef, Basic auth failed": "Authorization: Bearer (secret), Basic auth failed",
		"image ana:tulip@reg:5000/a:1@sha256:12":                    "image ana:(secret)@reg:5000/a:1@sha256:12",
		"sa eyJhbGci.eyJzdWIi.c2ln end":                             "sa (secret) end",
		`key="-----BEGIN EC PRIVATE KEY-----\nMHcC\n" next`:         `key="-----BEGIN EC PRIVATE KEY-----(secret)" next`,
		`mount -o user=till,password=tulip,vers=3`:                  `mount -o user=till,password=(secret),vers=3`,
		"AGE-SECRET-KEY-1QQPQ\n":                                    "AGE-SECRET-KEY-(secret)\n",
	} {
		if got := r.String(text); got != want {
			t.Errorf("String(%q) = %q; want %q", text, got, want)
		}
		quoted, _ := json.Marshal([]string{text, "next"})
		if got := r.String(string(quoted)); !json.Valid([]byte(got)) {
			t.Errorf("String(%s) = %s, which is not JSON", quoted, got)
		}
	}
}

func TestOverlappingSecrets(t *testing.T) {
	s := secrets{}
	s.add([]string{"abcdef", "abcdefgh", "ghijklm", "short"})
	if got, want := s.mask("abcdefghijklm short abcdef"), "(secret) short (secret)"; got != want {
		t.Errorf("mask() = %q; want %q", got, want)
	}
}

// TestWriter follows a log while the configuration changes. Its secrets arrive in pieces.
func TestWriter(t *testing.T) {
	root := t.TempDir()
	write(t, root, sources.Effective, "cairn: {password: first-planted}\n")
	var out strings.Builder
	w := (&Redactor{Root: root}).Writer(&out)
	io.WriteString(w, "one first-pl")
	io.WriteString(w, "anted\ntwo sec")
	if got, want := out.String(), "one (secret)\n"; got != want {
		t.Errorf("before the end of the second line: %q; want %q", got, want)
	}
	write(t, root, sources.Effective, "cairn: {password: second-planted}\n")
	if err := os.Chtimes(filepath.Join(root, sources.Effective), time.Time{}, time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	io.WriteString(w, "ond-planted first-planted")
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	if got, want := out.String(), "one (secret)\ntwo (secret) (secret)"; got != want {
		t.Errorf("written: %q; want %q", got, want)
	}
}

func TestWarnsOfUnreadableGeneration(t *testing.T) {
	root := t.TempDir()
	write(t, root, sources.Effective, "cairn: {password: first-planted}\n")
	write(t, root, generation.Dir+"/.keep", "")
	store := generation.Store{Dir: filepath.Join(root, generation.Dir), Schema: 1}
	if _, err := store.Keep(nil, time.Now()); err != nil {
		t.Fatal(err)
	}
	files, _ := filepath.Glob(filepath.Join(store.Dir, "*.json"))
	write(t, "/", files[0], "{")
	var warning error
	r := &Redactor{Root: root, Warn: func(err error) { warning = err }}
	if got := r.String("first-planted"); got != Mask || warning == nil {
		t.Errorf("String() = %q with the warning %v; want the mask and a warning", got, warning)
	}
}
