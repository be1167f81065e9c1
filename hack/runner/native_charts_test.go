package runner

import (
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"
	"k8s.io/client-go/util/cert"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/problem"
)

// chartShop is one server that gets other people's charts and manifests.
type chartShop struct {
	*Native
	stuck string // testdata/stuck as a chartContent
}

// TestNativeCharts gives a server charts and manifests that fail, wait or warn, and expects each to stay alone with its trouble, and the
// status to name it.
func TestNativeCharts(t *testing.T) {
	lane.Long(t, 6, lane.Native)
	f := newFleet(t, first("hub", "10.88.0.31"))
	f.startAll()
	s := chartShop{f.machine("hub"), packedChart(t, "stuck")}
	s.healthy(t)
	shows(t, s, "kubectl get helmcharts", "No resources found")
	t.Run("waiting charts", s.testWaiting)
	t.Run("Pod Security", s.testPodSecurity)
	t.Run("missing image", s.testMissingImage)
	t.Run("claims and APIs", s.testClaimsAndAPIs)
	t.Run("manifests", s.testManifests)
	t.Run("repositories", s.testRepositories)
	t.Run("failure policies", s.testPolicies)
	t.Run("other people's releases", s.testReleases)
	t.Run("k3s's paths", s.testPaths)
	t.Run("Prometheus", s.testPrometheus)
}

func (s chartShop) healthy(t *testing.T) {
	t.Helper()
	showsHealthy(t, s)
	shows(t, s, "cairnctl cluster status"+countLines("WORKLOADS"), "^0$")
}

// unhealthy waits until there is a problem, and both commands exit with 1.
func (s chartShop) unhealthy(t *testing.T, code problem.Code, naming string) {
	t.Helper()
	showsProblem(t, s, code, naming)
	showsError(t, s, "cairnctl cluster status", "exit 1$")
}

func helmChart(name, spec string) string {
	return fmt.Sprintf("{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: %s}, spec: {%s}}", name, spec)
}

func (s chartShop) chart(name, spec string) string {
	return helmChart(name, "chartContent: "+s.stuck+", "+spec)
}

func condition(chart, kind string) string {
	return fmt.Sprintf(`kubectl get helmchart %s -o jsonpath='{.status.conditions[?(@.type=="%s")].message}'`, chart, kind)
}

func word(release string) string {
	return "kubectl get configmap " + release + " -o jsonpath={.data.word}"
}

func (s chartShop) testWaiting(t *testing.T) {
	const hangs = "timeout: 1h, set: {hook: pre-install}"
	begin := time.Now()
	does(t, s, "kubectl apply -f -", s.chart("a-stuck", hangs), s.chart("b-stuck", hangs), s.chart("healthy", "set: {word: bread}"))
	shows(t, s, word("healthy"), "^bread$")
	t.Logf("installed behind two waiting charts after %.0f s", time.Since(begin).Seconds())
	shows(t, s, condition("a-stuck", "Waiting"), "waits for the hook Job default/a-stuck-hook: the node hub lacks the image cairn.local/missing:1")
	showsProblem(t, s, problem.ChartWaiting, "HelmChart default/b-stuck: .*hook")
	t.Log("a waiting Helm:", does(t, s, "grep -h RssAnon /proc/$(ps | awk '/[h]elm upgrade/ && !n++ {print $1}')/status"))
	does(t, s, "kubectl apply -f -", s.chart("a-stuck", "set: {word: mended}"))
	shows(t, s, word("a-stuck"), "^mended$")
	does(t, s, "kubectl delete helmcharts --all")
	shows(t, s, "kubectl get jobs,pods,secrets; ps"+countLines("[h]elm "), "^No resources found.*\n0$")
	s.healthy(t)
}

func (s chartShop) testPodSecurity(t *testing.T) {
	const label = "kubectl label --overwrite namespace logs pod-security.kubernetes.io/enforce=privileged"
	deployment := `{apiVersion: apps/v1, kind: Deployment, metadata: {name: agent, namespace: logs}, spec: {selector: {matchLabels: {app: agent}}, template: {
  metadata: {labels: {app: agent}}, spec: {terminationGracePeriodSeconds: 1, hostPID: true, containers: [{name: c, image: "cairn.local/hello:1"}]}}}}`
	does(t, s, "kubectl apply -f -", s.chart("fluent", "targetNamespace: logs, createNamespace: true, set: {hostPath: 'true'}"))
	shows(t, s, condition("fluent", "Warning"), "^would violate PodSecurity.*hostPath")
	s.unhealthy(t, problem.PodRefused, "DaemonSet logs/fluent: .*violates PodSecurity.*`"+label+"`")
	does(t, s, "cat > "+manifests+"agent.yaml", deployment)
	showsProblem(t, s, problem.ManifestWarning, "Addon agent: Deployment logs/agent: .*"+label)
	shows(t, s, "kubectl -n logs events --for daemonset/fluent", `\(x\d+ over`) // by now its controller pauses for long
	does(t, s, label)
	shows(t, s, "kubectl -n logs get daemonset fluent -o jsonpath={.metadata.annotations}", "namespace-version")
	shows(t, s, "kubectl -n logs get pods | grep -c Running", "^2$")
	s.healthy(t)
	if out := does(t, s, "kubectl create --dry-run=server -f - 2>&1", strings.Replace(deployment, "name: agent", "name: other", 1)); strings.Contains(out, "Warning") {
		t.Errorf("kubectl still warns: %s", out)
	}
	does(t, s, "rm "+manifests+"agent.yaml && kubectl delete helmchart fluent && kubectl delete namespace logs --wait=false")
}

func (s chartShop) testMissingImage(t *testing.T) {
	does(t, s, "kubectl create ingress web --rule 'shop.test/*=web:8080'")
	why := "Pod kube-system/traefik-.*: the node hub lacks the image docker.io/library/traefik:" + traefikTag(t) + ".* /var/lib/cairn/images on hub"
	s.unhealthy(t, problem.ImageMissing, why)
	shows(t, s, "kubectl events --for ingress/web", "NotServed .*"+why)
	// It is no reason to roll back or to restart.
	lacks(t, showsStatus(t, s, "^Unhealthy"), `(?m)^Health +[^a ]`)
	does(t, s, "kubectl apply -f -", `{apiVersion: helm.cattle.io/v1, kind: HelmChartConfig, metadata: {name: traefik, namespace: kube-system},
  spec: {valuesContent: "deployment: {replicas: 0}"}}`)
	s.healthy(t)
}

// testClaimsAndAPIs has what charts often assume: shared volumes, another StorageClass, and an API server of their own.
func (s chartShop) testClaimsAndAPIs(t *testing.T) {
	const (
		claim = `{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s}, spec: {%s, resources: {requests: {storage: 1Mi}}}}`
		pod   = `{apiVersion: v1, kind: Pod, metadata: {name: %[1]s}, spec: {containers: [{name: c, image: "cairn.local/hello:1"}],
  volumes: [{name: v, persistentVolumeClaim: {claimName: %[1]s}}]}}`
	)
	does(t, s, "kubectl apply -f -",
		fmt.Sprintf(claim, "shared", "accessModes: [ReadWriteMany]"), fmt.Sprintf(pod, "shared"),
		fmt.Sprintf(claim, "longhorn", "accessModes: [ReadWriteOnce], storageClassName: longhorn"), fmt.Sprintf(pod, "longhorn"),
		`{apiVersion: apiregistration.k8s.io/v1, kind: APIService, metadata: {name: v1.shop.test}, spec: {group: shop.test, version: v1,
  groupPriorityMinimum: 100, versionPriority: 1, insecureSkipTLSVerify: true, service: {namespace: default, name: gone}}}`)
	showsProblem(t, s, problem.ClaimUnbound, "Pod default/shared: .*ReadWriteMany")
	showsProblem(t, s, problem.ClaimUnbound, `Pod default/longhorn: .*"longhorn" not found`)
	showsProblem(t, s, problem.APIServiceDown, "APIService v1.shop.test: .*default/gone")
	does(t, s, "kubectl delete apiservice v1.shop.test && kubectl delete pod,pvc shared longhorn")
	s.healthy(t)
}

func (s chartShop) testManifests(t *testing.T) {
	const twice = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: %s, labels: {a: one, a: two}}, spec: {replicas: 0, selector: {matchLabels: {a: b}},
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i, env: [{name: A, value: one}, {name: A, value: %s}]}]}}}}`
	does(t, s, "mkdir -p /data/git/web /data/git/db && ln -s /data/git "+manifests+"git && cat > /data/git/web/app.yaml", fmt.Sprintf(twice, "web", "two"))
	does(t, s, "cat > /data/git/db/app.yaml", fmt.Sprintf(twice, "db", "two"))
	does(t, s, "cat > "+manifests+"bad.yaml", "kind: [")
	const values = "kubectl get deployments -l a=two -o jsonpath={..env[1].value}"
	shows(t, s, values, "^two two$")
	s.unhealthy(t, problem.ManifestFailed, "Addon bad: document 1: .*Fix or delete /var/lib/cairn/server/manifests/bad.yaml on hub")
	showsProblem(t, s, problem.ManifestWarning, "Addon git-db-app: Deployment db: .*hides previous definition")
	does(t, s, "cat > /data/git/db/app.yaml", fmt.Sprintf(twice, "db", "three"))
	does(t, s, "echo '# nothing' > /data/git/web/app.yaml")
	shows(t, s, values, "^three$") // also while bad.yaml fails
	does(t, s, "rm "+manifests+"bad.yaml "+manifests+"git")
	s.healthy(t)
	shows(t, s, "kubectl -n kube-system get addons -o name | grep -v /cairn-", "^addon.k3s.cattle.io/(agent\n.*/)?git-db-app$")
}

// testRepositories installs from a chart repository, from Debian's registry, and from a Service. The first two have a CA of their own and
// want a password.
func (s chartShop) testRepositories(t *testing.T) {
	dir := t.TempDir()
	certificate, key, err := cert.GenerateSelfSignedCertKey("10.88.0.1", nil, nil)
	must(t, err)
	hash, err := bcrypt.GenerateFromPassword([]byte("se,cret"), bcrypt.MinCost)
	must(t, err)
	l, err := net.Listen("tcp4", ":0")
	must(t, err)
	registryPort := l.Addr().(*net.TCPAddr).Port
	must(t, l.Close())
	for name, text := range map[string]string{
		"cert.pem": string(certificate), "key.pem": string(key), "htpasswd": "shop:" + string(hash),
		"config.yml": fmt.Sprintf(`{version: 0.1, storage: {inmemory: {}}, auth: {htpasswd: {realm: shop, path: %[1]s/htpasswd}},
  http: {addr: ":%[2]d", tls: {certificate: %[1]s/cert.pem, key: %[1]s/key.pem}}}`, dir, registryPort),
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	registry := debian.Command(t.Context(), debianFiles(t, "docker-registry", "libc6"), "usr/bin/docker-registry", "serve", dir+"/config.yml")
	must(t, registry.Start())
	t.Cleanup(func() { _ = registry.Wait() }) // the context kills it
	oci := fmt.Sprint("10.88.0.1:", registryPort)

	does(t, s, "mkdir -p /srv/charts && cd /srv/charts && echo "+s.stuck+" | base64 -d > stuck-1.0.0.tgz && helm repo index . && cat > /tmp/ca.pem", string(certificate))
	answers(t, s, "helm push /srv/charts/stuck-1.0.0.tgz oci://"+oci+"/charts --ca-file /tmp/ca.pem --username shop --password se,cret", "Pushed")
	files := http.FileServer(http.Dir(fmt.Sprintf("/proc/%d/root/srv/charts", s.PID())))
	repo := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "se,cret" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		files.ServeHTTP(w, r)
	}))
	pair, err := tls.X509KeyPair(certificate, key)
	must(t, err)
	repo.Listener, err = net.Listen("tcp4", "10.88.0.1:0")
	must(t, err)
	repo.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	repo.StartTLS()
	defer repo.Close()

	does(t, s, "kubectl create configmap ca --from-file /tmp/ca.pem && kubectl create secret generic login --from-literal username=shop --from-literal password=wrong && "+
		"kubectl create secret docker-registry registry --docker-server "+oci+" --docker-username shop --docker-password se,cret")
	does(t, s, "kubectl -n kube-system apply -f -", `{apiVersion: v1, kind: Pod, metadata: {name: museum, labels: {app: museum}}, spec: {terminationGracePeriodSeconds: 1,
  containers: [{name: c, image: "cairn.local/hello:1", volumeMounts: [{name: c, mountPath: /www}]}], volumes: [{name: c, hostPath: {path: /srv/charts}}]}}`,
		"{apiVersion: v1, kind: Service, metadata: {name: museum}, spec: {selector: {app: museum}, ports: [{port: 8080}]}}")
	does(t, s, "kubectl apply -f -",
		helmChart("repo", fmt.Sprintf("repo: %q, chart: stuck, repoCA: %q, authSecret: {name: login}, set: {word: repo}", repo.URL, certificate)),
		helmChart("oci", "chart: 'oci://"+oci+"/charts/stuck', version: 1.0.0, repoCAConfigMap: {name: ca}, dockerRegistrySecret: {name: registry}, set: {word: oci}"),
		helmChart("untrusted", fmt.Sprintf("repo: %q, chart: stuck", repo.URL)),
		helmChart("inside", "repo: 'http://museum.kube-system.svc:8080', chart: stuck, jobImage: klipper, set: {word: inside}"))
	shows(t, s, word("oci"), "^oci$")
	shows(t, s, word("inside"), "^inside$")
	shows(t, s, condition("inside", "Warning"), "spec.jobImage has no effect")
	shows(t, s, condition("untrusted", "Failed"), "unknown authority")
	s.unhealthy(t, problem.ChartFailed, "HelmChart default/repo: .*401 Unauthorized")
	does(t, s, `kubectl patch secret login -p '{"stringData": {"password": "se,cret"}}' && kubectl patch helmchart oci --type merge -p '{"spec": {"set": {"word": "again"}}}'`)
	shows(t, s, word("repo"), "^repo$")
	shows(t, s, word("oci"), "^again$")
	does(t, s, "kubectl delete helmcharts --all && kubectl -n kube-system delete pod museum")
	s.healthy(t)
}

func (s chartShop) testPolicies(t *testing.T) {
	const fails = ", timeout: 2s, set: {hook: post-install}"
	does(t, s, "kubectl apply -f -", s.chart("abort", "failurePolicy: abort"+fails), s.chart("reinstall", "failurePolicy: reinstall"+fails),
		strings.Replace(s.chart("foreign", "set: {word: none}"), "name: foreign", "name: foreign, annotations: {helmcharts.helm.cattle.io/unmanaged: ''}", 1))
	shows(t, s, condition("abort", "Failed"), "failurePolicy is abort")
	uid := shows(t, s, "kubectl get configmap reinstall -o jsonpath={.metadata.uid}", "^[0-9a-f-]{36}$")
	shows(t, s, "kubectl get configmap reinstall -o jsonpath={.metadata.uid} | grep -v "+uid, "^[0-9a-f-]{36}$")
	shows(t, s, "helm history abort | grep -c failed", "^1$")
	showsError(t, s, word("foreign"), "NotFound")
	does(t, s, "kubectl delete helmcharts --all")
	s.healthy(t)
}

// testReleases upgrades a release from the time of k3OS (helm-controller's issue 181), and then uninstalls it behind its HelmChart.
func (s chartShop) testReleases(t *testing.T) {
	const record = `{"name": "old", "namespace": "default", "version": 1, "info": {"status": "deployed"}, "chart": {"metadata": {"name": "stuck", "version": "0.1.0"}},
  "manifest": "---\napiVersion: policy/v1beta1\nkind: PodSecurityPolicy\nmetadata: {name: old}\n---\napiVersion: policy/v1beta1\nkind: PodDisruptionBudget\nmetadata: {name: old}\n"}`
	does(t, s, "kubectl create poddisruptionbudget old --selector app=old --min-available 1 && "+
		"kubectl create secret generic sh.helm.release.v1.old.v1 --type helm.sh/release.v1 --from-literal release="+base64.StdEncoding.EncodeToString([]byte(record))+
		" && kubectl label secret sh.helm.release.v1.old.v1 owner=helm name=old status=deployed version=1")
	does(t, s, "kubectl apply -f -", s.chart("old", "set: {word: new}"))
	shows(t, s, word("old"), "^new$")
	shows(t, s, "kubectl get poddisruptionbudgets", "No resources found") // the new version has none
	shows(t, s, "kubectl get helmchart old -o jsonpath={.metadata.annotations}", `done":"default/`)
	does(t, s, "helm uninstall old")
	shows(t, s, word("old"), "^new$")
	does(t, s, "kubectl delete helmcharts --all")
	s.healthy(t)
}

func (s chartShop) testPaths(t *testing.T) {
	var volumes, mounts []string
	for i, v := range [][2]string{
		{"/run/k3s/containerd/containerd.sock", "Socket"}, {"/run/containerd/containerd.sock", "Socket"}, {"/run/k3s/containerd", "Directory"},
		{"/etc/rancher/k3s/k3s.yaml", "File"}, {"/var/lib/rancher/k3s/agent/etc/cni/net.d", "Directory"}, {"/var/lib/rancher/k3s/data/cni", "Directory"},
		{"/var/lib/rancher/k3s/agent/images", "Directory"}, {"/mnt/data", "DirectoryOrCreate"}, {"/srv/a", "DirectoryOrCreate"}, {"/data/a", "DirectoryOrCreate"},
		{"/var/lib/rancher/k3s/agent/containerd", "Directory"}, {"/var/lib/containerd", "Directory"},
	} {
		volumes = append(volumes, fmt.Sprintf("{name: v%d, hostPath: {path: %s, type: %s}}", i, v[0], v[1]))
		mounts = append(mounts, fmt.Sprintf("{name: v%[1]d, mountPath: /v%[1]d}", i))
	}
	does(t, s, "kubectl -n kube-system apply -f -", fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: paths}, spec: {securityContext: {runAsUser: 0},
  containers: [{name: c, image: "cairn.local/hello:1", volumeMounts: [%s]}], volumes: [%s]}}`, strings.Join(mounts, ", "), strings.Join(volumes, ", ")))
	shows(t, s, inPod("-n kube-system paths", "echo runs"), "runs$")
	answers(t, s, inPod("-n kube-system paths", "test -S /v2/containerd.sock && grep -c client-key-data /v3 && ls /v4 && touch /v7/a /v8/a /v9/a && echo written"),
		"^1\n10-cairn.conflist\nwritten$")
}

// prometheusConfig has the jobs of Prometheus's example for Kubernetes. It verifies the kubelet.
const prometheusConfig = `global: {scrape_interval: 3s}
scrape_configs:
- &node
  job_name: kubelet
  scheme: https
  tls_config: {ca_file: /kubelet/ca.crt}
  authorization: {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
  kubernetes_sd_configs: [{role: node}]
- {<<: *node, job_name: cadvisor, metrics_path: /metrics/cadvisor}
`

// startPrometheusPod runs the Prometheus of debianFiles on a server, in the namespace monitoring and with its service account prometheus.
func startPrometheusPod(t *testing.T, m *Native, files, config string) {
	t.Helper()
	must(t, hostShell(fmt.Sprintf("cp -a %s /proc/%d/root/data/debian && chmod 755 /proc/%[2]d/root/data/debian", files, m.PID())))
	does(t, m, "cat > /data/debian/prometheus.yml", config)
	const lib = "/debian/usr/lib/x86_64-linux-gnu"
	does(t, m, "kubectl -n monitoring apply -f -",
		`{apiVersion: v1, kind: Pod, metadata: {name: prometheus}, spec: {serviceAccountName: prometheus, nodeName: `+m.Name()+`,
  containers: [{name: server, image: "cairn.local/hello:1",
  command: [`+lib+`/ld-linux-x86-64.so.2, --library-path, `+lib+`, /debian/usr/bin/prometheus, --config.file=/debian/prometheus.yml, --storage.tsdb.path=/dev/shm/data],
  volumeMounts: [{name: debian, mountPath: /debian}, {name: ca, mountPath: /kubelet}]}],
  volumes: [{name: debian, hostPath: {path: /data/debian}}, {name: ca, configMap: {name: kubelet-ca.crt}}]}}`)
}

// testPrometheus runs Debian's Prometheus in a pod.
func (s chartShop) testPrometheus(t *testing.T) {
	does(t, s, "kubectl create namespace monitoring && kubectl label namespace monitoring cairn-os.io/kubelet-ca=true pod-security.kubernetes.io/enforce=privileged && "+
		"kubectl create clusterrole prometheus --verb get,list,watch --resource nodes,nodes/metrics && kubectl -n monitoring create serviceaccount prometheus && "+
		"kubectl create clusterrolebinding prometheus --clusterrole prometheus --serviceaccount monitoring:prometheus")
	startPrometheusPod(t, s.Native, debianFiles(t, "prometheus", "libc6"), prometheusConfig)
	const own = `namespace="monitoring",pod="prometheus"`
	for _, query := range []string{
		`container_memory_working_set_bytes{` + own + `,container="server",image!=""} > 1e6`,
		`rate(container_cpu_usage_seconds_total{` + own + `,container="server"}[1m]) > 0`,
		`container_network_receive_bytes_total{` + own + `,interface="eth0"} > 0`,
		`sum(coredns_dns_requests_total) > 0`,
		`kubeproxy_sync_proxy_rules_duration_seconds_count > 0`,
	} {
		shows(t, s, "kubectl get --raw '/api/v1/namespaces/monitoring/pods/prometheus:9090/proxy/api/v1/query?query="+url.QueryEscape(query)+"'", `"value":\[`)
	}
}
