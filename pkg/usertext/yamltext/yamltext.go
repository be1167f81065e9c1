// Package yamltext prepares a YAML file that a person saved for the parser, and explains what the parser stumbles over. Config files
// and manifests share it.
package yamltext

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/usertext"
)

const noBreakSpace = "\u00a0"

// NotUTF8 is the message for the LostLine.
const NotUTF8 = "a value has a character that is not UTF-8; save the file as UTF-8"

// Text is a YAML file, ready for the parser. Its lines are those of the file.
type Text struct {
	Data     []byte
	replaced bool // Data has U+FFFD for bytes that are not UTF-8
}

// New decodes data. It mends the white space that editors and web pages leave, where that has only one meaning. Bytes that are not
// UTF-8 do no harm in a comment; LostLine finds the others.
func New(data []byte) Text {
	data = usertext.Decode(data)
	return Text{Data: mendSpace(bytes.ToValidUTF8(data, []byte(string(utf8.RuneError)))), replaced: !utf8.Valid(data)}
}

// LostLine returns the line of the first value below n that had bytes which are not UTF-8, or 0.
func (t Text) LostLine(n *yaml.Node) int {
	if !t.replaced {
		return 0
	}
	if before, _, lost := strings.Cut(n.Value, string(utf8.RuneError)); lost {
		if n.Style&yaml.LiteralStyle != 0 {
			return n.Line + 1 + strings.Count(before, "\n")
		}
		return n.Line
	}
	for _, child := range n.Content {
		if line := t.LostLine(child); line > 0 {
			return line
		}
	}
	return 0
}

// Fault returns the line of data that made the parser fail with err and what to do about it, where the parser's own message does not
// tell. Else it returns 0. The parser names the line at which the value above a tab begins, or none.
func Fault(data []byte, err error) (line int, message string) {
	text := fmt.Sprint(err)
	aboutTab := strings.Contains(text, " tab ")
	if !aboutTab && !strings.Contains(text, "cannot start any token") {
		return 0, ""
	}
	named := 1
	if _, rest, found := strings.Cut(text, "line "); found {
		_, _ = fmt.Sscanf(rest, "%d", &named) // else it stays
	}
	var b block
	for text := range bytes.Lines(data) {
		switch line++; {
		case line < named || b.has(text):
		case bytes.Contains(indentOf(text), []byte("\t")):
			return line, "indented with a tab; use spaces"
		case bytes.HasPrefix(text, []byte("```")):
			return line, "``` is Markdown, not YAML; delete the lines that begin with it"
		case !aboutTab: // another character, such as @
			return 0, ""
		}
		b.advance(text)
	}
	return 0, ""
}

var (
	// blockHeader matches a line after which a block scalar begins.
	blockHeader = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?:^|\s)[|>][+-]?([1-9]?)[+-]?(?:\s+#.*)?\s*$`) })
	// structure matches the dashes and the key with which a line begins, and the white space after each.
	structure = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^ *(?:-[ \x{a0}]+)*(?:[\w./-]+:[ \x{a0}]+)?`) })
)

// mendSpace mends each line that is not the content of a block scalar.
func mendSpace(data []byte) []byte {
	if !bytes.ContainsAny(data, "\t"+noBreakSpace) {
		return data
	}
	var b block
	mended := make([]byte, 0, len(data))
	for line := range bytes.Lines(data) {
		if !b.has(line) {
			indent := indentOf(line)
			line = append(ordinary(indent), line[len(indent):]...)
		}
		if !b.has(line) { // it may be content now
			line = mendLine(line)
		}
		b.advance(line)
		mended = append(mended, line...)
	}
	return mended
}

// mendLine removes tabs before a comment or the line's end, and no-break spaces after a dash or a key.
func mendLine(line []byte) []byte {
	indent := indentOf(line)
	rest := line[len(indent):]
	if meansNothing := len(rest) == 0 || rest[0] == '\n' || rest[0] == '#'; meansNothing && bytes.Contains(indent, []byte("\t")) {
		return rest
	}
	start := structure().Find(line)
	return append(ordinary(start), line[len(start):]...)
}

// ordinary returns a copy of text with spaces for no-break spaces.
func ordinary(text []byte) []byte { return bytes.ReplaceAll(text, []byte(noBreakSpace), []byte(" ")) }

func indentOf(line []byte) []byte {
	return line[:len(line)-len(bytes.TrimLeft(line, " \t"+noBreakSpace))]
}

// block follows the block scalars (| and >) of a file, line by line.
type block struct {
	least int  // the least indentation of the block's content; 0 outside of a block
	known bool // least is the block's own, and not only more than that of its header
}

// has reports whether the next line is content of a block scalar.
func (b *block) has(line []byte) bool { return b.least > 0 && spaces(line) >= b.least }

func (b *block) advance(line []byte) {
	switch {
	case len(bytes.Trim(line, " \n")) == 0:
	case b.has(line):
		if !b.known {
			b.least, b.known = spaces(line), true
		}
	default:
		*b = block{}
		if header := blockHeader().FindSubmatch(line); header != nil {
			*b = block{least: spaces(line) + 1, known: len(header[1]) > 0}
		}
	}
}

func spaces(line []byte) int { return len(line) - len(bytes.TrimLeft(line, " ")) }
