package debian

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
)

// Package is one binary package of a certain version.
type Package struct {
	Name    string `json:"name"`
	Version string `json:"version"`
	Arch    string `json:"arch"`
	// SHA256 is the digest of the .deb file, in hex, as signed by Debian.
	SHA256 string `json:"sha256"`
	// Source names the source package and, when it differs from Version,
	// its version in parentheses.
	Source string `json:"source"`

	uri, fallback string // as in remoteFile
}

// Versions returns the versions of a package that the archive has, the newest
// first.
func (a *Archive) Versions(ctx context.Context, name string) ([]string, error) {
	out, err := a.run(ctx, "apt-cache", "madison", name)
	if err != nil {
		return nil, fmt.Errorf("versions of debian package %s: %w", name, err)
	}
	return parseVersions(string(out)), nil
}

// parseVersions reads lines of "apt-cache madison", one for each place of a
// version:
//
//	busybox | 1:1.37.0-6 | http://host/debian trixie/main amd64 Packages
func parseVersions(out string) []string {
	var all []string
	for line := range strings.Lines(out) {
		if fields := strings.Split(line, " | "); len(fields) == 3 && strings.HasSuffix(strings.TrimSpace(fields[2]), " Packages") {
			all = append(all, strings.TrimSpace(fields[1]))
		}
	}
	return slices.Compact(all)
}

// Resolve returns the named packages and all they depend on, sorted by name;
// recommended packages do not count. As in apt, a name may have a version, as in
// busybox=1:1.37.0-6, and a name with a minus sign at its
// end is left out: it and what only it needs are not wanted, because a
// dependency on it is one of maintainer scripts, or is met otherwise. It counts as installed in the archive's version, or in the one
// that it names: linux-base=9999-. The name of a pinned package stands for its pinned version.
//
// If a name has the form NAME/Backports, all packages come from there that it has: a backport may need others at any time.
func (a *Archive) Resolve(ctx context.Context, names ...string) (_ []Package, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("resolve debian packages: %w", err)
		}
	}()
	pkgs, names := a.splitPinned(names)
	if wanted, without := splitNames(names); len(wanted) > 0 {
		chosen, err := a.solve(ctx, wanted, without)
		if err != nil {
			return nil, err
		}
		pkgs = append(pkgs, chosen...)
	}
	slices.SortFunc(pkgs, byName)
	return pkgs, nil
}

func byName(x, y Package) int { return cmp.Compare(x.Name, y.Name) }

// solve returns the packages that apt would install.
func (a *Archive) solve(ctx context.Context, wanted, without []string) ([]Package, error) {
	versions, err := a.candidates(ctx, without)
	if err != nil {
		return nil, err
	}
	status, err := os.CreateTemp(a.root, "status.*")
	if err != nil {
		return nil, err
	}
	defer os.Remove(status.Name())
	_, err = status.WriteString(installedStatus(a.arch, without, versions))
	if err := errors.Join(err, status.Close()); err != nil {
		return nil, err
	}
	// What is to be left out counts as installed, so apt needs neither it nor its dependencies.
	args := []string{"-o", "Dir::State::status=" + status.Name(), "install", "-qq", "--print-uris", "--no-install-recommends"}
	if slices.ContainsFunc(wanted, func(name string) bool { return strings.HasSuffix(name, "/"+Backports) }) {
		args = append(args, "--target-release", Backports)
	}
	out, err := a.run(ctx, "apt-get", append(args, wanted...)...)
	if err != nil {
		return nil, err
	}
	return a.listed(ctx, string(out), wanted)
}

// listed returns the packages that apt's --print-uris has listed for names, with their sources and sorted by name.
func (a *Archive) listed(ctx context.Context, uris string, names []string) ([]Package, error) {
	pkgs, err := parseURIs(uris)
	if err != nil {
		return nil, err
	}
	if len(pkgs) == 0 {
		return nil, fmt.Errorf("apt chose no package for %s", strings.Join(names, " "))
	}
	if err := a.addSources(ctx, pkgs); err != nil {
		return nil, err
	}
	slices.SortFunc(pkgs, byName)
	return pkgs, nil
}

// splitNames parts what is wanted from what is to be left out.
func splitNames(names []string) (wanted, without []string) {
	for _, n := range names {
		if name, out := strings.CutSuffix(n, "-"); out {
			without = append(without, name)
		} else {
			wanted = append(wanted, n)
		}
	}
	return wanted, without
}

// candidates returns the versions of packages that the archive would install. Packages of one source depend on each other by exact
// version.
func (a *Archive) candidates(ctx context.Context, names []string) (map[string]string, error) {
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return strings.Contains(name, "=") })
	if len(names) == 0 {
		return nil, nil
	}
	out, err := a.run(ctx, "apt-cache", append([]string{"show", "--no-all-versions"}, names...)...)
	if err != nil {
		return nil, err
	}
	versions, name := map[string]string{}, ""
	for line := range strings.Lines(string(out)) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), ": "); key {
		case "Package":
			name = value
		case "Version":
			versions[name] = value
		}
	}
	return versions, nil
}

// installedStatus is a dpkg database in which names are installed, and held: apt does not replace them by themselves.
func installedStatus(arch string, names []string, versions map[string]string) string {
	var b strings.Builder
	for _, n := range names {
		n, version, _ := strings.Cut(n, "=")
		fmt.Fprintf(&b, "Package: %s\nStatus: hold ok installed\nPriority: optional\nSection: admin\n"+
			"Maintainer: none <none@localhost>\nArchitecture: %s\nMulti-Arch: foreign\nVersion: %s\nDescription: left out\n\n", n, arch, cmp.Or(version, versions[n], "9999:0"))
	}
	return b.String()
}

// parseURIs reads lines of "apt-get --print-uris install":
//
//	'http://host/pool/b/busybox_1.37.deb' busybox_1%3a1.37_amd64.deb 484988 SHA256:9f57…
func parseURIs(out string) ([]Package, error) {
	var pkgs []Package
	for line := range strings.Lines(out) {
		file, err := parseURI(strings.TrimSpace(line))
		if err != nil {
			return nil, err
		}
		parts := strings.Split(strings.TrimSuffix(file.name, ".deb"), "_")
		if len(parts) != 3 {
			return nil, fmt.Errorf("package file name %q: must be name_version_arch.deb", file.name)
		}
		pkgs = append(pkgs, Package{Name: parts[0], Version: parts[1], Arch: parts[2], SHA256: file.sha256, uri: file.uri})
	}
	return pkgs, nil
}

// remoteFile is a file of the archive.
type remoteFile struct {
	uri, name, sha256 string
	fallback          string // a second URI; only a pinned file has one
}

func parseURI(line string) (remoteFile, error) {
	fields := strings.Fields(line)
	if len(fields) != 4 {
		return remoteFile{}, fmt.Errorf("apt's line %q: must be a URI, a name, a size and a digest", line)
	}
	sum, ok := strings.CutPrefix(fields[3], "SHA256:")
	if !ok || len(sum) != 64 {
		return remoteFile{}, fmt.Errorf("apt's line %q: no SHA-256 digest", line)
	}
	name, err := url.PathUnescape(fields[1])
	if err != nil {
		return remoteFile{}, fmt.Errorf("apt's line %q: %w", line, err)
	}
	if strings.ContainsAny(name, "/\x00") {
		return remoteFile{}, fmt.Errorf("apt's line %q: bad file name", line)
	}
	return remoteFile{uri: strings.Trim(fields[0], "'"), name: name, sha256: sum}, nil
}

// addSources fills in the source packages from the packages' records.
func (a *Archive) addSources(ctx context.Context, pkgs []Package) error {
	args := []string{"show", "--no-all-versions"}
	for _, p := range pkgs {
		args = append(args, p.Name+"="+p.Version)
	}
	out, err := a.run(ctx, "apt-cache", args...)
	if err != nil {
		return err
	}
	sources := parseSources(out)
	for i, p := range pkgs {
		source, ok := sources[p.SHA256]
		if !ok {
			return fmt.Errorf("package %s %s: no record with its digest", p.Name, p.Version)
		}
		pkgs[i].Source = cmp.Or(source, p.Name)
	}
	return nil
}

// parseSources returns the Source field of records by their SHA256 field.
func parseSources(records []byte) map[string]string {
	sources := map[string]string{}
	for record := range bytes.SplitSeq(records, []byte("\n\n")) {
		var source, sum string
		for line := range strings.Lines(string(record)) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
			switch name {
			case "Source":
				source = value
			case "SHA256":
				sum = value
			}
		}
		if sum != "" {
			sources[sum] = source
		}
	}
	return sources
}
