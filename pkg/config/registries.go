package config

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// K3sRegistries is where k3s has its registries.yaml.
const K3sRegistries = "/etc/rancher/k3s/registries.yaml"

// Registries say where container images come from. The keys are those of k3s's registries.yaml.
type Registries struct {
	// Mirrors are listed by the registry in an image's name, or by "*" for all others.
	// Example:
	//	docker.io:
	//	  endpoint: [https://mirror.example.com]
	//	  rewrite: {"(.*)": hub/$1}
	Mirrors map[string]Mirror `yaml:"mirrors,omitempty" keys:"registry" whole:""`
	// Configs are listed by the host and port of a registry or mirror.
	// Example:
	//	mirror.example.com:
	//	  auth: {username: shop, password: secret}
	//	  tls:
	//	    ca_file: /var/lib/mirror/ca.pem
	//	    cert_file: /var/lib/mirror/cert.pem
	//	    key_file: /var/lib/mirror/key.pem
	//	a.example.com: {auth: {auth: c2hvcDpzZWNyZXQ=}}
	//	b.example.com: {auth: {identity_token: eyJhbGci}}
	//	c.example.com: {tls: {insecure_skip_verify: true}}
	Configs map[string]Registry `yaml:"configs,omitempty" keys:"registry" whole:""`
}

// Mirror is where to look for the images of a registry, before the registry itself.
type Mirror struct {
	// Endpoint are URLs, in the order in which they are tried. Without a scheme they are https.
	Endpoint []string `yaml:"endpoint,omitempty" check:"mirror"`
	// Rewrite puts a prefix before the names of images. Other rewrites need k3s's patched containerd.
	Rewrite map[string]string `yaml:"rewrite,omitempty" keys:"rewriteFrom" check:"rewriteTo"`
}

// Registry is how to talk to a registry or mirror.
type Registry struct {
	// Auth is the login.
	Auth RegistryAuth `yaml:"auth,omitempty"`
	// TLS says how both sides prove themselves.
	TLS RegistryTLS `yaml:"tls,omitempty"`
}

// RegistryAuth is a user with a password, the same as USER:PASSWORD in base64, or a token.
type RegistryAuth struct {
	// Username goes with Password.
	Username string `yaml:"username,omitempty" check:"oneLine"`
	// Password is that of Username.
	Password string `yaml:"password,omitempty" secret:""`
	// Auth is USER:PASSWORD in base64, instead of those two.
	Auth string `yaml:"auth,omitempty" check:"oneLine" secret:""`
	// IdentityToken is a token instead of a password.
	IdentityToken string `yaml:"identity_token,omitempty" check:"oneLine" secret:""`
}

// RegistryTLS names the CA of a registry, and this machine's certificate for it.
type RegistryTLS struct {
	// CAFile has a CA to trust beside the machine's, as PEM.
	CAFile string `yaml:"ca_file,omitempty" check:"path"`
	// CertFile has the machine's certificate, if the registry asks for one.
	CertFile string `yaml:"cert_file,omitempty" check:"path"`
	// KeyFile has the key of CertFile.
	KeyFile string `yaml:"key_file,omitempty" check:"path"`
	// InsecureSkipVerify accepts any certificate.
	InsecureSkipVerify bool `yaml:"insecure_skip_verify,omitempty"`
}

// MirrorURL parses an entry of Mirror.Endpoint.
func MirrorURL(endpoint string) (*url.URL, error) {
	if !strings.Contains(endpoint, "://") {
		endpoint = "https://" + endpoint
	}
	return url.Parse(endpoint)
}

func mirror(v string) string {
	u, err := MirrorURL(v)
	isHTTP := err == nil && (u.Scheme == "https" || u.Scheme == "http")
	hasHost := isHTTP && host(u.Hostname()) == ""
	return unless(hasHost && u.User == nil && u.RawQuery == "",
		"must be a URL such as https://mirror.example.com:5000; a password belongs below configs")
}

func registry(v string) string {
	u, err := url.Parse("//" + v)
	isHost := err == nil && u.Host == v && host(u.Hostname()) == ""
	return unless(v == "*" || isHost, `must be a host, perhaps with a port, such as docker.io; or "*"`)
}

const wantPrefix = `only a prefix can be added; write {"(.*)": "PREFIX/$1"}`

func checkRegistriesObject(r *reader, n *yaml.Node, path string) {
	configs := get(n, "configs")
	if configs == nil {
		return
	}
	for entry := range slices.Chunk(configs.Content, 2) {
		name, at := entry[0].Value, entry[1]
		c, place := decode[Registry](at), join(join(path, "configs"), keyText(name))
		if name == "*" && c.Auth != (RegistryAuth{}) {
			r.problem(at, place, "every registry would get this password; name the registry")
		}
		pair, _ := base64.StdEncoding.DecodeString(c.Auth.Auth)
		badPair := c.Auth.Auth != "" && !strings.Contains(string(pair), ":")
		lacksUser := c.Auth.Password != "" && c.Auth.Username == ""
		if badPair || lacksUser {
			r.problem(at, place, "needs username with password, or auth with USER:PASSWORD in base64")
		}
		if (c.TLS.CertFile == "") != (c.TLS.KeyFile == "") {
			r.problem(at, place, "needs cert_file and key_file together")
		}
	}
}

// parseRegistries reads k3s's registries.yaml. strict is that of reader.
func parseRegistries(name string, data []byte, strict bool) (all Registries, err error) {
	root, err := document(name, data)
	if errors.Is(err, ErrNoConfig) {
		return all, nil
	} else if err != nil {
		return all, err
	}
	r := &reader{file: name, strict: strict}
	tree := r.object(root, reflect.TypeFor[Registries](), "")
	if len(r.problems) > 0 {
		return all, r.problems
	}
	return decode[Registries](tree), nil
}

// WithFile adds the registries of k3s's file at path, if that exists. Those of r win. If the file is wrong, it returns r and the error.
func (r Registries) WithFile(path string) (Registries, error) {
	source, err := ReadSource(path)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	var file Registries
	if err == nil {
		file, err = parseRegistries(path, source.Data, false)
	}
	if err != nil {
		return r, fmt.Errorf("registries: %w", err)
	}
	all := Registries{map[string]Mirror{}, map[string]Registry{}}
	for _, from := range []Registries{file, r} {
		maps.Copy(all.Mirrors, from.Mirrors)
		maps.Copy(all.Configs, from.Configs)
	}
	return all, nil
}
