package runner

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	sites "github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/problem"
)

// startHub starts a hub on port 443, and waits until it answers.
func startHub(f *fleet, name, address string) *Native {
	f.t.Helper()
	hub := f.mustStart(fleetSpec{name: name, address: address, config: HubConfig})
	shows(f.t, hub, "cairnctl fleet status", `^No sites`)
	return hub
}

// siteServer is the server of a shop. All have the same address. more are further keys below cairn, on one line.
func siteServer(name string, shop *Shop, hub *Native, token, more string) fleetSpec {
	return fleetSpec{name: name, address: "192.168.1.10", shop: shop,
		config: fmt.Sprintf("cairn: {fleet: {url: 'https://%s', token: '%s'}, %s}", hub.o.Address.Addr(), token, more)}
}

// showsCode waits until a shop's status has the code for its approval, and returns it.
func showsCode(t *testing.T, server host) string {
	t.Helper()
	const code = `\b[0-9a-f]{4}(-[0-9a-f]{4}){3}\b`
	return regexp.MustCompile(code).FindString(showsProblem(t, server, problem.HubApprovalPending, code).String())
}

// showsSite waits until the hub has a site in a state and with problems. The exit code must agree.
func showsSite(t *testing.T, hub host, name string, state sites.State, codes ...problem.Code) sites.Site {
	t.Helper()
	return awaitSite(within(t, patience(hub)), t, hub, name, func(s sites.SiteStatus) bool {
		return s.State == state && !slices.ContainsFunc(codes, func(c problem.Code) bool { return !hasCode(s, c) })
	})
}

func hasCode(s sites.SiteStatus, code problem.Code) bool {
	return slices.ContainsFunc(s.Problems, func(p sites.Problem) bool { return p.Code == code })
}

func awaitSite(ctx context.Context, t *testing.T, hub host, name string, want func(sites.SiteStatus) bool) (site sites.Site) {
	t.Helper()
	_, err := expectation(func(o outcome) error {
		site = sites.Site{}
		err := json.Unmarshal([]byte(o.text), &site)
		return unless(err == nil && want(site.Status) && (o.code == 0) == (site.Status.State == sites.Healthy), "the site is not as wanted: %s", o)
	}).await(ctx, hub, "cairnctl fleet status "+name+" --output json")
	must(t, err)
	return site
}

// TestNativeHub follows a shop behind a NAT from its first start to its removal. A site reports at most once a minute, so this one has its
// problem before it is approved.
func TestNativeHub(t *testing.T) {
	lane.Gate(t, lane.Native)
	t.Parallel()
	shop := openShop(t, "kiosk-router", "10.88.0.232", "")
	f := newFleet(t)
	hub := startHub(f, "head-office", "10.88.0.231")
	spec := signer(t, hub)(siteServer("kiosk", shop, hub, does(t, hub, "cairnctl fleet token create"), ""))
	spec.files = map[string][]byte{layout.ServerDir + "/manifests/prices.yaml.txt": []byte("{apiVersion: v1, kind: ConfigMap, metadata: {name: prices}}")}
	server := f.mustStart(spec)

	code := showsCode(t, server)
	shows(t, hub, "cairnctl fleet waiting", code+` .* 10\.88\.0\.232\S* +kiosk`)
	showsProblem(t, server, problem.ManifestMisnamed)
	answers(t, hub, "cairnctl fleet approve "+code+" --name shop-0421 --label region=north --label ring=pilot", `shop-0421 is approved`)
	showsStatus(t, server, `(?m)^Hub .* as shop-0421: connected`)

	showsSite(t, hub, "shop-0421", sites.Unhealthy, problem.ManifestMisnamed)
	showsError(t, hub, "cairnctl fleet status -l region=north", `(?s)^1 site: 1 unhealthy.*ManifestMisnamed +\S+ +[^\n]*shop-0421`)
	fails(t, hub, "cairnctl fleet status shop-0421", `(?s)prices\.yaml\.txt.*kiosk +server .* 192\.168\.1\.10`)
	shows(t, hub, "kubectl get sites -l ring=pilot --no-headers", `^shop-0421 +Unhealthy .*`+regexp.QuoteMeta(builtImage(t).Release.Version))
	answers(t, hub, "cairnctl fleet waiting", `^No site waits`)
	commandsReachServer(t, hub, "shop-0421", "kiosk")

	pushes(t, hub, "config/all.yaml", "ssh_authorized_keys: ["+stays+"]")
	shows(t, hub, "cairnctl fleet rollout status bundle", `is done\.\n1/1 done`)
	admitsOnlyWhoStays(t, server)

	answers(t, hub, "cairnctl fleet remove shop-0421", `is removed`)
	fails(t, hub, "kubectl get site shop-0421", `NotFound`)
	showsStatus(t, server, `(?m)^Hub .*: (not connected|waits for its approval)`) // it asks again within a minute
}

// TestNativeFleet has three shops with the same private network. One of them stops its Kubernetes, one is switched off, and then the hub
// is lost and restored.
func TestNativeFleet(t *testing.T) {
	lane.Long(t, 9, lane.Native)
	proxyDir := t.TempDir()
	harbour, mall := openShop(t, "harbour-router", "10.88.0.234", ""), openShop(t, "mall-router", "10.88.0.235", proxyDir)
	station := openShop(t, "station-router", "10.88.0.236", "")
	f, o := newFleet(t), newOwner(t)
	f.useRoomyDisk()
	hub := startHub(f, "headquarters", "10.88.0.233")
	token, named := does(t, hub, "cairnctl fleet token create"), does(t, hub, "cairnctl fleet token create --name station --label region=south")
	f.mustStart(siteServer("harbour", harbour, hub, token, ""))
	f.mustStart(siteServer("mall", mall, hub, token, "environment: {HTTPS_PROXY: '"+ShopProxy+"', NO_PROXY: 192.168.1.0/24}"))
	seller := f.mustStart(siteServer("station", station, hub, named, "agent_token: "+agentToken))
	till := agent("station-till", "192.168.1.11", "https://192.168.1.10:6443")
	till.shop = station
	f.mustStart(till)

	t.Log("two shops are approved by their codes, and one by its token")
	for _, name := range []string{"harbour", "mall"} {
		does(t, hub, "cairnctl fleet approve "+showsCode(t, f.machine(name))+" --name "+name+" --label region=north")
	}
	shows(t, hub, "cairnctl fleet status", `^3 sites: 3 healthy`)
	shows(t, hub, "cairnctl fleet status station", `(?s)region=south.*station +server +yes.*station-till +agent +yes`)
	commandsReachAgent(t, hub, "station", "station-till")
	if log, err := os.ReadFile(filepath.Join(proxyDir, "tinyproxy.log")); !regexp.MustCompile(`CONNECT 10\.88\.0\.233:443`).Match(log) {
		t.Errorf("the proxy's log lacks the link: %v\n%s", err, log)
	}
	does(t, seller, fmt.Sprintf(`kubectl create deployment hello --image %s
		kubectl create service nodeport hello --tcp 80:8080 --node-port %d`, builtImage(t).HelloTag, HelloPort))
	sells := func(ctx context.Context) error { return station.FetchPage(ctx, seller) }
	must(t, pollSlowly(within(t, patience(seller)), "the shop sells", sells))

	t.Log("a shop without its control plane still reports, and one without power is offline")
	does(t, f.machine("mall"), "cairnctl stop control")
	must(t, f.machine("harbour").Stop(within(t, patience(hub))))
	awaitSite(within(t, patience(hub)), t, hub, "mall", func(s sites.SiteStatus) bool {
		return s.State == sites.Unhealthy && !s.SeesCluster && hasCode(s, problem.ProcessStopped)
	})
	awaitSite(within(t, patience(hub)), t, hub, "harbour", func(s sites.SiteStatus) bool { return s.State == sites.Offline })
	fails(t, hub, "cairnctl fleet status", `(?s)^3 sites: 1 healthy, 1 offline, 1 unhealthy.*ProcessStopped[^\n]*mall.*OFFLINE.*harbour`)
	shows(t, hub, "kubectl get site harbour --no-headers", `^harbour +Offline`)

	t.Log("the hub is destroyed and restored")
	backup := o.backUp(hub)
	failed := make(chan error, 1)
	go func() {
		var err error
		for ; err == nil; time.Sleep(time.Second) { // until the test ends
			err = sells(t.Context())
		}
		failed <- err
	}()
	f.destroy("headquarters")
	// Each shop now differs from the backup, so only a new report can tell the hub.
	f.mustStart(f.specs["harbour"])
	does(t, f.machine("mall"), "cairnctl start control")
	does(t, seller, "touch "+manifests+"prices.yaml.txt")
	f.blank(fleetSpec{name: "headquarters", address: "10.88.0.233"})
	hub = o.restore(f, "headquarters", backup, "")
	showsSite(t, hub, "harbour", sites.Healthy)
	showsSite(t, hub, "mall", sites.Healthy)
	showsSite(t, hub, "station", sites.Unhealthy, problem.ManifestMisnamed)
	shows(t, hub, "cairnctl fleet status -l region=north", `^2 sites: 2 healthy`)
	answers(t, hub, "cairnctl fleet waiting", `^No site waits`)
	select {
	case err := <-failed:
		t.Errorf("the shop stopped selling while the hub was away: %v", err)
	default:
	}
}
