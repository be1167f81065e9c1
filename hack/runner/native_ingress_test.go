package runner

import (
	"regexp"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
)

// TestNativeIngressServers follows Traefik while a second server joins, is drained and is removed.
func TestNativeIngressServers(t *testing.T) {
	lane.Long(t, 4, lane.Native)
	needTraefik(t)
	const (
		system = "kubectl -n kube-system "
		// pods prints each pod's readiness, node, label "edition" and name.
		pods = system + `get pods -l app.kubernetes.io/name=traefik --sort-by .spec.nodeName -o jsonpath='{range .items[*]}` +
			`{.status.containerStatuses[0].ready} {.spec.nodeName} {.metadata.labels.edition} {.metadata.name};{end}'`
		drain = "kubectl drain --pod-selector app.kubernetes.io/name=traefik --delete-emptydir-data "
	)
	mirror := startMirror(t, "docker.io", shopImages(t))
	east, west := first("east-door", "10.88.0.26"), server("west-door", "10.88.0.27", "https://10.88.0.26:6443")
	east.config, west.config = east.config+mirror, west.config+mirror
	f := newFleet(t, east)
	s := traefikShop{f.mustStart(east)}
	ctx := within(t, 4*time.Minute)
	must(t, f.access(ctx, t, east.name).DeployHello(ctx, builtImage(t).HelloTag))
	does(t, s, "kubectl create ingress hello --rule '/*=hello:80'")
	serves(t, east.address)
	alone := does(t, s, pods)

	f.mustStart(west)
	shows(t, s, pods, "^"+regexp.QuoteMeta(alone)+"true west-door [^;]+;$")
	serves(t, east.address, west.address)

	s.configure(t, "deployment: {podLabels: {edition: second}}")
	shows(t, s, pods, "^true east-door second [^;]+;true west-door second [^;]+;$")

	// An update ends while one server takes no pods, and the last pod cannot be drained.
	does(t, s, drain+"west-door --timeout 1m")
	s.configure(t, "deployment: {podLabels: {edition: third}}")
	shows(t, s, pods, "^third [^;]+;true east-door third [^;]+;$")
	fails(t, s, drain+"east-door --timeout 3s", "disruption budget")
	does(t, s, "kubectl uncordon east-door west-door")
	shows(t, s, pods, "^true east-door third [^;]+;true west-door third [^;]+;$")
	showsHealthy(t, s)

	mayRestart(t, west.name, "store", "control", "node", "dns")
	does(t, s, "kubectl delete node west-door")
	f.kill(west.name)
	shows(t, s, system+"get deployment traefik -o jsonpath={.spec.replicas}", "^1$")
	shows(t, s, system+"get poddisruptionbudgets", "No resources found")
	serves(t, east.address)
	does(t, s, drain+"east-door --timeout 1m")
}
