package runner

import (
	"encoding/base64"
	"os"
	"os/exec"
	"strings"
	"testing"
)

const manifests = "/var/lib/rancher/k3s/server/manifests/"

// packedChart returns a folder of testdata as the chartContent of a HelmChart.
func packedChart(t *testing.T, folder string) string {
	t.Helper()
	chart, err := exec.Command("tar", "-cz", "-C", "testdata", folder).Output()
	if err != nil {
		t.Fatal(err)
	}
	return base64.StdEncoding.EncodeToString(chart)
}

// shopManifest returns testdata/shop.yaml for a pod on node.
func shopManifest(t *testing.T, node string) string {
	t.Helper()
	text, err := os.ReadFile("testdata/shop.yaml")
	if err != nil {
		t.Fatal(err)
	}
	return strings.NewReplacer("$CHART", packedChart(t, "chart"), "$NODE", node).Replace(string(text))
}
