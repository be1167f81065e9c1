package pemtext

import (
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const certificate = `-----BEGIN CERTIFICATE-----
MIHhMIGUoAMCAQICAQEwBQYDK2VwMA8xDTALBgNVBAMMBFNob3AwIBcNMjYxMjI2
MDIwNjU5WhgPMjA1MTA4MTcwMjA2NTlaMA8xDTALBgNVBAMMBFNob3AwKjAFBgMr
ZXADIQC5qrzg9VxOMSaiqVLbh7ZbVaQRdFY0GMkay86yB33hWqMTMBEwDwYDVR0T
AQH/BAUwAwEB/zAFBgMrZXADQQDtkYOu6SGw0CgTT/dX0nmgnACsPmvlmxRPotH3
1PMsZUtr78mYAB8ydoKVb1Is/2/HBMKfIyKadVvG0zss1LIM
-----END CERTIFICATE-----
`

func TestForms(t *testing.T) {
	block, _ := pem.Decode([]byte(certificate))
	for name, c := range map[string]struct {
		data   string
		copied bool
	}{
		"PEM":             {certificate, false},
		"CRLF":            {strings.ReplaceAll(certificate, "\n", "\r\n"), false},
		"byte order mark": {"\ufeff" + certificate, true},
		"UTF-16":          {"\xfe\xff\x00" + strings.Join(strings.Split(certificate, ""), "\x00"), true},
		"DER":             {string(block.Bytes), true},
	} {
		if got := Decode([]byte(c.data)); string(got) != certificate {
			t.Errorf("%s: Decode() = %q; want the certificate as PEM", name, got)
		}
		path := filepath.Join(t.TempDir(), "ca.crt")
		if err := os.WriteFile(path, []byte(c.data), 0o600); err != nil {
			t.Fatal(err)
		}
		got := fitPath(path, t.TempDir())
		if data, _ := os.ReadFile(got); !HasCertificate(data) || (got != path) != c.copied {
			t.Errorf("%s: fitPath(%s) = %s with %q; want PEM, copied: %v", name, path, got, data, c.copied)
		}
	}
	for _, path := range []string{"", "/missing.crt"} {
		if got := fitPath(path, t.TempDir()); got != path {
			t.Errorf("fitPath(%q) = %q; want the same", path, got)
		}
	}
}
