package runner

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"testing"
	"testing/fstest"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/problem"
)

// randomImage returns the archive of an image with one file of that many MiB.
func randomImage(t *testing.T, tag string, mib int) []byte {
	t.Helper()
	data := make([]byte, mib<<20)
	rand.Read(data)
	var layer, file bytes.Buffer
	w := tar.NewWriter(&layer)
	must(t, w.AddFS(fstest.MapFS{"data": {Data: data, Mode: 0o644}}))
	must(t, w.Close())
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: "amd64", RootFS: v1.RootFS{Type: "layers"}})
	must(t, err)
	image, err = mutate.AppendLayers(image, static.NewLayer(layer.Bytes(), types.DockerUncompressedLayer))
	must(t, err)
	reference, err := name.ParseReference(tag)
	must(t, err)
	must(t, tarball.Write(reference, image, &file))
	return file.Bytes()
}

// TestNativeBadInputs brings files that are damaged, misnamed or too large to a server whose images have a disk of 100 MiB.
func TestNativeBadInputs(t *testing.T) {
	lane.Long(t, 4, lane.Native)
	const (
		root, images = layout.ContainerdDir, "/var/lib/cairn/images/"
		ingests      = "ls " + root + "/io.containerd.content.v1.content/ingest | wc -l"
		used         = "du -sm " + root + " | cut -f1"
		pin          = "73914628"
		manifests    = layout.ServerDir + "/manifests/" // the link at the path of k3s is not there yet
	)
	large, flipped := randomImage(t, "example.com/large:1", 60), randomImage(t, "example.com/flipped:1", 30)
	flipped[len(flipped)/2] ^= 1 // only containerd compares the digest
	spec := first("inputs", "10.88.0.243")
	spec.config += "boot_cmd: ['mkdir -p " + root + " && mount -t tmpfs -o size=100m images " + root + "']\n"
	spec.files = map[string][]byte{
		images + "large.tar": large, images + "half.tar": large[:len(large)/2], images + "flipped.tar": flipped,
		manifests + "pin.yaml":     []byte("{apiVersion: v1, kind: Secret, metadata: {name: terminal}, stringData: {pin: " + pin + "}}"),
		manifests + "SHOP.YAML":    []byte("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}"),
		manifests + "pos.yaml.txt": []byte("{apiVersion: v1, kind: Namespace, metadata: {name: pos}}"),
	}
	m := newFleet(t, spec).mustStart(spec)
	showsProblem(t, m, problem.ImageArchiveTooLarge, "large.tar")
	showsProblem(t, m, problem.ImageArchiveInvalid, "half.tar")
	showsProblem(t, m, problem.ImageImportFailed, "flipped.tar")
	showsProblem(t, m, problem.ManifestMisnamed, "pos.yaml.txt")
	shows(t, m, "kubectl get namespace shop", "Active")
	shows(t, m, "kubectl -n kube-system get events", "stringData.pin must be text")
	does(t, m, "rm "+images+"half.tar "+images+"flipped.tar")
	shows(t, m, used, `^1?\d$`)
	lacks(t, does(t, m, "cairnctl status -o json || true; cairnctl logs control; kubectl get events -A"), pin)

	// An import that is cut leaves half a blob.
	does(t, m, "(head -c 30000000 "+images+"large.tar; sleep 10) | timeout -s KILL 8 ctr -n k8s.io images import --local - || true")
	answers(t, m, ingests, "^1$")
	does(t, m, "mkdir -p /etc/rancher/k3s && echo 'mirors: {}' > /etc/rancher/k3s/registries.yaml && cairnctl restart containerd")
	shows(t, m, ingests, "^0$")
	showsProblem(t, m, problem.RegistriesFileInvalid, "registries.yaml")

	does(t, m, "mount -o remount,size=200m "+root)
	shows(t, m, "ctr -n k8s.io images list -q", "example.com/large:1")
	does(t, m, "rm /etc/rancher/k3s/registries.yaml "+manifests+"pin.yaml "+manifests+"pos.yaml.txt && cairnctl restart containerd")
	showsHealthy(t, m)
}
