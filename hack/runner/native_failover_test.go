package runner

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/problem"
)

// failoverShop has a web application behind an Ingress, with a pod on each machine.
const failoverShop = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: web, image: "cairn.local/hello:1"}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {rules: [{http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 8080}}}}]}}]}
`

// onFirstAisle returns a workload of one pod, which prefers aisle-1.
func onFirstAisle(kind, name string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: %s
metadata: {name: %[2]s}
spec:
  selector: {matchLabels: {app: %[2]s}}
  template:
    metadata: {labels: {app: %[2]s}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: %[2]s, image: "cairn.local/hello:1"}]
      affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [
        {weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [aisle-1]}]}}]}}`, kind, name)
}

// placesOf is a query for the nodes and the readiness of an application's pods.
func placesOf(app string) string {
	return `kubectl get pods -l app=` + app + ` -o jsonpath='{range .items[*]}{.spec.nodeName}={.status.conditions[?(@.type=="Ready")].status} {end}'`
}

// TestNativeFailover kills the one of three servers that leads the store and the controllers, and has the virtual IP and a Traefik.
func TestNativeFailover(t *testing.T) {
	lane.Long(t, 6, lane.Native)
	needTraefik(t)
	const url, virtualIP = "https://10.88.0.135:6443", "10.88.0.138"
	specs := []fleetSpec{first("aisle-1", "10.88.0.135"), server("aisle-2", "10.88.0.136", url), server("aisle-3", "10.88.0.137", url)}
	mirror := startMirror(t, "docker.io", shopImages(t))
	for i := range specs {
		specs[i].config = strings.Replace(specs[i].config, "{", "{cluster: {virtual_ip: "+virtualIP+"}, ", 1) + mirror
	}
	f := newFleet(t, specs...)
	f.startAll()
	ctx, office := within(t, 5*time.Minute), f.at("aisle-2")
	waitReady(ctx, t, f.access(ctx, t, "aisle-2"), "aisle-1", "aisle-2", "aisle-3")
	f.waitVoters(ctx, t, "aisle-2", "aisle-1", "aisle-2", "aisle-3")
	does(t, office, "kubectl cordon aisle-3")
	does(t, office, "kubectl apply -f -", failoverShop, onFirstAisle("Deployment", "labels"), onFirstAisle("StatefulSet", "queue"))
	shows(t, office, "kubectl -n kube-system get deployment traefik", " 2/2 ")
	shows(t, office, placesOf("labels")+" && "+placesOf("queue"), "^aisle-1=True aisle-1=True$")
	does(t, office, "kubectl uncordon aisle-3")
	shows(t, f.at("aisle-1"), "ip address", virtualIP)
	steadyFrom(t, time.Now(), virtualIP)

	ok := t.Run("one dies", func(t *testing.T) {
		f.kill("aisle-1")
		death := time.Now()
		t.Logf("the Ingress answers steadily at the virtual IP from %.1f s on", steadyFrom(t, death, virtualIP).Seconds())
		lacks(t, does(t, office, "kubectl get service web"), `10\.88\.0\.135`)
		steadyFrom(t, death, "10.88.0.137:8080")
		shows(t, office, placesOf("labels"), "aisle-[23]=True")
		t.Logf("its Deployment's pod is ready elsewhere after %.1f s", time.Since(death).Seconds())
		answers(t, office, "kubectl events --for node/aisle-1", "PodsMoved.*default/labels-")
		answers(t, office, placesOf("queue"), "^aisle-1=False$")
		showsProblem(t, office, problem.NodeDown, "aisle-1")
		awaitProblems(t, office, "cairnctl", func(all problem.List) error { // although it has joined by the dead one
			return unless(!all.Has(problem.RemoteLinkDown), "there are %v", all)
		})
	}) && t.Run("it returns", func(t *testing.T) {
		f.mustStart(f.specs["aisle-1"])
		shows(t, office, placesOf("labels")+" && "+placesOf("queue"), "^aisle-[23]=True aisle-1=True$")
		shows(t, office, "kubectl get service web", `10\.88\.0\.135`)
	})
	if !ok {
		return
	}
	t.Run("all lose power, and one is late", func(t *testing.T) {
		const pods = "kubectl get pods -A -o jsonpath='{.items[*].metadata.uid} {.items[*].metadata.deletionTimestamp}'"
		shows(t, office, "kubectl -n kube-system get pods --no-headers | grep -c traefik", "^2$")
		before := does(t, office, pods)
		late, _, _ := strings.Cut(does(t, office, placesOf("labels")), "=")
		for _, s := range specs {
			f.kill(s.name)
		}
		for _, s := range specs {
			if s.name != late {
				f.mustStart(s)
			}
		}
		early := f.at("aisle-1")
		shows(t, early, placesOf("labels"), "^"+late+"=False$")
		steadyFrom(t, time.Now(), virtualIP)
		time.Sleep(45 * time.Second) // the pods of a machine that has failed alone move sooner
		f.mustStart(f.specs[late])
		shows(t, early, placesOf("labels"), "^"+late+"=True$")
		if after := does(t, early, pods); after != before {
			t.Errorf("the pods were\n%s\nand are\n%s", before, after)
		}
	})
}

// steadyFrom waits until an address has served the page 30 times in a row. It returns how long after begin that row began.
func steadyFrom(t *testing.T, begin time.Time, address string) (from time.Duration) {
	t.Helper()
	client := &http.Client{Timeout: 500 * time.Millisecond, Transport: &http.Transport{DisableKeepAlives: true}}
	must(t, poll(within(t, 3*time.Minute), address+" serves steadily", func(ctx context.Context) (bool, error) {
		from = time.Since(begin)
		for range 30 {
			if err := fetchOnce(ctx, client, "http://"+address); err != nil {
				return false, err
			}
		}
		return true, nil
	}))
	return from
}
