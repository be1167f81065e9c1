package manual

import (
	"errors"
	"io"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/config"
)

func realPages(t *testing.T) []Page {
	t.Helper()
	pages, err := Read("../..")
	if err != nil {
		t.Fatal(err)
	}
	return pages
}

// sshKey stands for the "AAAA..." of examples.
const sshKey = "AAAAC3NzaC1lZDI1NTE5AAAAIJ5ZHTmHtSYkLbEHXXFXZUQhzzMS8jOtBJTVdRV/Zc6t"

// TestConfigFiles checks that a machine accepts each example without a warning, and that keys.md shows every key.
func TestConfigFiles(t *testing.T) {
	shown := map[string]bool{}
	for _, p := range realPages(t) {
		for _, d := range slices.DeleteFunc(p.Documents(), Document.IsObject) {
			sources := []config.Source{{Name: d.Place, Data: []byte(strings.ReplaceAll(d.Text, "AAAA...", sshKey))}}
			c, _, err := config.Merge(sources)
			if err != nil {
				t.Errorf("%v\nin\n%s", err, d.Text)
				continue
			}
			for _, warning := range config.Warnings(sources) {
				if warning.Path != "cairn.token" { // an example cannot have the hash of a real CA
					t.Errorf("warning: %v", warning)
				}
			}
			if p.Name == "keys.md" {
				mark(reflect.ValueOf(*c), shown)
			}
		}
	}
	if len(shown) == 0 {
		t.Error("keys.md has no examples")
	}
	for key, there := range shown {
		if !there {
			t.Errorf("keys.md has no example of config.%s", key)
		}
	}
}

// TestExamplesKeepTheRest merges each example into an applied file, as `cairnctl config apply` does.
func TestExamplesKeepTheRest(t *testing.T) {
	applied := config.Source{Name: "applied", Data: []byte("# The owner's.\nwrite_files: [{path: /etc/own, content: own}]\nrun_cmd: [own]\n" +
		"cairn: {labels: {own: own}, taints: ['own:NoSchedule'], network: {firewall: {open: [tcp/4711]}}}\n")}
	before := config.Salvage([]config.Source{applied})
	index := regexp.MustCompile(`\[\d+\]`)
	values := func(c *config.Config) (all []string) {
		for _, s := range c.Settings() {
			all = append(all, index.ReplaceAllString(s.Path, "")+" = "+s.Value)
		}
		return all
	}
	for _, p := range realPages(t) {
		for _, d := range slices.DeleteFunc(p.Documents(), Document.IsObject) {
			example := config.Source{Name: d.Place, Data: []byte(strings.ReplaceAll(d.Text, "AAAA...", sshKey))}
			patched, err := config.Patch(nil, applied, example)
			after, _, wrong := config.Merge([]config.Source{{Name: "merged", Data: patched.Text}})
			if err := errors.Join(err, wrong); err != nil {
				t.Errorf("%s: %v", d.Place, err)
				continue
			}
			for _, want := range slices.Concat(values(before), values(config.Salvage([]config.Source{example}))) {
				if !slices.Contains(values(after), want) || !strings.HasPrefix(string(patched.Text), "# The owner's.") {
					t.Errorf("%s: the comment or %s is lost in\n%s", d.Place, want, patched.Text)
				}
			}
		}
	}
}

// mark notes which fields of v and of what it holds are set: "Window.Start".
func mark(v reflect.Value, set map[string]bool) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			key := v.Type().Name() + "." + v.Type().Field(i).Name
			set[key] = set[key] || !v.Field(i).IsZero()
			mark(v.Field(i), set)
		}
	case reflect.Slice:
		for i := range v.Len() {
			mark(v.Index(i), set)
		}
	case reflect.Map:
		for _, key := range v.MapKeys() {
			mark(v.MapIndex(key), set)
		}
	}
}

// TestNamedKeys checks that each key exists which a sentence or a kernel argument names, such as cairn.cluster.audit.
func TestNamedKeys(t *testing.T) {
	named := regexp.MustCompile("[` ](cairn(?:\\.\\w+)+)")
	files := []string{"cairn.cer", "cairn.ipxe", "cairn.iso"}
	found := 0
	for _, p := range realPages(t) {
		for _, m := range named.FindAllStringSubmatchIndex(p.Text, -1) {
			found++
			key := p.Text[m[2]:m[3]]
			if !slices.Contains(files, key) && !hasKey(reflect.TypeFor[config.Config](), strings.Split(key, ".")) {
				t.Errorf("%s: the configuration has no key %s", p.place(m[2]), key)
			}
		}
	}
	if found == 0 {
		t.Error("no page names a key")
	}
}

// hasKey reports whether a value of typ can have the YAML keys of path, one inside the other.
func hasKey(typ reflect.Type, path []string) bool {
	if len(path) == 0 {
		return true
	}
	switch typ.Kind() {
	case reflect.Map:
		return hasKey(typ.Elem(), path[1:])
	case reflect.Pointer, reflect.Slice:
		return hasKey(typ.Elem(), path)
	case reflect.Struct:
		for field := range typ.Fields() {
			if name, _, _ := strings.Cut(field.Tag.Get("yaml"), ","); name == path[0] {
				return hasKey(field.Type, path[1:])
			}
		}
	}
	return false
}

// object is what TestObjects reads of an example for Kubernetes.
type object struct {
	Kind string
	Spec map[string]any
}

// TestObjects checks that the examples for Kubernetes are YAML, and that each Upgrade has only fields of its definition.
func TestObjects(t *testing.T) {
	fields, upgrades := upgradeFields(t), 0
	for _, p := range realPages(t) {
		for _, d := range p.Documents() {
			for _, o := range objects(t, d) {
				if o.Kind != "Upgrade" {
					continue
				}
				upgrades++
				for field := range o.Spec {
					if fields[field] == nil {
						t.Errorf("%s: an Upgrade has no field spec.%s", d.Place, field)
					}
				}
			}
		}
	}
	if upgrades == 0 {
		t.Error("no page has an Upgrade")
	}
}

func objects(t *testing.T, d Document) (all []object) {
	t.Helper()
	decoder := yaml.NewDecoder(strings.NewReader(d.Text))
	for d.IsObject() {
		var o object
		if err := decoder.Decode(&o); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Errorf("%s: %v", d.Place, err)
			break
		}
		all = append(all, o)
	}
	return all
}

// upgradeFields returns the fields of an Upgrade's spec, from its CustomResourceDefinition.
func upgradeFields(t *testing.T) map[string]any {
	t.Helper()
	text, err := os.ReadFile("../../pkg/upgrade/rollout/upgrade.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var definition struct {
		Spec struct {
			Versions []struct {
				Schema map[string]struct {
					Properties map[string]struct{ Properties map[string]any }
				}
			}
		}
	}
	if err := yaml.Unmarshal(text, &definition); err != nil || len(definition.Spec.Versions) == 0 {
		t.Fatalf("the definition of Upgrade has no versions: %v", err)
	}
	return definition.Spec.Versions[0].Schema["openAPIV3Schema"].Properties["spec"].Properties
}
