package bundle

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/usertext/yamltext"
)

// Values are what the hub says of a site. Whoever has taken the hub over chooses them.
type Values struct {
	Site   string            `json:"site"`
	Labels map[string]string `json:"labels,omitempty"`
}

var (
	// template matches %{SITE}% and %{LABEL:key}%, and also what is meant as one of them and is misspelt.
	template = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i:%\{ *(?:site|label)[^{}\n]*\}%)|%\{(?:SITE|LABEL:[\w./-]+)\}`)
	})
	labelKey = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^%\{LABEL:([\w./-]+)\}%$`) })
	// plainValue matches the value of a label. No shell and no YAML finds anything but a word in it.
	plainValue = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^([A-Za-z0-9]([\w.-]{0,61}[A-Za-z0-9])?)?$`) })
)

// labelsIn returns the keys that templates name, sorted. Those in comments count too.
func labelsIn(files Files) (keys []string) {
	for _, text := range files {
		for _, t := range template().FindAllString(text, -1) {
			if m := labelKey().FindStringSubmatch(t); m != nil {
				keys = append(keys, m[1])
			}
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// of returns the value of a template.
func (v Values) of(template string) (string, error) {
	value, known := v.Site, true
	if m := labelKey().FindStringSubmatch(template); m != nil {
		value, known = v.Labels[m[1]]
	} else if template != "%{SITE}%" {
		return "", fmt.Errorf("%s is no template; there are %%{SITE}%% and %%{LABEL:key}%%", template)
	}
	switch {
	case !known:
		return "", fmt.Errorf("the site has no label for %s", template)
	case !plainValue().MatchString(value):
		return "", fmt.Errorf("the hub's value for %s is not that of a label", template)
	}
	return value, nil
}

func (f Files) fill(v Values) (Files, error) {
	filled := Files{}
	for _, name := range slices.Sorted(maps.Keys(f)) {
		var err error
		if filled[name], err = fill(name, f[name], v); err != nil {
			return nil, err
		}
	}
	return filled, nil
}

// fill replaces the templates in the values of a YAML file. What had one is text afterwards, also if it looks like a number. A template is
// no valid YAML in every place, so each becomes a word before the file is parsed.
func fill(name, text string, v Values) (string, error) {
	mark, templates := "cairn"+digest([]byte(text))[:12], map[string]string{}
	marked := template().ReplaceAllStringFunc(text, func(t string) string {
		word := mark + digest([]byte(t))[:16]
		templates[word] = t
		return word
	})
	if len(templates) == 0 {
		return text, nil
	}
	all, err := documents(name, marked)
	f := filler{name: name, words: regexp.MustCompile(mark + `[0-9a-f]{16}`), templates: templates, values: v}
	var out bytes.Buffer
	e := yaml.NewEncoder(&out)
	e.SetIndent(2)
	for _, document := range all {
		if f.walk(document, false); f.err == nil {
			f.err = e.Encode(document)
		}
	}
	if err != nil || f.err != nil || len(all) == 0 {
		return text, errors.Join(err, f.err)
	}
	err = e.Close()
	return f.words.ReplaceAllStringFunc(out.String(), func(word string) string { return templates[word] }), err // those in comments
}

// filler fills the nodes of one file, and keeps the first error.
type filler struct {
	name      string
	words     *regexp.Regexp
	templates map[string]string // by their words
	values    Values
	err       error
}

func (f *filler) walk(n *yaml.Node, inKey bool) {
	for i, child := range n.Content {
		f.walk(child, inKey || n.Kind == yaml.MappingNode && i%2 == 0)
	}
	if !f.words.MatchString(n.Value + n.Anchor + n.Tag) {
		return
	}
	fail := func(err error) {
		if err != nil && f.err == nil {
			f.err = fmt.Errorf("%s:%d: %w", f.name, n.Line, err)
		}
	}
	isText := n.Kind == yaml.ScalarNode && n.Tag == "!!str"
	if inKey || !isText || f.words.MatchString(n.Anchor) {
		fail(errors.New("a template fills only a text value, and no key"))
	}
	n.Value = f.words.ReplaceAllStringFunc(n.Value, func(word string) string {
		value, err := f.values.of(f.templates[word])
		fail(err)
		return value
	})
	if n.Style != yaml.LiteralStyle {
		n.Style = yaml.DoubleQuotedStyle
	}
}

// documents parses a file of YAML or JSON.
func documents(name, text string) (all []*yaml.Node, _ error) {
	data := yamltext.New([]byte(text)).Data
	for d := yaml.NewDecoder(bytes.NewReader(data)); ; {
		document := new(yaml.Node)
		err := d.Decode(document)
		if errors.Is(err, io.EOF) {
			return all, nil
		}
		if err == nil {
			all = append(all, document)
			continue
		}
		if line, message := yamltext.Fault(data, err); line > 0 {
			return nil, fmt.Errorf("%s:%d: %s", name, line, message)
		}
		return nil, fmt.Errorf("%s: %s", name, strings.TrimPrefix(err.Error(), "yaml: "))
	}
}
