package runner

import (
	"fmt"
	"os"
	"regexp"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/variant"
)

// TestNativeWaves rolls two releases out to three shops behind NATs. The first is broken, and stops at the pilot. One shop is off during the
// second, and catches up.
func TestNativeWaves(t *testing.T) {
	lane.Long(t, 12, lane.Native)
	built := builtImage(t)
	broken := variant.Variant{Version: "0.3.0", Edit: func(tree string) error { return os.WriteFile(tree+"/usr/broken", nil, 0o644) }}
	r := newBridgeReleases(t, vary(t, built, broken), vary(t, built, variant.Variant{Version: "0.4.0"}))
	names := []string{"quay", "market", "ferry"}
	shops := map[string]*Shop{}
	for i, name := range names {
		shops[name] = openShop(t, name+"-router", fmt.Sprint("10.88.0.", 242+i), "")
	}
	f := newFleet(t)
	hub := startHub(f, "wave-hub", "10.88.0.241")
	for _, name := range names {
		spec := siteServer(name, shops[name], hub, does(t, hub, "cairnctl fleet token create --name "+name+" --label shop="+name), "time_zone: UTC")
		spec.upgrades(t, built, fmt.Sprintf(
			`upgrade: {source: %q}, health: {settle: 5s, deadline: 2m, probes: [{name: till, exec: [/bin/sh, -c, "test ! -e /usr/broken"]}]}`, r.url))
		f.mustStart(spec)
	}
	shows(t, hub, "cairnctl fleet status", `^3 sites: 3 healthy`)
	must(t, f.machine("ferry").Stop(within(t, patience(hub))))
	f.keepOn("quay", "market")
	first := regexp.QuoteMeta(built.Release.Version)

	answers(t, hub, "cairnctl fleet rollout start 0.3.0 --wave shop=quay --soak 0s --max-failed 2", `wave 1 of 2 is running`)
	shows(t, f.at("market"), "kubectl get upgrade from-hub", `0\.3\.0 +Paused`)
	shows(t, hub, "cairnctl fleet rollout status release", `quay +running +.*(restarting|on trial)`)
	showsError(t, hub, "cairnctl fleet rollout status release", `(?s)is stopped.*most of wave 1 has failed.*quay +failed +quay: `)
	shows(t, hub, "kubectl get rollouts -A", `release +0\.3\.0 .*Stopped +0/3 done, 1 failed`)
	shows(t, hub, "kubectl get --raw /apis/hub.cairn-os.io/v1/page", `(?s)Rollouts.*Stopped.*0/3 done, 1 failed`)
	shows(t, hub, "kubectl get site quay market --no-headers", `(?s)quay +Healthy .*`+first+`.*market +Healthy .*`+first)

	answers(t, hub, "cairnctl fleet rollout start 0.4.0 --wave shop=quay --soak 0s", `wave 1 of 2 is running`)
	shows(t, hub, "kubectl get rollouts -A", `1/3 done.*wave 2 of 2`)
	shows(t, hub, "kubectl get rollouts -A", `Done +2/3 done, 1 offline`)
	answers(t, hub, "kubectl -n kube-system wait --for=condition=Ready rollout/release", `condition met`)
	f.mustStart(f.specs["ferry"])
	f.keepOn("ferry")
	shows(t, hub, "cairnctl fleet rollout status release --wait", `3/3 done`)
	shows(t, hub, "cairnctl fleet status", `(?s)^3 sites: 3 healthy.*Versions +0\.4\.0 \(3\)`)

	answers(t, hub, "cairnctl fleet rollout start --wave shop=quay "+built.Release.Version, `Rollout release`)
	showsError(t, hub, "cairnctl fleet rollout status release", `quay +refused +it runs the newer release 0\.4\.0`)
	answers(t, hub, "cairnctl fleet rollout remove release", `is removed`)
	shows(t, f.at("market"), "kubectl get upgrades 2>&1", `No resources found`)
}
