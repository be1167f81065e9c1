package runner

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"sigs.k8s.io/yaml"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/monitoring"
	"github.com/cairn-os/cairn/hack/variant"
	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/problem"
)

const watchedURL = "https://10.88.0.201:6443"

// watchedShop is a server and an agent with a Prometheus in a pod, and the Prometheus at head office to which it sends.
type watchedShop struct {
	*fleet
	manual     string // the directory in the image
	headOffice string // the URL of its Prometheus
}

// TestNativeAlerts sets up Prometheus as the manual says, with its rules, and looks at what head office sees.
func TestNativeAlerts(t *testing.T) {
	lane.Long(t, 8, lane.Native)
	till := agent("till", "10.88.0.202", watchedURL)
	till.upgrades(t, builtImage(t), "health: {settle: 5m}") // a release stays on trial until the test ends that
	// The kubelet remembers a login for minutes. That would hide whether it can be scraped while the store has no quorum.
	forgetful := first("office", "10.88.0.201")
	forgetful.config = strings.Replace(forgetful.config, "{",
		"{cluster: {kubelet_args: [authentication-token-webhook-cache-ttl=1s, authorization-webhook-cache-authorized-ttl=1s]}, ", 1)
	s := watchedShop{fleet: newFleet(t, forgetful, till), manual: filepath.Join(builtImage(t).Tree, "usr/share/doc/cairn")}
	s.startAll()
	prometheus := debianFiles(t, "prometheus", "libc6")
	s.headOffice = s.startHeadOffice(t, prometheus)
	office := s.machine("office")
	for _, name := range []string{"office", "till"} {
		showsHealthy(t, s.machine(name))
	}
	fakeCard(t, office, "echo 0x03 0x09 > life_time; echo 0x02 > pre_eol_info")
	fakeCard(t, s.machine("till"), "true")
	does(t, office, s.example(t, "kubectl create clusterrolebinding"))
	does(t, office, "kubectl label namespace monitoring pod-security.kubernetes.io/enforce=privileged") // for the program's hostPath
	// A shorter interval would also shorten the scrape's timeout.
	faster := strings.NewReplacer("1m", "10s", "https://prometheus.example.com/api/v1/write", s.headOffice+"/api/v1/write\n  queue_config: {batch_send_deadline: 1s}")
	startPrometheusPod(t, office, prometheus, faster.Replace(s.example(t, "scrape_configs:")))

	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"values", s.testValues}, {"all that is named is served", s.testNames}, {"operator", s.testOperator}, {"silent parts", s.testSilentParts},
		{"rollback", s.testRollback}, {"machine off", s.testMachineOff}, {"quorum", s.testQuorum},
	} {
		if !t.Run(step.name, step.run) {
			return
		}
	}
}

// fakeCard replaces a machine's disks in sysfs by a card of 1 MiB with 3 written sectors. script writes the files of its hardware.
func fakeCard(t *testing.T, m Machine, script string) {
	t.Helper()
	does(t, m, "mount -t tmpfs tmpfs /sys/class/block; mkdir -p /sys/class/block/mmcblk0/device; cd /sys/class/block/mmcblk0; "+
		"echo DEVTYPE=disk > uevent; echo 2048 > size; echo 0 0 0 0 1 0 3 0 > stat; cd device; "+script)
}

// example returns the indented block of the manual's page that has a text.
func (s watchedShop) example(t *testing.T, text string) string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(s.manual, monitoring.Page))
	must(t, err)
	for _, block := range regexp.MustCompile(`(?m)(^    .*\n)+`).FindAllString(string(page), -1) {
		if strings.Contains(block, text) {
			return strings.ReplaceAll("\n"+block, "\n    ", "\n")
		}
	}
	t.Fatalf("%s has no example with %q", monitoring.Page, text)
	return ""
}

// startHeadOffice runs Prometheus with the rules on the build machine, and returns its URL.
func (s watchedShop) startHeadOffice(t *testing.T, tree string) string {
	l, err := net.Listen("tcp", "10.88.0.1:0") // the bridge
	must(t, err)
	must(t, l.Close())
	dir := t.TempDir()
	must(t, os.Symlink(filepath.Join(s.manual, monitoring.RulesFile), filepath.Join(dir, monitoring.RulesFile)))
	must(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte("global: {evaluation_interval: 1s}"+s.example(t, "rule_files:")), 0o644))
	cmd := debian.Command(t.Context(), tree, "usr/bin/prometheus", "--config.file="+dir+"/prometheus.yml", "--storage.tsdb.path="+dir+"/data",
		"--web.enable-remote-write-receiver", "--web.listen-address="+l.Addr().String(), "--log.level=warn")
	cmd.Stderr = t.Output()
	child.Bind(cmd)
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the test's context has killed it
	return "http://" + l.Addr().String()
}

// query returns the series that head office has for an expression, as sorted lines: the labels' values by their names, then the value.
func (s watchedShop) query(ctx context.Context, expr string) ([]string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, s.headOffice+"/api/v1/query?query="+url.QueryEscape(expr), nil)
	if err != nil {
		return nil, err
	}
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	var answer struct {
		Error string
		Data  struct {
			Result []struct {
				Metric map[string]string
				Value  [2]any
			}
		}
	}
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
		return nil, err
	}
	if answer.Error != "" {
		return nil, errors.New(answer.Error)
	}
	var lines []string
	for _, r := range answer.Data.Result {
		var words []string
		for _, name := range slices.Sorted(maps.Keys(r.Metric)) {
			words = append(words, r.Metric[name])
		}
		lines = append(lines, strings.Join(append(words, fmt.Sprint(r.Value[1])), " "))
	}
	slices.Sort(lines)
	return lines, nil
}

// sees waits until an expression has exactly these series.
func (s watchedShop) sees(t *testing.T, expr string, want ...string) {
	t.Helper()
	s.seesThat(t, expr, func(got []string) error {
		diff := cmp.Diff(want, got)
		return unless(diff == "", "(-want +got):\n%s", diff)
	})
}

func (s watchedShop) seesThat(t *testing.T, expr string, check func(got []string) error) {
	t.Helper()
	must(t, pollSlowly(within(t, 2*time.Minute), "head office sees "+expr, func(context.Context) error {
		got, err := s.query(within(t, 10*time.Second), expr)
		if err != nil {
			return err
		}
		return check(got)
	}))
}

// alerts waits until exactly these alerts match a selector. They may be pending: promtool tests how long they are.
func (s watchedShop) alerts(t *testing.T, selector string, want ...string) {
	t.Helper()
	for i := range want {
		want[i] += " shop-0421 1"
	}
	s.sees(t, "group without (alertstate, severity) (ALERTS{"+selector+"})", want...)
}

func (s watchedShop) testValues(t *testing.T) {
	s.sees(t, "max by (node, shop) (cairn_machine_healthy)", "office shop-0421 1", "till shop-0421 1")
	r := builtImage(t).Release
	s.sees(t, "count by (kernel, kubernetes, version) (cairn_release_info == 1)", strings.Join([]string{r.Kernel, r.Kubernetes, r.Version, "2"}, " "))
	s.sees(t, "sum by (collector) (cairn_collector_success)", "backup 2", "cairnd 2", "certificates 2", "disks 2", "release 2", "store 1", "summary 2")
	for metric, want := range map[string][]string{
		"cairn_upgrade_trial":                   {"office 0", "till 0"},
		"cairn_upgrade_rolled_back":             {"office 0", "till 0"},
		"cairn_store_has_leader":                {"office 1"},
		"cairn_store_member_online":             {"office office 1"},
		"cairn_backup_age_seconds":              {"office +Inf"},
		"cairn_disk_size_bytes":                 {"mmcblk0 office 1048576", "mmcblk0 till 1048576"},
		"cairn_disk_device_written_bytes_total": {"mmcblk0 office 1536", "mmcblk0 till 1536"},
		"cairn_disk_wear_known":                 {"mmcblk0 office 1", "mmcblk0 till 0"},
		"cairn_disk_wear_ratio":                 {"mmcblk0 office 0.8"},
	} {
		s.sees(t, "max by (device, name, node) ("+metric+")", want...)
	}
	showsProblem(t, s.machine("office"), problem.DiskWornOut, "mmcblk0.* 80%")
	for _, c := range []struct{ node, name, kind, file string }{
		{"office", pki.ServerCA, "ca", pki.CertFile("/var/lib/cairn/server/tls", pki.ServerCA)},
		{"till", pki.KubeletClient, "leaf", pki.PairFile("/var/lib/cairn/node/tls", pki.KubeletClient)},
	} {
		block, _ := pem.Decode([]byte(does(t, s.machine(c.node), "sed -n '/BEGIN CERT/,/END CERT/p' "+c.file)))
		cert, err := x509.ParseCertificate(block.Bytes)
		must(t, err)
		selector := fmt.Sprintf("{node=%q, name=%q, type=%q})", c.node, c.name, c.kind)
		s.sees(t, "max(cairn_certificate_expiry_seconds"+selector, fmt.Sprint(cert.NotAfter.Unix()))
		s.sees(t, "max(cairn_certificate_lifetime_seconds"+selector, fmt.Sprint(cert.NotAfter.Unix()-cert.NotBefore.Unix()))
	}
	// In namespaces the build machine keeps the clock.
	s.alerts(t, "", "CairnBackupTooOld office", "CairnClockNotSynchronized office", "CairnClockNotSynchronized till",
		"CairnDiskReserveLow mmcblk0 office", "CairnDiskWorn mmcblk0 office")
	s.sees(t, `count({__name__!~"up|ALERTS.*|.*cairn_.*", shop!=""})`) // the uplink carries no more
}

// testNames expects each metric of the rules and of the dashboard at head office, and an answer to each of the dashboard's queries.
func (s watchedShop) testNames(t *testing.T) {
	rules, err := monitoring.Rules(s.manual)
	must(t, err)
	queries, err := monitoring.Queries(s.manual)
	must(t, err)
	some := func(got []string) error { return unless(len(got) > 0, "there is no such series") }
	var expressions string
	for _, r := range rules {
		expressions += r.Expr + "\n"
	}
	counts := map[string]string{
		"Shops": "1", "Shops silent": "0", "Machines": "2", "Down": "0", "Unhealthy": "0", "Collectors failed": "0", "On trial": "0", "Rolled back": "0",
	}
	for _, q := range queries {
		expressions += q.Expr + "\n"
		if expr, want := strings.ReplaceAll(q.Expr, "$shop", "shop-0421"), counts[q.Panel]; want != "" {
			s.sees(t, expr, want)
			delete(counts, q.Panel)
		} else {
			s.seesThat(t, expr, some)
		}
		s.sees(t, strings.ReplaceAll(q.Expr, "$shop", "another-shop"))
	}
	if len(counts) > 0 {
		t.Errorf("the dashboard lacks the panels %v", counts)
	}
	for _, name := range monitoring.Metrics(expressions) {
		if ofHub := strings.HasPrefix(name, "cairn_site_") || strings.HasPrefix(name, "cairn_hub_"); !ofHub {
			s.seesThat(t, name, some)
		}
	}
}

// testOperator runs the manual's commands for the Prometheus operator. Only its CRD is there, without a schema.
func (s watchedShop) testOperator(t *testing.T) {
	office := s.machine("office")
	does(t, office, "kubectl apply -f -", `{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
  metadata: {name: prometheusrules.monitoring.coreos.com},
  spec: {group: monitoring.coreos.com, scope: Namespaced, names: {kind: PrometheusRule, plural: prometheusrules},
    versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`)
	shows(t, office, "kubectl get prometheusrules", "No resources found")
	does(t, office, "cd /usr/share/doc/cairn"+s.example(t, "kind: PrometheusRule"))
	file, err := os.ReadFile(filepath.Join(s.manual, monitoring.RulesFile))
	must(t, err)
	var want, got any
	must(t, yaml.Unmarshal(file, &want))
	must(t, json.Unmarshal([]byte(does(t, office, "kubectl -n monitoring get prometheusrule cairn -o jsonpath={.spec}")), &got))
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the PrometheusRule (-want +got):\n%s", diff)
	}
	shows(t, office, "kubectl -n monitoring get configmap -l grafana_dashboard=1 -o yaml", `"uid": "cairn-shops"`)
}

func (s watchedShop) testSilentParts(t *testing.T) {
	const failing = `alertname=~"CairnCollectorFailed|CairnMachineUnhealthy|CairnStoreNoQuorum"`
	does(t, s.machine("till"), "cairnctl stop cairnd")
	s.alerts(t, failing, "CairnCollectorFailed cairnd till", "CairnMachineUnhealthy till")
	s.sees(t, `count(cairn_upgrade_trial{node="till"})`)
	shows(t, s.machine("till"), "cairnctl logs node", "metrics not collected.*cairnd.sock")
	does(t, s.machine("till"), "cairnctl start cairnd")

	does(t, s.machine("office"), "cairnctl stop store")
	s.alerts(t, failing+`, node!="till", collector!="summary"`, "CairnCollectorFailed store office", "CairnMachineUnhealthy office", "CairnStoreNoQuorum")
	does(t, s.machine("office"), "cairnctl start store")
	s.alerts(t, failing)
}

func (s watchedShop) testRollback(t *testing.T) {
	r := newBridgeReleases(t, vary(t, builtImage(t), variant.Variant{Version: nextVersion}))
	restart := func(command string) {
		till := s.machine("till")
		out, err := till.Run(within(t, 3*time.Minute), command) // the machine may go down before the command ends
		select {
		case <-till.Done():
		case <-within(t, time.Minute).Done():
			t.Fatalf("%s does not restart the machine: %v\n%s", command, err, out)
		}
		s.mustStart(s.specs["till"])
	}
	const upgrading = `alertname=~"CairnUpgrade.*|CairnReleasesDiffer"`
	restart("cairnctl upgrade --source " + r.url)
	s.alerts(t, upgrading, "CairnReleasesDiffer", "CairnUpgradeTrialTooLong till")
	restart("cairnctl rollback")
	s.sees(t, "group without (alertstate, severity) (ALERTS{"+upgrading+"})", "CairnUpgradeRolledBack till operator shop-0421 "+nextVersion+" 1")
}

func (s watchedShop) testMachineOff(t *testing.T) {
	s.kill("till")
	s.alerts(t, `node="till"`, "CairnMachineDown till")
}

// testQuorum adds two members to the store, and switches them off one after the other.
func (s watchedShop) testQuorum(t *testing.T) {
	witness := server("witness", "10.88.0.204", watchedURL)
	witness.config = strings.Replace(witness.config, "role: server", "role: witness", 1)
	s.mustStart(server("backroom", "10.88.0.203", watchedURL))
	s.mustStart(witness)
	s.waitVoters(within(t, 3*time.Minute), t, "office", "office", "backroom", "witness")
	const store = `alertname=~"CairnStore.*"`
	s.sees(t, "max by (name) (cairn_store_member_online)", "backroom 1", "office 1", "witness 1")
	s.kill("witness")
	s.alerts(t, store, "CairnStoreMemberOffline witness")
	s.kill("backroom")
	s.alerts(t, store, "CairnStoreNoQuorum")
	s.sees(t, `group(ALERTS{alertname="CairnStoreNoQuorum", alertstate="firing"})`, "1") // so scrapes have worked for a minute
}
