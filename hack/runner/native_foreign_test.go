package runner

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/v1/mutate"

	"github.com/cairn-os/cairn/hack/ctrexport"
	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/problem"
)

// TestNativeOtherPrograms gives a server without an uplink what other programs write, and what works on k3s.
func TestNativeOtherPrograms(t *testing.T) {
	lane.Long(t, 3, lane.Native)
	const images = "/var/lib/cairn/images/"
	office := newFarRegistry(t)
	image, _ := helloWithLayer(t)
	archive, sum := ctrexport.Archive(t, "registry.invalid/till:1", image, "386", "arm64")
	config, err := image.ConfigFile()
	must(t, err)
	config = config.DeepCopy()
	config.Architecture = "386"
	other, err := mutate.ConfigFile(image, config)
	must(t, err)
	next, _ := ctrexport.Archive(t, "registry.invalid/till:1", other, "amd64")
	spec := first("wharf", "10.88.0.18")
	spec.config = strings.Replace(spec.config, "{", fmt.Sprintf(`{cluster: {disable: [traefik, metrics-server]}, registries: {
  mirrors: {registry.invalid: {endpoint: ["http://%[1]s/v2/empty", "http://%[1]s"]}}, configs: {%[1]q: {auth: {username: shop, password: sesame}}}}, `, office.host), 1)
	spec.files = map[string][]byte{images + "till.tar": archive, images + ".next": next}
	s := chartShop{newFleet(t, spec).mustStart(spec), packedChart(t, "stuck")}
	shows(t, s, "kubectl get serviceaccounts", "default")
	// With the policy Never, only the CRI's own look-up can find the image.
	run := func(t *testing.T, name, image, annotations string) {
		t.Helper()
		does(t, s, "kubectl apply -f -", fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: %s, annotations: {%s}},
  spec: {terminationGracePeriodSeconds: 1, containers: [{name: c, image: %q, imagePullPolicy: Never}]}}`, name, annotations, image))
		shows(t, s, "kubectl get pod "+name, "Running")
	}

	t.Run("an image for three platforms, by its digest", func(t *testing.T) {
		run(t, "digest", "registry.invalid/till@"+sum.String(), "")
		shows(t, s, "ctr -n k8s.io images list", "till@"+sum.String()+".*pinned=pinned")
	})
	t.Run("bandwidth", func(t *testing.T) {
		does(t, s, "cairnctl restart containerd")
		run(t, "slow", "registry.invalid/till:1@"+sum.String(), "kubernetes.io/egress-bandwidth: 1M, kubernetes.io/ingress-bandwidth: 2M")
		answers(t, s, "cat /proc/net/dev", "bwp") // the plugin's device for what the pod sends
		does(t, s, "kubectl delete pod slow")
		shows(t, s, "cat /proc/net/dev"+countLines("bwp"), "^0$")
	})
	t.Run("a chart from a mirror", func(t *testing.T) {
		does(t, s, "echo "+s.stuck+" | base64 -d > /tmp/stuck.tgz")
		answers(t, s, "helm push /tmp/stuck.tgz oci://"+office.host+"/private --plain-http --username shop --password sesame", "Pushed")
		const chart = "chart: 'oci://registry.invalid/private/stuck', version: '1.x', takeOwnership: true, forceConflicts: true"
		does(t, s, "kubectl apply -f -", helmChart("prices", chart+", set: {word: first}"))
		shows(t, s, word("prices"), "^first$")
		does(t, s, "kubectl apply -f -", helmChart("prices", chart))
		shows(t, s, word("prices"), "^$")
	})
	t.Run("an archive without this platform leaves the last image", func(t *testing.T) {
		does(t, s, "touch -t 202001010000 "+images+".next && mv "+images+".next "+images+"till.tar")
		showsProblem(t, s, problem.ImageArchiveInvalid, "till.tar.*--platform linux/amd64")
		answers(t, s, "ctr -n k8s.io images list", "till:1 .*"+sum.String())
	})
}
