package sshkey

import (
	"crypto/rsa"
	"errors"
	"math/big"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"
)

const (
	blob = "AAAAC3NzaC1lZDI1NTE5AAAAIBStKn/QQFypy7oFLRpImiuY2KgmaQev4oTcwgEn/rxr"
	key  = "ssh-ed25519 " + blob
)

func rsaKey(bits uint, exponent int) string {
	public, _ := ssh.NewPublicKey(&rsa.PublicKey{N: new(big.Int).SetBit(big.NewInt(1), int(bits)-1, 1), E: exponent})
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(public)))
}

const options = `restrict,No-Pty,permitopen="[::1]:80",permitopen="db:*",command="echo  ssh-rsa AAAA \"a\",b" `

var lines = map[string]struct {
	text, want string
	err        error
}{
	"clean":                 {text: key + " ana@laptop", want: key + " ana@laptop"},
	"no comment":            {text: key + "\n", want: key},
	"tabs and other spaces": {text: " ssh-ed25519\t" + blob + "\u00a0 ana  b\r\n", want: key + " ana b"},
	"no-break space":        {text: "ssh-ed25519\u00a0" + blob, want: key},
	"folded":                {text: key[:45] + " " + key[45:] + " ana", want: key + " ana"},
	"wrapped":               {text: "ssh-ed25519\n" + blob[:32] + "\n" + blob[32:] + "\nana", want: key + " ana"},
	"options":               {text: options + "\t" + key, want: options + key},
	"RSA":                   {text: rsaKey(8192, 65537), want: rsaKey(8192, 65537)},
	"two keys":              {key + " ana " + key + " ben", key, errSeveral},
	"cut":                   {text: key[:len(key)-8] + " ana@laptop", err: errDamaged},
	"glued to its comment":  {text: key + "anna", err: errDamaged},
	"another type":          {text: "ssh-rsa " + blob, err: errDamaged},
	"a name before it":      {text: "ana " + key, err: errOption},
	"commented out":         {text: "# " + key, err: errOption},
	"from":                  {text: `from="10.0.0.0/8" ` + key, err: errOption},
	"a space in options":    {text: "no-pty, restrict " + key, err: errOption},
	"no port":               {text: `permitopen="db" ` + key, err: errOption},
	"two commands":          {text: `command="a",command="b" ` + key, err: errCommands},
	"space in inner quotes": {text: `command="echo \"a b\"" ` + key, err: errCommands},
	"long":                  {text: key + " " + strings.Repeat("a", maxLine), err: errLong},
	"small RSA":             {text: rsaKey(768, 65537), err: errRSA},
	"RSA of an old PuTTY":   {text: rsaKey(2048, 37), want: rsaKey(2048, 37)},
	"large RSA":             {text: rsaKey(16384, 65537), err: errRSA},
	"DSA":                   {text: "ssh-dss AAAAB3NzaC1kc3M=", err: errType},
	"certificate":           {text: "ssh-ed25519-cert-v01@openssh.com " + blob, err: errType},
	"PuTTY":                 {text: "---- BEGIN SSH2 PUBLIC KEY ----\n" + blob, err: errRFC4716},
	"private":               {text: "-----BEGIN OPENSSH PRIVATE KEY-----\n", err: errPrivate},
	"only the key":          {text: blob, err: ErrNoKey},
}

func TestNormalize(t *testing.T) {
	for name, c := range lines {
		if got, err := Normalize(c.text); got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: Normalize(%q) = %q, %v; want %q, %v", name, c.text, got, err, c.want, c.err)
		}
	}
}

func FuzzNormalize(f *testing.F) {
	for _, c := range lines {
		f.Add(c.text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		line, _ := Normalize(text)
		if line == "" {
			return
		}
		if again, err := Normalize(line); again != line || err != nil {
			t.Errorf("Normalize(%q) = %q, %v; want the same", line, again, err)
		}
		if _, _, _, _, err := ssh.ParseAuthorizedKey([]byte(line)); err != nil || strings.ContainsAny(line, "\r\n\x00") {
			t.Errorf("Normalize(%q) = %q, which is no line of authorized_keys: %v", text, line, err)
		}
	})
}
