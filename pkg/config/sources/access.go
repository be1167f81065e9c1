package sources

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// AccessFile remembers who has access to the machine, and who had it. The seed keeps a key that the owner has removed by a later
// source. Without this file, that key would count again as soon as the later source is gone. A factory reset keeps the file.
const AccessFile = layout.StateDir + "/config/access.json"

// access is the content of AccessFile, by the paths of credentials.
type access map[string]granted

// granted is the state of a credential.
type granted struct {
	// Values are those of the last configuration that the machine has accepted.
	Values []string `json:"values,omitempty"`
	// Removed are the digests of the values that no longer count, although a source other than the owner's files has them.
	Removed []string `json:"removed,omitempty"`
}

// credential is a key of the configuration that lets somebody in. It has either list or text.
type credential struct {
	path string
	list *[]string
	text *string
}

// credentials returns those of c. The token of a machine that joins lets nobody in.
func credentials(c *config.Config) []credential {
	all := []credential{
		{path: "ssh_authorized_keys", list: &c.SSHAuthorizedKeys},
		{path: "cairn.password", text: &c.Cairn.Password},
		{path: "cairn.backup.recipients", list: &c.Cairn.Backup.Recipients},
		{path: "cairn.backup.passphrase", text: &c.Cairn.Backup.Passphrase},
	}
	if c.Cairn.ServerURL != "" {
		return all
	}
	return append(all, credential{path: "cairn.token", text: &c.Cairn.Token}, credential{path: "cairn.agent_token", text: &c.Cairn.AgentToken})
}

func (c credential) values() []string {
	switch {
	case c.list != nil:
		return slices.Clone(*c.list)
	case *c.text != "":
		return []string{*c.text}
	}
	return nil
}

func (c credential) set(values []string) {
	if c.list != nil {
		*c.list = values
	} else {
		*c.text = strings.Join(values, "")
	}
}

// put adds the credential to the tree of a config file, also if it is empty.
func (c credential) put(tree map[string]any) {
	keys := strings.Split(c.path, ".")
	for _, key := range keys[:len(keys)-1] {
		if tree[key] == nil {
			tree[key] = map[string]any{}
		}
		tree, _ = tree[key].(map[string]any) // the paths of credentials do not begin with each other
	}
	if last := keys[len(keys)-1]; c.list != nil {
		tree[last] = append([]string{}, *c.list...)
	} else {
		tree[last] = *c.text
	}
}

func digest(value string) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(config.KeyID(value))))
}

func hasDigest(values []string, sum string) bool {
	return slices.ContainsFunc(values, func(v string) bool { return digest(v) == sum })
}

// loadAccess returns nothing if the file is missing or damaged. KeepAccess then begins again.
func loadAccess(root string) (a access) {
	data, err := os.ReadFile(filepath.Join(root, AccessFile))
	if err != nil || json.Unmarshal(data, &a) != nil {
		return nil
	}
	return a
}

// fromOutside reports whether the source with that name has come to the machine: as its seed, command line, CD or backup.
func fromOutside(root, name string) bool {
	seedRoot := SeedRoot(root) + string(filepath.Separator)
	return strings.HasPrefix(name, seedRoot) || FromVolume(root, name) ||
		slices.Contains([]string{config.CommandLineName, filepath.Join(root, Restored), filepath.Join(root, UserData)}, name)
}

// KeepAccess notes the credentials of c, which the machine has accepted from the sources all.
func KeepAccess(root string, all []config.Source, c *config.Config) error {
	outside := map[string][]string{}
	for _, s := range all {
		if fromOutside(root, s.Name) {
			for _, one := range credentials(config.Salvage([]config.Source{s})) {
				outside[one.path] = append(outside[one.path], one.values()...)
			}
		}
	}
	old, next := loadAccess(root), access{}
	for _, one := range credentials(c) {
		now := granted{Values: one.values()}
		before, known := old[one.path]
		for _, value := range outside[one.path] {
			sum := digest(value)
			hadAccess := !known || hasDigest(before.Values, sum) || slices.Contains(before.Removed, sum)
			if hadAccess && !hasDigest(now.Values, sum) {
				now.Removed = append(now.Removed, sum)
			}
		}
		next[one.path] = now
	}
	data, err := json.Marshal(next)
	if err != nil {
		return err
	}
	path := filepath.Join(root, AccessFile)
	if have, _ := os.ReadFile(path); bytes.Equal(have, data) { // there is none at first
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(path, data, 0o600)
}

// withoutRemoved returns all with a last source that overrides removed credentials from outside, if there are any. If nothing else is
// left of a credential, it keeps its last values: the owner must not be locked out.
func withoutRemoved(root string, all []config.Source) (_ []config.Source, warnings []string) {
	name := filepath.Join(root, AccessFile)
	all = slices.DeleteFunc(all, func(s config.Source) bool { return s.Name == name })
	known, tree := loadAccess(root), map[string]any{}
	for _, one := range credentials(config.Salvage(all)) {
		given := one.values()
		left := slices.DeleteFunc(one.values(), func(v string) bool { return slices.Contains(known[one.path].Removed, digest(v)) })
		if len(left) == len(given) {
			continue
		}
		origin := config.Origin(all, one.path)
		if !fromOutside(root, origin) {
			continue // the owner has given it back
		}
		if len(left) == 0 {
			left = known[one.path].Values
		}
		one.set(left)
		one.put(tree)
		warnings = append(warnings, fmt.Sprintf("%s: %s: what was removed on this machine stays removed; `cairnctl config apply` sets this key anew", origin, one.path))
	}
	if len(tree) == 0 {
		return all, nil
	}
	text, _ := json.Marshal(tree) // it has only texts, and JSON is YAML
	return append(all, config.Source{Name: name, Data: text, Accepted: true}), warnings
}

// WithLastAccess gives an earlier configuration the credentials of the last one that the machine has accepted. It returns c and its
// config file as they are if those do not differ, and also beside an error.
func WithLastAccess(root string, c *config.Config, document []byte) (*config.Config, []byte, error) {
	known, next, differs := loadAccess(root), *c, false
	for _, one := range credentials(&next) {
		if last, ok := known[one.path]; ok && !slices.Equal(last.Values, one.values()) {
			one.set(last.Values)
			differs = true
		}
	}
	if !differs {
		return c, document, nil
	}
	text, err := next.Marshal()
	if err == nil {
		_, err = config.Parse(AccessFile, text)
	}
	if err != nil {
		return c, document, err
	}
	return &next, text, nil
}
