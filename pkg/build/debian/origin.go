package debian

import (
	"archive/tar"
	"cmp"
	"context"
	"fmt"
	"io"
	"path"
	"regexp"
	"strings"
)

// SourcePackage names a source package of a certain version.
type SourcePackage struct{ Name, Version string }

// SourcePackage returns the source package that p was built from.
func (p Package) SourcePackage() SourcePackage {
	name, version, _ := strings.Cut(p.Source, " ")
	return SourcePackage{name, cmp.Or(strings.Trim(version, "()"), p.Version)}
}

// builtUsing matches an entry of the fields Built-Using and Static-Built-Using: "linux (= 6.12.122-1)".
var builtUsing = regexp.MustCompile(`([a-z0-9][a-z0-9+.-]*) \(= ([^)]+)\)`)

// Sources returns the source package of p, and then those whose code p incorporates. The source package of a signed kernel,
// for example, holds only signatures.
func (a *Archive) Sources(ctx context.Context, p Package) ([]SourcePackage, error) {
	debs, err := a.Fetch(ctx, []Package{p})
	if err != nil {
		return nil, err
	}
	fields, err := output(ctx, "dpkg-deb", "--field", debs[0], "Built-Using", "Static-Built-Using")
	if err != nil {
		return nil, fmt.Errorf("read the sources of %s: %w", p.Name, err)
	}
	sources := []SourcePackage{p.SourcePackage()}
	for _, entry := range builtUsing.FindAllStringSubmatch(string(fields), -1) {
		sources = append(sources, SourcePackage{entry[1], entry[2]})
	}
	return sources, nil
}

// Copyright returns the copyright file of p. A package's folder of documents may be a link to that of another package of its
// source (Debian Policy, section 12.5), whose file then counts.
func (a *Archive) Copyright(ctx context.Context, p Package) ([]byte, error) {
	folder := "usr/share/doc/" + p.Name
	files, links, err := a.read(ctx, p, func(name string) bool { return name == folder || name == folder+"/copyright" })
	if err != nil {
		return nil, err
	}
	if text, ok := files[folder+"/copyright"]; ok {
		return text, nil
	}
	other, ok := links[folder]
	if !ok {
		return nil, fmt.Errorf("debian package %s %s has no copyright file", p.Name, p.Version)
	}
	owner, err := a.fetchNamed(ctx, path.Base(other))
	if err != nil {
		return nil, fmt.Errorf("find the copyright file of %s: %w", p.Name, err)
	}
	return a.Copyright(ctx, owner)
}

// fetchNamed returns the package with a name, after it has put it into the cache.
func (a *Archive) fetchNamed(ctx context.Context, name string) (p Package, err error) {
	err = WithSteadyLists(ctx, func() error {
		pkgs, err := a.Named(ctx, name)
		if err != nil {
			return err
		}
		p = pkgs[0]
		_, err = a.Fetch(ctx, pkgs)
		return err
	}, a)
	return p, err
}

// CommonLicenses returns the texts that copyright files refer to as /usr/share/common-licenses/NAME, by that name.
func (a *Archive) CommonLicenses(ctx context.Context) (map[string][]byte, error) {
	const folder = "usr/share/common-licenses"
	p, err := a.fetchNamed(ctx, "base-files")
	if err != nil {
		return nil, err
	}
	files, links, err := a.read(ctx, p, func(name string) bool { return path.Dir(name) == folder })
	if err != nil {
		return nil, err
	}
	texts := map[string][]byte{}
	for name, text := range files {
		texts[path.Base(name)] = text
	}
	for name, target := range links {
		texts[path.Base(name)] = files[path.Join(folder, target)]
	}
	return texts, nil
}

// read returns the contents of the wanted files of p, and the targets of the wanted symbolic links. Paths have no leading slash.
func (a *Archive) read(ctx context.Context, p Package, wanted func(name string) bool) (files map[string][]byte, links map[string]string, err error) {
	debs, err := a.Fetch(ctx, []Package{p})
	if err != nil {
		return nil, nil, err
	}
	files, links = map[string][]byte{}, map[string]string{}
	err = readDeb(ctx, debs[0], func(r *tar.Reader) error {
		for {
			h, err := r.Next()
			if err == io.EOF {
				return nil
			}
			if err != nil {
				return err
			}
			switch name := strings.TrimPrefix(path.Clean("/"+h.Name), "/"); {
			case !wanted(name):
			case h.Typeflag == tar.TypeSymlink:
				links[name] = h.Linkname
			case h.Typeflag == tar.TypeReg:
				if files[name], err = io.ReadAll(r); err != nil {
					return err
				}
			}
		}
	})
	if err != nil {
		return nil, nil, fmt.Errorf("read debian package %s: %w", p.Name, err)
	}
	return files, links, nil
}
