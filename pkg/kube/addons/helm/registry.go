package helm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/linux/smallfile"
	"github.com/cairn-os/cairn/pkg/usertext/pemtext"
)

const ociScheme = "oci://"

// endpoint is a registry, or one of its mirrors.
type endpoint struct {
	url   *url.URL // the name of a repository follows its path
	tls   config.RegistryTLS
	login config.RegistryAuth
}

// endpointsOf returns the mirrors of a registry and then the registry itself, or nothing if the machine has no settings for it.
func endpointsOf(settings config.Registries, registry string) (all []endpoint, err error) {
	name, host := registry, registry
	if registry == config.HubName || registry == config.HubHost {
		name, host = config.HubName, config.HubHost
	}
	mirrors, err := settings.MirrorsOf(name)
	if err != nil {
		return nil, err
	}
	for _, u := range mirrors {
		all = append(all, endpoint{u, settings.TLSOf(u.Host), settings.LoginOf(u.Host)})
	}
	own := endpoint{&url.URL{Scheme: "https", Host: registry, Path: "/v2"}, settings.TLSOf(name), settings.LoginOf(host)}
	if len(all) == 0 && own == (endpoint{url: own.url}) {
		return nil, nil
	}
	return append(all, own), nil
}

// download returns j with its oci:// chart as a file, from the first endpoint that has it. Helm itself knows no mirrors. It returns j as
// it is if the machine has no settings for the chart's registry.
func (r *release) download(ctx context.Context, j *job) (*job, error) {
	name, isOCI := strings.CutPrefix(j.args[len(j.args)-1], ociScheme)
	if !isOCI {
		return j, nil
	}
	registry, repository, _ := strings.Cut(name, "/")
	endpoints, err := endpointsOf(r.Registries(), registry)
	if len(endpoints) == 0 {
		return j, err
	}
	var failed []error
	for _, e := range endpoints {
		chart, err := r.pull(ctx, j, e, registry, repository)
		if err != nil {
			failed = append(failed, fmt.Errorf("from %s: %w", e.url.Host, err))
			continue
		}
		local := *j
		local.args, local.files = slices.Clone(j.args), maps.Clone(j.files)
		local.args[len(local.args)-1], local.files[chartFile] = chartFile, chart
		return &local, nil
	}
	return nil, errors.Join(failed...)
}

// pull returns the archive of j's chart from one endpoint.
func (r *release) pull(ctx context.Context, j *job, e endpoint, registry, repository string) ([]byte, error) {
	dir, err := os.MkdirTemp("", "chart-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	pull, err := e.pullJob(j, registry, repository, dir)
	if err != nil {
		return nil, err
	}
	if err := r.run(ctx, pull, nil); err != nil {
		return nil, err
	}
	files, err := os.ReadDir(dir)
	if err != nil || len(files) != 1 {
		return nil, errors.Join(err, fmt.Errorf("helm pull wrote %d files", len(files)))
	}
	return smallfile.Read(filepath.Join(dir, files[0].Name()), maxStaticChart)
}

// pullJob returns the run that downloads j's chart into dir. The HelmChart's own CAs and logins win over the machine's, and are only for
// the registry that it names.
func (e endpoint) pullJob(j *job, registry, repository, dir string) (*job, error) {
	prefix, ok := strings.CutPrefix(e.url.Path+"/", "/v2/")
	if !ok {
		return nil, errors.New("the path of this mirror does not begin with /v2, which Helm needs")
	}
	pull := &job{args: []string{"pull"}, files: maps.Clone(j.files)}
	pull.flag("destination", dir)
	isNamed := e.url.Host == registry
	if e.url.Scheme == "http" || isNamed && slices.Contains(j.access, "--plain-http=true") {
		pull.flag("plain-http", true) // Helm ignores it beside any flag for TLS
	} else if err := pull.tls(e.tls); err != nil {
		return nil, err
	}
	if e.login != (config.RegistryAuth{}) {
		pull.file("registry-config", e.dockerConfig())
	}
	for _, arg := range j.access { // of two flags, the later one counts
		if isNamed || strings.HasPrefix(arg, "--version=") {
			pull.args = append(pull.args, arg)
		}
	}
	pull.args = append(pull.args, "--", ociScheme+path.Join(e.url.Host, prefix, repository))
	return pull, nil
}

// tls adds the flags for the machine's TLS settings.
func (j *job) tls(settings config.RegistryTLS) error {
	j.flag("insecure-skip-tls-verify", settings.InsecureSkipVerify)
	if settings.CertFile != "" {
		j.flag("cert-file", pemtext.Path(settings.CertFile))
		j.flag("key-file", pemtext.Path(settings.KeyFile))
	}
	if settings.CAFile == "" {
		return nil
	}
	// containerd trusts the CA beside the machine's, and Helm would trust it in their place.
	own, err := os.ReadFile(settings.CAFile)
	if err != nil {
		return err
	}
	trusted, _ := os.ReadFile(config.TrustBundle) // without it, the machine trusts no other
	j.file("ca-file", slices.Concat(trusted, []byte("\n"), pemtext.Decode(own)))
	return nil
}

// dockerConfig returns the login in the format of Docker's config.json.
func (e endpoint) dockerConfig() []byte {
	host := e.url.Host
	if host == config.HubName || host == config.HubHost {
		host = "https://index.docker.io/v1/"
	}
	login := map[string]string{"username": e.login.Username, "password": e.login.Password, "auth": e.login.Auth, "identitytoken": e.login.IdentityToken}
	text, _ := json.Marshal(map[string]any{"auths": map[string]any{host: login}}) // cannot fail for strings
	return text
}
