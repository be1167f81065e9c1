package runner

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/clientcmd/api"
	"sigs.k8s.io/yaml"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/thirdparty"
	"github.com/cairn-os/cairn/pkg/build/child"
)

// offlinePilot is a context of the owner's kubeconfig at whose address nobody answers.
const offlinePilot = "offline"

var fluxControllers = []string{"source-controller", "kustomize-controller"}

// fluxChain is shops that run Flux.
type fluxChain struct {
	*chain
	workstation string // a folder with kubectl and the owner's kubeconfig
	lua         string // the interpreter
}

// TestNativeFlux follows the manual's page gitops.md with Flux's real controllers. It also asks the page's health check for
// Argo CD about the same Upgrades. Compiling Flux takes some minutes at first.
func TestNativeFlux(t *testing.T) {
	lane.Release(t, 20, lane.Native)
	flux := buildRecipe(t, thirdparty.Flux)
	images := map[string]v1.Image{}
	for _, name := range fluxControllers {
		images["fluxcd/"+name+":latest"] = imageWith(t, fstest.MapFS{name: programFile(t, flux, name)}, "/"+name)
	}
	c := &fluxChain{lua: filepath.Join(buildRecipe(t, thirdparty.Lua), "glua"), chain: newChain(t, images)}
	c.setUpWorkstation(t)
	c.write(t, "promote.sh", gitopsExample(t, "promote.sh", "sleep 10", "sleep 2"))
	first := c.commit(t, "1", builtImage(t).Release.Version)
	c.git(t, "push", "origin", "main:stable")
	for shop, branch := range map[string]string{pilotShop: "main", otherShop: "stable"} {
		c.addManifest(t, shop, "flux.yaml", fluxManifest(t, flux))
		c.addManifest(t, shop, "flux-sync.yaml", gitopsExample(t, "flux-sync.yaml",
			"https://git.example.com/shops.git", c.gitURL, "branch: stable", "branch: "+branch, "nterval: 1m", "nterval: 5s"))
	}
	c.testWaves(t, c, first)
	t.Run("a pilot is offline", c.testOfflinePilot)
}

// fluxManifest stands in for `flux install --export`: the controllers' own definitions and Deployments, with all rights.
func fluxManifest(t *testing.T, flux string) string {
	documents := []string{
		"apiVersion: v1\nkind: Namespace\nmetadata: {name: flux-system}",
		"apiVersion: rbac.authorization.k8s.io/v1\nkind: ClusterRoleBinding\nmetadata: {name: flux}\n" +
			"roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}\n" +
			"subjects: [{kind: ServiceAccount, name: default, namespace: flux-system}]",
	}
	read := func(pattern string) (texts []string) {
		files, err := filepath.Glob(filepath.Join(flux, "source/*", pattern))
		must(t, err)
		for _, file := range files {
			text, err := os.ReadFile(file)
			must(t, err)
			texts = append(texts, string(text))
		}
		return texts
	}
	documents = append(documents, read("crd/bases/*.yaml")...)
	for _, text := range append(read("manager/deployment.yaml"), read("manager/service.yaml")...) {
		documents = append(documents, edited(t, text, "\nmetadata:\n", "\nmetadata:\n  namespace: flux-system\n"))
	}
	return strings.Join(documents, "\n---\n")
}

// setUpWorkstation gives the owner kubectl, and a kubeconfig with the contexts pilotShop and offlinePilot.
func (c *fluxChain) setUpWorkstation(t *testing.T) {
	c.workstation = t.TempDir()
	_, err := Access(within(t, time.Minute), c.machine(pilotShop), builtImage(t), c.workstation)
	must(t, err)
	path := filepath.Join(c.workstation, "kubeconfig")
	config, err := clientcmd.LoadFromFile(path)
	must(t, err)
	pilot := config.Contexts[config.CurrentContext]
	config.Clusters[offlinePilot] = &api.Cluster{Server: "https://127.0.0.1:1"}
	config.Contexts[pilotShop], config.Contexts[offlinePilot] = pilot, &api.Context{Cluster: offlinePilot, AuthInfo: pilot.AuthInfo}
	must(t, clientcmd.WriteToFile(*config, path))
}

// script returns the command that runs the manual's promote.sh.
func (c *fluxChain) script(t *testing.T, pilots ...string) *exec.Cmd {
	cmd := exec.CommandContext(within(t, 6*time.Minute), "sh", append([]string{"promote.sh"}, pilots...)...)
	cmd.Dir = c.clone
	cmd.Env = append(os.Environ(), "PATH="+c.workstation+":"+os.Getenv("PATH"), "HOME="+c.workstation, "KUBECONFIG="+filepath.Join(c.workstation, "kubeconfig"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}

// stable returns the commit that the other shops follow.
func (c *fluxChain) stable(t *testing.T) string { return c.git(t, "ls-remote", "origin", "stable") }

func (c *fluxChain) promote(t *testing.T) {
	if out, err := c.script(t, pilotShop).CombinedOutput(); err != nil {
		t.Fatalf("promote.sh: %v\n%s", err, out)
	}
}

func (c *fluxChain) awaitReady(t *testing.T, commit string) {
	for _, shop := range []string{pilotShop, otherShop} {
		shows(t, c.at(shop), "kubectl -n flux-system get kustomization shop", `True +Applied revision: \w+@sha1:`+commit)
	}
	c.checkArgo(t, "get upgrade shop", "^Healthy 1/1 done$")
	c.checkArgo(t, `patch upgrade shop --dry-run=server --type merge -p '{"spec":{"version":"9.0.0"}}'`, "^Progressing ")
}

func (c *fluxChain) awaitStalled(t *testing.T) {
	before := c.stable(t)
	out, err := c.script(t, offlinePilot, pilotShop).CombinedOutput()
	exit, _ := errors.AsType[*exec.ExitError](err)
	if exit == nil || exit.ExitCode() != 1 || !strings.Contains(string(out), brokenVersion+" has stalled at pilot: 0/1 done, pilot failed") {
		t.Fatalf("promote.sh: %v; want it to name the failure and exit with 1:\n%s", err, out)
	}
	if now := c.stable(t); now != before {
		t.Errorf("stable has moved from %s to %s", before, now)
	}
	t.Log(shows(t, c.at(pilotShop), "kubectl -n flux-system get kustomization shop", `False .*stalled resources.*Upgrade/shop`))
	c.checkArgo(t, "get upgrade shop", "^Degraded .*pilot failed")
}

// testOfflinePilot checks that one healthy pilot of two is not enough.
func (c *fluxChain) testOfflinePilot(t *testing.T) {
	before := c.stable(t)
	c.commit(t, "2", nextVersion)
	cmd := c.script(t, pilotShop, offlinePilot)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	waits := false
	for lines := bufio.NewScanner(out); !waits && lines.Scan(); {
		waits = lines.Text() == "waiting for "+offlinePilot
	}
	ended := errors.Join(cmd.Cancel(), cmd.Wait())
	if now := c.stable(t); !waits || now != before {
		t.Errorf("promote.sh ended with %v, and stable went from %s to %s; want it to wait for the offline pilot alone", ended, before, now)
	}
}

// checkArgo runs the manual's health check on the Upgrade with which kubectl answers at the pilot.
func (c *fluxChain) checkArgo(t *testing.T, arguments, pattern string) {
	t.Helper()
	var settings struct{ Data map[string]string }
	must(t, yaml.Unmarshal([]byte(gitopsExample(t, "argocd-cm")), &settings))
	var upgrade any
	must(t, json.Unmarshal([]byte(does(t, c.machine(pilotShop), "kubectl -o json "+arguments)), &upgrade))
	script := fmt.Sprintf("obj = %s\nlocal health = (function() %s end)()\nio.write(health.status, ' ', health.message)",
		luaValue(upgrade), settings.Data["resource.customizations.health.cairn-os.io_Upgrade"])
	out, err := child.Output(exec.CommandContext(t.Context(), c.lua, "-e", script))
	if err != nil || !regexp.MustCompile(pattern).MatchString(out) {
		t.Errorf("Argo CD's health after kubectl %s is %q, %v; want %s", arguments, out, err, pattern)
	}
}

// luaValue writes decoded JSON as Lua.
func luaValue(value any) string {
	var fields []string
	switch v := value.(type) {
	case nil:
		return "nil"
	case map[string]any:
		for key, field := range v {
			fields = append(fields, fmt.Sprintf("[%q] = %s", key, luaValue(field)))
		}
	case []any:
		for _, item := range v {
			fields = append(fields, luaValue(item))
		}
	default:
		return fmt.Sprintf("%#v", v)
	}
	return "{" + strings.Join(fields, ", ") + "}"
}
