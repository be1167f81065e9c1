package runner

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/generation"
	"github.com/cairn-os/cairn/pkg/config/sources"
)

// TestNativeFormsOfFiles starts a server with a config file as PowerShell saves it, and with one that only an earlier release accepted.
// Then it logs in with OpenSSH's client.
func TestNativeFormsOfFiles(t *testing.T) {
	lane.Long(t, 2, lane.Native)
	if _, err := exec.LookPath("ssh"); err != nil {
		t.Skip("needs OpenSSH's client")
	}
	const address, earlierFile = "10.88.0.248", sources.Dir + "/earlier.yaml"
	dir, keys := t.TempDir(), map[string]string{}
	for _, name := range []string{"wrapped", "options", "from"} {
		key, err := NewKey(filepath.Join(dir, name))
		must(t, err)
		keys[name] = key
	}
	ca := httptest.NewTLSServer(nil)
	ca.Close()
	der := base64.StdEncoding.EncodeToString(ca.Certificate().Raw)
	saved, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().Bytes(fmt.Appendf(nil,
		"write_files: [{path: %sshop.crt, encoding: b64, content: %s}]\r\n\t\r\ncairn:\r\n  role: Server\r\n  cluster: {certificate_life: 30d}\r\n",
		config.LocalCACerts, der))
	must(t, err)
	earlier := fmt.Sprintf("ssh_authorized_keys:\n- %s\n  %s\n- restrict,no-pty\t%s\n- from=\"10.0.0.0/8\" %s\ncairn: {encryption: {}}\n",
		keys["wrapped"][:45], keys["wrapped"][45:], keys["options"], keys["from"])
	kept, err := json.Marshal(map[string]any{"schema": 8, "release": "0.1.0", "sources": []map[string]string{{"name": earlierFile, "text": earlier}}})
	must(t, err)
	spec := first("forms", address)
	spec.files = map[string][]byte{sources.Dir + "/saved.yaml": saved, earlierFile: []byte(earlier), generation.Dir + "/000001.json": kept}
	m := newFleet(t, spec).mustStart(spec)

	showsHealthy(t, m)
	shows(t, m, "cairnctl config show", `certificate_life.*720h`)
	shows(t, m, "cairnctl config check 2>&1", `(?s)ssh_authorized_keys\[2\]: ignored.*cairn.encryption.*\nok`)
	does(t, m, "grep -qF "+der[64:128]+" "+config.TrustBundle)
	for name, want := range map[string]bool{"wrapped": true, "options": true, "from": false} {
		err := hostShell(fmt.Sprintf("ssh -F none -i %s -o IdentitiesOnly=yes -o BatchMode=yes -o StrictHostKeyChecking=no "+
			"-o UserKnownHostsFile=/dev/null root@%s true", filepath.Join(dir, name), address))
		if denied := err != nil && strings.Contains(err.Error(), "Permission denied"); want && err != nil || !want && !denied {
			t.Errorf("login with the key %q: %v; want it to work: %v", name, err, want)
		}
	}
	fails(t, m, "cairnctl config check "+earlierFile, "no option that the SSH server has")
	does(t, m, "cairnctl token create --node Till-07 --ttl 1d")
	shows(t, m, "cairnctl token list", "till-07")
}
