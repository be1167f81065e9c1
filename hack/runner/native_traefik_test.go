package runner

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"sigs.k8s.io/yaml"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/problem"
)

// traefikShop is one server with an application behind a real Traefik.
type traefikShop struct{ *Native }

// TestNativeTraefik gives Traefik the objects and values that people have for k3s's.
func TestNativeTraefik(t *testing.T) {
	lane.Long(t, 5, lane.Native)
	needTraefik(t)
	hub := first("gate", "10.88.0.41")
	// Some of the configurations have externalIPs.
	hub.config = strings.Replace(hub.config, "{", "{cluster: {kube_apiserver_args: [disable-admission-plugins=DenyServiceExternalIPs]}, ", 1)
	hub.config += startMirror(t, "docker.io", shopImages(t))
	f := newFleet(t, hub)
	f.startAll()
	s := traefikShop{f.machine("gate")}
	shows(t, s, "kubectl get ingressroutes", "No resources found")
	// As Helm applies the definitions of Traefik's own chart.
	const otherVersion = `sed 's/^\( *\)served: true/&\n\1deprecated: true/' /usr/share/cairn/traefik/traefik-crds.yaml | kubectl apply --server-side --dry-run=server -f -`
	answers(t, s, otherVersion+" | grep -c serverside-applied", "^10$")
	// The first values are refused by Kubernetes, which must not cost the ingress.
	s.configure(t, "resources: {limits: {memory: lots}}")
	does(t, s, "kubectl apply -f -", strings.Replace(webManifest("gate"), "type: LoadBalancer", "type: NodePort", 1),
		"{apiVersion: traefik.io/v1alpha1, kind: Middleware, metadata: {name: small}, spec: {compress: {}}}",
		"{apiVersion: traefik.io/v1alpha1, kind: IngressRoute, metadata: {name: web}, spec: {routes: [{match: 'PathPrefix(`/`)', services: [{name: web, port: 8080}]}]}}")
	serves(t, "10.88.0.41")
	showsProblem(t, s, problem.ChartFailed, "^HelmChart kube-system/traefik: .*quantit")

	t.Run("redirect and dashboard", s.testRedirect)
	t.Run("public configurations", s.testPublic)
	t.Run("Traefik's own chart", func(t *testing.T) {
		does(t, s, "cat > /var/lib/cairn/config.d/off.yaml", "cairn: {cluster: {disable: [traefik]}}")
		mayRestart(t, "gate", "node") // it follows a switch of add-ons so
		f.kill("gate")
		m := f.mustStart(hub)
		shows(t, m, "kubectl -n kube-system get addon cairn-traefik-crds", "Applied .*middlewares")
		does(t, m, otherVersion)
		shows(t, m, "kubectl get middleware small", "small ")
	})
}

// configure sets the values, and waits until Helm has run with them.
func (s traefikShop) configure(t *testing.T, values string) {
	t.Helper()
	does(t, s, "kubectl apply -f -", fmt.Sprintf(
		"{apiVersion: helm.cattle.io/v1, kind: HelmChartConfig, metadata: {name: traefik, namespace: kube-system}, spec: {valuesContent: %q}}", values))
}

func (s traefikShop) testRedirect(t *testing.T) {
	s.configure(t, "{ports: {web: {http: {redirections: {entryPoint: {to: websecure, scheme: https, permanent: true}}}}, traefik: {expose: true}}, "+
		"ingressRoute: {dashboard: {enabled: true}}, accessLog: {enabled: true, addInternals: true}, prots: {}}")
	client := http.Client{Timeout: 5 * time.Second, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	for url, want := range map[string]string{"http://10.88.0.41/till": "301 https://10.88.0.41/till", "http://10.88.0.41:8080/api/overview": "200 "} {
		must(t, poll(within(t, 2*time.Minute), url+" answers "+want, func(context.Context) (bool, error) {
			response, err := client.Get(url)
			if err != nil {
				return false, err
			}
			defer response.Body.Close()
			got := fmt.Sprint(response.StatusCode, " ", response.Header.Get("Location"))
			return got == want, fmt.Errorf("it answers %s", got)
		}))
	}
	shows(t, s, "kubectl -n kube-system logs -l app.kubernetes.io/name=traefik --tail 100", "GET /till") // the dashboard may have come from the old pod
	showsProblem(t, s, problem.AddonSettingIgnored, "^HelmChartConfig kube-system/traefik: .*prots")
	showsHealthy(t, s)
}

// testPublic expects the API server to take the objects of each configuration, and Traefik to take its arguments.
func (s traefikShop) testPublic(t *testing.T) {
	text, err := os.ReadFile("testdata/traefik.yaml")
	must(t, err)
	var cases []struct {
		Values        map[string]any
		Want, Ignored string
	}
	must(t, yaml.UnmarshalStrict(text, &cases))
	program, err := traefik()
	must(t, err)
	const get = "kubectl -n kube-system get "
	for i, c := range cases {
		mark := fmt.Sprint("case-", i+1)
		t.Run(mark, func(t *testing.T) {
			c.Values["commonLabels"] = map[string]any{"case": mark}
			values, err := json.Marshal(c.Values)
			must(t, err)
			s.configure(t, string(values))
			shows(t, s, get+"deployment traefik --show-labels; "+get+`helmchart traefik -o jsonpath='done={.metadata.annotations.cairn-os\.io/done} {.status}'`,
				"(?s)case="+mark+"\n.*done=kube-system/")
			var objects any
			must(t, json.Unmarshal([]byte(does(t, s, "kinds=$(kubectl api-resources -o name | sed -n 's/^gateways/,&/p'); "+
				get+"deployment,service$kinds,ingressroutes -o json")), &objects))
			compact, err := json.Marshal(objects)
			must(t, err)
			if !regexp.MustCompile(c.Want).Match(compact) {
				t.Errorf("the objects lack %s:\n%s", c.Want, compact)
			}
			if got := does(t, s, get+"helmchartconfig traefik -o jsonpath={.status.ignored}"); got != c.Ignored {
				t.Errorf("ignored: %q; want %q", got, c.Ignored)
			}
			var args []string
			must(t, json.Unmarshal([]byte(does(t, s, get+"deployment traefik -o jsonpath={..containers[0].args}")), &args))
			// It reads the same arguments, and then asks a Traefik that does not run here.
			if out, _ := exec.Command(program, append([]string{"healthcheck"}, args...)...).CombinedOutput(); !strings.Contains(string(out), "/ping") {
				t.Errorf("Traefik refuses %v: %s", args, out)
			}
			does(t, s, "kubectl -n kube-system delete pvc --all --wait=false; kubectl -n kube-system patch pvc traefik -p '{\"metadata\": {\"finalizers\": null}}' || true")
		})
	}
}
