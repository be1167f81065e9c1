package monitoring

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/cairn-os/cairn/hack/thirdparty"
	"github.com/cairn-os/cairn/pkg/build/debian"
)

const manual = "../../overlay/usr/share/doc/cairn"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// series are samples of one a minute from minute 0 on, in promtool's notation: 1+2x3 is 1 3 5 7, and _ is none.
type series map[string]string

// alertCase is a time in which one alert fires, and no other. Its series also have near misses, mostly in shop b.
type alertCase struct {
	alert  string
	series series
	fires  int    // the first minute in which it does
	ends   int    // the first minute in which it does not any more; 0 if the series do not go so far
	labels string // of the alert
}

const (
	day   = 24 * 60
	tillA = `shop="a", node="till"`
	tillB = `shop="b", node="till"`
	siteA = `site="a", site_namespace="north"`
	siteB = `site="b", site_namespace="north"`
)

var alertCases = []alertCase{
	{"CairnShopSilent", series{
		`up{job="kubelet", ` + tillA + `}`:          "1x10 _x2000 1x10",
		`up{job="kubelet", ` + tillB + `}`:          "1x10 _x14 1x2010", // a short outage
		`up{job="kubelet", shop="b", node="gone"}`:  "1x10",
		`up{job="kubelet", node="at-head-office"}`:  "1x10",
		`up{job="other", shop="a", node="printer"}`: "1x2030",
	}, 26, 2011, `severity="critical", shop="a"`},
	{"CairnMachineDown", series{
		`up{job="kubelet", ` + tillA + `}`:                           "1 0x19 1",
		`up{job="kubelet", ` + tillB + `}`:                           "1x21",
		`up{job="kubelet", metrics_path="/probes", ` + tillB + `}`:   "0x21", // the operator has several targets for a kubelet
		`up{job="kubelet", shop="b", node="restarts"}`:               "1 0x8 1x11",
		`up{job="node-exporter", shop="b", node="not-of-this-rule"}`: "0x21",
	}, 11, 21, `severity="critical", ` + tillA},
	{"CairnMachineDown", series{`up{job="kubelet", node="till"}`: "0x10"}, 10, 0, `severity="critical", node="till"`}, // in the shop's own Prometheus
	{"CairnMachineUnhealthy", series{
		`cairn_machine_healthy{` + tillA + `}`: "1 0x19 1",
		`cairn_machine_healthy{` + tillB + `}`: "1 0x13 1x6",
	}, 16, 21, `severity="warning", ` + tillA},
	{"CairnCollectorFailed", series{
		`cairn_collector_success{collector="cairnd", ` + tillA + `}`: "1 0x19 1",
		`cairn_collector_success{collector="disks", ` + tillA + `}`:  "1x21",
	}, 16, 21, `severity="warning", collector="cairnd", ` + tillA},
	{"CairnUpgradeRolledBack", series{
		`cairn_upgrade_rolled_back{` + tillA + `}`:                                   "0 0 stale _x2 0",
		`cairn_upgrade_rolled_back{version="1.5.0", reason="health", ` + tillA + `}`: "_ _ 1x2 stale",
		`cairn_upgrade_rolled_back{` + tillB + `}`:                                   "0x5",
	}, 2, 5, `severity="warning", version="1.5.0", reason="health", ` + tillA},
	{"CairnUpgradeTrialTooLong", series{
		`cairn_upgrade_trial{` + tillA + `}`: "0 1x39 0",
		`cairn_upgrade_trial{` + tillB + `}`: "0 1x9 0x30",
	}, 31, 41, `severity="warning", ` + tillA},
	{"CairnUpgradeStalled", series{
		`cairn_upgrade_stalled{` + tillA + `}`: "0 1x399 0",
		`cairn_upgrade_stalled{` + tillB + `}`: "0 1x299 0x100",
	}, 361, 401, `severity="warning", ` + tillA},
	{"CairnReleasesDiffer", series{
		`cairn_release_info{version="1.4.0", ` + tillA + `}`:           "1x2899 stale",
		`cairn_release_info{version="1.5.0", shop="a", node="server"}`: "_ 1x2900",
		`cairn_release_info{version="1.3.0", ` + tillB + `}`:           "1x2900",
		`cairn_release_info{version="1.3.0", shop="b", node="server"}`: "1x2900",
	}, 2*day + 1, 2900, `severity="warning", shop="a"`},
	{"CairnStoreNoQuorum", series{
		`cairn_store_has_leader{shop="a", node="s1"}`:                     "1 1 0x3 1",
		`cairn_collector_success{collector="store", shop="a", node="s1"}`: "1x6",
		`cairn_store_has_leader{shop="a", node="s2"}`:                     "1 stale",
		`cairn_store_has_leader{shop="b", node="s1"}`:                     "0x6", // it is cut off from the other two
		`cairn_store_has_leader{shop="b", node="s2"}`:                     "1x6",
		`cairn_collector_success{collector="store", shop="b", node="s3"}`: "0x6",
	}, 3, 6, `severity="critical", shop="a"`},
	{"CairnStoreNoQuorum", series{ // the only store has stopped
		`cairn_store_has_leader{shop="a", node="s1"}`:                     "1 1 stale _x3 1",
		`cairn_collector_success{collector="store", shop="a", node="s1"}`: "1 1 0x3 1",
	}, 3, 6, `severity="critical", shop="a"`},
	{"CairnStoreMemberOffline", series{
		`cairn_store_member_online{name="witness", shop="a", node="s1"}`: "1 0x9 stale", // another server becomes the leader
		`cairn_store_member_online{name="witness", shop="a", node="s2"}`: "_x11 0x9 1",
		`cairn_store_member_online{name="witness", shop="b", node="s1"}`: "1x21",
	}, 16, 21, `severity="warning", shop="a", name="witness"`},
	{"CairnStoreLowOnSpace", series{
		`cairn_store_pressure{shop="a", node="s1"}`: "0 1x3 2x3 0",
		`cairn_store_pressure{shop="b", node="s1"}`: "0x9",
	}, 6, 9, `severity="critical", shop="a"`},
	{"CairnCertificateNotRenewed", series{ // times count from 1970; a tenth of a year is 3153600 s
		`cairn_certificate_expiry_seconds{name="kubelet", type="leaf", ` + tillA + `}`:   "3153630x20 31536000",
		`cairn_certificate_lifetime_seconds{name="kubelet", type="leaf", ` + tillA + `}`: "31536000x21",
		`cairn_certificate_expiry_seconds{name="kubelet", type="leaf", ` + tillB + `}`:   "200000x21", // a third of a week is left
		`cairn_certificate_lifetime_seconds{name="kubelet", type="leaf", ` + tillB + `}`: "604800x21",
		`cairn_certificate_expiry_seconds{name="ca", type="ca", ` + tillB + `}`:          "20000000x21",
		`cairn_certificate_lifetime_seconds{name="ca", type="ca", ` + tillB + `}`:        "315360000x21",
	}, 16, 21, `severity="critical", ` + tillA},
	{"CairnCAExpiresSoon", series{ // 180 days are 15552000 s
		`cairn_certificate_expiry_seconds{name="ca", type="ca", ` + tillA + `}`:        "15552030x20 315360000",
		`cairn_certificate_expiry_seconds{name="ca", type="ca", ` + tillB + `}`:        "15560000x21",
		`cairn_certificate_expiry_seconds{name="kubelet", type="leaf", ` + tillB + `}`: "11000000x21",
	}, 16, 21, `severity="warning", shop="a"`},
	{"CairnBackupTooOld", series{
		`cairn_backup_age_seconds{` + tillA + `}`: "172800+60x70 0",
		`cairn_backup_age_seconds{` + tillB + `}`: "86400+60x71",
	}, 61, 71, `severity="warning", ` + tillA},
	{"CairnBackupTooOld", series{`cairn_backup_age_seconds{` + tillA + `}`: strings.Repeat("Inf ", 61)}, 60, 0, `severity="warning", ` + tillA},
	{"CairnDiskWorn", series{
		`cairn_disk_wear_ratio{device="mmcblk0", ` + tillA + `}`: "0.7 0.8 0",
		`cairn_disk_wear_ratio{device="nvme0n1", ` + tillA + `}`: "0.79x2",
	}, 1, 2, `severity="warning", device="mmcblk0", ` + tillA},
	{"CairnDiskReserveLow", series{
		`cairn_disk_reserve_low{device="mmcblk0", ` + tillA + `}`: "0 1 0",
		`cairn_disk_reserve_low{device="nvme0n1", ` + tillA + `}`: "0x2",
	}, 1, 2, `severity="critical", device="mmcblk0", ` + tillA},
	{"CairnDiskWritesTooMuch", series{
		`cairn_disk_device_written_bytes_total{device="sda", ` + tillA + `}`: "0+100x200",
		`cairn_disk_size_bytes{device="sda", ` + tillA + `}`:                 "10080x200",
		`cairn_disk_device_written_bytes_total{device="sda", ` + tillB + `}`: "90000+40x100 0+40x100", // a reboot
		`cairn_disk_size_bytes{device="sda", ` + tillB + `}`:                 "10080x200",
	}, 161, 0, `severity="warning", device="sda", ` + tillA},
	{"CairnDataDiskError", series{
		`cairn_data_disk_error{` + tillA + `}`: "0 1 0",
		`cairn_data_disk_error{` + tillB + `}`: "0x2",
	}, 1, 2, `severity="critical", ` + tillA},
	{"CairnClockNotSynchronized", series{
		`cairn_clock_sync_age_seconds{` + tillA + `}`: "86400+60x70 0",
		`cairn_clock_sync_age_seconds{` + tillB + `}`: "Inf Inf Inf 0+60x68", // a boot
	}, 61, 71, `severity="warning", ` + tillA},
	{"CairnClockSkew", series{
		`cairn_time_seconds{` + tillA + `}`: "-31+60x20 1260",
		`cairn_time_seconds{` + tillB + `}`: "29+60x14 _ _ _ 1109+60x3", // a sample that is some minutes old has an old time
	}, 15, 21, `severity="warning", ` + tillA},

	{"CairnHubDown", series{`up{job="cairn-hub"}`: "1 0x8 1 0x19 1"}, 21, 31, `severity="critical", job="cairn-hub"`},
	{"CairnSiteOffline", series{
		`cairn_site_online{` + siteA + `}`: "1 0x19 1",
		`cairn_site_online{` + siteB + `}`: "1 0x13 1x6",
	}, 16, 21, `severity="critical", ` + siteA},
	{"CairnSiteUnhealthy", series{
		`cairn_site_problem{code="BackupFailed", severity="error", ` + siteA + `}`:  "_ 1x9 stale", // one error follows another
		`cairn_site_problem{code="StoreAtQuota", severity="error", ` + siteA + `}`:  "_x11 1x9 stale",
		`cairn_site_problem{code="DiskWornOut", severity="warning", ` + siteB + `}`: "1x21",
	}, 16, 21, `severity="warning", ` + siteA},
	{"CairnSiteBackupTooOld", series{ // two days are 172800 s
		`cairn_site_last_backup_seconds{` + siteA + `}`: "-172800x70 4200",
		`cairn_site_online{` + siteA + `}`:              "1x71",
		`cairn_site_last_backup_seconds{` + siteB + `}`: "-172800x71",
		`cairn_site_online{` + siteB + `}`:              "1x30 0x5 1x34",
	}, 61, 71, `severity="warning", ` + siteA},
	{"CairnSitesWaiting", series{`cairn_hub_waiting_sites`: "1x29 0 1x30 2x38 0"}, 91, 101, `severity="warning"`},
	{"CairnRolloutStopped", series{`cairn_rollout_stopped{rollout="release", rollout_namespace="north"}`: "0 1x9 0"},
		6, 11, `severity="warning", rollout="release", rollout_namespace="north"`},
}

// test returns c in the format of "promtool test rules".
func (c alertCase) test() map[string]any {
	var input, checks []map[string]any
	for name, values := range c.series {
		input = append(input, map[string]any{"series": name, "values": values})
	}
	firing := func(minute int, samples ...map[string]any) {
		checks = append(checks, map[string]any{"expr": `ALERTS{alertstate="firing"}`, "eval_time": fmt.Sprint(minute, "m"), "exp_samples": samples})
	}
	alert := map[string]any{"labels": fmt.Sprintf(`ALERTS{alertname=%q, alertstate="firing", %s}`, c.alert, c.labels), "value": 1}
	firing(c.fires - 1)
	firing(c.fires, alert)
	if c.ends > 0 {
		firing(c.ends-1, alert)
		firing(c.ends)
	}
	return map[string]any{"name": c.alert, "interval": "1m", "input_series": input, "promql_expr_test": checks}
}

// promtool returns a function that runs Debian's promtool. conda-forge's Prometheus lacks it.
func promtool(t *testing.T) func(args ...string) {
	if _, err := exec.LookPath("apt-get"); err != nil && os.Getenv("CI") == "" {
		t.Skip("needs apt-get to fetch promtool")
	}
	tree, err := thirdparty.DebianTree(t.Context(), "promtool")
	must(t, err)
	return func(args ...string) {
		t.Helper()
		if out, err := debian.Command(t.Context(), tree, "usr/bin/promtool", args...).CombinedOutput(); err != nil {
			t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
		}
	}
}

// TestRules expects each alert to fire in the right minute and with the right labels, and to end.
func TestRules(t *testing.T) {
	run := promtool(t)
	rules, err := filepath.Abs(filepath.Join(manual, RulesFile))
	must(t, err)
	run("check", "rules", "--lint-fatal", rules)

	var tests []map[string]any
	for _, c := range alertCases {
		tests = append(tests, c.test())
	}
	text, err := yaml.Marshal(map[string]any{"rule_files": []string{rules}, "tests": tests})
	must(t, err)
	file := filepath.Join(t.TempDir(), "tests.yaml")
	must(t, os.WriteFile(file, text, 0o644))
	run("test", "rules", file)
}

var labelInText = regexp.MustCompile(`\$labels\.(\w+)`)

// TestDescribed expects a test and a row in the manual for each alert, and a row for each metric that rules or dashboard use.
func TestDescribed(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(manual, Page))
	must(t, err)
	rules, err := Rules(manual)
	must(t, err)
	queries, err := Queries(manual)
	must(t, err)
	if len(rules) == 0 || len(queries) == 0 {
		t.Fatalf("%d rules and %d queries", len(rules), len(queries))
	}
	var expressions string
	for _, q := range queries {
		expressions += q.Expr + "\n"
	}
	for _, r := range rules {
		expressions += r.Expr + "\n"
		if r.Alert == "" {
			continue
		}
		i := slices.IndexFunc(alertCases, func(c alertCase) bool { return c.alert == r.Alert })
		if i < 0 {
			t.Errorf("%s has no test", r.Alert)
			continue
		}
		for _, m := range labelInText.FindAllStringSubmatch(r.Annotations["description"], -1) {
			if !strings.Contains(alertCases[i].labels, m[1]+"=") {
				t.Errorf("the description of %s uses the label %s, which the alert lacks", r.Alert, m[1])
			}
		}
		row := "\n| `" + r.Alert + "`  "
		if r.Labels["severity"] == "critical" {
			row = "\n| `" + r.Alert + "` * "
		}
		if !strings.Contains(string(page), row) {
			t.Errorf("%s has no row %q", Page, row)
		}
	}
	for _, name := range Metrics(expressions) {
		recorded := slices.ContainsFunc(rules, func(r Rule) bool { return r.Record == name })
		if !recorded && !strings.Contains(string(page), "\n| `"+name+"` ") {
			t.Errorf("%s has no row for %s", Page, name)
		}
	}
}
