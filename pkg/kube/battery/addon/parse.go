package addon

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/yaml"
)

// parse returns the objects of YAML or JSON documents, and the items of those that are a List. If one document is wrong, it returns none.
func parse(text []byte) ([]*unstructured.Unstructured, error) {
	var all []*unstructured.Unstructured
	documents := yaml.NewYAMLReader(bufio.NewReader(bytes.NewReader(text)))
	for n, above := 1, 0; ; n++ {
		document, err := documents.Read()
		if errors.Is(err, io.EOF) {
			return all, nil
		}
		var fields map[string]any
		if err == nil {
			// With the lines above it, an error names the line of the file.
			err = yaml.UnmarshalStrict(append(bytes.Repeat([]byte("\n"), above), document...), &fields)
			above += bytes.Count(document, []byte("\n")) + 1
		}
		if err != nil {
			return nil, fmt.Errorf("document %d: %w", n, err)
		}
		items, isList := fields["items"].([]any)
		if !isList && fields != nil { // nil: only comments
			items = []any{fields}
		}
		for _, item := range items {
			o := &unstructured.Unstructured{}
			o.Object, _ = item.(map[string]any)
			if o.GetAPIVersion() == "" || o.GetKind() == "" || o.GetName() == "" {
				return nil, fmt.Errorf("document %d: want an object with apiVersion, kind and metadata.name", n)
			}
			all = append(all, o)
		}
	}
}
