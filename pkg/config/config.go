package config

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"reflect"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/usertext"
)

// Load reads the config file at path. All processes but init read the effective config file, which init has merged. If the
// file is missing, the error wraps fs.ErrNotExist. If it is empty, it wraps ErrNoConfig. If it is wrong, it is
// Problems.
func Load(path string) (*Config, error) {
	source, err := ReadSource(path)
	if err != nil {
		return nil, err
	}
	return Parse(source.Name, source.Data)
}

// Parse reads one config file that is a machine's whole configuration. Problems call the file name. Use Merge if there
// are several config files. Unlike Merge, Parse accepts a short token: a machine that already runs with it must start
// again.
func Parse(name string, data []byte) (*Config, error) {
	m := newMerger()
	if err := m.read(Source{Name: name, Data: data}); err != nil {
		return nil, err
	}
	return m.finish()
}

// Marshal returns c as a config file. Parse returns c again.
func (c *Config) Marshal() ([]byte, error) {
	var root yaml.Node
	if err := root.Encode(c); err != nil {
		return nil, fmt.Errorf("encode configuration: %w", err)
	}
	walk(&root, quotePasted)
	// Blocks are easier to read than quoted lines, but some texts do not survive in one.
	var again yaml.Node
	if text, err := format(&root); err == nil && yaml.Unmarshal(text, &again) == nil && reflect.DeepEqual(*c, decode[Config](again.Content[0])) {
		return text, nil
	}
	return encode(&root)
}

func encode(root *yaml.Node) ([]byte, error) {
	quoteLines(root)
	walk(root, quotePasted)
	return format(root)
}

func format(root *yaml.Node) ([]byte, error) {
	var b bytes.Buffer
	enc := yaml.NewEncoder(&b)
	enc.SetIndent(2)
	if err := errors.Join(enc.Encode(root), enc.Close()); err != nil {
		return nil, fmt.Errorf("encode configuration: %w", err)
	}
	return b.Bytes(), nil
}

// quoteLines quotes every text with several lines. Block scalars would lose some leading and trailing white space.
func quoteLines(n *yaml.Node) {
	if n.Kind == yaml.ScalarNode && (strings.ContainsAny(n.Value, "\n\r\t") || strings.TrimSpace(n.Value) != n.Value) {
		n.Style = yaml.DoubleQuotedStyle
	}
	for _, child := range n.Content {
		quoteLines(child)
	}
}

// quotePasted quotes a text that the reader takes only in quotes.
func quotePasted(n *yaml.Node) {
	if n.Kind == yaml.ScalarNode && n.Style == 0 && pasted(n.Value) != "" {
		n.Style = yaml.DoubleQuotedStyle
	}
}

// ReadSource reads and decodes the file at path. Of a larger file it returns one byte more than MaxSize, so that Parse refuses it.
func ReadSource(path string) (Source, error) {
	f, err := os.Open(path)
	if err != nil {
		return Source{}, fmt.Errorf("read configuration: %w", err)
	}
	defer f.Close() // read only: nothing to lose
	data, err := readUpTo(f, MaxSize+1)
	if err != nil {
		return Source{}, fmt.Errorf("read configuration %s: %w", path, err)
	}
	if len(data) <= MaxSize { // else the beginning of the file could pass for all of it
		data = usertext.Decode(data)
	}
	return Source{Name: path, Data: data}, nil
}
