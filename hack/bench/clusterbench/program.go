package clusterbench

import (
	"context"
	"debug/buildinfo"
	"debug/elf"
	"debug/gosym"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/build/binaries"
)

// program is what a Go program of this source tree consists of.
type program struct {
	main       string
	imports    map[string][]string // by import path
	code       map[string]int64    // bytes of machine code, by import path
	compressed int64               // bytes of the whole file
}

func readProgram(ctx context.Context, path string) (*program, error) {
	info, err := buildinfo.ReadFile(path)
	if err != nil {
		return nil, err
	}
	packed, err := exec.CommandContext(ctx, "zstd", "--stdout", path).Output()
	if err != nil {
		return nil, fmt.Errorf("compress %s: %w", path, err)
	}
	list, err := exec.CommandContext(ctx, "go", "list", "-tags", binaries.Tags, "-deps", "-f", `{{.ImportPath}} {{join .Imports " "}}`, info.Path).Output()
	if err != nil {
		return nil, fmt.Errorf("list the packages of %s: %w", info.Path, err)
	}
	p := &program{main: info.Path, imports: map[string][]string{}, compressed: int64(len(packed))}
	for line := range strings.Lines(string(list)) {
		words := strings.Fields(line)
		p.imports[words[0]] = words[1:]
	}
	p.code, err = codeSizes(path)
	return p, err
}

// codeSizes reads the table of functions, which a stripped program has too.
func codeSizes(path string) (map[string]int64, error) {
	file, err := elf.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	lines, err := file.Section(".gopclntab").Data()
	if err != nil {
		return nil, err
	}
	table, err := gosym.NewTable(nil, gosym.NewLineTable(lines, 0))
	if err != nil {
		return nil, err
	}
	sizes := map[string]int64{}
	for _, f := range table.Funcs {
		sizes[strings.ReplaceAll(f.PackageName(), "%2e", ".")] += int64(f.End - f.Entry)
	}
	return sizes, nil
}

// cost estimates by how many compressed bytes the program would shrink without the packages whose paths have these prefixes.
func (p *program) cost(prefixes ...string) int64 {
	whole := p.reach(p.main, nil, map[string]bool{})
	return p.compressed * (whole - p.reach(p.main, prefixes, map[string]bool{})) / whole
}

// reach sums the code of a package and of all that it imports.
func (p *program) reach(path string, without []string, seen map[string]bool) int64 {
	if seen[path] || slices.ContainsFunc(without, func(prefix string) bool { return strings.HasPrefix(path, prefix) }) {
		return 0
	}
	seen[path] = true
	sum := p.code[path]
	for _, next := range p.imports[path] {
		sum += p.reach(next, without, seen)
	}
	return sum
}
