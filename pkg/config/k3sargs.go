package config

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/config/component"
	"github.com/cairn-os/cairn/pkg/layout"
)

// k3sConfig is k3s's file with arguments.
const k3sConfig = "/etc/rancher/k3s/config.yaml"

// k3sFlag is an argument of k3s and the key that replaces it.
type k3sFlag struct {
	path    string              // of the key; "" if none is needed
	bare    bool                // takes no value
	commas  bool                // may be several values, separated by commas
	value   string              // of the key, instead of the argument's own
	rename  func(string) string // changes the value
	only    string              // the one value that is accepted
	warning string              // what is different from k3s
}

const (
	nodeIPKey  = "cairn.cluster.node_ip"
	noLogLevel = "ignored: give v=N in cairn.cluster.kubelet_args or kube_apiserver_args"
)

// k3sFlags are the arguments that Cairn accepts. Those without a path and a warning ask for what Cairn always does.
var k3sFlags = map[string]k3sFlag{
	"server":                      {path: "cairn.server_url"},
	"token":                       {path: "cairn.token"},
	"agent-token":                 {path: "cairn.agent_token"},
	"node-name":                   {path: "hostname", rename: nodeName},
	"with-node-id":                {path: "cairn.cluster.unique_name", bare: true, value: "true"},
	"node-label":                  {path: "cairn.labels", commas: true},
	"node-taint":                  {path: "cairn.taints", commas: true},
	"node-ip":                     {path: nodeIPKey, commas: true},
	"advertise-address":           {path: nodeIPKey},
	"bind-address":                {path: nodeIPKey},
	"node-external-ip":            {path: "cairn.cluster.external_ip", commas: true},
	"flannel-iface":               {path: "cairn.cluster.node_interface"},
	"cluster-cidr":                {path: "cairn.cluster.pod_cidr", commas: true, rename: withoutHostBits},
	"service-cidr":                {path: "cairn.cluster.service_cidr", commas: true, rename: withoutHostBits},
	"flannel-backend":             {path: "cairn.cluster.flannel", rename: func(v string) string { return strings.TrimSuffix(v, "-native") }},
	"no-flannel":                  {path: "cairn.cluster.flannel", bare: true, value: "none"},
	"tls-san":                     {path: "cairn.cluster.tls_sans", commas: true},
	"disable":                     {path: "cairn.cluster.disable", commas: true},
	"disable-network-policy":      {path: "cairn.cluster.disable", bare: true, value: "network-policy"},
	"disable-helm-controller":     {path: "cairn.cluster.disable", bare: true, value: "helm"},
	"disable-servicelb":           {path: "cairn.cluster.disable", bare: true, value: "servicelb"},
	"kubelet-arg":                 {path: "cairn.cluster.kubelet_args", rename: undashed},
	"kube-proxy-arg":              {path: "cairn.cluster.kube_proxy_args", rename: undashed},
	"kube-apiserver-arg":          {path: "cairn.cluster.kube_apiserver_args", rename: undashed},
	"kube-scheduler-arg":          {path: "cairn.cluster.kube_scheduler_args", rename: undashed},
	"kube-controller-manager-arg": {path: "cairn.cluster.kube_controller_manager_args", rename: undashed},
	"service-node-port-range":     {path: "cairn.cluster.kube_apiserver_args", rename: prefixed("service-node-port-range=")},
	"resolv-conf":                 {path: "cairn.cluster.kubelet_args", rename: prefixed("resolv-conf=")},
	"datastore-endpoint":          {path: "cairn.datastore.endpoint"},
	"datastore-cafile":            {path: "cairn.datastore.ca_file"},
	"datastore-certfile":          {path: "cairn.datastore.cert_file"},
	"datastore-keyfile":           {path: "cairn.datastore.key_file"},
	"disable-agent": {
		path: "cairn.taints", bare: true, value: "node-role.kubernetes.io/control-plane:NoSchedule",
		warning: "every server is a node; a taint keeps pods off this one",
	},

	"cluster-init":               {bare: true},
	"secrets-encryption":         {bare: true},
	"disable-cloud-controller":   {bare: true},
	"disable-selinux":            {bare: true},
	"write-kubeconfig-mode":      {},
	"https-listen-port":          {only: strconv.Itoa(layout.APIPort)},
	"advertise-port":             {only: strconv.Itoa(layout.APIPort)},
	"cluster-domain":             {only: "cluster.local"},
	"cluster-dns":                {warning: "ignored: DNS has the tenth address of the service network"},
	"private-registry":           {only: K3sRegistries},
	"default-local-storage-path": {only: "/var/lib/rancher/k3s/storage"},

	"selinux":             {bare: true, warning: "ignored: AppArmor confines pods here"},
	"etcd-expose-metrics": {bare: true, warning: "ignored: there is no etcd; scrape etcd_request_* from /metrics of the API server, port 6443"},
	"write-kubeconfig":    {warning: "ignored: the file is /etc/cairn/kubeconfig"},
	"log":                 {warning: "ignored: see `cairnctl logs`"},
	"debug":               {bare: true, warning: noLogLevel},
	"v":                   {warning: noLogLevel},
}

// k3sSwitches are off by default in k3s, and cannot be turned on here. Published files spell them out as false.
var k3sSwitches = []string{
	"alsologtostderr", "cluster-reset", "disable-apiserver", "disable-apiserver-lb", "disable-controller-manager",
	"disable-default-registry-endpoint", "disable-etcd", "disable-kube-proxy", "disable-scheduler", "docker", "embedded-registry",
	"enable-pprof", "flannel-external-ip", "flannel-ipv6-masq", "multi-cluster-cidr", "nonroot-devices", "prefer-bundled-bin",
	"protect-kernel-defaults", "rootless", "supervisor-metrics",
}

// k3sAliases are other names of k3s's arguments, and those of its variables where they differ.
var k3sAliases = map[string]string{
	"s": "server", "url": "server", "t": "token", "cluster-secret": "token", "i": "node-ip", "no-deploy": "disable",
	"kube-controller-arg": "kube-controller-manager-arg", "o": "write-kubeconfig", "kubeconfig-output": "write-kubeconfig",
	"kubeconfig-mode": "write-kubeconfig-mode",
}

// flagName matches the beginning of an argument up to where a secret may follow.
var flagName = compiled(`^[a-z0-9-]{0,40}`)

func undashed(v string) string { return strings.TrimLeft(v, "-") }

// withoutHostBits reads a network as k3s does: 10.42.0.1/16 is 10.42.0.0/16.
func withoutHostBits(v string) string {
	if network, err := netip.ParsePrefix(v); err == nil {
		return network.Masked().String()
	}
	return v
}

func prefixed(prefix string) func(string) string { return func(v string) string { return prefix + v } }

func flagNamed(name string) (k3sFlag, bool) {
	if flag, listed := k3sSnapshotFlags[name]; listed {
		return flag, true
	}
	if isSnapshotFlag(name) {
		return k3sFlag{warning: "ignored: cairn.backup has no such setting"}, true
	}
	flag, known := k3sFlags[cmp.Or(k3sAliases[name], name)]
	return flag, known
}

// maxK3sArgs limits the arguments of k3s and their values, each of which is compared with all others.
const maxK3sArgs = 1000

// k3sArg is one argument with its value, from k3s_args, the environment or k3s's config.yaml.
type k3sArg struct {
	at    place
	label string // begins messages about it
	name  string // without dashes; "" for the role
	value string
}

// k3sArgs takes the list k3s_args out of the tree.
func (m *merger) k3sArgs() []k3sArg {
	var words []k3sArg
	for _, n := range entries(take(get(m.root, "cairn"), "k3s_args")) {
		words = append(words, splitEntry(m.entry(n, "cairn.k3s_args"), n.Value)...)
	}
	return m.k3sWords(words)
}

// entryWord matches the next word of an entry, which may have quoted parts.
var entryWord = compiled(`(?:[^\s"']|"[^"]*"|'[^']*'|["'])+`)

// splitEntry returns the words of an entry such as "server --disable traefik", which a shell split on k3OS. An entry that is a
// value stays whole. So do the words after an argument up to the next one, because a schedule or a path may have spaces.
func splitEntry(at place, entry string) (words []k3sArg) {
	all := entryWord().FindAllString(entry, 2*maxK3sArgs+1)
	if len(all) == 0 || len(all) > 2*maxK3sArgs || !beginsCommandLine(all[0]) {
		return []k3sArg{{at: at, value: entry}}
	}
	inValue := false
	for _, word := range all {
		word = quoted().ReplaceAllString(word, "$1$2")
		dashed := strings.HasPrefix(word, "-")
		if inValue && !dashed {
			words[len(words)-1].value += " " + word
			continue
		}
		isRole := len(words) == 0 && !dashed
		inValue = !dashed && !isRole || strings.Contains(word, "=")
		words = append(words, k3sArg{at: at, value: word})
	}
	return words
}

var quoted = compiled(`"([^"]*)"|'([^']*)'`)

func beginsCommandLine(word string) bool {
	return strings.HasPrefix(word, "-") || word == RoleServer || word == RoleAgent
}

// k3sWords reads a command line of k3s. A value follows its argument after "=" or as the next word.
func (m *merger) k3sWords(words []k3sArg) (all []k3sArg) {
	for i := 0; i < len(words); i++ {
		at, word := words[i].at, strings.TrimSpace(words[i].value)
		if i == 0 && (word == RoleServer || word == RoleAgent) {
			all = append(all, k3sArg{at: at, value: word})
			continue
		}
		name, value, inside := strings.Cut(undashed(word), "=")
		flag, known := flagNamed(name)
		namesFlag := known && name != RoleServer
		hasNext := !inside && i+1 < len(words)
		follows := hasNext && !isArgument(words[i+1].value)
		passesOn := known && hasNext && strings.HasSuffix(name, "-arg") // its value may begin with dashes
		switch {
		case !strings.HasPrefix(word, "-") && namesFlag:
			m.refuse(at, "an argument begins with two dashes: write --"+name)
			continue
		case !strings.HasPrefix(word, "-") || name == "":
			m.refuse(at, "must be server or agent first, and then k3s's arguments, which begin with --")
			continue
		case !flag.bare && (follows || passesOn):
			i++
			value = words[i].value
		case known && !flag.bare && !inside:
			m.refuse(at, "--"+name+" needs a value, after = or as the next entry")
			continue
		}
		all = append(all, k3sArg{at: at, label: "--" + flagName().FindString(name) + ": ", name: name, value: value})
	}
	return all
}

// isArgument tells an argument from a value. k3s takes its arguments with one dash or two, and a token may begin with one.
func isArgument(word string) bool {
	name, _, _ := strings.Cut(undashed(word), "=")
	_, known := flagNamed(name)
	return strings.HasPrefix(word, "--") || strings.HasPrefix(word, "-") && known
}

// k3sEnvironment takes the variables of k3s and of its installer out of the tree.
func (m *merger) k3sEnvironment() (all []k3sArg) {
	environment := get(m.root, "cairn", "environment")
	if environment == nil {
		return nil
	}
	var rest []*yaml.Node
	for pair := range slices.Chunk(environment.Content, 2) {
		key, value := pair[0].Value, pair[1].Value
		at := m.placeOf(pair[1], "cairn.environment."+key)
		switch name, ok := strings.CutPrefix(key, "K3S_"); {
		case ok && name != "":
			if value != "" {
				all = append(all, k3sArg{at: at, name: strings.ToLower(strings.ReplaceAll(name, "_", "-")), value: value})
			}
		case key == "INSTALL_K3S_EXEC":
			if strings.TrimSpace(value) != "" {
				all = append(all, m.k3sWords(splitEntry(at, value))...)
			}
		case strings.HasPrefix(key, "INSTALL_K3S_"):
			m.complain(at, "has no effect: Kubernetes is part of the image; see `cairnctl help upgrade`")
		default:
			rest = append(rest, pair...)
		}
	}
	environment.Content = rest
	return all
}

// k3sFile reads a config.yaml of k3s, whose keys are the names of arguments.
func (m *merger) k3sFile(at place, name string, data []byte) (all []k3sArg) {
	root, err := document(name, data)
	if err != nil {
		if !errors.Is(err, ErrNoConfig) {
			m.refuse(at, err.Error())
		}
		return nil
	}
	for pair := range slices.Chunk(root.Content, 2) {
		key, values := strings.TrimSuffix(pair[0].Value, "+"), pair[1:]
		if pair[1].Kind == yaml.SequenceNode {
			values = pair[1].Content
		}
		for _, n := range values {
			label := fmt.Sprintf("%s:%d: ", name, n.Line)
			if !mayBeValue(root, text(key, 0), pair[1]) {
				label += key + ": "
			}
			if n.Kind != yaml.ScalarNode || key == "" {
				m.refuse(at, label+"must be an argument of k3s with a value or a list of values")
			} else if !empty(n) {
				all = append(all, k3sArg{at: at, label: label, name: key, value: n.Value})
			}
		}
	}
	return all
}

// otherBooleans are the spellings of strconv.ParseBool, for k3s's arguments, and of YAML 1.1, for its file.
var otherBooleans = map[string]string{
	"true": "true", "t": "true", "1": "true", "yes": "true", "on": "true",
	"false": "false", "f": "false", "0": "false", "no": "false", "off": "false",
}

// applyK3s adds the keys that the arguments stand for. If a value is given both ways, it must be the same, or a list or
// mapping that can hold both.
func (m *merger) applyK3s(args []k3sArg) {
	if len(args) > maxK3sArgs {
		m.refuse(args[maxK3sArgs].at, fmt.Sprintf("more than %d arguments of k3s", maxK3sArgs))
		return
	}
	before := len(m.problems)
	var addresses, snapshots []k3sArg
	for _, a := range args {
		flag, known := flagNamed(a.name)
		if flag.bare {
			a.value = cmp.Or(otherBooleans[strings.ToLower(a.value)], a.value)
		}
		switch {
		case a.name == "":
			m.set(a, "cairn.role", a.value)
		case a.name == "cluster-reset-restore-path":
			m.refuse(a.at, a.label+"remove it, and restore a backup with a command; see `cairnctl help backup`")
		case slices.Contains(k3sSwitches, a.name) && otherBooleans[strings.ToLower(a.value)] == "false":
		case !known:
			m.refuse(a.at, a.label+"Cairn has nothing that does this; remove it, or see `cairnctl help k3os`")
		case flag.bare && !slices.Contains([]string{"", "true", "false"}, a.value):
			m.refuse(a.at, a.label+"must be true or false")
		case flag.bare && a.value == "false":
		case flag.only != "" && a.value != flag.only:
			m.refuse(a.at, a.label+"this is always "+flag.only+" here; remove it")
		case isSnapshotFlag(a.name):
			snapshots = append(snapshots, a)
		case strings.HasSuffix(a.name, "-address"):
			addresses = append(addresses, a)
		default:
			m.applyFlag(a, flag)
		}
	}
	for _, a := range addresses {
		m.applyAddress(a)
	}
	m.applySnapshots(snapshots)
	if len(args) == 0 || len(m.problems) > before {
		return
	}
	// Only now the values of both ways are together.
	r := &reader{file: args[0].at.File}
	if n := get(m.root, "cairn", "cluster"); n != nil {
		checkClusterObject(r, n, "cairn.cluster")
	}
	if n := get(m.root, "cairn", "datastore"); n != nil {
		checkDatastoreObject(r, n, "cairn.datastore")
	}
	for _, p := range r.problems {
		if slices.Contains(m.problems, p) {
			continue
		}
		if m.k3os[p.File] { // the file has no such key
			list, _, _ := strings.Cut(args[0].at.Path, "[")
			p.Path, p.Message = list, "sets "+p.Path+": "+p.Message
		}
		m.problems = append(m.problems, p)
	}
}

func (m *merger) applyFlag(a k3sArg, flag k3sFlag) {
	if flag.warning != "" {
		m.warn(a.at, a.label+flag.warning)
	}
	if flag.path == "" {
		return
	}
	values := []string{cmp.Or(flag.value, a.value)}
	if flag.commas {
		values = strings.Split(a.value, ",")
	}
	if m.k3sValues += len(values); m.k3sValues > maxK3sArgs {
		m.refuse(a.at, fmt.Sprintf("%sthe arguments of k3s have more than %d values", a.label, maxK3sArgs))
		return
	}
	for _, value := range values {
		if flag.commas {
			value = strings.TrimSpace(value)
		}
		if flag.rename != nil {
			value = flag.rename(strings.TrimSpace(value))
		}
		if why := needless(flag.path, value); why != "" {
			m.warn(a.at, a.label+"ignored: "+why)
			continue
		}
		m.set(a, flag.path, value)
	}
}

// needless says why a component does well without an argument that Cairn cannot pass to it, or returns "". Guides for k3s have these,
// mostly to open ports for Prometheus.
func needless(path, argument string) string {
	switch strings.TrimPrefix(path, "cairn.cluster.") {
	case "kube_scheduler_args", "kube_controller_manager_args":
		if strings.HasSuffix(component.Check(component.Scheduler, argument), component.NoPort) {
			return component.NoPort
		}
	case "kube_apiserver_args":
		switch argument {
		case "anonymous-auth=true":
			return "the API's health checks always answer without credentials, but its objects never do"
		case "bind-address=0.0.0.0", "bind-address=::":
			return "the API answers on all addresses anyway"
		}
	}
	return ""
}

// applyAddress takes --advertise-address and --bind-address for the node's address, unless another argument chooses that.
func (m *merger) applyAddress(a k3sArg) {
	is := func(key string) bool {
		return slices.ContainsFunc(entries(get(m.root, "cairn", "cluster", key)), func(n *yaml.Node) bool { return n.Value == a.value })
	}
	if ip, _ := netip.ParseAddr(a.value); ip.IsUnspecified() {
		return
	}
	if a.name == "bind-address" {
		m.warn(a.at, a.label+"the API also answers on the machine's other addresses")
	}
	switch {
	case is("node_ip"):
	case get(m.root, "cairn", "cluster", "node_ip") == nil && get(m.root, "cairn", "cluster", "node_interface") == nil && !is("external_ip"):
		m.set(a, nodeIPKey, a.value)
	default:
		m.warn(a.at, a.label+"other machines reach the API at the node's address; this one is only in its certificate")
		m.set(a, "cairn.cluster.tls_sans", a.value)
	}
}

// set gives the key at a path the value of an argument.
func (m *merger) set(a k3sArg, path, value string) {
	parts := strings.Split(path, ".")
	if path == "cairn.labels" {
		var key string
		key, value, _ = strings.Cut(value, "=")
		parts = append(parts, key)
	} else if value == "" {
		m.refuse(a.at, a.label+"needs a value")
		return
	}
	tree := &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map"}
	put(tree, reflect.TypeFor[Config](), parts, value)
	m.adoptTree(&reader{part: true}, a.at, a.label, tree)
}
