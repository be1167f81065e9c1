package release

import (
	"fmt"
	"strings"

	"golang.org/x/mod/semver"
)

// A version of Cairn is a semantic version (semver.org, 2.0.0) as "0.1.0-dev"
// or "1.4.2": without a leading v, and without build metadata, which the order
// would ignore, so that two different releases would count as the same.

// maxVersion is the length of the longest version: it is part of file names.
const maxVersion = 64

// Compare orders versions as semantic versioning does: negative when a is
// older than b, 0 when they are the same, positive when a is newer. A
// pre-release is older than its release. Text that is no version is older than
// every version, and such texts compare as strings, so the order is total.
func Compare(a, b string) int {
	switch validA, validB := isVersion(a), isVersion(b); {
	case !validA && !validB:
		return strings.Compare(a, b)
	case !validA:
		return -1
	case !validB:
		return 1
	}
	return semver.Compare("v"+a, "v"+b)
}

// CheckVersion says what is wrong with text as a version of Cairn.
func CheckVersion(text string) error {
	if len(text) > maxVersion {
		return fmt.Errorf("version of %d characters: longer than %d", len(text), maxVersion)
	}
	if !isVersion(text) {
		return fmt.Errorf(`version %q: not of the form "1.2.3" or "1.2.3-rc.1", without leading zeros`, text)
	}
	return nil
}

// KubernetesSkips says whether a cluster that runs Kubernetes from must not go
// to Kubernetes to in one step: the minor version would be skipped, or it would
// go back, or the major version would change (kubernetes.io, "Version Skew
// Policy": the API server is upgraded one minor version at a time). Patch
// versions may go both ways. Both are written as Kubernetes does, "v1.36.4". What
// cannot be read counts as a skip, because nothing can be said for it.
func KubernetesSkips(from, to string) bool {
	fromMajor, fromMinor, fromOK := kubernetesMinor(from)
	toMajor, toMinor, toOK := kubernetesMinor(to)
	if !fromOK || !toOK || fromMajor != toMajor {
		return true
	}
	return toMinor < fromMinor || toMinor > fromMinor+1
}

// DataProblem says why the data of the release installed may not work with the release next, or returns "". The text
// continues the name of their disk.
func DataProblem(installed, next Info) string {
	switch {
	case Compare(next.Version, installed.Version) < 0:
		return fmt.Sprintf("holds Cairn %s, and this system is the older %s", installed.Version, next.Version)
	case KubernetesSkips(installed.Kubernetes, next.Kubernetes):
		return fmt.Sprintf("holds the data of Kubernetes %s, which cannot go to this system's %s in one step", installed.Kubernetes, next.Kubernetes)
	}
	return ""
}

// isVersion reports whether text is a complete semantic version without build metadata.
func isVersion(text string) bool { return semver.Canonical("v"+text) == "v"+text }

// kubernetesMinor returns the numbers 1 and 36 of "v1.36.4", which may have build metadata.
func kubernetesMinor(text string) (major, minor int, ok bool) {
	complete := semver.IsValid(text) && semver.Canonical(text)+semver.Build(text) == text
	if !complete || len(text) > maxVersion {
		return 0, 0, false
	}
	_, err := fmt.Sscanf(text, "v%d.%d.", &major, &minor)
	return major, minor, err == nil
}

const (
	digits  = "0123456789"
	letters = "abcdefghijklmnopqrstuvwxyz"
	// identifier are the characters that semantic versioning allows in a part of
	// a pre-release.
	identifier = digits + letters + "ABCDEFGHIJKLMNOPQRSTUVWXYZ-"
)
