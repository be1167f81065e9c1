package atrest

import (
	"encoding/base64"
	"errors"
	"strings"
	"testing"

	"golang.org/x/crypto/nacl/secretbox"
)

func configuration(provider, secret string) string {
	return "resources:\n- resources: [secrets]\n  providers:\n  - " + provider + ": {keys: [{name: key-1, secret: " +
		base64.StdEncoding.EncodeToString([]byte(secret)) + "}]}\n  - identity: {}\n"
}

func TestCheck(t *testing.T) {
	own, other := strings.Repeat("a", keySize), strings.Repeat("b", keySize)
	var nonce [nonceSize]byte
	sealed := "k8s:enc:secretbox:v1:key-1:" + string(secretbox.Seal(nonce[:], []byte("k8s\x00a:b:c"), &nonce, (*[keySize]byte)([]byte(own))))
	const secret = "/registry/secrets/shop/pin"
	for _, tt := range []struct {
		name, file, key, value string
		encrypted              bool
		err                    error
	}{
		{"own key", configuration("secretbox", own), secret, sealed, true, nil},
		{"another key with the same name", configuration("secretbox", other), secret, sealed, true, ErrNoKey},
		{"another provider", configuration("aescbc", own), secret, sealed, true, ErrNoKey},
		{"cut short", configuration("secretbox", own), secret, sealed[:30], true, ErrNoKey},
		{"only the prefix", configuration("secretbox", own), secret, "k8s:enc:", true, ErrNoKey},
		{"aescbc by name", configuration("aescbc", own), secret, "k8s:enc:aescbc:v1:key-1:x", true, nil},
		{"not encrypted", configuration("secretbox", own), secret, "k8s\x00", false, nil},
		{"not a Secret", configuration("secretbox", other), "/registry/configmaps/shop/pin", sealed, false, nil},
	} {
		keys, err := Parse([]byte(tt.file))
		if err != nil {
			t.Fatal(err)
		}
		if encrypted, err := keys.Check(tt.key, []byte(tt.value)); encrypted != tt.encrypted || !errors.Is(err, tt.err) {
			t.Errorf("%s: Check() = %v, %v; want %v, %v", tt.name, encrypted, err, tt.encrypted, tt.err)
		}
	}
}

func TestParseRefuses(t *testing.T) {
	for _, file := range []string{"", "{", "resources: [{providers: [{identity: {}}]}]", "resources: [{providers: [{secretbox: {keys: [{name: a, secret: '!'}]}}]}]"} {
		if _, err := Parse([]byte(file)); err == nil {
			t.Errorf("Parse(%q) succeeds", file)
		}
	}
}
