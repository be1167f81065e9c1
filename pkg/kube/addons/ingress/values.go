package ingress

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"
	"sigs.k8s.io/yaml"

	"github.com/cairn-os/cairn/pkg/kube/addons/helm"
	"github.com/cairn-os/cairn/pkg/kube/changes"
)

// tree is a map of values.
type tree = map[string]any

// Translator returns the helm.Translator of Chart. It takes the values of Traefik's own chart, also in the forms that earlier versions of
// k3s had. It merges them over the defaults in values.yaml, adds Traefik's command line as "arguments" and its image as "imageName", and
// places the pods on the Nodes of a synced informer. It returns an error only if the files of the root cannot be read.
func Translator(nodes cache.SharedIndexInformer) helm.Translator {
	return func(config tree) (tree, []string, error) {
		return translate(dir, config, changes.List[corev1.Node](nodes))
	}
}

func translate(dir string, config tree, nodes []*corev1.Node) (values tree, ignored []string, err error) {
	text, err := os.ReadFile(filepath.Join(dir, "values.yaml"))
	if err != nil {
		return nil, nil, err
	}
	if err := yaml.Unmarshal(text, &values); err != nil {
		return nil, nil, fmt.Errorf("read Traefik's default values: %w", err)
	}
	known, err := readOptions(filepath.Join(dir, "options.txt"))
	if err != nil {
		return nil, nil, err
	}
	t := &translation{known: known}
	modernize(config)
	t.dropOldImage(config)
	t.merge("", values, config)
	t.completePorts(values)
	values["imageName"], values["arguments"] = imageName(values), t.arguments(values)
	values["env"] = withPings(values["env"].([]any))
	place(values, config, nodes)
	return values, t.ignored, nil
}

// translation is one call of translate.
type translation struct {
	known   options
	ignored []string
}

func (t *translation) ignore(key, why string) { t.ignored = append(t.ignored, key+" "+why) }

// Keys are written with dots, and * stands for any name.
var (
	// openMaps take keys beside those of their default. So do all maps whose default is empty.
	openMaps = []string{"securityContext", "securityContext.*", "podSecurityContext", "readinessProbe", "livenessProbe", "ports", "gateway.listeners"}
	// optionMaps take Traefik's options beside the keys of their default. The translation into arguments checks those.
	optionMaps = []string{"global", "api", "log", "accessLog", "providers", "providers.*", "metrics", "metrics.prometheus", "ports.*", "ports.*.http", "ports.*.http.tls"}
	// onlyOptions are the same, and have no default.
	onlyOptions = []string{"certificatesResolvers", "core", "experimental", "ocsp", "serversTransport", "tracing"}
	// removable keys lose their default by the value null. For other keys null is as good as no value.
	removable = []string{"ports.*", "gateway.listeners.*", "metrics.prometheus", "securityContext.*", "podSecurityContext.*"}
)

func matches(patterns []string, key string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		ok, _ := path.Match(strings.ReplaceAll(pattern, ".", "/"), strings.ReplaceAll(key, ".", "/")) // the patterns are well-formed
		return ok
	})
}

// merge merges given over the defaults in into, as Helm would. It leaves out what has no default, or has another type than its default.
func (t *translation) merge(parent string, into, given tree) {
	takesAnyKey := matches(openMaps, parent) || matches(optionMaps, parent) || matches([]string{"gateway.listeners.*"}, parent)
	open := len(into) == 0 || takesAnyKey
	for _, name := range slices.Sorted(maps.Keys(given)) {
		key, value := strings.TrimPrefix(parent+"."+name, "."), given[name]
		standard, hasDefault := into[name]
		switch {
		case value == nil:
			if matches(removable, key) && key != "ports.traefik" { // the probes ask there
				delete(into, name)
			}
		case !hasDefault && !open && !slices.Contains(onlyOptions, key):
			t.ignore(key, "is unknown")
		case standard == nil:
			into[name] = value
		case kind(standard) == "a map" && kind(value) == "a map":
			t.merge(key, standard.(tree), value.(tree))
		case kind(standard) == kind(value):
			into[name] = value
		case kind(standard) == "a string" && kind(value) == "a number": // an image's tag
			into[name] = scalar(value)
		case isEmpty(value): // upstream's chart has had {} for some lists
		default:
			t.ignore(key, fmt.Sprintf("must be %s, not %s", kind(standard), kind(value)))
		}
	}
}

func kind(value any) string {
	switch value.(type) {
	case tree:
		return "a map"
	case []any:
		return "a list"
	case bool:
		return "true or false"
	case string:
		return "a string"
	}
	return "a number"
}

func isEmpty(value any) bool {
	switch v := value.(type) {
	case tree:
		return len(v) == 0
	case []any:
		return len(v) == 0
	}
	return value == nil || value == ""
}

// at returns the value with a key, or nil.
func at(values tree, key string) any {
	var value any = values
	for name := range strings.SplitSeq(key, ".") {
		parent, _ := value.(tree)
		value = parent[name]
	}
	return value
}

// mapAt returns the map with a key, or nil.
func mapAt(values tree, key string) tree {
	found, _ := at(values, key).(tree)
	return found
}

// move gives a value another key, unless that has a value already. It removes the maps that it has emptied.
func move(values tree, from, to string) {
	value := take(values, strings.Split(from, "."))
	if value == nil || at(values, to) != nil {
		return
	}
	names := strings.Split(to, ".")
	for _, name := range names[:len(names)-1] {
		if _, isMap := values[name].(tree); !isMap {
			values[name] = tree{}
		}
		values = values[name].(tree)
	}
	values[names[len(names)-1]] = value
}

func take(values tree, names []string) (value any) {
	value = values[names[0]]
	if len(names) > 1 {
		child, isMap := value.(tree)
		if !isMap {
			return nil
		}
		if value = take(child, names[1:]); len(child) > 0 {
			return value
		}
	}
	delete(values, names[0])
	return value
}

// renamed are the keys of earlier charts, and today's. In this order no key is moved twice by mistake.
var renamed = [][2]string{
	{"logs.access.fields.general.defaultmode", "logs.access.fields.defaultMode"},
	{"logs.access.fields.general.names", "logs.access.fields.names"},
	{"logs.access", "accessLog"},
	{"logs.general", "log"},
	{"image.name", "image.repository"},
	{"global.systemDefaultRegistry", "image.registry"},
	{"experimental.kubernetesGateway.enabled", "providers.kubernetesGateway.enabled"},
	{"dashboard.enabled", "api.dashboard"},
	{"service.externalTrafficPolicy", "service.spec.externalTrafficPolicy"},
	{"externalTrafficPolicy", "service.spec.externalTrafficPolicy"},
	{"service.loadBalancerIP", "service.spec.loadBalancerIP"},
	{"rollingUpdate", "updateStrategy.rollingUpdate"},
}

// renamedInPorts are the same for each entry point.
var renamedInPorts = [][2]string{
	{"tls", "http.tls"},
	{"middlewares", "http.middlewares"},
	{"redirections", "http.redirections"},
	{"redirectTo.port", "http.redirections.entryPoint.to"},
	{"redirectTo.priority", "http.redirections.entryPoint.priority"},
	{"redirectTo.permanent", "http.redirections.entryPoint.permanent"},
	{"redirectTo", "http.redirections.entryPoint.to"},
}

// modernize turns the forms of earlier charts into today's.
func modernize(config tree) {
	for _, r := range renamed {
		move(config, r[0], r[1])
	}
	for name := range mapAt(config, "certResolvers") {
		move(config, "certResolvers."+name, "certificatesResolvers."+name+".acme")
	}
	for name := range mapAt(config, "ports") {
		port := mapAt(config, "ports."+name)
		for _, r := range renamedInPorts {
			move(port, r[0], r[1])
		}
		if exposed, isBool := port["expose"].(bool); isBool {
			port["expose"] = tree{"default": exposed}
		}
		if on, isBool := port["http3"].(bool); isBool {
			port["http3"] = tree{"enabled": on}
		}
	}
	if global, isList := config["globalArguments"].([]any); isList {
		additional, _ := config["additionalArguments"].([]any)
		config["additionalArguments"] = slices.Concat(global, additional)
		delete(config, "globalArguments")
	}
	delete(mapAt(config, "experimental.plugins"), "enabled")
}

var oldTag = regexp.MustCompile(`^v?[12](\.|$)`)

// dropOldImage removes the choice of a Traefik that cannot run with the arguments and kinds of version 3.
func (t *translation) dropOldImage(config tree) {
	if tag := at(config, "image.tag"); tag != nil && oldTag.MatchString(scalar(tag)) {
		t.ignore("image", "is older than Traefik 3")
		delete(config, "image")
	}
}

func imageName(values tree) string {
	image := mapAt(values, "image")
	name := scalar(image["repository"])
	host, _, nested := strings.Cut(name, "/")
	if hasRegistry := nested && strings.ContainsAny(host, ".:"); !hasRegistry && image["registry"] != "" {
		name = scalar(image["registry"]) + "/" + name
	}
	if image["digest"] != "" {
		return name + "@" + scalar(image["digest"])
	}
	return name + ":" + scalar(image["tag"])
}

// completePorts gives each entry point all keys that the chart reads, and removes those without a port.
func (t *translation) completePorts(values tree) {
	ports := mapAt(values, "ports")
	for _, name := range slices.Sorted(maps.Keys(ports)) {
		port, _ := ports[name].(tree)
		if port["port"] == nil || kind(port["port"]) != "a number" {
			t.ignore("ports."+name, "needs a number as its port")
			delete(ports, name)
			continue
		}
		maps.DeleteFunc(port, func(_ string, value any) bool { return value == nil })
		port["name"] = strings.TrimRight(fmt.Sprintf("%.15s", strings.ToLower(name)), "-") // Kubernetes' limit
		port["expose"] = tree{"default": at(port, "expose.default") == true}
		if port["exposedPort"] == nil {
			port["exposedPort"] = port["port"]
		}
		port["protocol"] = strings.ToUpper(cmp.Or(scalar(port["protocol"]), "TCP"))
	}
}

// withPings adds the variables by which Traefik notices in 6 seconds that its API server has died. With client-go's defaults, it would
// send requests to that machine's pods for 45. The owner's variables win.
func withPings(env []any) []any {
	for _, name := range []string{"HTTP2_READ_IDLE_TIMEOUT_SECONDS", "HTTP2_PING_TIMEOUT_SECONDS"} {
		isSet := slices.ContainsFunc(env, func(item any) bool {
			variable, _ := item.(tree)
			return variable["name"] == name
		})
		if !isSet {
			env = append(env, tree{"name": name, "value": "3"})
		}
	}
	return env
}
