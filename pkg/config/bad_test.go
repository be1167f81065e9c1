package config

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/cairn-os/cairn/pkg/usertext/yamltext"
)

// bad config files with all that is reported about them, one "line: path: problem" per line.
var bad = []struct{ name, text, want string }{
	// Shape
	{"unknown key", "hostname: a\nhostnmae: b\n", "2: hostnmae: unknown key; did you mean hostname?"},
	{"unknown key below", "cairn:\n  lables: {}\n", "2: cairn.lables: unknown key; did you mean labels?"},
	{"unknown in list", "write_files:\n- path: /a\n  contnt: x\n", "3: write_files[0].contnt: unknown key; did you mean content?"},
	{"unknown far off", "write_files:\n- path: /a\n  zzzzz: x\n", "3: write_files[0].zzzzz: unknown key; known here: path, content, encoding, owner, permissions"},
	{"no fuzz in new keys", "cairn:\n  network:\n    nameserver: [10.0.0.1]\n", "3: cairn.network.nameserver: unknown key; did you mean nameservers?"},
	{"hyphen", "run-cmd: [a]\n", "1: run-cmd: unknown key; did you mean run_cmd?"},
	{"misplaced", "labels: {a: b}\ncairn:\n  hostname: a\n", "1: labels: unknown key here; it belongs below cairn\n3: cairn.hostname: unknown key here; it belongs to the top level"},
	{"wifi", "cairn:\n  wifi:\n  - {name: shop, passphrase: hunter2}\n  - {passphrase: long enough}\n",
		"3: cairn.wifi[0].passphrase: must be 8 to 63 ASCII characters, or 64 hexadecimal digits\n4: cairn.wifi[1]: needs the network's name"},
	{"odd key", "\"a\\nb\": 1\n", `1: unknown key; known here: hostname, ssh_authorized_keys, write_files, init_cmd, boot_cmd, run_cmd, cairn`},
	{"duplicate", "hostname: a\nrun_cmd: [b]\nhostname: c\n", "3: hostname: given twice, first on line 1"},
	{"duplicate by spelling", "run_cmd: [a]\nruncmd: [b]\n", "2: run_cmd: given twice, first as run_cmd on line 1"},
	{"duplicate label", "cairn:\n  labels:\n    a: x\n    a: y\n", "4: cairn.labels.a: given twice, first on line 3"},
	{"both prefixes", "cairn: {}\nk3os: {}\n", "2: cairn: given twice, first as cairn on line 1"},
	{"second document", "hostname: a\n---\nhostname: b\n", "2: a second document starts here; a config file holds only one"},
	{"second empty document", "hostname: a\n---\n", "2: a second document starts here; a config file holds only one"},
	{"second broken document", "hostname: a\n---\n{\n", "3: not YAML: did not find expected node content"},
	{"list at top", "- a\n", "1: the top level must be keys and values, not a list"},
	{"text at top", "hello\n", "1: the top level must be keys and values, not text"},
	{"complex key", "? [a]\n: b\n", "1: a key must be a word, not a list"},
	{"null key", "cairn: {~: x}\n", "1: cairn: a key must be a word, not nothing"},
	{"merge key", "cairn:\n  <<: {token: a}\n", "2: cairn: a key must be a word, not <<: merging is not supported, write the values out"},
	{"anchor", "hostname: &h a\n", "1: anchors (&name) are not supported: write the value out where it is used, or put a value that begins with & in quotes"},
	{"alias", "a: &h b\nhostname: *h\n", "1: anchors (&name) are not supported: write the value out where it is used, or put a value that begins with & in quotes"},
	{"alias without anchor", "cairn:\n  token: *hunter2\n", "2: " + noAliases},
	{"tag", "hostname: !secret a\n", "1: tags (!name) are not supported: put a value that begins with ! in quotes"},
	{"binary", "cairn:\n  token: !!binary /w==\n", "2: cairn.token: must be text in base64 after !!binary"},
	{"set", "cairn: !!set {a}\n", "1: tags (!name) are not supported: put a value that begins with ! in quotes"},
	// Types
	{"list for text", "hostname: [a]\n", "1: hostname: must be text, not a list"},
	{"mapping for text", "cairn:\n  token: {a: b}\n", "2: cairn.token: must be text, not keys and values"},
	{"text for mapping", "cairn: yes\n", "1: cairn: must be keys and values, not text"},
	{"number for mapping", "cairn: {labels: 7}\n", "1: cairn.labels: must be keys and values, not a number"},
	{"list for mapping", "cairn:\n  labels:\n  - a=b\n", "3: cairn.labels: must be keys and values, not a list"},
	{"mapping for list", "run_cmd: {a: b}\n", "1: run_cmd: must be a list, not keys and values"},
	{"text for list of mappings", "write_files: /etc/motd\n", "1: write_files: must be a list, not text"},
	{"text in list of mappings", "write_files:\n- /etc/motd\n-\n", "2: write_files[0]: must be keys and values, not text\n3: write_files[1]: an empty entry; delete it"},
	{"list in list", "run_cmd:\n- [sh, -c, a]\n", "2: run_cmd[0]: must be text, not a list"},
	{"no value", "hostname:\ncairn: {labels: {a: }}\nrun_cmd: [~]\n", "1: hostname: no value; give one, or delete the key\n3: run_cmd[0]: an empty entry; delete it"},
	{"bool", "cairn: {network: {interfaces: {eth0: {dhcp: maybe}}}}\n", `1: cairn.network.interfaces.eth0.dhcp: must be true or false`},
	{"int", "cairn: {network: {interfaces: {eth0: {dhcp: true, mtu: 1.5e3}}}}\n", `1: cairn.network.interfaces.eth0.mtu: must be a whole number`},
	{"int overflow", "cairn: {network: {interfaces: {eth0: {dhcp: true, mtu: 99999999999999999999}}}}\n", `1: cairn.network.interfaces.eth0.mtu: must be a whole number`},
	{"octal int", "cairn: {network: {interfaces: {eth0: {dhcp: true, mtu: 01400}}}}\n", `1: cairn.network.interfaces.eth0.mtu: must be a whole number`},
	// Values
	{"hostname", "hostname: Till_07\n", `1: hostname: must be at most 63 lower-case letters, digits and - . (RFC 1123)`},
	{"hostname dash", "hostname: -a\n", `1: hostname: must be at most 63 lower-case letters, digits and - . (RFC 1123)`},
	{"hostname newline", "hostname: \"a\\n\"\n", `1: hostname: must be at most 63 lower-case letters, digits and - . (RFC 1123)`},
	{"zero byte", "run_cmd: [\"a\\0b\"]\n", "1: run_cmd[0]: must be text without a zero byte"},
	{"file path", "write_files:\n- {path: etc/motd}\n- {path: /etc/../motd}\n- {path: /}\n- {content: a}\n",
		"2: write_files[0].path: must be an absolute path without . and ..\n" +
			"3: write_files[1].path: must be an absolute path without . and ..\n" +
			"4: write_files[2].path: must be an absolute path without . and ..\n5: write_files[3]: needs a path"},
	{"file permissions", "write_files:\n- {path: /a, permissions: rw-r--r--}\n- {path: /a, permissions: 0x644}\n- {path: /a, permissions: '0888'}\n",
		"2: write_files[0].permissions: must be octal digits such as 0644\n" +
			"3: write_files[1].permissions: must be octal digits such as 0644\n4: write_files[2].permissions: must be octal digits such as 0644"},
	{"file owner", "write_files:\n- {path: /a, owner: 'root:'}\n", `2: write_files[0].owner: must be user or user:group, by name or number`},
	{"file encoding", "write_files:\n- {path: /a, encoding: rot13}\n", `2: write_files[0].encoding: must be b64, gz or gz+b64`},
	{"file not base64", "write_files:\n- path: /a\n  encoding: b64\n  content: hunter2!\n", "4: write_files[0].content: not base64, as encoding says"},
	{"file not gzip", "write_files:\n- path: /a\n  encoding: gz+b64\n  content: aGVsbG8=\n", "4: write_files[0].content: not gzip, as encoding says"},
	{"file no content", "write_files:\n- path: /a\n  encoding: gz\n", "2: write_files[0].content: not gzip, as encoding says"},
	{"file cut gzip", "write_files:\n- path: /a\n  encoding: gz+b64\n  content: H4sIAAAAAAAAA8tIzcnJ\n", "4: write_files[0].content: damaged gzip data"},
	{"empty command", "run_cmd: ['', ' ']\n", "1: run_cmd[0]: must be a command\n1: run_cmd[1]: must be a command"},
	{"token", "cairn:\n  token: hunter2 with spaces\n", "2: cairn.token: must be 1 to 512 letters, digits and punctuation without a space"},
	{"label key", "cairn:\n  labels: {-a: b, a/b/c: d, A/b: c, kubernetes.io/role: x, node-role.kubernetes.io/till: ''}\n",
		"2: cairn.labels.-a: bad key: must be at most 63 letters, digits and - _ . with a letter or digit at both ends\n" +
			"2: cairn.labels.a/b/c: bad key: must be at most 63 letters, digits and - _ . with a letter or digit at both ends\n" +
			"2: cairn.labels.A/b: bad key: must have a DNS name before the /\n" +
			"2: cairn.labels.kubernetes.io/role: bad key: a kubelet may not set node labels in the kubernetes.io namespace, except node.kubernetes.io/...\n" +
			"2: cairn.labels.node-role.kubernetes.io/till: bad key: a kubelet may not set node labels in the kubernetes.io namespace, except node.kubernetes.io/..."},
	{"label value", "cairn:\n  labels: {a: a b}\n", `2: cairn.labels.a: must be at most 63 letters, digits and - _ . with a letter or digit at both ends`},
	{"taint", "cairn:\n  taints: [a, 'a=b', 'a=b:Never', '=b:NoSchedule', 'a=b c:NoSchedule']\n",
		each("2: cairn.taints[%d]: must be key=value:Effect or key:Effect, where Effect is NoSchedule, PreferNoSchedule or NoExecute", 5)},
	{"sysctl", "cairn:\n  sysctls: {ip_forward: 1, ../../etc/passwd: 1, net..x: 1}\n",
		"2: cairn.sysctls.ip_forward: bad key: must be the name of a kernel parameter such as net.ipv4.ip_forward\n" +
			"2: cairn.sysctls.../../etc/passwd: bad key: must be the name of a kernel parameter such as net.ipv4.ip_forward\n" +
			"2: cairn.sysctls.net..x: bad key: must be the name of a kernel parameter such as net.ipv4.ip_forward"},
	{"sysctl value", "cairn:\n  sysctls: {a.b: \"1\\n2\"}\n", `2: cairn.sysctls.a.b: must be one line`},
	{"module", "cairn: {modules: [../evil]}\n", `1: cairn.modules[0]: must be the name of a kernel module, perhaps followed by parameters`},
	{"nameserver", "cairn: {dns_nameservers: [dns.example.com, 0.0.0.0, 10.0.0.256]}\n",
		each("1: cairn.dns_nameservers[%d]: must be an IP address", 3)},
	{"ntp", "cairn: {ntp_servers: ['a b']}\n", `1: cairn.ntp_servers[0]: must be an IP address or a host name`},
	{"environment", "cairn:\n  environment: {a-b: c, PASS: \"hunter2\\n\"}\n",
		"2: cairn.environment.a-b: bad key: must be a variable's name: letters, digits and _\n2: cairn.environment.PASS: must be one line"},
	{"interface name", "cairn: {network: {interfaces: {a/b: {dhcp: true}}}}\n", "1: cairn.network.interfaces.a/b: bad key: must be an interface's name: at most 15 letters, digits and . _ -"},
	{"interface empty", "cairn:\n  network:\n    interfaces:\n      eth0: {dhcp: false}\n", "4: cairn.network.interfaces.eth0: needs dhcp: true or addresses"},
	{"address without prefix", "cairn: {network: {interfaces: {eth0: {addresses: 10.0.0.1}}}}\n", `1: cairn.network.interfaces.eth0.addresses: must be an address with its prefix length such as 192.0.2.7/24`},
	{"address prefix", "cairn: {network: {interfaces: {eth0: {addresses: [10.0.0.1/33]}}}}\n", `1: cairn.network.interfaces.eth0.addresses[0]: must be an address with its prefix length such as 192.0.2.7/24`},
	{"gateway alone", "cairn: {network: {interfaces: {eth0: {addresses: ['fd00::2/64'], gateway: 10.0.1.1}}}}\n", `1: cairn.network.interfaces.eth0.gateway: needs an address of its family under addresses; there is none for "10.0.1.1"`},
	{"route", "cairn: {network: {interfaces: {eth0: {dhcp: true, routes: [{to: 10.0.0.1/8, via: 10.0.0.2}, {to: 10.0.0.0/8}, {to: '2001:db8::/32', via: 10.0.0.1}, {to: 10.0.0.0/8, via: 10.0.0.1, metric: -1}]}}}}\n",
		`1: cairn.network.interfaces.eth0.routes[0].to: must be a network such as 10.0.0.0/8, without bits below the prefix` + "\n" +
			"1: cairn.network.interfaces.eth0.routes[1]: a route needs `via`, its next hop\n1: cairn.network.interfaces.eth0.routes[2].via: IPv4 and IPv6 in one route\n" +
			`1: cairn.network.interfaces.eth0.routes[3].metric: must be 0 to 2147483647`},
	{"open ports", "cairn: {network: {firewall: {open: [9100, tcp/0, icmp/1, udp/9-8, tcp/65536, tcp/09, tcp/1-2-3, 'tcp/1; accept']}}}\n",
		each("1: cairn.network.firewall.open[%d]: must be tcp or udp and a port, or a range of ports, such as tcp/9100 or udp/5000-5100", 8)},
	{"mac", "cairn: {network: {interfaces: {lan: {mac: '52:54:00', dhcp: true}}}}\n", `1: cairn.network.interfaces.lan.mac: must be a hardware address such as 52:54:00:12:34:56`},
	// Text
	{"tab", "cairn:\n\ttoken: a\n", "2: indented with a tab; use spaces"},
	{"syntax", "hostname: [a\nrun_cmd: b\n", "1: not YAML: did not find expected ',' or ']'"},
	{"script", "#!/bin/sh\necho\n", "1: this is a script, not a cloud-config file; put it under run_cmd or write_files"},
	{"binary junk", "\x7fELF\x02\x01\x01\x00\x00", "1: a zero byte: this is not a text file; save it as UTF-8"},
	{"Windows-1252", "# Fl\xe4che\ncairn:\n  password: hunter2\xe4\n", "3: " + yamltext.NotUTF8},
	{"Windows-1252 in a block", "run_cmd:\n- |\n  a\n  \xe4\n", "4: " + yamltext.NotUTF8},
	{"tab below a value", "cairn:\n  role: server\n\n\ttoken: a\n", "4: indented with a tab; use spaces"},
	{"Markdown", "```yaml\nhostname: a\n```\n", "1: ``` is Markdown, not YAML; delete the lines that begin with it"},
	{"control", "hostname: a\x01b\n", "not YAML: control characters are not allowed"},
}

// each returns the same problem for the first n entries of a list.
func each(format string, n int) string { return strings.TrimSpace(numbered("", format+"\n", n)) }

func TestBad(t *testing.T) {
	for _, tt := range slices.Concat(bad, badCluster, badUpgrade, badHealth, badK3OS) {
		t.Run(tt.name, func(t *testing.T) {
			c, err := Parse("f", []byte(tt.text))
			if c != nil {
				t.Errorf("half decoded: %v", c)
			}
			var problems Problems
			if !errors.As(err, &problems) {
				t.Fatalf("error = %v; want Problems", err)
			}
			var lines []string
			for _, l := range strings.Split(tt.want, "\n") {
				lines = append(lines, strings.Replace("f:"+l, "f:not", "f: not", 1))
			}
			want := strings.Join(lines, "\n")
			if diff := cmp.Diff(want, err.Error()); diff != "" {
				t.Error(diff)
			}
			if strings.Contains(err.Error(), "hunter2") {
				t.Errorf("a secret in %v", err)
			}
		})
	}
}

// TestHuge feeds a parser what makes a careless one overflow its stack or take quadratic time.
// TestNoValueInProblems puts a password where slips of the hand put it.
func TestNoValueInProblems(t *testing.T) {
	const wifi = "cairn:\n  wifi:\n  - name: Bakery\n    passphrase"
	for text, line := range map[string]int{
		wifi + ": !hunter2":                              4,
		wifi + ": !!hunter2 a":                           4,
		wifi + ": *hunter2":                              4,
		wifi + ": &hunter2":                              4,
		wifi + ": {hunter2}":                             4,
		wifi + ": @hunter2":                              4,
		wifi + " hunter2: again":                         4,
		"cairn: {wifi: [{name: a, passphrase:hunter2}]}": 1,
		"cairn: {wifi: [{name: a, passphrase: longenough,hunter2}]}":                                           1,
		"cairn: {environment: {PASS=hunter2, PASS=hunter2}}":                                                   1,
		"cairn:\n  role: agent\n    token:hunter2":                                                             2,
		"cairn: {server_url: hunter2}":                                                                         1,
		"cairn: {registries: {configs: {'https://ana:hunter2@a.example': {}}}}":                                1,
		"cairn: {k3s_args: ['--node-ip 10.0.0.1 hunter2']}":                                                    1,
		"cairn: {cluster: {kubelet_args: [password=hunter2]}}":                                                 1,
		"write_files: [{path: " + k3sConfig + ", content: '{token:hunter2: a}'}]":                              1,
		"write_files: [{path: " + K3sRegistries + ", content: 'configs: {a: {auth: {password: !hunter2 }}}'}]": 1,
	} {
		_, _, err := Merge([]Source{{Name: "f", Data: []byte(text)}})
		problems, _ := errors.AsType[Problems](err)
		if len(problems) == 0 || problems[0].Line != line || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("Merge(%q) = %v; want a problem on line %d without the password", text, err, line)
		}
	}
}

func TestHuge(t *testing.T) {
	const size = 1_000_000
	bomb := "a: &a [x,x,x,x,x,x,x,x,x]\n"
	for c := 'b'; c < 'z'; c++ {
		p := string(c - 1)
		bomb += string(c) + ": &" + string(c) + " [*" + p + ",*" + p + ",*" + p + ",*" + p + ",*" + p + ",*" + p + "]\n"
	}
	for name, text := range map[string]string{
		"lists":          strings.Repeat("[", size),
		"closed lists":   strings.Repeat("[", 9_000) + strings.Repeat("]", 9_000),
		"mappings":       strings.Repeat("{", size),
		"named mappings": strings.Repeat("a: {", size/4),
		"dashes":         strings.Repeat("- ", size/2),
		"closed dashes":  strings.Repeat("- ", 9_000) + "a",
		"question marks": strings.Repeat("? ", size/2),
		"flow pairs":     strings.Repeat("{? ", size/3),
		"many keys":      strings.Repeat("a: b\n", size/5),
		"many items":     "run_cmd:\n" + strings.Repeat("- a\n", size/4),
		"staircase":      staircase(size),
		"aliases":        bomb,
		"anchors":        strings.Repeat("- &a a\n", size/7),
		"one line":       "hostname: " + strings.Repeat("a", size),
		"quotes":         strings.Repeat(`"`, size),
		"comments":       strings.Repeat("# a\n", size/4) + "a: b",
		"documents":      strings.Repeat("---\n", size/4) + "a",
		"tags":           strings.Repeat("!!a ", size/4),
		"colons":         strings.Repeat(": ", size/2),
		"too large":      strings.Repeat("#", MaxSize+1),
		"blank lines":    "write_files:\n- content: |\n" + strings.Repeat("\n", size) + "   x\n  y",
		"bad key":        strings.Repeat("k", size) + ": x",
	} {
		t.Run(name, func(t *testing.T) {
			start := time.Now()
			c, err := Parse("f", []byte(text))
			if err == nil || c != nil {
				t.Errorf("no error, %v", c)
			} else if len(err.Error()) > 8_000 {
				t.Errorf("a message of %d bytes", len(err.Error()))
			}
			if took := time.Since(start); took > 20*time.Second {
				t.Errorf("took %v", took)
			} else {
				t.Logf("%v: %.200v", took, err)
			}
		})
	}
}

func staircase(size int) string {
	var b strings.Builder
	for i := 0; b.Len() < size; i++ {
		b.WriteString(strings.Repeat(" ", i) + "a:\n")
	}
	return b.String()
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(full))
	for _, tt := range slices.Concat(bad, badCluster, badUpgrade, badHealth, badK3OS) {
		f.Add([]byte(tt.text))
	}
	f.Add([]byte(k3sDocument))
	for _, name := range k3osFiles(f) {
		f.Add(k3osFile(f, name).Data)
	}
	for _, tt := range translations {
		f.Add([]byte(tt.text))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if _, text, err := Salvage([]Source{{Name: "f", Data: data}}).Reachable(); err != nil {
			t.Fatal(err)
		} else if _, err := Parse("reachable", text); err != nil {
			t.Fatalf("cairnd would not start: %v\n%s", err, text)
		}
		c, err := Parse("f", data)
		var problems Problems
		switch {
		case err != nil && c != nil:
			t.Fatal("half decoded")
		case err == nil:
			round(t, c)
			_, text, err := Merge([]Source{{Name: "f\n: -", Data: data}})
			if err != nil {
				return // it asks more of an owner than Parse does of a machine
			}
			again, err := Parse("merged", text)
			if diff := cmp.Diff(c, again, cmpopts.EquateEmpty()); diff != "" || err != nil {
				t.Fatalf("%v %s of\n%s", err, diff, text)
			}
		case errors.Is(err, ErrNoConfig):
		case !errors.As(err, &problems) || len(problems) == 0:
			t.Fatalf("error %v is no list of problems", err)
		}
	})
}
