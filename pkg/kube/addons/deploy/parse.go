package deploy

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	yamlv3 "go.yaml.in/yaml/v3"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	utiljson "k8s.io/apimachinery/pkg/util/json"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/cairn-os/cairn/pkg/usertext"
	"github.com/cairn-os/cairn/pkg/usertext/yamltext"
)

// Limits of a manifest. The largest that projects publish, with all their CustomResourceDefinitions, have about 6 MiB.
const (
	maxFile = 16 << 20 // bytes
	// maxDocument is more bytes than the API server takes for an object. The parsers need some 50 times the size of a document.
	maxDocument = 4 << 20
	maxObjects  = 10_000 // the Addon lists them, and has to fit into the store
)

var (
	errLargeFile     = refusal("it has more than %d MiB; split it, or move it out if it is no manifest", maxFile>>20)
	errLargeDocument = refusal("it has more than %d MiB, which no object of Kubernetes can have; split it if it is a list", maxDocument>>20)
	errManyObjects   = refusal("the file has more than %d objects; split it", maxObjects)
	errTwoObjects    = refusal(`more follows its object; is a line "---" missing, or is the file cut short?`)
	errNoObject      = refusal("an object needs apiVersion, kind and metadata.name")
)

// parse returns the objects of YAML or JSON documents, and the items of those that are a list. If one document is wrong, it returns none.
// It takes what `kubectl apply` takes: UTF-16, JSON objects in a row, and a key that is given twice inside an object, of which
// the last counts. Its time and memory are linear to the size.
func parse(data []byte) (_ []*unstructured.Unstructured, err error) {
	var p parser
	switch text := usertext.Decode(data); {
	case !isJSON(text):
		p.yaml = yamltext.New(text)
		err = p.readYAML()
	case utf8.Valid(text):
		err = p.readJSON(text)
	default:
		return nil, refusal(yamltext.NotUTF8)
	}
	if err != nil {
		return nil, about(err, "document %d", p.documents+1)
	}
	return p.objects, nil
}

// parser collects the objects of one manifest.
type parser struct {
	yaml      yamltext.Text
	objects   []*unstructured.Unstructured
	documents int // that it has read
	expanded  int // bytes of their text, with aliases written out
}

func (p *parser) add(fields map[string]any) (err error) {
	if fields != nil { // nil: only comments
		if p.objects, err = appendObjects(p.objects, fields); err != nil {
			return err
		}
	}
	p.documents++
	return nil
}

// isJSON reports whether text is a row of JSON values. YAML lacks some of JSON's escapes.
func isJSON(text []byte) bool {
	for values := json.NewDecoder(bytes.NewReader(text)); ; {
		if err := values.Decode(&json.RawMessage{}); err != nil {
			return errors.Is(err, io.EOF)
		}
	}
}

func (p *parser) readJSON(text []byte) error {
	for values := json.NewDecoder(bytes.NewReader(text)); values.More(); {
		var document json.RawMessage
		if err := values.Decode(&document); err != nil {
			return err
		}
		if len(document) > maxDocument {
			return errLargeDocument
		}
		var fields map[string]any
		if utiljson.Unmarshal(document, &fields) != nil {
			return errNoObject
		}
		if err := p.add(fields); err != nil {
			return err
		}
	}
	return nil
}

func (p *parser) readYAML() error {
	documents := yaml.NewYAMLReader(bufio.NewReader(bytes.NewReader(p.yaml.Data)))
	for above := 0; ; {
		document, err := documents.Read()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if err := p.checkYAML(document, above); err != nil {
			return err
		}
		var fields map[string]any
		if yaml.Unmarshal(document, &fields) != nil {
			return p.syntaxError(document, above)
		}
		if err := p.add(fields); err != nil {
			return err
		}
		above += bytes.Count(document, []byte("\n")) + 1
	}
}

// syntaxError returns why a document is no YAML. above is the number of the file's lines before it.
func (p *parser) syntaxError(document []byte, above int) error {
	placed := append(bytes.Repeat([]byte("\n"), above), document...) // so that errors name the line of the file
	err := yaml.Unmarshal(placed, &map[string]any{})
	if line, fault := yamltext.Fault(placed, err); line > 0 {
		return refusal("line %d: %s", line, fault)
	}
	return err
}

// checkYAML refuses a document that is too large, and two objects without "---" between them. kubectl would apply one of them. Here
// the other would also be deleted.
func (p *parser) checkYAML(document []byte, above int) error {
	if len(document) > maxDocument {
		return errLargeDocument
	}
	var root yamlv3.Node
	nodes := yamlv3.NewDecoder(bytes.NewReader(document))
	if nodes.Decode(&root) != nil || len(root.Content) == 0 {
		return nil // the other parser has its say
	}
	if !errors.Is(nodes.Decode(&yamlv3.Node{}), io.EOF) {
		return errTwoObjects
	}
	if line := p.yaml.LostLine(&root); line > 0 {
		return refusal("line %d: %s", above+line, yamltext.NotUTF8)
	}
	size := expandedSize(&root, map[*yamlv3.Node]int{})
	if p.expanded += size; size > maxDocument || p.expanded > maxFile {
		return refusal("it is too large when its aliases (*name) are written out")
	}
	seen := map[string]bool{}
	for pair := range slices.Chunk(root.Content[0].Content, 2) {
		key := pair[0].Value
		if seen[key] && root.Content[0].Kind == yamlv3.MappingNode {
			return refusal(`the key %s is there twice; is a line "---" missing between two objects?`, leadingField.FindString(key))
		}
		seen[key] = true
	}
	return nil
}

// expandedSize returns about how many bytes n has without aliases, or a little more than maxDocument. anchors has the sizes of
// the nodes that came before.
func expandedSize(n *yamlv3.Node, anchors map[*yamlv3.Node]int) int {
	size := 1 + len(n.Value) + anchors[n.Alias]
	for _, child := range n.Content {
		size = min(size+expandedSize(child, anchors), maxDocument+1)
	}
	if n.Anchor != "" {
		anchors[n] = size
	}
	return size
}

// appendObjects appends an object, or the items of a list.
func appendObjects(all []*unstructured.Unstructured, fields map[string]any) ([]*unstructured.Unstructured, error) {
	o := &unstructured.Unstructured{Object: fields}
	items, isList := fields["items"].([]any)
	if !isList && o.GetKind() != "List" {
		if o.GetAPIVersion() == "" || o.GetKind() == "" || o.GetName() == "" {
			return nil, errNoObject
		}
		if len(all) == maxObjects {
			return nil, errManyObjects
		}
		return append(all, o), nil
	}
	for _, item := range items {
		inner := &unstructured.Unstructured{}
		inner.Object, _ = item.(map[string]any)
		if inner.GetKind() == "" && inner.GetAPIVersion() == "" { // as in a PodList that the API server returns
			inner.SetKind(strings.TrimSuffix(o.GetKind(), "List"))
			inner.SetAPIVersion(o.GetAPIVersion())
		}
		var err error
		if all, err = appendObjects(all, inner.Object); err != nil {
			return nil, err
		}
	}
	return all, nil
}
