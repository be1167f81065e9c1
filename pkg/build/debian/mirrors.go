package debian

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

// mirrors are the archive's addresses.
type mirrors struct {
	main, security string
	// frozen says that they never change, so that their Release files are past their Valid-Until.
	frozen bool
}

// defaultMirrors are Debian's public ones, for a machine whose apt knows none.
var defaultMirrors = mirrors{
	main:     "http://deb.debian.org/debian",
	security: "http://deb.debian.org/debian-security",
}

// snapshotArchive keeps every file that Debian has published.
const snapshotArchive = "http://snapshot.debian.org"

// snapshotVariable names the environment variable that makes all packages come from the snapshot archive, as of a time.
const snapshotVariable = "CAIRN_DEBIAN_SNAPSHOT"

// snapshotMirrors returns Debian's archives as they were at a time before now, such as 20270106T120000Z. The snapshot archive
// answers with its last import before that time.
func snapshotMirrors(stamp string, now time.Time) (mirrors, error) {
	const layout = "20060102T150405Z"
	at, err := time.Parse(layout, stamp)
	if err != nil || at.Format(layout) != stamp {
		return mirrors{}, fmt.Errorf("%s is %q: must be a time in UTC, such as 20270106T120000Z", snapshotVariable, stamp)
	}
	if at.After(now) {
		return mirrors{}, fmt.Errorf("%s is %s: must be in the past", snapshotVariable, stamp)
	}
	archives := snapshotArchive + "/archive/"
	return mirrors{main: archives + "debian/" + stamp, security: archives + "debian-security/" + stamp, frozen: true}, nil
}

// machineMirrors returns the mirrors that the build machine's own apt uses, so
// that a machine behind its own mirror works. Files are trusted for Debian's
// signature on them, not for where they come from.
func machineMirrors(ctx context.Context) (mirrors, error) {
	out, err := output(ctx, "apt-get", "indextargets", "--format", "$(REPO_URI) $(RELEASE)", "Created-By: Packages")
	if err != nil {
		return mirrors{}, err
	}
	return parseMirrors(string(out), os.ReadFile), nil
}

// parseMirrors reads lines of a repository's URI and its release name. The
// first Debian release of each kind counts; other repositories do not.
func parseMirrors(lines string, readFile func(string) ([]byte, error)) mirrors {
	m := defaultMirrors
	var haveMain, haveSecurity bool
	for line := range strings.Lines(lines) {
		uri, release, ok := strings.Cut(strings.TrimSpace(line), " ")
		if !ok {
			continue
		}
		base, kind, _ := strings.Cut(strings.TrimSuffix(release, "/updates"), "-")
		if !slices.Contains(debianSuites, base) {
			continue
		}
		if uri, ok = webAddress(uri, readFile); !ok {
			continue
		}
		switch {
		case kind == "" && !haveMain:
			m.main, haveMain = strings.TrimSuffix(uri, "/"), true
		case kind == "security" && !haveSecurity:
			m.security, haveSecurity = strings.TrimSuffix(uri, "/"), true
		}
	}
	return m
}

// webAddress returns the address by which single files of a repository can be
// fetched. Debian's cloud images name a list of mirrors (apt-transport-mirror(1)):
// its first line counts. A CD has nothing for us.
func webAddress(uri string, readFile func(string) ([]byte, error)) (string, bool) {
	if list, ok := strings.CutPrefix(uri, "mirror+file:"); ok {
		data, err := readFile(strings.TrimSuffix(list, "/"))
		if err != nil {
			return "", false
		}
		uri = ""
		for line := range strings.Lines(string(data)) {
			if fields := strings.Fields(line); len(fields) > 0 && !strings.HasPrefix(fields[0], "#") {
				uri = fields[0]
				break
			}
		}
	}
	return uri, strings.HasPrefix(uri, "http://") || strings.HasPrefix(uri, "https://")
}

// debianSuites are the releases by which a repository is known to be Debian's.
var debianSuites = []string{
	"bullseye", "bookworm", "trixie", "forky", "sid",
	"oldstable", "stable", "testing", "unstable",
}

func (m mirrors) sourcesList(arch string) string {
	options := fmt.Sprintf("arch=%s signed-by=%s targets=Packages", arch, keyring)
	if m.frozen {
		options += " check-valid-until=no"
	}
	var b strings.Builder
	deb := func(uri, suite, components string) {
		fmt.Fprintf(&b, "deb [%s] %s %s %s\n", options, uri, suite, components)
	}
	deb(m.main, Suite, "main non-free-firmware")
	deb(m.main, Suite+"-updates", "main non-free-firmware")
	deb(m.security, Suite+"-security", "main non-free-firmware")
	deb(m.main, Backports, "main")
	return b.String()
}
