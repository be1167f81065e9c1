package containerd

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/kube/imagecache"
	"github.com/cairn-os/cairn/pkg/usertext/pemtext"
)

func (o Options) hostsDir() string { return filepath.Join(filepath.Dir(o.ConfigFile), "registries") }

// quote returns a TOML string. The files are not encoded whole: the order of mirrors counts, and the library sorts a map's keys.
func quote(s string) []byte {
	line, _ := toml.Marshal(map[string]string{"v": s}) // cannot fail for a string
	return bytes.TrimSuffix(bytes.TrimPrefix(line, []byte("v = ")), []byte("\n"))
}

// RegistryAccess returns how a containerd with these options reaches registries.
func (o Options) RegistryAccess() imagecache.Registries {
	logins := map[string]config.RegistryAuth{config.HubHost: o.Registries.LoginOf(config.HubHost)}
	for host := range o.Registries.Configs {
		logins[host] = o.Registries.LoginOf(host)
	}
	return imagecache.Registries{HostsDir: o.hostsDir(), Logins: logins}
}

// registryConfig returns the part of containerd's configuration with the credentials. hosts.toml has no place for them.
func (o Options) registryConfig() string {
	const table = "plugins.'io.containerd.cri.v1.images'.registry"
	text := fmt.Appendf(nil, "\n[%s]\n  config_path = %s\n", table, quote(o.hostsDir()))
	logins := o.RegistryAccess().Logins
	for _, host := range slices.Sorted(maps.Keys(logins)) {
		if a := logins[host]; a != (config.RegistryAuth{}) {
			text = fmt.Appendf(text, "\n[%s.configs.%s.auth]\n  username = %s\n  password = %s\n  auth = %s\n  identitytoken = %s\n",
				table, quote(host), quote(a.Username), quote(a.Password), quote(a.Auth), quote(a.IdentityToken))
		}
	}
	return string(text)
}

// writeHosts writes a hosts.toml for each registry; see containerd's docs/hosts.md.
func (o Options) writeHosts() error {
	r := o.Registries
	if err := os.RemoveAll(o.hostsDir()); err != nil {
		return err
	}
	names := slices.AppendSeq(slices.Collect(maps.Keys(r.Mirrors)), maps.Keys(r.Configs))
	if o.Neighbours != "" {
		names = append(names, "*")
	}
	for _, name := range names {
		text, err := o.hosts(name)
		if err != nil {
			return err
		}
		dir := filepath.Join(o.hostsDir(), strings.Replace(name, "*", "_default", 1))
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "hosts.toml"), []byte(text), 0o600)); err != nil {
			return err
		}
	}
	return nil
}

// hosts returns the hosts.toml of a registry. containerd asks the registry itself after its mirrors.
func (o Options) hosts(name string) (string, error) {
	r := o.Registries
	mirrors, err := r.MirrorsOf(name)
	if err != nil {
		return "", err
	}
	text, listed := []byte(tlsSettings(r, name)+"[host]\n"), map[string]bool{o.Neighbours: true}
	if o.Neighbours != "" {
		text = fmt.Appendf(text, "[host.%s]\ncapabilities = ['pull']\n", quote(o.Neighbours))
	}
	for _, u := range mirrors {
		if !listed[u.String()] {
			text = fmt.Appendf(text, "[host.%s]\ncapabilities = ['pull', 'resolve']\noverride_path = true\n%s", quote(u.String()), tlsSettings(r, u.Host))
		}
		listed[u.String()] = true
	}
	return string(text), nil
}

func tlsSettings(r config.Registries, host string) (text string) {
	t := r.TLSOf(host)
	if t.CAFile != "" {
		text += fmt.Sprintf("ca = %s\n", quote(pemtext.Path(t.CAFile)))
	}
	if t.CertFile != "" {
		text += fmt.Sprintf("client = [[%s, %s]]\n", quote(pemtext.Path(t.CertFile)), quote(pemtext.Path(t.KeyFile)))
	}
	if t.InsecureSkipVerify {
		text += "skip_verify = true\n"
	}
	return text
}
