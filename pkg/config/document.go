package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/usertext/yamltext"
)

// Limits of a config file. maxDepth is twice the depth of our deepest key.
const (
	MaxSize  = 1 << 20
	maxDepth = 16
	maxNodes = 100_000
)

// document turns the text of a file into its root node: one mapping without aliases and tags, and within the limits.
func document(file string, data []byte) (*yaml.Node, error) {
	if len(data) > MaxSize {
		return nil, Problems{{File: file, Message: fmt.Sprintf("%d bytes; at most %d", len(data), MaxSize)}}
	}
	text := yamltext.New(data)
	if p := checkText(text.Data); p != nil {
		p.File = file
		return nil, Problems{*p}
	}
	dec := yaml.NewDecoder(bytes.NewReader(text.Data))
	var doc yaml.Node
	switch err := dec.Decode(&doc); {
	case errors.Is(err, io.EOF):
		return nil, fmt.Errorf("%s: %w", file, ErrNoConfig)
	case err != nil:
		return nil, Problems{syntax(file, text.Data, err)}
	}
	// Report a wrong shape of this document before wrong syntax after it.
	if p := checkShape(&doc); p != nil {
		p.File = file
		return nil, Problems{*p}
	}
	if line := text.LostLine(&doc); line > 0 {
		return nil, Problems{{File: file, Line: line, Message: yamltext.NotUTF8}}
	}
	var second yaml.Node
	switch err := dec.Decode(&second); {
	case err == nil:
		return nil, Problems{{File: file, Line: second.Line, Message: "a second document starts here; a config file holds only one"}}
	case !errors.Is(err, io.EOF):
		return nil, Problems{syntax(file, text.Data, err)}
	}
	root := doc.Content[0]
	switch {
	case root.Kind == yaml.ScalarNode && root.ShortTag() == "!!null":
		return nil, fmt.Errorf("%s: %w", file, ErrNoConfig)
	case root.Kind != yaml.MappingNode:
		return nil, Problems{{File: file, Line: root.Line, Message: "the top level must be keys and values, not " + kind(root)}}
	}
	return root, nil
}

// checkText returns a problem if data is a script, or no text.
func checkText(data []byte) *Problem {
	if bytes.HasPrefix(data, []byte("#!")) {
		return &Problem{Line: 1, Message: "this is a script, not a cloud-config file; put it under run_cmd or write_files"}
	}
	if before, _, found := bytes.Cut(data, []byte{0}); found {
		return &Problem{Line: 1 + bytes.Count(before, []byte("\n")), Message: "a zero byte: this is not a text file; save it as UTF-8"}
	}
	return nil
}

var yamlLine = compiled(`^yaml: (?:line (\d+): )?`)

// syntax turns an error of the YAML parser into a Problem. It keeps the parser's message unless that could quote a
// value.
func syntax(file string, data []byte, err error) Problem {
	text := err.Error()
	p := Problem{File: file}
	if m := yamlLine().FindStringSubmatch(text); m != nil {
		p.Line, _ = strconv.Atoi(m[1]) // 0 if there is no line
		text = text[len(m[0]):]
	}
	switch line, fault := yamltext.Fault(data, err); {
	case strings.HasPrefix(text, "unknown anchor"):
		text = noAliases
		p.Line = aliasLine(data, err)
	case strings.Contains(text, "exceeded max depth"):
		text = "nested too deeply"
		p.Line = deepLine(data)
	case line > 0:
		p.Line, text = line, fault
	default:
		text = "not YAML: " + text
	}
	p.Message = text
	return p
}

const noAliases = "aliases (*name) are not supported: write the value out, or put a value that begins with * in quotes"

// aliasLine returns the line of the alias that an error of the parser names, or 0.
func aliasLine(data []byte, err error) int {
	_, name, _ := strings.Cut(err.Error(), "'")
	name, _, _ = strings.Cut(name, "'")
	before, _, found := bytes.Cut(data, []byte("*"+name))
	if !found {
		return 0
	}
	return 1 + bytes.Count(before, []byte("\n"))
}

// checkShape walks the whole tree without recursion, and refuses what no configuration needs.
func checkShape(doc *yaml.Node) *Problem {
	type place struct {
		n     *yaml.Node
		depth int
	}
	nodes := 0
	for todo := []place{{doc, -1}}; len(todo) > 0; {
		at := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		nodes++
		p := &Problem{Line: at.n.Line}
		switch {
		case at.depth > maxDepth:
			p.Message = "nested too deeply"
		case nodes > maxNodes:
			p.Message = fmt.Sprintf("more than %d values", maxNodes)
		case at.n.Kind == yaml.AliasNode:
			p.Message = noAliases
		case at.n.Anchor != "":
			p.Message = "anchors (&name) are not supported: write the value out where it is used, or put a value that begins with & in quotes"
		case !plainTag(at.n):
			p.Message = "tags (!name) are not supported: put a value that begins with ! in quotes"
		default:
			p = nil
		}
		if p != nil {
			return p
		}
		// Push the last one first, so that the first problem in the config file is reported.
		for i := len(at.n.Content) - 1; i >= 0; i-- {
			todo = append(todo, place{at.n.Content[i], at.depth + 1})
		}
	}
	return nil
}

func plainTag(n *yaml.Node) bool {
	switch n.Kind {
	case yaml.MappingNode:
		return n.ShortTag() == "!!map"
	case yaml.SequenceNode:
		return n.ShortTag() == "!!seq"
	case yaml.ScalarNode:
		switch n.ShortTag() {
		case "!!str", "!!int", "!!float", "!!bool", "!!null", "!!timestamp", "!!merge", "!!binary":
			return true
		}
		return false
	}
	return true
}

// kind returns the type of n for a message.
func kind(n *yaml.Node) string {
	switch n.Kind {
	case yaml.MappingNode:
		return "keys and values"
	case yaml.SequenceNode:
		return "a list"
	}
	switch n.ShortTag() {
	case "!!null":
		return "nothing"
	case "!!bool":
		return "true or false"
	case "!!int", "!!float":
		return "a number"
	}
	return "text"
}

// deepLine returns the first line with more than maxDepth open collections, because the YAML parser refuses such
// config files without a line. It also counts brackets in quoted text: a config file this deep has little else than
// brackets, dashes or indentation.
func deepLine(data []byte) int {
	open := 0
	for i, line := range bytes.Split(data, []byte("\n")) {
		dashes := len(line) - len(bytes.TrimLeft(line, "- ?"))
		if dashes/2 > maxDepth {
			return i + 1
		}
		for _, c := range line {
			switch c {
			case '[', '{':
				open++
			case ']', '}':
				open--
			}
			if open > maxDepth {
				return i + 1
			}
		}
	}
	return 1
}
