package runner

import (
	"archive/tar"
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/cairn-os/cairn/hack/manual"
	"github.com/cairn-os/cairn/hack/thirdparty"
	"github.com/cairn-os/cairn/hack/variant"
	"github.com/cairn-os/cairn/pkg/build/cache"
	"github.com/cairn-os/cairn/pkg/build/child"
)

// The two shops of a chain. Each is a cluster of one machine.
const (
	pilotShop = "pilot"
	otherShop = "other"
)

const (
	// chainZone is the shops' time zone. A window of three hours that is open there is closed in UTC.
	chainZone = "Asia/Tokyo"
	// brokenVersion is a release with the file brokenMark, at which the shops' health check fails.
	brokenVersion = "0.3.0"
	brokenMark    = "/usr/share/cairn/broken"
)

// gitopsEngine is what differs between Flux and Fleet.
type gitopsEngine interface {
	// promote does what the owner must do so that the newest commit goes on from the pilot.
	promote(t *testing.T)
	// awaitReady waits until the engine reports that both shops are healthy with the commit.
	awaitReady(t *testing.T, commit string)
	// awaitStalled waits until the engine reports that the pilot's Upgrade has failed.
	awaitStalled(t *testing.T)
}

// chain is a pilot shop, another shop, and their owner's Git repository, as gitops.md of the manual describes them.
type chain struct {
	*fleet
	releases *releases
	clone    string // the owner's, with the remote origin
	gitURL   string // as the machines reach it
	window   string // when the shops' window has opened
}

// newChain starts the shops, and further machines without slots. All of them find the images at docker.io.
func newChain(t *testing.T, images map[string]v1.Image, further ...fleetSpec) *chain {
	zone, err := time.LoadLocation(chainZone)
	must(t, err)
	c := &chain{releases: newBridgeReleases(t), window: time.Now().Add(-time.Hour).In(zone).Format("15:04")}
	c.serveGit(t)
	for _, version := range []string{"1", "2"} {
		images["shop/till:"+version] = imageWith(t, fstest.MapFS{"version": {Data: []byte(version), Mode: 0o644}}, "/bin/busybox", "sleep", "1d")
	}
	mirror := startMirror(t, "docker.io", images)
	specs := []fleetSpec{{name: pilotShop, address: "10.88.0.11"}, {name: otherShop, address: "10.88.0.12"}}
	for i := range specs {
		specs[i].config = "cairn: {time_zone: " + chainZone + "}"
		specs[i].upgrades(t, builtImage(t), `health: {settle: 10s, deadline: 5m, probes: [{name: intact, exec: [/bin/sh, -c, "test ! -e `+brokenMark+`"]}]}`)
	}
	specs = append(specs, further...)
	for i := range specs {
		specs[i].config += mirror
	}
	c.fleet = newFleet(t, specs...)
	c.startAll()
	c.keepOn()
	t.Cleanup(func() { c.explain(t) })
	for _, s := range specs {
		shows(t, c.at(s.name), "kubectl get nodes", " Ready ")
	}
	return c
}

// serveGit makes the repository, and serves it to those who have the manual's credentials.
func (c *chain) serveGit(t *testing.T) {
	root := t.TempDir()
	c.clone = t.TempDir()
	c.git(t, "init", "--bare", "--initial-branch", "main", filepath.Join(root, "shops.git"))
	c.git(t, "init", "--initial-branch", "main")
	c.git(t, "remote", "add", "origin", filepath.Join(root, "shops.git"))
	git, err := exec.LookPath("git")
	must(t, err)
	backend := &cgi.Handler{Path: git, Args: []string{"http-backend"}, Env: []string{"GIT_PROJECT_ROOT=" + root, "GIT_HTTP_EXPORT_ALL=1"}}
	c.gitURL = serveOnBridge(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "shops" || password != "READ-ONLY-TOKEN" {
			w.Header().Set("WWW-Authenticate", `Basic realm="git"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		backend.ServeHTTP(w, r)
	})) + "/shops.git"
}

// serveOnBridge starts a web server, and returns the URL by which machines in namespaces reach it.
func serveOnBridge(t *testing.T, h http.Handler) string {
	l, err := net.Listen("tcp4", ":0")
	must(t, err)
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: h}}
	server.Start()
	t.Cleanup(server.Close)
	return fmt.Sprintf("http://10.88.0.1:%d", l.Addr().(*net.TCPAddr).Port)
}

// git runs git in the owner's clone.
func (c *chain) git(t *testing.T, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "git", append([]string{"-c", "user.name=owner", "-c", "user.email=owner@example.com"}, args...)...)
	cmd.Dir, cmd.Env = c.clone, append(os.Environ(), "GIT_CONFIG_GLOBAL=/dev/null")
	out, err := child.Output(cmd)
	must(t, err)
	return strings.TrimSpace(out)
}

// write writes a file of the repository.
func (c *chain) write(t *testing.T, name, text string) {
	path := filepath.Join(c.clone, name)
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.WriteFile(path, []byte(text), 0o644))
}

// commit pushes a version of the application and a release of Cairn to main, and returns the commit's ID.
func (c *chain) commit(t *testing.T, application, release string) string {
	till, err := os.ReadFile("testdata/gitops/till.yaml")
	must(t, err)
	c.write(t, "shop/till.yaml", edited(t, string(till), "till:1", "till:"+application))
	c.write(t, "shop/upgrade.yaml", gitopsExample(t, "shop/upgrade.yaml",
		"1.4.2", release, "https://releases.example.com/cairn", c.releases.url, "02:00", c.window))
	c.git(t, "add", ".")
	c.git(t, "commit", "--message", "Run till "+application+" on Cairn "+release)
	c.git(t, "push", "origin", "main")
	return c.git(t, "rev-parse", "HEAD")
}

// addManifest puts a file into a machine's manifests directory.
func (c *chain) addManifest(t *testing.T, machine, name, text string) {
	must(t, os.WriteFile(filepath.Join(c.dir, machine, "var/lib/cairn/server/manifests", name), []byte(text), 0o600))
}

// explain logs what the engines say, if the test has failed.
func (c *chain) explain(t *testing.T) {
	if !t.Failed() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for name := range c.specs {
		out, _ := c.machine(name).Run(ctx, `exec 2>&1; kubectl get upgrades,addons,helmcharts.helm.cattle.io,pods -A
			tail -n 15 /var/log/pods/*fl*-system_*/*/*.log /var/log/pods/shops_*/*/*.log | cut -c -600`) // some of them are missing
		t.Logf("the engine on %s:\n%s", name, out)
	}
}

// askUpgrade prints the version that a shop's Upgrade asks for, and its conditions that are true.
const askUpgrade = `kubectl get upgrade shop -o 'jsonpath={.spec.version} {.status.version} {.status.conditions[?(@.status=="True")].type}'`

// testWaves takes both shops through a new application, a new release, a broken release and back. The engine follows a first
// commit already.
func (c *chain) testWaves(t *testing.T, engine gitopsEngine, first string) {
	built := builtImage(t)
	step := func(name string, run func(t *testing.T)) {
		if !t.Run(name, run) {
			t.FailNow()
		}
	}
	step("first commit", func(t *testing.T) {
		engine.awaitReady(t, first)
		c.checkBoth(t, "1", built.Release.Version)
	})
	step("new application", func(t *testing.T) {
		commit := c.commit(t, "2", built.Release.Version)
		engine.promote(t)
		engine.awaitReady(t, commit)
		c.checkBoth(t, "2", built.Release.Version)
	})
	step("new release", func(t *testing.T) {
		c.releases.add(t, vary(t, built, variant.Variant{Version: nextVersion}))
		commit := c.commit(t, "2", nextVersion)
		engine.promote(t)
		shows(t, c.at(otherShop), askUpgrade, "^"+nextVersion+`\s`)
		c.checkRelease(t, pilotShop, nextVersion) // at once: the other shop must have waited for it
		engine.awaitReady(t, commit)
		c.checkBoth(t, "2", nextVersion)
	})
	step("broken release", func(t *testing.T) {
		c.releases.add(t, vary(t, built, variant.Variant{Version: brokenVersion, Edit: func(tree string) error {
			return os.WriteFile(filepath.Join(tree, brokenMark), nil, 0o644)
		}}))
		c.shortenTrial(pilotShop)
		c.commit(t, "2", brokenVersion)
		engine.awaitStalled(t)
		says := does(t, c.machine(pilotShop), "kubectl get upgrade shop")
		if t.Log(says); !regexp.MustCompile(brokenVersion + " +Failed .*pilot failed .*intact").MatchString(says) {
			t.Error("want the pilot's Upgrade to name the health check that has failed")
		}
		c.checkBoth(t, "2", nextVersion)
		if got := does(t, c.machine(otherShop), askUpgrade); !strings.HasPrefix(got, nextVersion+" ") {
			t.Errorf("the other shop's Upgrade is %q; want it to stay at %s", got, nextVersion)
		}
	})
	step("previous release", func(t *testing.T) {
		commit := c.commit(t, "1", nextVersion)
		engine.promote(t)
		engine.awaitReady(t, commit)
		c.checkBoth(t, "1", nextVersion)
	})
}

// shortenTrial gives a machine the shortest deadline for its next trial: there is no need to wait for what cannot be.
func (c *chain) shortenTrial(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	spec := c.specs[name]
	spec.config = strings.Replace(spec.config, "deadline: 5m", "deadline: 1m", 1)
	c.specs[name] = spec
}

// checkRelease checks that a shop runs a release, and not on trial. It does not wait.
func (c *chain) checkRelease(t *testing.T, shop, release string) {
	t.Helper()
	st, err := askUpgrades(within(t, time.Minute), c.machine(shop))
	if err != nil || st.Running.Version != release || st.Trial != "" {
		t.Fatalf("%s runs %s with the slot %q on trial, %v; want %s confirmed", shop, st.Running.Version, st.Trial, err, release)
	}
}

// checkBoth checks that both shops run a release now, and that their application answers with its version.
func (c *chain) checkBoth(t *testing.T, application, release string) {
	t.Helper()
	c.checkRelease(t, pilotShop, release)
	c.checkRelease(t, otherShop, release)
	for _, shop := range []string{pilotShop, otherShop} {
		shows(t, c.at(shop), inPod("deploy/till", "cat /version"), "^"+application+"$")
	}
}

// gitopsExample returns a block of gitops.md. See edited for pairs.
func gitopsExample(t *testing.T, name string, pairs ...string) string {
	t.Helper()
	return edited(t, manualExample(t, "gitops.md", name), pairs...)
}

// manualExample returns the block of a page of the manual that begins with the comment name.
func manualExample(t *testing.T, page, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../..", manual.Dir, page))
	must(t, err)
	block := regexp.MustCompile("(?s)```\\w*\n(# " + regexp.QuoteMeta(name) + "\n.*?)```").FindSubmatch(text)
	if block == nil {
		t.Fatalf("%s has no block that begins with # %s", page, name)
	}
	return string(block[1])
}

// edited replaces the first string of each pair, which text must have, by the second.
func edited(t *testing.T, text string, pairs ...string) string {
	t.Helper()
	for i := 0; i < len(pairs); i += 2 {
		if !strings.Contains(text, pairs[i]) {
			t.Fatalf("%q is missing in:\n%s", pairs[i], text)
		}
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// buildRecipe returns the folder with the programs of another project.
func buildRecipe(t *testing.T, r thirdparty.Recipe) string {
	c, err := cache.Open("")
	must(t, err)
	dir, err := r.Build(t.Context(), c, "../..")
	must(t, err)
	return dir
}

// programFile returns a program as a file for imageWith.
func programFile(t *testing.T, dir, name string) *fstest.MapFile {
	data, err := os.ReadFile(filepath.Join(dir, name))
	must(t, err)
	return &fstest.MapFile{Data: data, Mode: 0o755}
}

// imageWith returns an image of busybox and files, which does not run as root.
func imageWith(t *testing.T, files fstest.MapFS, entrypoint ...string) v1.Image {
	image, err := tarball.ImageFromPath(builtImage(t).Hello, nil)
	must(t, err)
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	must(t, w.AddFS(files))
	must(t, w.Close())
	image, err = mutate.AppendLayers(image, static.NewLayer(layer.Bytes(), types.DockerUncompressedLayer))
	must(t, err)
	image, err = mutate.Config(image, v1.Config{Entrypoint: entrypoint, User: "1000", Env: []string{"PATH=/usr/bin"}})
	must(t, err)
	return image
}
