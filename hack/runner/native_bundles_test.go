package runner

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/fleet/bundle/bundletest"
)

var stays, leaves = bundletest.Line("nora"), bundletest.Line("leaver")

// signer gives the hub a key to push with, and returns a function that makes a machine's config trust it and admit two people.
func signer(t *testing.T, hub *Native) func(fleetSpec) fleetSpec {
	path := filepath.Join(t.TempDir(), "key")
	public, err := NewKey(path)
	must(t, err)
	private, err := os.ReadFile(path)
	must(t, err)
	does(t, hub, "cat > /tmp/fleet.key", string(private))
	return func(s fleetSpec) fleetSpec {
		s.config = strings.Replace(s.config, "fleet: {", "fleet: {signers: ['"+public+"'], ", 1) + "\nssh_authorized_keys: [" + stays + ", " + leaves + "]\n"
		return s
	}
}

// pushes writes files of the bundle in pairs of name and text, and pushes it to all sites at once.
func pushes(t *testing.T, hub host, files ...string) {
	t.Helper()
	for i := 0; i < len(files); i += 2 {
		does(t, hub, "mkdir -p /tmp/shops/config /tmp/shops/manifests; cat > /tmp/shops/"+files[i], files[i+1])
	}
	answers(t, hub, "cairnctl fleet push /tmp/shops --key /tmp/fleet.key --wave 100%", `Rollout bundle of bundle-\S+ is running`)
}

func admitsOnlyWhoStays(t *testing.T, m host) {
	t.Helper()
	shows(t, m, "grep -v '^#' /root/.ssh/authorized_keys", "^"+regexp.QuoteMeta(stays)+"$")
}

// TestNativeBundles pushes to a shop with tills: a chart, a Deployment and keys; then a config that cuts the server off from the hub.
func TestNativeBundles(t *testing.T) {
	lane.Long(t, 12, lane.Native)
	shop := openShop(t, "deli-router", "10.88.0.247", "")
	f := newFleet(t)
	hub := startHub(f, "bundle-hub", "10.88.0.246")
	token, trusting := does(t, hub, "cairnctl fleet token create --name deli --label word=0421"), signer(t, hub)
	server := f.mustStart(trusting(siteServer("deli", shop, hub, token, "agent_token: "+agentToken)))
	startTill := func(number int) *Native {
		spec := siteServer(fmt.Sprint("deli-till-", number), shop, hub, token, "role: agent, server_url: 'https://192.168.1.10:6443', token: "+agentToken)
		spec.address = fmt.Sprint("192.168.1.1", number)
		return f.mustStart(trusting(spec))
	}
	till := startTill(1)
	shows(t, server, "kubectl get node deli-till-1", ` Ready`)
	shows(t, hub, "cairnctl fleet status", `^1 site: 1 healthy`)

	pushes(t, hub, "config/all.yaml", "ssh_authorized_keys: ["+stays+"]", "config/agents.yaml", "cairn: {labels: {shop: %{SITE}%}}",
		"manifests/chart.yaml", helmChart("word", "chartContent: "+packedChart(t, "stuck")+", set: {word: w%{LABEL:word}%}"),
		"manifests/web.yaml", `{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, labels: {word: %{LABEL:word}%}}, spec: {selector: {matchLabels: {a: b}},
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: web, image: "`+builtImage(t).HelloTag+`"}]}}}}`)
	shows(t, hub, "cairnctl fleet rollout status bundle", `is done\.\n1/1 done`)
	admitsOnlyWhoStays(t, server)
	admitsOnlyWhoStays(t, till)
	answers(t, server, "kubectl get deployment -l word=0421 --no-headers", `^web +1/1`)
	answers(t, server, word("word"), `^w0421$`)
	answers(t, server, "kubectl get nodes -l shop=deli -o name", `^node/deli-till-1$`)

	t.Log("a label changes, and a till joins")
	does(t, hub, "kubectl label site deli word=7 --overwrite")
	admitsOnlyWhoStays(t, startTill(2))
	shows(t, server, word("word"), `^w7$`)

	t.Log("a config that cuts the shop off is taken back, and reaches no till")
	pushes(t, hub, "config/all.yaml", "cairn: {environment: {HTTPS_PROXY: 'http://192.168.1.1:9', NO_PROXY: 192.168.1.0/24}}")
	const proxy = "grep HTTPS_PROXY " + sources.Effective
	shows(t, server, proxy, `192.168.1.1:9`)
	shows(t, server, "cat /var/lib/cairn/config/bundle.json", `does not reach the hub`)
	fails(t, till, proxy, ``)
	_, err := expectation(func(o outcome) error {
		return unless(o.code == 1 && strings.Contains(o.text, "deli: the former config is back: it does not reach the hub"), "it has not stopped: %s", o)
	}).await(within(t, 3*patience(hub)), hub, "cairnctl fleet rollout status bundle")
	must(t, err)
	fails(t, server, proxy, ``)
	admitsOnlyWhoStays(t, server)
}
