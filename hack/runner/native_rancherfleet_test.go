package runner

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"testing/fstest"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/thirdparty"
	"github.com/cairn-os/cairn/pkg/build/child"
)

// headOffice is the machine with Fleet's manager.
const headOffice = "office"

// rancherChain is shops that Rancher Fleet manages.
type rancherChain struct{ *chain }

// TestNativeRancherFleet follows the manual's page gitops.md with Fleet's real manager, agent and charts. Compiling Fleet takes some
// minutes at first.
func TestNativeRancherFleet(t *testing.T) {
	lane.Release(t, 25, lane.Native)
	fleet := buildRecipe(t, thirdparty.Fleet)
	charts := serveFleetCharts(t, fleet)
	c := rancherChain{newChain(t, map[string]v1.Image{
		"rancher/fleet-agent:dev": imageWith(t, fstest.MapFS{"usr/bin/fleetagent": programFile(t, fleet, "fleetagent")}),
		"rancher/fleet:dev": imageWith(t, fstest.MapFS{
			"usr/bin/fleetcontroller": programFile(t, fleet, "fleetcontroller"), "usr/bin/fleet": programFile(t, fleet, "fleetcli"),
			"usr/bin/log.sh": {Data: []byte("#!/bin/busybox sh\nexec \"$@\"\n"), Mode: 0o755}, // Fleet's own needs bash
		}),
	}, fleetSpec{name: headOffice, address: "10.88.0.13"})}
	c.write(t, "shop/fleet.yaml", gitopsExample(t, "shop/fleet.yaml"))
	first := c.commit(t, "1", builtImage(t).Release.Version)
	c.setUpOffice(t, charts)
	c.join(t, pilotShop, charts)
	c.join(t, otherShop, charts, `"0421"`, `"0007"`, "      ring: pilot\n", "")
	c.testWaves(t, c, first)
}

// serveFleetCharts serves Fleet's charts as a Helm repository, and returns its URL.
func serveFleetCharts(t *testing.T, fleet string) string {
	repository, helm := t.TempDir(), filepath.Join(t.TempDir(), "helm")
	must(t, os.Symlink(builtImage(t).KubeCtl, helm)) // one program is both
	source := filepath.Join(fleet, "source/fleet")
	for _, args := range [][]string{
		{"package", "--version", "0.15.0", "--destination", repository, source + "/fleet-crd", source + "/fleet", source + "/fleet-agent"},
		{"repo", "index", repository},
	} {
		_, err := child.Output(exec.CommandContext(t.Context(), helm, args...))
		must(t, err)
	}
	return serveOnBridge(t, http.FileServer(http.Dir(repository)))
}

// setUpOffice installs Fleet's manager, and applies the manual's objects.
func (c rancherChain) setUpOffice(t *testing.T, charts string) {
	office := c.machine(headOffice)
	install := "HOME=/tmp KUBECONFIG=/etc/cairn/kubeconfig helm install -n cattle-fleet-system --create-namespace --repo " + charts
	does(t, office, install+" fleet-crd fleet-crd")
	does(t, office, `kubectl config view --raw -o 'jsonpath={..certificate-authority-data}' | base64 -d > /tmp/ca.pem`)
	// Head office needs neither an agent of its own nor the controller for charts without Git.
	does(t, office, install+" fleet fleet --set-file apiServerCA=/tmp/ca.pem --set bootstrap.enabled=false,helmops.enabled=false,apiServerURL="+office.API())
	does(t, office, "kubectl apply -f -", gitopsExample(t, "office.yaml",
		"https://git.example.com/shops.git", c.gitURL, "pollingInterval: 1m", "pollingInterval: 5s"))
	shows(t, c.at(headOffice), "kubectl -n shops get secret join -o name", "^secret/join$")
}

// join writes the manual's HelmChart at head office, and copies it to a shop. See edited for pairs.
func (c rancherChain) join(t *testing.T, shop, charts string, pairs ...string) {
	office := c.machine(headOffice)
	does(t, office, "cat > /tmp/fleet-agent.yaml", gitopsExample(t, "fleet-agent.yaml", append(pairs, "https://rancher.github.io/fleet-helm-charts", charts)...))
	c.addManifest(t, shop, "fleet-agent.yaml", does(t, office, "cd /tmp\n"+gitopsExample(t, "at head office")+"cat fleet-agent.yaml")+"\n")
}

// promote does nothing: Fleet begins the next wave by itself.
func (rancherChain) promote(*testing.T) {}

// askDeployments prints a line for each shop: the commit that it is to run, whether it has applied that, and whether it is ready
// and unchanged.
const askDeployments = `kubectl get bundledeployments -A -l fleet.cattle.io/bundle-name=shops-shop -o 'go-template={{range .items -}}
	{{index .metadata.labels "fleet.cattle.io/commit"}} {{eq .spec.stagedDeploymentID .status.appliedDeploymentID}} {{.status.ready}} {{.status.nonModified}}
{{end}}'`

func (c rancherChain) awaitReady(t *testing.T, commit string) {
	shows(t, c.at(headOffice), "kubectl -n shops get gitrepo shops", commit)
	shows(t, c.at(headOffice), "kubectl -n shops get bundle shops-shop --show-labels", " 2/2 .*commit="+commit)
	shows(t, c.at(headOffice), askDeployments, `^(`+commit+` true true true\s*){2}$`)
}

func (c rancherChain) awaitStalled(t *testing.T) {
	shows(t, c.at(pilotShop), askUpgrade, "Stalled")
	t.Log(shows(t, c.at(headOffice), "kubectl -n shops get gitrepo shops", `upgrade\.cairn-os\.io shop.*error.*pilot failed`))
}
