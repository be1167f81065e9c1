package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/text/encoding/unicode"
)

const cleanFile = `# Café
hostname: till-07
ssh_authorized_keys:
  - ` + key + `
write_files:
  - path: /etc/motd
    permissions: "0600"
    content: |
      Grüß Gott

cairn:
  role: server
  password: correct horse
  share_images: true
  netboot: {enabled: false}
  wifi: [{name: Bakery, passphrase: fresh bread}]
  wifi_country: DE
  cluster: {certificate_life: 720h}
  upgrade:
    source: https://example.com
    interval: 36h
    window: {days: [mon, tue], start: "02:00", duration: 24h}
`

func replacing(pairs ...string) func(string) string { return strings.NewReplacer(pairs...).Replace }

func inUTF16(order unicode.Endianness) func(string) string {
	return func(text string) string {
		text, _ = unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(strings.ReplaceAll(text, "\n", "\r\n"))
		return text
	}
}

// savedForms turn a file into what editors and people make of it.
var savedForms = map[string]func(string) string{
	"byte order mark":      func(text string) string { return "\ufeff" + text },
	"UTF-16LE":             inUTF16(unicode.LittleEndian),
	"UTF-16BE":             inUTF16(unicode.BigEndian),
	"CRLF":                 replacing("\n", "\r\n"),
	"CR":                   replacing("\n", "\r"),
	"two files joined":     replacing("\ncairn:", "\n\ufeffcairn:", "\nconfigs:", "\n\ufeffconfigs:"),
	"tab in an empty line": replacing("\n\n", "\n\t\n"),
	"Windows-1252 comment": replacing("é", "\xe9"),
	"no-break spaces":      replacing("  ", "\u00a0\u00a0", "password: ", "password:\u00a0"),
	"True":                 replacing("true", "True", "false", "FALSE"),
	"yes":                  replacing("true", "yes", "false", "no"),
	"on":                   replacing("true", "On", "false", "off"),
}

func TestFormsOfAConfigFile(t *testing.T) {
	forms := map[string]func(string) string{
		"capitals":      replacing("till-07", "Till-07", "server", "Server", "DE", "de", "mon, tue", "Mon, Tuesday"),
		"2:00":          replacing(`"02:00"`, "2:00"),
		"days":          replacing("720h", "30d", "36h", "1d12h", "24h", "1d"),
		"decimal mode":  replacing(`"0600"`, "384"),
		"YAML 1.2 mode": replacing(`"0600"`, "0o600"),
		"wrapped key":   replacing(key, key[:40]+"\n    "+key[40:]),
	}
	for name, form := range savedForms {
		forms[name] = form
	}
	want, err := Parse("f", []byte(cleanFile))
	if err != nil {
		t.Fatal(err)
	}
	for name, form := range forms {
		all := []Source{{Name: "f", Data: []byte(form(cleanFile))}}
		got, _, err := Merge(all)
		if diff := cmp.Diff(want, got); err != nil || diff != "" || len(Warnings(all)) > 0 {
			t.Errorf("%s: %v, warnings %v: %s", name, err, Warnings(all), diff)
		}
	}
}

func TestFormsOfRegistries(t *testing.T) {
	const clean = "# Café\nmirrors:\n  docker.io:\n    endpoint: [a.example]\n\nconfigs:\n  a.example:\n" +
		"    auth:\n      username: ana\n      password: correct horse\n    tls: {insecure_skip_verify: true}\n"
	want, err := parseRegistries("f", []byte(clean), true)
	if err != nil {
		t.Fatal(err)
	}
	for name, form := range savedForms {
		path := filepath.Join(t.TempDir(), "registries.yaml")
		if err := os.WriteFile(path, []byte(form(clean)), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := (Registries{}).WithFile(path); err != nil || !cmp.Equal(want, got) {
			t.Errorf("%s: %v: %s", name, err, cmp.Diff(want, got))
		}
	}
}

// TestNewRules covers what is refused in a new config file, and must not stop a machine that an earlier release ran with it.
func TestNewRules(t *testing.T) {
	const keys = "ssh_authorized_keys:\n- " + key + "\n"
	cut := key[:60]
	for name, c := range map[string]struct{ text, want string }{
		"cut key":          {keys + "- " + cut, "f:3: ssh_authorized_keys[1]: (the key is cut short"},
		"option":           {keys + `- from="hunter2" ` + key, "f:3: ssh_authorized_keys[1]: (what stands before the key's type"},
		"two keys":         {keys[:len(keys)-1] + "\n  " + key, "f:2: ssh_authorized_keys[0]: (another key follows"},
		"no key":           {keys + "- github:../hunter2", "f:3: ssh_authorized_keys[1]: (must be a public key such as: ssh-ed25519 AAAA... comment; or github:NAME"},
		"cut recipient":    {keys + "cairn: {backup: {folder: /var/usb, recipients: [" + cut + "]}}", "f:3: cairn.backup.recipients[0]: (must be a public key"},
		"420":              {keys + "write_files: [{path: /etc/a, permissions: 420}]", "f:3: write_files[0].permissions: (may be octal or decimal"},
		"curly quotes":     {keys + "cairn:\n  password: “hunter2”", "f:4: cairn.password: (is in curly quotes"},
		"no-break space":   {keys + "cairn:\n  password: hunter2\u00a0", "f:4: cairn.password: (has a no-break space"},
		"no certificate":   {keys + "write_files: [{path: " + LocalCACerts + "a.crt, content: hunter2}]", "f:3: write_files[0].content: (must be a certificate"},
		"empty encryption": {keys + "cairn:\n  encryption: {}", "f:4: cairn.encryption: (has neither tpm nor a Tang server"},
		"no Tang server":   {keys + "cairn: {encryption: {tang: []}}", "f:3: cairn.encryption: (has neither tpm nor a Tang server"},
		"config by http":   {keys + "cairn: {install: {silent: true, config_url: 'http://a/hunter2'}}", "f:3: cairn.install.config_url: (with http://"},
	} {
		place, message, _ := strings.Cut(c.want, "(")
		says := func(text string) bool {
			return strings.HasPrefix(text, place) && strings.Contains(text, message) && !strings.Contains(text, "hunter2")
		}
		all := []Source{{Name: "f", Data: []byte(c.text)}}
		if _, _, err := Merge(all); !says(fmt.Sprint(err)) {
			t.Errorf("%s: Merge() = %v; want %s", name, err, c.want)
		}
		if _, _, err := MergeKept(all); err != nil {
			t.Errorf("%s: MergeKept() = %v", name, err)
		}
		all[0].Accepted = true
		all = append(all, Source{Name: "applied", Data: []byte("hostname: a")})
		_, text, err := Merge(all)
		if err != nil || !says(Warnings(all).Error()) {
			t.Errorf("%s, accepted before: Merge() = %v, warnings %v; want only the warning %s", name, err, Warnings(all), c.want)
			continue
		}
		if got, err := Parse("effective", text); err != nil || len(got.SSHAuthorizedKeys) != 1 || !strings.HasPrefix(key, got.SSHAuthorizedKeys[0]) {
			t.Errorf("%s, accepted before: %v; want the good key in\n%s", name, err, text)
		}
	}
}

// TestQuotesSettleIt also checks that what Cairn writes passes as a new config file.
func TestQuotesSettleIt(t *testing.T) {
	text := []byte("write_files: [{path: /etc/a, permissions: '420'}, {path: /etc/b, permissions: 644}]\ncairn: {password: \"“a\u00a0b”\"}")
	for range 2 {
		c, _, err := Merge([]Source{{Name: "f", Data: text}})
		if err != nil || c.Cairn.Password != "“a\u00a0b”" || c.WriteFiles[0].Permissions != "420" {
			t.Fatalf("Merge(%q) = %+v, %v; want the values as they are", text, c, err)
		}
		text, _ = c.Marshal()
	}
}

func TestLargeFileInUTF16IsNotCut(t *testing.T) {
	path := filepath.Join(t.TempDir(), "config.yaml")
	if err := os.WriteFile(path, []byte(inUTF16(unicode.LittleEndian)("hostname: a\n"+strings.Repeat("#\n", MaxSize/4))), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(path); err == nil || !strings.Contains(err.Error(), "at most") {
		t.Errorf("Load() = %v; want it refused for its size", err)
	}
}

func TestTextLosesNoValue(t *testing.T) {
	for data, ok := range map[string]bool{"": true, "# Caf\xe9\nhostname: a\n": true, "cairn: {password: 'Caf\xe9'}\n": false} {
		if text, err := (Source{Name: "f", Data: []byte(data)}).Text(); (err == nil) != ok || ok && text != data {
			t.Errorf("Text() of %q = %q, %v; want it taken: %v", data, text, err, ok)
		}
	}
}
