package config

import (
	"os"
	"regexp"
	"slices"
	"testing"
)

func TestAccountsAreThoseOfTheImage(t *testing.T) {
	for file, names := range map[string][]string{"passwd": imageUsers, "group": imageGroups} {
		text, err := os.ReadFile("../../overlay/etc/" + file)
		if got := regexp.MustCompile(`(?m)^\w+`).FindAllString(string(text), -1); err != nil || !slices.Equal(got, names) {
			t.Errorf("/etc/%s has %q, %v; the check knows %q", file, got, err, names)
		}
	}
}

func TestUnknownOwner(t *testing.T) {
	for files, refused := range map[string]bool{
		`{path: /opt/a, owner: ana}`:                                  true,
		`{path: /opt/a, owner: "root:staff"}`:                         true,
		`{path: /opt/a, owner: "nobody:dialout"}`:                     false,
		`{path: /opt/a, owner: "1000:1000"}`:                          false,
		`{path: /etc/passwd, content: a}, {path: /opt/a, owner: ana}`: false,
	} {
		if _, _, err := Merge([]Source{{Name: "a.yaml", Data: []byte("write_files: [" + files + "]")}}); (err != nil) != refused {
			t.Errorf("%s: %v; want a refusal: %v", files, err, refused)
		}
	}
}
