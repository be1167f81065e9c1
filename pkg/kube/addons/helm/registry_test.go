package helm

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/config"
)

func TestPullJobs(t *testing.T) {
	const own = "--version=1 --password=own"
	for _, tt := range []struct {
		name, settings, registry string
		want                     []string
	}{
		{"no settings", "configs: {other.test: {auth: {auth: YTpi}}}", "a.test", nil},
		{"login", "configs: {a.test: {auth: {auth: YTpi}, tls: {insecure_skip_verify: true}}}", "a.test",
			[]string{"--insecure-skip-tls-verify=true --registry-config=registry-config-0 " + own + " -- oci://a.test/charts/app"}},
		{"mirrors", "mirrors: {'*': {endpoint: ['http://m.test', 'https://n.test/v2/proxy']}}, configs: {'*': {tls: {insecure_skip_verify: true}}}", "a.test", []string{
			"--plain-http=true --version=1 -- oci://m.test/charts/app",
			"--insecure-skip-tls-verify=true --version=1 -- oci://n.test/proxy/charts/app",
			"--insecure-skip-tls-verify=true " + own + " -- oci://a.test/charts/app",
		}},
		{"Docker Hub", "mirrors: {docker.io: {endpoint: ['https://m.test/api/v2']}}, configs: {docker.io: {auth: {auth: YTpi}}}", config.HubHost, []string{
			"the path of this mirror does not begin with /v2, which Helm needs",
			"--registry-config=registry-config-0 " + own + " -- oci://registry-1.docker.io/charts/app",
		}},
	} {
		c, err := config.Parse(tt.name, []byte("cairn: {registries: {"+tt.settings+"}}"))
		if err != nil {
			t.Fatal(err)
		}
		endpoints, err := endpointsOf(c.Cairn.Registries, tt.registry)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, e := range endpoints {
			if pull, err := e.pullJob(&job{access: strings.Fields(own), files: map[string][]byte{}}, tt.registry, "charts/app", "dir"); err != nil {
				got = append(got, err.Error())
			} else {
				got = append(got, strings.Join(pull.args[2:], " "))
			}
		}
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s: %s", tt.name, diff)
		}
	}
}

// TestCAForAllRegistries wants charts to keep working that need a public CA, or no TLS.
func TestCAForAllRegistries(t *testing.T) {
	ca := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(ca, []byte("the shop's CA"), 0o600); err != nil {
		t.Fatal(err)
	}
	endpoints, err := endpointsOf(config.Registries{Configs: map[string]config.Registry{"*": {TLS: config.RegistryTLS{CAFile: ca}}}}, "a.test")
	if err != nil {
		t.Fatal(err)
	}
	pull := func(access ...string) *job {
		j, err := endpoints[0].pullJob(&job{access: access, files: map[string][]byte{}}, "a.test", "app", "dir")
		if err != nil {
			t.Fatal(err)
		}
		return j
	}
	public, _ := os.ReadFile(config.TrustBundle) // this machine may have none
	if got := pull().files["ca-file-0"]; !bytes.Contains(got, public) || !bytes.Contains(got, []byte("the shop's CA")) {
		t.Error("Helm does not trust both the machine's CAs and that of the settings")
	}
	if args := pull("--plain-http=true").args; slices.Contains(args, "--ca-file=ca-file-0") {
		t.Errorf("with plainHTTP the arguments are %q; want none for TLS", args)
	}
}
