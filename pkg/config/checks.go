package config

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"net"
	"net/netip"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/cairn-os/cairn/pkg/config/cmdline"
	"github.com/cairn-os/cairn/pkg/config/component"
)

// checks has the checks that the tags "check" and "keys" name. Each returns "", or what the value must be. The caller
// adds the value, unless it is a secret.
var checks = map[string]func(string) string{
	"":            func(string) string { return "" },
	"hostname":    hostname,
	"sshKey":      func(string) string { return "" }, // reader.sshKey checks what is no link
	"command":     command,
	"path":        filePath,
	"encoding":    encoding,
	"owner":       matches(`^([a-z_][a-z0-9_-]{0,31}|[0-9]{1,9})(:([a-z_][a-z0-9_-]{0,31}|[0-9]{1,9}))?$`, "must be user or user:group, by name or number"),
	"permissions": matches(`^0?[0-7]{3,4}$`, "must be octal digits such as 0644"),
	"role":        matches(`^(server|agent|witness)$`, "must be server, agent or witness"),
	"serverURL":   serverURL,
	"token":       joinToken,
	"labelKey":    labelKey,
	"labelValue":  labelValue,
	"taint":       taint,
	"sysctl":      sysctl,
	"oneLine":     oneLine,
	"module":      matches(`^[A-Za-z0-9_-]{1,55}( +[!-~]+)*$`, "must be the name of a kernel module, perhaps followed by parameters"),
	"kernelArg":   kernelArg,
	"serialPort":  serialConsole,
	"address":     address,
	"host":        host,
	"domain":      domain,
	"timeZone":    timeZone,
	"variable":    matches(`^[A-Za-z_][A-Za-z0-9_]*$`, "must be a variable's name: letters, digits and _"),
	"interface":   func(v string) string { return unless(v == Others, interfaceName(v)) },
	"member":      interfaceName,
	"driver":      matches(`^[A-Za-z0-9_-]{1,55}$`, "must be the name of a driver such as r8169"),
	"bondMode":    matches(`^(active-backup|802\.3ad|balance-(rr|xor|tlb|alb))$`, "must be active-backup, 802.3ad, or balance-rr, -xor, -tlb or -alb"),
	"password":    password,
	"dataSource":  matches(`^[a-z0-9]{1,32}$`, "must be "+DataCD),
	"device":      matches(`^(ask|/dev/[!-~]+)$`, "must be a whole disk such as /dev/sda, or ask"),
	"mac":         mac,
	"prefix":      prefix,
	"network":     network,
	"mtu":         between(68, 65535),
	"metric":      between(0, 1<<31-1),
	"openPort":    openPort,
	"ssid": func(v string) string {
		return unless(len(v) >= 1 && len(v) <= 32, "must be the name of a network, of 1 to 32 bytes")
	},
	"passphrase": matches(`^([ -~]{8,63}|[0-9A-Fa-f]{64})$`, "must be 8 to 63 ASCII characters, or 64 hexadecimal digits"),
	"eap":        matches(`^(peap|ttls|tls)$`, "must be peap, ttls or tls"),
	"inner":      matches(`^(pap|mschapv2)$`, "must be pap or mschapv2"),
	"dhcpRange":  dhcpRange,
	"sha256":     matches(`^[0-9a-f]{64}$`, "must be 64 hexadecimal digits"),
	"caCert":     caCert,
	"country":    country,
	"zram":       matches(`^([1-9]?[0-9]|1[0-9][0-9]|200)%$`, "must be a share of the memory from 0% to 200%"),
	"endpoint":   endpoint,
	"tangURL":    tangURL,
	"thumbprint": matches(`^[A-Za-z0-9_-]{43}$`, "must be the 43 characters that tang-show-keys prints on the server"),

	"podCIDR":         podCIDR,
	"serviceCIDR":     serviceCIDR,
	"flannel":         matches(`^(vxlan|host-gw|wireguard|none)$`, "must be vxlan, host-gw, wireguard or none"),
	"nodeIP":          nodeIP,
	"addon":           addon,
	"profile":         matches(`^cis$`, "must be cis"),
	"offlineStart":    matches(`^(auto|with-secrets|off)$`, "must be auto, with-secrets or off"),
	"podSecurity":     matches(`^(privileged|baseline|restricted)$`, "must be privileged, baseline or restricted"),
	"certificateLife": certificateLife,

	component.APIServer:         argumentOf(component.APIServer),
	component.ControllerManager: argumentOf(component.ControllerManager),
	component.Scheduler:         argumentOf(component.Scheduler),
	component.Kubelet:           argumentOf(component.Kubelet),
	component.Proxy:             argumentOf(component.Proxy),

	"registry":    registry,
	"mirror":      mirror,
	"rewriteFrom": matches(`^\^?\(\.[*+]\)\$?$`, wantPrefix),
	"rewriteTo":   matches(`^([a-z0-9][a-z0-9._-]*/)+\$1$`, wantPrefix),

	"source":          source,
	"channel":         matches(`^[a-z0-9]([-a-z0-9]{0,30}[a-z0-9])?$`, "must be the name of a channel such as stable: at most 32 lower-case letters, digits and -"),
	"upgradeInterval": within("5m", "720h", "6h"),
	"rate":            rate,
	"day":             matches(`^(mon|tue|wed|thu|fri|sat|sun)$`, "must be mon, tue, wed, thu, fri, sat or sun"),
	"timeOfDay":       matches(`^([01][0-9]|2[0-3]):[0-5][0-9]$`, "must be a time of day such as 02:00"),
	"windowDuration":  within("10m", "24h", "3h"),

	"schedule":         schedule,
	"retention":        between(1, maxRetention),
	"recipient":        recipient,
	"backupPassphrase": backupPassphrase,
	"s3Endpoint":       s3Endpoint,
	"s3Folder":         s3Folder,
	"bucket":           matches(`^[A-Za-z0-9][A-Za-z0-9._-]{1,61}[A-Za-z0-9]$`, "must be the name of a bucket: 3 to 63 letters, digits and - _ ."),
	"region":           matches(`^[A-Za-z0-9_-]{1,63}$`, "must be the name of a region such as eu-central-1"),
	"bucketLookup":     matches(`^(auto|dns|path)$`, "must be auto, dns or path"),

	"hubPort":   hubPort,
	"hubURL":    hubURL,
	"hubToken":  hubToken,
	"signer":    signer,
	"allowance": matches(`^(view|operate|admin)$`, "must be view, operate or admin"),

	"deadline":     within("1m", "2h", "10m"),
	"settle":       within("0s", "1h", "30s"),
	"namespace":    namespace,
	"selector":     selector,
	"probeName":    matches(`^[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$`, "must be at most 63 letters, digits and - _ . with a letter or digit at both ends"),
	"webURL":       webURL,
	"httpStatus":   between(100, 599),
	"hostPort":     hostPort,
	"oneArgument":  func(v string) string { return unless(len(v) <= 4096, "must be at most 4096 bytes") },
	"supportText":  supportText,
	"probeTimeout": within("100ms", "1m", "5s"),
}

func matches(expression, want string) func(string) string {
	re := compiled(expression)
	return func(v string) string { return unless(re().MatchString(v), want) }
}

// compiled compiles an expression when it is first used. Every process of a machine links this package, and few check anything:
// all expressions together take a megabyte, and 30 ms on a PC.
func compiled(expression string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
}

func between(low, high int) func(string) string {
	want := "must be " + strconv.Itoa(low) + " to " + strconv.Itoa(high)
	return func(v string) string {
		n, err := strconv.Atoi(v)
		return unless(err == nil && low <= n && n <= high, want)
	}
}

func unless(ok bool, want string) string {
	if ok {
		return ""
	}
	return want
}

var (
	dnsName   = compiled(`^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?(\.[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)*$`)
	labelName = compiled(`^[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$`)
)

// hostname wants an RFC 1123 label in lower case, because it becomes the name of the Node. Linux allows 64
// characters, labels 63.
func hostname(v string) string {
	return unless(len(v) <= 63 && dnsName().MatchString(v), "must be at most 63 lower-case letters, digits and - . (RFC 1123)")
}

func domain(v string) string {
	return unless(len(v) <= 253 && dnsName().MatchString(strings.ToLower(v)), "must be a DNS domain")
}

func host(v string) string {
	_, err := netip.ParseAddr(v)
	return unless(err == nil || domain(v) == "", "must be an IP address or a host name")
}

func oneLine(v string) string { return unless(!strings.ContainsAny(v, "\n\r"), "must be one line") }

func command(v string) string { return unless(strings.TrimSpace(v) != "", "must be a command") }

func filePath(v string) string {
	return unless(isCleanPath(v) && oneLine(v) == "", "must be an absolute path without . and ..")
}

// isCleanPath reports whether v is the shortest absolute path of something below the root.
func isCleanPath(v string) bool { return path.IsAbs(v) && path.Clean(v) == v && v != "/" }

func encoding(v string) string {
	_, ok := encodings[v]
	return unless(ok, "must be b64, gz or gz+b64")
}

var cryptHash = matches(`^\$[156]\$(rounds=[0-9]+\$)?[./0-9A-Za-z]{1,16}\$[./0-9A-Za-z]{22,86}$`,
	"begins with $, so it must be a hash by SHA-512, SHA-256 or MD5, as `openssl passwd -6` prints it")

// password wants text, or a hash that busybox's login can compare.
func password(v string) string {
	if strings.HasPrefix(v, "$") {
		return cryptHash(v)
	}
	return oneLine(v)
}

var forgeAccount = compiled(`^(github|gitlab):([A-Za-z0-9_][A-Za-z0-9_.-]*)$`)

// KeyURL returns where the keys of an entry of ssh_authorized_keys are: github:NAME, gitlab:NAME or a URL. It returns ""
// for a key itself.
func KeyURL(entry string) string {
	if m := forgeAccount().FindStringSubmatch(entry); m != nil {
		return "https://" + m[1] + ".com/" + m[2] + ".keys"
	}
	if webURL(entry) == "" {
		return entry
	}
	return ""
}

// labelKey wants a qualified name of Kubernetes, except those with which the kubelet does not start (its
// --node-labels).
func labelKey(v string) string {
	if message := qualified(v); message != "" {
		return message
	}
	space, _, found := strings.Cut(v, "/")
	if found && reservedSpace(space) && !slices.Contains(kubeletLabels, v) {
		return "a kubelet may not set node labels in the kubernetes.io namespace, except node.kubernetes.io/..."
	}
	return ""
}

// qualified matches a label's key: a name, which may follow a DNS name and a slash.
func qualified(v string) string {
	name, space := v, ""
	if i := strings.IndexByte(v, '/'); i >= 0 {
		space, name = v[:i], v[i+1:]
		if len(space) > 253 || !dnsName().MatchString(space) {
			return "must have a DNS name before the /"
		}
	}
	return unless(labelName().MatchString(name), "must be at most 63 letters, digits and - _ . with a letter or digit at both ends")
}

func reservedSpace(space string) bool {
	under := func(domain string) bool { return space == domain || strings.HasSuffix(space, "."+domain) }
	forKubelets := under("node.kubernetes.io") || under("kubelet.kubernetes.io")
	return (under("kubernetes.io") || under("k8s.io")) && !forKubelets
}

// kubeletLabels are the exceptions of k8s.io/kubernetes/pkg/kubelet/apis/well_known_labels.go, v1.36.
var kubeletLabels = []string{
	"kubernetes.io/hostname", "kubernetes.io/os", "kubernetes.io/arch",
	"topology.kubernetes.io/zone", "topology.kubernetes.io/region",
	"failure-domain.beta.kubernetes.io/zone", "failure-domain.beta.kubernetes.io/region",
	"beta.kubernetes.io/instance-type", "beta.kubernetes.io/os", "beta.kubernetes.io/arch",
}

func labelValue(v string) string {
	return unless(v == "" || labelName().MatchString(v), "must be at most 63 letters, digits and - _ . with a letter or digit at both ends")
}

// taint wants key=value:Effect or key:Effect. Unlike labels, taints may use any name below kubernetes.io.
func taint(v string) string {
	const want = "must be key=value:Effect or key:Effect, where Effect is NoSchedule, PreferNoSchedule or NoExecute"
	front, effect, found := strings.Cut(v, ":")
	if !found || !slices.Contains([]string{"NoSchedule", "PreferNoSchedule", "NoExecute"}, effect) {
		return want
	}
	key, value, _ := strings.Cut(front, "=")
	space, name, found := strings.Cut(key, "/")
	if !found {
		space, name = "", key
	}
	validSpace := !found || len(space) <= 253 && dnsName().MatchString(space)
	ok := labelName().MatchString(name) && validSpace && labelValue(value) == ""
	return unless(ok, want)
}

var sysctlKey = compiled(`^[A-Za-z0-9_-]+([./][A-Za-z0-9_:*-]+)+$`)

func sysctl(v string) string {
	return unless(len(v) <= 255 && sysctlKey().MatchString(v), "must be the name of a kernel parameter such as net.ipv4.ip_forward")
}

var kernelWord = compiled(`^[A-Za-z0-9][A-Za-z0-9_.-]*(=[A-Za-z0-9_.,:;/@+=!-]*)?$`)

// kernelArg wants a word that GRUB passes on unchanged. Rollbacks depend on panic, and the configuration must not change itself.
func kernelArg(v string) string {
	name, _, _ := strings.Cut(v, "=")
	setByCairn := name == "panic" || name == "root" || name == "init"
	readByCairn := strings.HasPrefix(name, "cairn.") || len(cmdline.Parse(v).Config()) > 0
	if setByCairn || readByCairn {
		return "Cairn sets or reads this argument itself; remove it"
	}
	return unless(kernelWord().MatchString(v), "must be one argument such as usbcore.autosuspend=-1, without spaces and quotes")
}

var zoneName = compiled(`^[A-Za-z0-9_+-]{1,14}(/[A-Za-z0-9_+-]{1,14}){0,2}$`)

// timeZone looks for the zone on this machine, if it knows any.
func timeZone(v string) string {
	const zones = "/usr/share/zoneinfo"
	known := zoneName().MatchString(v)
	if _, err := os.Stat(zones); err == nil && known {
		info, err := os.Stat(path.Join(zones, v))
		known = err == nil && !info.IsDir()
	}
	return unless(known, "must be the name of a time zone such as Europe/Berlin")
}

// caCert wants certificates as PEM, and nothing else.
func caCert(v string) string {
	const want = "must be a certificate as PEM, from -----BEGIN CERTIFICATE----- to -----END CERTIFICATE-----, and no key"
	for rest := []byte(v); ; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			return want
		}
		if _, err := x509.ParseCertificate(block.Bytes); err != nil || block.Type != "CERTIFICATE" {
			return want
		}
		if len(bytes.TrimSpace(rest)) == 0 {
			return ""
		}
	}
}

func address(v string) string {
	a, err := netip.ParseAddr(v)
	return unless(err == nil && a.Zone() == "" && !a.IsUnspecified(), "must be an IP address")
}

func prefix(v string) string {
	p, err := netip.ParsePrefix(v)
	return unless(err == nil && !p.Addr().IsUnspecified() && !p.Addr().IsMulticast(), "must be an address with its prefix length such as 192.0.2.7/24")
}

func network(v string) string {
	p, err := netip.ParsePrefix(v)
	return unless(err == nil && p == p.Masked(), "must be a network such as 10.0.0.0/8, without bits below the prefix")
}

var ports = regexp.MustCompile(`^(?:tcp|udp)/([1-9][0-9]{0,4})(?:-([1-9][0-9]{0,4}))?$`)

func openPort(v string) string {
	const want = "must be tcp or udp and a port, or a range of ports, such as tcp/9100 or udp/5000-5100"
	m := ports.FindStringSubmatch(v)
	if m == nil {
		return want
	}
	first, _ := strconv.Atoi(m[1])
	last, _ := strconv.Atoi(cmp.Or(m[2], m[1]))
	return unless(first <= last && last <= 65535, want)
}

func mac(v string) string {
	m, err := net.ParseMAC(v)
	return unless(err == nil && len(m) == 6, "must be a hardware address such as 52:54:00:12:34:56")
}
