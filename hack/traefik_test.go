package main

import (
	"os"
	"regexp"
	"testing"
)

// TestTraefikHasOneVersion checks that the CRDs, the options and the manual are of the Traefik whose image the add-on pulls.
func TestTraefikHasOneVersion(t *testing.T) {
	const values = "overlay/usr/share/cairn/traefik/values.yaml"
	pulled := traefikVersions(t, values)[0]
	for _, path := range []string{"images/traefik/crds.yaml", "overlay/usr/share/doc/cairn/ingress.md", "overlay/usr/share/doc/cairn/install.md"} {
		for _, version := range traefikVersions(t, path) {
			if version != pulled {
				t.Errorf("%s names Traefik %s, but %s has %s", path, version, values, pulled)
			}
		}
	}
}

// traefikVersion matches Traefik's image, its entry in the values, and its Go module.
var traefikVersion = regexp.MustCompile(`traefik(?::|, tag: |/v\d+@)(v\d+\.\d+\.\d+)`)

// traefikVersions returns each version of Traefik that a file of the project names. There is at least one.
func traefikVersions(t *testing.T, path string) []string {
	t.Helper()
	text, err := os.ReadFile("../" + path)
	if err != nil {
		t.Fatal(err)
	}
	var versions []string
	for _, match := range traefikVersion.FindAllStringSubmatch(string(text), -1) {
		versions = append(versions, match[1])
	}
	if len(versions) == 0 {
		t.Fatalf("%s names no version of Traefik", path)
	}
	return versions
}
