package helm

import (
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
