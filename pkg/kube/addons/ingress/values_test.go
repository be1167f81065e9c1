package ingress

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

// someOptions are those of Traefik's options that the defaults and the tests use. TestNativeTraefik has the real list.
const someOptions = `global.checknewversion=true api.dashboard=true log.level=ERROR accesslog=false metrics.prometheus.entrypoint=traefik
entrypoints._name_.address= entrypoints._name_.http.tls=false entrypoints._name_.http.tls.domains[0].main=
entrypoints._name_.http.redirections.entrypoint.to= certificatesresolvers._name_.acme.tlschallenge=false
providers.kubernetesingress=false providers.kubernetesingress.allowemptyservices=false
providers.kubernetescrd=false providers.kubernetescrd.allowemptyservices=false`

func testDir(t testing.TB) string {
	dir := t.TempDir()
	defaults, err := os.ReadFile("../../../../overlay" + filepath.Dir(Chart) + "/values.yaml")
	err = errors.Join(err, os.WriteFile(dir+"/values.yaml", defaults, 0o600),
		os.WriteFile(dir+"/options.txt", []byte(strings.Join(strings.Fields(someOptions), "\n")), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

var translations = []struct{ config, has, lacks, ignored string }{
	{config: "{}", has: "--entryPoints.websecure.http.tls=true", lacks: "accessLog"},
	{config: "{deployment: null, service: null, ports: {traefik: null}}", has: "--entryPoints.traefik.address=:8080/tcp"},
	{config: "ports: {websecure: null}", lacks: "websecure"},
	{config: "ports: {web: {redirectTo: websecure}, websecure: {exposedPort: 444}}", has: "entryPoint.to=:444"},
	{config: "ports: {websecure: {tls: {domains: [{main: a}, {main: b}]}}}", has: "tls.domains[1].main=b"},
	{config: "ports: {websecure: {tls: {enabled: false}}}", lacks: "tls"},
	{config: "ports: {mqtt: {exposedPort: 1883}}", ignored: "ports.mqtt needs a number as its port"},
	{config: "ports: {web: {prot: 1}}", ignored: "ports.web.prot is not an option of this Traefik"},
	{config: "certResolvers: {le: {tlsChallenge: {}}}", has: "--certificatesResolvers.le.acme.tlsChallenge=true"},
	{config: "providers: {kubernetesCRD: {enabled: false}}", lacks: "kubernetesCRD"},
	{config: "additionalArguments: [--log.level, DEBUG, --accesslog]", has: "--log.level=DEBUG --accesslog=true"},
	{config: "globalArguments: [--pilot.token=1, --accesslog=often]", ignored: "--pilot.token is not an option of this Traefik; --accesslog must be true or false"},
	{config: "{hostNetwork: 'true', env: {}}", ignored: "hostNetwork must be true or false, not a string"},
	{config: "image: {repository: registry.example.com/traefik, tag: 3.6}", has: " registry.example.com/traefik:3.6"},
	{config: "image: {name: traefik, tag: v2.9.6}", has: " docker.io/library/traefik:v3", ignored: "image is older than Traefik 3"},
}

func TestTranslate(t *testing.T) {
	dir := testDir(t)
	for _, tt := range translations {
		var config tree
		if err := yaml.Unmarshal([]byte(tt.config), &config); err != nil {
			t.Fatal(err)
		}
		values, ignored, err := translate(dir, config, nil)
		if err != nil {
			t.Fatal(err)
		}
		got := strings.Join(values["arguments"].([]string), " ") + " " + values["imageName"].(string)
		if !strings.Contains(got, tt.has) || tt.lacks != "" && strings.Contains(got, tt.lacks) {
			t.Errorf("%s gives %s; want %q and no %q", tt.config, got, tt.has, tt.lacks)
		}
		if got := strings.Join(ignored, "; "); got != tt.ignored {
			t.Errorf("%s: ignored %q; want %q", tt.config, got, tt.ignored)
		}
	}
}

// Helm's server-side apply refuses a variable that is there twice.
func TestOwnVariablesWin(t *testing.T) {
	got := fmt.Sprint(placed(t, "", "env: [{name: HTTP2_PING_TIMEOUT_SECONDS, value: '9'}]")["env"])
	if want := "[map[name:HTTP2_PING_TIMEOUT_SECONDS value:9] map[name:HTTP2_READ_IDLE_TIMEOUT_SECONDS value:3]]"; got != want {
		t.Errorf("env = %s; want %s", got, want)
	}
}

// FuzzTranslate expects no panic: the control plane translates whatever stands in a HelmChartConfig.
func FuzzTranslate(f *testing.F) {
	dir := testDir(f)
	for _, tt := range translations {
		f.Add(tt.config)
	}
	f.Add("{ports: {a.b: {port: 1}, c: 7, d: null}, certResolvers: {a: 1}, additionalArguments: 1, globalArguments: [], metrics: {prometheus: null}, image: {tag: []}}")
	f.Fuzz(func(t *testing.T, text string) {
		var config tree
		if yaml.Unmarshal([]byte(text), &config) != nil {
			return
		}
		if _, _, err := translate(dir, config, nil); err != nil {
			t.Error(err)
		}
	})
}
