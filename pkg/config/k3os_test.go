package config

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var update = flag.Bool("update", false, "write the golden files")

// k3osFiles names config files of the shapes that k3OS's owners have published.
func k3osFiles(t testing.TB) []string {
	names, err := filepath.Glob("testdata/k3os/*.yaml")
	if err != nil || len(names) < 12 {
		t.Fatal(names, err)
	}
	return names
}

func k3osFile(t testing.TB, path string) Source {
	s, err := ReadSource(path)
	if err != nil {
		t.Fatal(err)
	}
	s.Name = filepath.Base(path)
	return s
}

// TestK3OSFiles compares the warnings, problems and Cairn's config file of each file with the golden file beside it. Cairn's
// config file must be accepted, and mean the same.
func TestK3OSFiles(t *testing.T) {
	for _, path := range k3osFiles(t) {
		t.Run(filepath.Base(path), func(t *testing.T) {
			all := []Source{k3osFile(t, path)}
			var got strings.Builder
			for _, w := range Warnings(all) {
				fmt.Fprintln(&got, "# warning:", w)
			}
			if c, _, err := Merge(all); err != nil {
				fmt.Fprintln(&got, err)
			} else {
				text, _ := c.Marshal() // if that fails, so does Merge
				got.Write(text)
				again, _, err := Merge([]Source{{Name: "migrated", Data: text}})
				if diff := cmp.Diff(c.Settings(), again.Settings()); diff != "" || err != nil {
					t.Error(err, diff)
				}
			}
			golden := strings.TrimSuffix(path, ".yaml") + ".golden"
			if *update {
				if err := os.WriteFile(golden, []byte(got.String()), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, _ := os.ReadFile(golden)
			if diff := cmp.Diff(string(want), got.String()); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestTypingErrorsBelowCairn(t *testing.T) {
	text := strings.Replace(string(k3osFile(t, "testdata/k3os/10-typing-errors.yaml").Data), "k3os:", "cairn:", 1)
	_, err := Parse("f", []byte(text))
	for _, want := range []string{"f:3: users: ", "f:5: write_files[0].enconding: ", "f:7: cairn.colour: "} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error = %v; want %s in it", err, want)
		}
	}
}

// file returns the beginning of a config file that writes content to path.
func file(path, content string) string {
	return fmt.Sprintf("write_files: [{path: %s, content: %q}]\n", path, content)
}

// translations are config files, the Cairn config files that mean the same, and a part of their only warning.
var translations = []struct{ name, text, want, warning string }{
	{"binary file", "write_files: [{path: /etc/a, content: !!binary /w==}]", "write_files: [{path: /etc/a, content: /w==, encoding: b64}]", ""},
	{"binary gzip", "write_files: [{path: /etc/a, encoding: gzip, content: !!binary H4sIAAAAAAAAA8tIzcnJBwCGphA2BQAAAA==}]",
		"write_files: [{path: /etc/a, content: H4sIAAAAAAAAA8tIzcnJBwCGphA2BQAAAA==, encoding: gz+b64}]", ""},
	{"relative path", "k3OS: {}\nwrite_files: [{path: etc/a}]", "write_files: [{path: /etc/a}]", ""},
	{"read-only path", "k3os: {}\nwrite_files: [{path: /k3os/system/a}]", "{}", "cannot be written"},
	{"unread path", "write_files: [{path: /etc/local.d/a.start}]", "write_files: [{path: /etc/local.d/a.start}]", "nothing in Cairn reads"},
	{"absent program", "run_cmd: ['true && sudo rc-update add a']", "run_cmd: ['true && sudo rc-update add a']", "no program rc-update"},
	{"package manager", "run_cmd: ['apt-get update']", "run_cmd: ['apt-get update']", "no program apt-get"},
	{"sudo", "run_cmd: ['sudo mkdir /var/a']", "run_cmd: ['sudo mkdir /var/a']", "have no sudo"},
	{"fqdn", "fqdn: a.example.com", "hostname: a.example.com", ""},
	{"hostname", "hostname: Till_07\nk3os: {}", "hostname: till-07", "so it is till-07"},
	{"account with a space", "ssh_authorized_keys:\n- github: ana", "ssh_authorized_keys: ['github:ana']", ""},
	{"administrator", "users: [{name: ana, groups: 'users, sudo', ssh_authorized_keys: ['gitlab:ana']}]\nssh_authorized_keys: github:bo",
		"ssh_authorized_keys: ['github:bo', 'gitlab:ana']", "let root in"},
	{"plain user", "users: [{name: ana, ssh_authorized_keys: ['gitlab:ana']}]\nk3os: {}", "{}", "users: ignored"},
	{"user with some rights", "users: [{name: ana, sudo: 'ALL=(postgres) NOPASSWD:ALL', ssh_authorized_keys: ['gitlab:ana']}]\nk3os: {}", "{}", "users: ignored"},
	{"user with all rights", "users: [{name: ana, sudo: 'ALL=(ALL) NOPASSWD:ALL', ssh_authorized_keys: ['gitlab:ana']}]", "ssh_authorized_keys: ['gitlab:ana']", "let root in"},
	{"connmanctl in a comment", "run_cmd: ['# connmanctl config a --ipv4 manual 192.0.2.7 24']", "run_cmd: ['# true config a --ipv4 manual 192.0.2.7 24']", "no connman"},
	{"wifi", "k3os: {wifi: [{name: a, pass: long enough}]}", "cairn: {wifi: [{name: a, passphrase: long enough}]}", ""},
	{"install", "k3os: {install: {silent: true, device: /dev/sda}}", "{}", "no disk is erased by surprise"},
	{"installer's variables", "k3os: {environment: {INSTALL_K3S_EXEC: server --disable traefik, A: b, K3S_NODE_NAME: X}}",
		"hostname: x\ncairn: {role: server, cluster: {disable: traefik}, environment: {A: b}}", ""},
	{"k3s's file", file(k3sConfig, "tls-san: [a, b]\ncluster-init: true\nnode-label+: [a=b]"), "cairn: {cluster: {tls_sans: [a, b]}, labels: {a: b}}", ""},
	{"switches that are off", file(k3sConfig, "docker: false\nrootless: no\ndisable-servicelb: true"), "cairn: {cluster: {disable: servicelb}}", ""},
	{"anonymous requests", file(k3sConfig, "kube-apiserver-arg: [anonymous-auth=true]"), "{}", "without credentials"},
	{"API on all addresses", file(k3sConfig, "kube-apiserver-arg: [bind-address=0.0.0.0]"), "{}", "all addresses"},
	{"scheduler's port", "cairn: {k3s_args: [--kube-scheduler-arg, bind-address=0.0.0.0]}", "{}", "no port of its own"},
	{"short flags", "k3os: {k3s_args: [-i, 192.0.2.1, --bind-address, 0.0.0.0, --kubelet-arg, --v=2, --with-node-id]}",
		"cairn: {cluster: {node_ip: 192.0.2.1, kubelet_args: v=2, unique_name: true}}", ""},
	{"several words", `k3os: {k3s_args: ["server --no-deploy servicelb  --cluster-init", "--node-label a=b --kubelet-arg --v=2", '--node-label="c=d"']}`,
		"cairn: {role: server, cluster: {disable: servicelb, kubelet_args: v=2}, labels: {a: b, c: d}}", ""},
	{"values with spaces", anaKeys + `k3os: {k3s_args: ["--etcd-snapshot-dir '/var/my nas' --etcd-snapshot-schedule-cron=0 3 * * *"]}`,
		anaKeys + "cairn: {backup: {folder: /var/my nas, schedule: '0 3 * * *'}}", ""},
	{"host bits", "k3os: {k3s_args: [--cluster-cidr=10.52.0.1/16, --service-cidr, 10.53.7.0/16]}",
		"cairn: {cluster: {pod_cidr: 10.52.0.0/16, service_cidr: 10.53.0.0/16}}", ""},
	{"one dash", "k3os: {k3s_args: [-cluster-init, -disable, traefik, '-tls-san=a, b', -with-node-id=True]}",
		"cairn: {cluster: {disable: traefik, tls_sans: [a, b], unique_name: true}}", ""},
	{"public address", "k3os: {k3s_args: [--advertise-address=203.0.113.1, --node-external-ip=203.0.113.1]}",
		"cairn: {cluster: {external_ip: 203.0.113.1, tls_sans: 203.0.113.1}}", "only in its certificate"},
	{"snapshots without a target", "k3os: {k3s_args: [--etcd-snapshot-retention, '5']}", "{}", "no backup leaves the machine"},
	{"snapshots on the data disk", "k3os: {k3s_args: [--etcd-snapshot-dir=/var/lib/rancher/k3s/db]}", "{}", "no backup leaves the machine"},
	{"no snapshots", "k3os: {k3s_args: [--etcd-disable-snapshots]}", "{}", ""},
	{"snapshots in a folder", anaKeys + "k3os: {k3s_args: [--etcd-snapshot-dir=/var/nas/, --etcd-snapshot-schedule-cron, '0 3 * * *', --etcd-snapshot-retention=0]}",
		anaKeys + "cairn: {backup: {folder: /var/nas, schedule: '0 3 * * *', retention: 10000}}", ""},
	{"snapshots by hand", anaKeys + "k3os: {k3s_args: [--etcd-snapshot-dir=/var/nas, --etcd-disable-snapshots, --etcd-s3=false]}",
		anaKeys + "cairn: {backup: {folder: /var/nas, schedule: manual}}", ""},
	{"snapshots in S3", anaKeys + file(k3sConfig, "etcd-s3: yes\netcd-s3-endpoint: nas:9000\netcd-s3-insecure: true\netcd-s3-bucket: shop\netcd-s3-folder: a/b\n"+
		"etcd-s3-access-key: A\netcd-s3-secret-key: '007'\netcd-s3-region: eu\netcd-snapshot-retention: 3\netcd-s3-retention: 9\netcd-s3-endpoint-ca: /etc/ca\n"+
		"etcd-s3-skip-ssl-verify: true\netcd-s3-proxy: http://p:1\netcd-s3-session-token: T\netcd-s3-bucket-lookup-type: DNS"),
		anaKeys + "cairn: {backup: {retention: 9, s3: {endpoint: 'http://nas:9000', bucket: shop, folder: a/b, access_key: A, secret_key: '007', region: eu, " +
			"ca_file: /etc/ca, insecure_skip_verify: true, proxy: 'http://p:1', session_token: T, bucket_lookup: dns}}}", ""},
	{"snapshots with the token", "k3os: {token: abcdefghijklmnop, environment: {AWS_ACCESS_KEY_ID: A, AWS_SECRET_ACCESS_KEY: S}, k3s_args: [--etcd-s3, --etcd-s3-bucket=shop]}",
		"cairn: {token: abcdefghijklmnop, environment: {AWS_ACCESS_KEY_ID: A, AWS_SECRET_ACCESS_KEY: S}, " +
			"backup: {passphrase: abcdefghijklmnop, s3: {bucket: shop, access_key: A, secret_key: S}}}", "k3os.token as their passphrase"},
	{"snapshots without a key", "k3os: {k3s_args: [--etcd-snapshot-dir=/var/nas]}", "{}", "there is no key"},
	{"snapshots without credentials", anaKeys + "k3os: {k3s_args: [--etcd-s3, --etcd-s3-bucket=shop]}", anaKeys, "needs an access key"},
	{"snapshots on a wrong schedule", anaKeys + "k3os: {k3s_args: [--etcd-snapshot-dir=/var/nas, --etcd-snapshot-schedule-cron=often]}", anaKeys, "must be a cron expression"},
	{"snapshots and cairn.backup", anaKeys + "cairn: {backup: {folder: /var/usb}, k3s_args: [--etcd-snapshot-dir=/var/nas]}",
		anaKeys + "cairn: {backup: {folder: /var/usb}}", "cairn.backup is set"},
	{"snapshots on an agent", anaKeys + "k3os: {server_url: 'https://a:6443', token: " + pinnedToken + ", k3s_args: [--etcd-snapshot-dir=/var/nas]}",
		anaKeys + "cairn: {server_url: 'https://a:6443', token: " + pinnedToken + "}", "only on servers"},
	{"connman by MAC", file(connmanDir+"/a.config", "[global]\nName=x\n[service_lan]\nType = ethernet\nMAC = 52:54:00:AB:00:01\nIPv4 = 192.0.2.7/24\nIPv6 = fd00::7/64/fd00::1"),
		"cairn: {network: {interfaces: {'*': {dhcp: true}, mac525400ab0001: {mac: '52:54:00:AB:00:01', addresses: [192.0.2.7/24, 'fd00::7/64'], routes: [{to: '::/0', via: 'fd00::1'}]}}}}", ""},
	{"connman's Wi-Fi", file(connmanDir+"/a.config", "[service_w]\nType=wifi\nName=Shop\nPassphrase=long enough\nHidden=true"),
		"cairn: {wifi: [{name: Shop, passphrase: long enough}]}", ""},
	{"connman and Cairn", file(connmanDir+"/a.config", "[service_a]\nIPv4=192.0.2.7/24") + "cairn: {network: {interfaces: {eth1: {dhcp: true}}}}",
		"cairn: {network: {interfaces: {eth1: {dhcp: true}}}}", "addresses are ignored"},
	{"connmanctl", "run_cmd: ['connmanctl config ethernet_525400000001_cable --ipv4 manual 192.0.2.7 255.255.0.0 192.0.2.1 --nameservers 192.0.2.2 192.0.2.3; service connman restart']",
		"run_cmd: ['true config ethernet_525400000001_cable --ipv4 manual 192.0.2.7 255.255.0.0 192.0.2.1 --nameservers 192.0.2.2 192.0.2.3; true restart']\n" +
			"cairn: {network: {nameservers: [192.0.2.2, 192.0.2.3], interfaces: {'*': {dhcp: true}, mac525400000001: {mac: '52:54:00:00:00:01', addresses: 192.0.2.7/16, gateway: 192.0.2.1}}}}", "no connman"},
	{"overlap", "cairn: {network: {interfaces: {eth0: {addresses: 10.42.0.7/24}}}}", "cairn: {network: {interfaces: {eth0: {addresses: 10.42.0.7/24}}}}", "overlaps the cluster's 10.42.0.0/16"},
}

func TestTranslations(t *testing.T) {
	for _, tt := range translations {
		t.Run(tt.name, func(t *testing.T) {
			all := []Source{{Name: "f", Data: []byte(tt.text)}}
			got, _, err := Merge(all)
			want, wrong := Parse("want", []byte(tt.want))
			if err != nil || wrong != nil {
				t.Fatal(err, wrong)
			}
			if lines := Difference(want, got); len(lines) > 0 {
				t.Errorf("differs: %q", lines)
			}
			if w := Warnings(all); len(w) > 1 || (len(w) == 0) != (tt.warning == "") || !strings.Contains(w.Error(), tt.warning) {
				t.Errorf("warnings: %v; want %q", w, tt.warning)
			}
		})
	}
}

// badK3OS are bad config files, in the form of bad, that passed the check once and then did not work.
var badK3OS = []struct{ name, text, want string }{
	{"all in one run", "hostname: a_\ncairn:\n  role: agent\n  k3s_args: [--docker, --data-dir, /hunter2]\n  wifi_country: DE\n",
		"1: hostname: must be at most 63 lower-case letters, digits and - . (RFC 1123)\n" +
			"4: cairn.k3s_args[0]: --docker: Cairn has nothing that does this; remove it, or see `cairnctl help k3os`\n" +
			"4: cairn.k3s_args[1]: --data-dir: Cairn has nothing that does this; remove it, or see `cairnctl help k3os`\n" +
			"5: cairn.wifi_country: has no effect without cairn.wifi"},
	{"variable", "k3os: {environment: {K3S_TOKEN_FILE: /hunter2}}", "1: k3os.environment.K3S_TOKEN_FILE: Cairn has nothing that does this; remove it, or see `cairnctl help k3os`"},
	{"port", "k3os: {k3s_args: [--https-listen-port=443]}", "1: k3os.k3s_args[0]: --https-listen-port: this is always 6443 here; remove it"},
	{"no value", "k3os: {k3s_args: [-node-name, -cluster-init]}", "1: k3os.k3s_args[0]: --node-name needs a value, after = or as the next entry"},
	{"k3s's file", file(k3sConfig, "a: {b: c}"), "1: write_files[0]: config.yaml:1: a: must be an argument of k3s with a value or a list of values"},
	{"connmanctl with a variable", "run_cmd: ['connmanctl config a --ipv4 manual $IP']",
		"1: run_cmd[0]: Cairn has no connman, and cannot tell what this tells connmanctl; " + writeNetwork},
	{"hash", "cairn: {password: $y$j9T$hunter2$x}", "1: cairn.password: begins with $, so it must be a hash by SHA-512, SHA-256 or MD5, as `openssl passwd -6` prints it"},
	{"silent question", "cairn: {install: {silent: true, device: ask}}", "1: cairn.install.device: a silent installation cannot ask; name the disk, or delete this key if there is only one"},
	{"VLAN", "cairn: {network: {interfaces: {eth0.4095: {dhcp: true}}}}",
		"1: cairn.network.interfaces.eth0.4095: this name means a VLAN on eth0: it needs an ID from 1 to 4094, and no mac, driver, bond or bridge"},
	{"radio", "cairn: {network: {interfaces: {wlan0: {dhcp: true}}}}", "1: cairn.network.interfaces.wlan0: has no network without cairn.wifi"},
	{"member", "cairn: {network: {interfaces: {eth0: {dhcp: true}, bond0: {bond: eth0, dhcp: true}}}}",
		"1: cairn.network.interfaces.eth0: is a member of bond0; give dhcp and addresses to that"},
	{"component arguments", "cairn:\n  cluster:\n    kube_apiserver_args: [etcd-servers=x]\n    kubelet_args: [network-plugin=cni, max-pods=many, feature-gates=TTLAfterFinished=true]\n",
		`3: cairn.cluster.kube_apiserver_args[0]: etcd-servers cannot be set: use cairn.datastore` + "\n" +
			`4: cairn.cluster.kubelet_args[0]: the kubelet of this release has no argument network-plugin; remove it` + "\n" +
			`4: cairn.cluster.kubelet_args[1]: max-pods takes a number` + "\n" +
			`4: cairn.cluster.kubelet_args[2]: this release of Kubernetes has no feature gate "TTLAfterFinished"; remove it`},
}

func TestSalvage(t *testing.T) {
	const keys, rest = "ssh_authorized_keys:\n- github:ana\n", "cairn:\n  token: a\n  network: {interfaces: {eth0: {addresses: 192.0.2.7/24}}}\n"
	const reachable = keys + "cairn: {network: {interfaces: {eth0: {addresses: 192.0.2.7/24}}}}"
	for name, tt := range map[string]struct{ text, want string }{
		"typing error":    {"hostnam: a\nrun_cmd: [a]\n" + keys + rest, reachable},
		"no YAML":         {"hostname: [a\n" + keys + rest, reachable},
		"tabs":            {keys + strings.ReplaceAll(rest, "  ", "\t"), reachable},
		"second document": {"---\n" + rest + "---\n" + keys, reachable},
		"UTF-16":          {"\xff\xfe" + strings.Join(strings.Split("hostname: [a\n"+keys+rest, ""), "\x00") + "\x00", reachable},
		"key by http":     {keys + "- http://a/keys\n" + rest, reachable},
		"wrong uplink":    {keys + strings.Replace(rest, "{eth0", "{eth1: {dhcp: maybe}, eth0", 1), strings.Replace(reachable, "{eth0", "{'*': {dhcp: true}, eth0", 1)},
		"wrong address":   {keys + strings.Replace(rest, "/24", "", 1), keys},
	} {
		got, _, err := Salvage([]Source{{Name: "f", Data: []byte(tt.text)}}).Reachable()
		want, wrong := Parse("want", []byte(tt.want))
		if err != nil || wrong != nil {
			t.Fatal(err, wrong)
		}
		if lines := Difference(want, got); len(lines) > 0 {
			t.Errorf("%s: differs: %q", name, lines)
		}
	}
}
