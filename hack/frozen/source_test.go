package frozen

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"sigs.k8s.io/yaml"
)

const (
	module = "github.com/cairn-os/cairn/"
	// migrations is the folder of the packages that spell out the names of earlier formats.
	migrations = "pkg/upgrade/migrate"
)

// source is the code that runs on a machine.
type source struct {
	files        fs.FS
	declarations map[string]*declaration // by FOLDER.NAME; a method by FOLDER.TYPE.NAME
	definitions  map[string]bool         // the files that hold a CRD; true once a format has claimed it
	inTests      map[string]bool         // the string literals of all tests
}

// declaration is a type, a constant, a variable or a function.
type declaration struct {
	dir, name string
	file      *ast.File
	kind      token.Token
	node      ast.Node // a type's definition, a value, or a function
	typeName  string   // of a constant that names its type
	claimed   bool     // by a format
}

func (d *declaration) String() string { return d.dir + "." + d.name }

// readSource parses the folders init and pkg, without pkg/build.
func readSource(files fs.FS) (*source, error) {
	s := &source{files: files, declarations: map[string]*declaration{}, definitions: map[string]bool{}, inTests: map[string]bool{}}
	return s, fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		top, _, _ := strings.Cut(name, "/")
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (!slices.Contains([]string{".", "init", "pkg"}, top) || name == "pkg/build" || entry.Name() == "testdata"):
			return fs.SkipDir
		case path.Ext(name) != ".go" && path.Ext(name) != ".yaml":
			return nil
		}
		data, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		return s.add(name, string(data))
	})
}

func (s *source) add(name, text string) error {
	if path.Ext(name) == ".yaml" {
		if strings.Contains(text, "\nkind: CustomResourceDefinition") {
			s.definitions[name] = false
		}
		return nil
	}
	file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	if strings.HasSuffix(name, "_test.go") {
		for _, literal := range literals(file) {
			s.inTests[literal] = true
		}
		return nil
	}
	declare := func(d declaration) {
		d.dir, d.file = path.Dir(name), file
		s.declarations[d.String()] = &d
	}
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			receiver := ""
			if n.Recv != nil {
				receiver = strings.TrimPrefix(types.ExprString(n.Recv.List[0].Type), "*") + "."
			}
			declare(declaration{name: receiver + n.Name.Name, kind: token.FUNC, node: n})
			return false
		case *ast.GenDecl:
			for _, spec := range n.Specs {
				switch spec := spec.(type) {
				case *ast.TypeSpec:
					declare(declaration{name: spec.Name.Name, kind: n.Tok, node: spec.Type})
				case *ast.ValueSpec:
					for i, value := range spec.Values {
						declare(declaration{name: spec.Names[i].Name, kind: n.Tok, node: value, typeName: types.ExprString(spec.Type)})
					}
				}
			}
			return false
		}
		return true
	})
	return nil
}

// literals returns all string literals below n.
func literals(n ast.Node) (all []string) {
	ast.Inspect(n, func(n ast.Node) bool {
		if l, ok := n.(*ast.BasicLit); ok && l.Kind == token.STRING {
			text, _ := strconv.Unquote(l.Value) // the parser has checked it
			all = append(all, text)
		}
		return true
	})
	return all
}

// resolve returns what the name e stands for in the file of from, or nil if Cairn does not declare it.
func (s *source) resolve(from *declaration, e ast.Node) *declaration {
	switch e := e.(type) {
	case *ast.Ident:
		return s.declarations[from.dir+"."+e.Name]
	case *ast.SelectorExpr:
		for _, spec := range from.file.Imports {
			imported := strings.Trim(spec.Path.Value, `"`)
			name := cmp.Or(spec.Name, ast.NewIdent(path.Base(imported))).Name
			if name == types.ExprString(e.X) {
				return s.declarations[strings.TrimPrefix(imported, module)+"."+e.Sel.Name]
			}
		}
	}
	return nil
}

// value returns the text of a constant expression: a literal, a name, a conversion or a concatenation. It returns "" for others.
func (s *source) value(from *declaration, e ast.Node) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value) // "" for a number
		if e.Kind == token.STRING {
			return text
		}
		return e.Value
	case *ast.CallExpr:
		if len(e.Args) == 1 {
			return s.value(from, e.Args[0])
		}
	case *ast.BinaryExpr:
		if e.Op == token.ADD {
			return s.value(from, e.X) + s.value(from, e.Y)
		}
	}
	if d := s.resolve(from, e); d != nil && d.kind == token.CONST {
		return s.value(d, d.node)
	}
	return ""
}

// version returns the last number in the constant FOLDER.NAME, or in the name of the version in which a CRD is stored.
func (s *source) version(where string) (int, error) {
	text := ""
	if d := s.declarations[where]; d != nil {
		text = s.value(d, d.node)
	} else if _, ok := s.definitions[where]; ok {
		crd, err := s.readDefinition(where)
		if err != nil {
			return 0, err
		}
		for _, v := range crd.Versions {
			if v.Storage {
				text = v.Name
			}
		}
	}
	numbers := regexp.MustCompile(`[0-9]+`).FindAllString(text, -1)
	if len(numbers) == 0 {
		return 0, fmt.Errorf("%s holds no version; if it has moved, correct %s", where, tableFile)
	}
	return strconv.Atoi(numbers[len(numbers)-1])
}

// names is a set of lines that describe a format: "PART .PATH TYPE" for a field, and "PART = VALUE" for a constant. They
// hold nothing that is only Go's, so code may be renamed and moved.
type names map[string]bool

func (n names) add(format string, args ...any) { n[fmt.Sprintf(format, args...)] = true }

func (n names) sorted() []string { return slices.Sorted(maps.Keys(n)) }

// without returns the lines of n that other lacks.
func (n names) without(other names) []string {
	return slices.DeleteFunc(n.sorted(), func(line string) bool { return other[line] })
}

// collector gathers the names of one format, and claims the declarations that they come from.
type collector struct {
	*source
	names names
	tag   string // the key of the struct tags that count
}

// namesOf returns the names of a format's parts.
func (s *source) namesOf(f format) (names, error) {
	c := collector{s, names{}, cmp.Or(f.tag, "json")}
	for _, p := range f.parts {
		for pattern := range strings.FieldsSeq(p.declarations) {
			if err := c.collect(p, pattern); err != nil {
				return nil, fmt.Errorf("%w; if it has moved, correct %s", err, tableFile)
			}
		}
	}
	for _, d := range s.declarations {
		free := d.kind == token.CONST && !d.claimed && !strings.HasPrefix(d.dir, migrations)
		if free && f.constants != nil && f.constants.MatchString(s.value(d, d.node)) {
			c.declared("constant", d)
		}
	}
	return c.names, nil
}

func (c collector) collect(p part, pattern string) error {
	if path.Ext(pattern) != "" {
		return c.file(p.name, path.Join(p.dir, pattern))
	}
	found := false
	for _, d := range c.declarations {
		if match, _ := path.Match(pattern, d.name); match && d.dir == p.dir && d.kind != token.FUNC {
			found = true
			c.declared(p.name, d)
		}
	}
	if !found {
		return fmt.Errorf("%s does not declare %s", p.dir, pattern)
	}
	return nil
}

func (c collector) declared(part string, d *declaration) {
	d.claimed = true
	switch d.kind {
	case token.TYPE:
		c.named(part+" ", d)
	case token.CONST:
		c.names.add("%s = %q", part, c.value(d, d.node))
	default:
		for _, text := range literals(d.node) {
			c.names.add("%s = %q", part, strings.Join(strings.Fields(text), " "))
		}
	}
}

// named adds what a value of the type d holds at the path at, and the constants of that type.
func (c collector) named(at string, d *declaration) {
	d.claimed = true
	encodesItself := c.declarations[d.String()+".MarshalText"] != nil || c.declarations[d.String()+".MarshalJSON"] != nil
	if encodesItself && c.tag == "json" {
		c.names.add("%s custom", at)
		return
	}
	c.walk(at, d, d.node)
	for _, constant := range c.declarations {
		if constant.kind == token.CONST && constant.dir == d.dir && constant.typeName == d.name {
			c.names.add("%s = %q", at, c.value(constant, constant.node))
		}
	}
}

var number = regexp.MustCompile(`^(u?int|float)[0-9]*$`)

// walk adds what the type expression e holds at the path at.
func (c collector) walk(at string, from *declaration, e ast.Node) {
	switch e := e.(type) {
	case *ast.StarExpr:
		c.walk(at, from, e.X)
	case *ast.ArrayType:
		c.walk(at+"[]", from, e.Elt)
	case *ast.MapType:
		c.walk(at+"{}", from, e.Value)
	case *ast.StructType:
		for _, field := range e.Fields.List {
			c.field(at, from, field)
		}
	case ast.Expr:
		if d := c.resolve(from, e); d != nil {
			c.named(at, d)
		} else {
			c.names.add("%s %s", at, number.ReplaceAllString(types.ExprString(e), "number"))
		}
	}
}

func (c collector) field(at string, from *declaration, field *ast.Field) {
	key := ""
	if field.Tag != nil {
		key, _, _ = strings.Cut(reflect.StructTag(literals(field.Tag)[0]).Get(c.tag), ",")
	}
	switch {
	case key == "-":
	case key != "":
		c.walk(at+"."+key, from, field.Type)
	case len(field.Names) == 0: // embedded
		c.walk(at, from, field.Type)
	default:
		for _, name := range field.Names {
			if name.IsExported() {
				c.walk(at+"."+name.Name, from, field.Type)
			}
		}
	}
}

// definition is the spec of a CRD.
type definition struct {
	Group, Scope string
	Names        struct{ Kind, Plural string }
	Versions     []struct {
		Name    string
		Storage bool
		Schema  struct{ OpenAPIV3Schema schema }
	}
}

type schema struct {
	Type                        string
	Properties                  map[string]schema
	Items, AdditionalProperties *schema
	Required, Enum              []string
}

func (s *source) readDefinition(name string) (definition, error) {
	var crd struct{ Spec definition }
	data, err := fs.ReadFile(s.files, name)
	if err == nil {
		err = yaml.Unmarshal(data, &crd)
	}
	return crd.Spec, err
}

// file adds the fields of a CRD, or the digest of another file.
func (c collector) file(part, name string) error {
	if _, ok := c.definitions[name]; !ok {
		data, err := fs.ReadFile(c.files, name)
		c.names.add("%s = \"%x\"", part, sha256.Sum256(data))
		return err
	}
	c.definitions[name] = true
	crd, err := c.readDefinition(name)
	c.names.add("%s = \"%s %s.%s %s\"", part, crd.Names.Kind, crd.Names.Plural, crd.Group, crd.Scope)
	for _, v := range crd.Versions {
		c.schema(part+" ", v.Schema.OpenAPIV3Schema)
	}
	return err
}

func (c collector) schema(at string, s schema) {
	for key, property := range s.Properties {
		c.schema(at+"."+key, property)
	}
	for _, key := range s.Required {
		c.names.add("%s.%s required", at, key)
	}
	for _, value := range s.Enum {
		c.names.add("%s = %q", at, value)
	}
	switch {
	case s.Items != nil:
		c.schema(at+"[]", *s.Items)
	case s.AdditionalProperties != nil:
		c.schema(at+"{}", *s.AdditionalProperties)
	case len(s.Properties) == 0:
		c.names.add("%s %s", at, cmp.Or(s.Type, "any"))
	}
}

// ourName matches the name of an annotation, a label or a Secret's type.
var ourName = regexp.MustCompile(`^cairn-os\.io/\S+$`)

// unclaimed returns what looks like a format and belongs to none: CRDs, declarations with tags of JSON or YAML, and those that use one of
// our names without a constant.
func (s *source) unclaimed() (all []string) {
	for name, claimed := range s.definitions {
		if !claimed {
			all = append(all, name)
		}
	}
	telltale := func(text string) bool {
		tag := reflect.StructTag(text)
		return tag.Get("json") != "" || tag.Get("yaml") != "" || ourName.MatchString(text)
	}
	for name, d := range s.declarations {
		if !d.claimed && !strings.HasPrefix(d.dir, migrations) && slices.ContainsFunc(literals(d.node), telltale) {
			all = append(all, name)
		}
	}
	slices.Sort(all)
	return all
}
