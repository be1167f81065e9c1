package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/runner"
)

// tills sell once a second on all machines but one. It takes that machine's name, host aliases, the image and the right answer.
const tills = `
{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: till}, spec: {selector: {matchLabels: {app: till}}, template: {metadata: {labels: {app: till}}, spec: {
  affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [
    {matchExpressions: [{key: kubernetes.io/hostname, operator: NotIn, values: [%s]}]}]}}},
  hostAliases: [%s],
  containers: [{name: till, image: %q, imagePullPolicy: Never, command: [/bin/busybox, sh, -c,
    "while :; do /bin/busybox wget -q -T 1 -O - http://shop:8080 | /bin/busybox grep -q '%s' && echo sold; /bin/busybox sleep 1; done"]}]}}}}
`

// bystanders are further pods on all machines but one. It takes their number, that machine's name and the image.
const bystanders = `
{apiVersion: apps/v1, kind: Deployment, metadata: {name: other}, spec: {replicas: %d, selector: {matchLabels: {app: other}}, template: {
  metadata: {labels: {app: other}}, spec: {
  affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [
    {matchExpressions: [{key: kubernetes.io/hostname, operator: NotIn, values: [%s]}]}]}}},
  containers: [{name: other, image: %q, imagePullPolicy: Never}]}}}}
`

// sellingPods is how many pods a sale needs: one on each till, and the Service's.
const sellingPods = 3

// offline measures how soon two tills sell when they get power back and their only server is gone, with few pods and ten times as many.
func (r *run) offline(ctx context.Context) error {
	r.notes = append(r.notes, "offline: the Service's pod is on one of the two tills, and the later till counts; vanilla's have its name in /etc/hosts")
	for _, pods := range []int{sellingPods, 10 * sellingPods} {
		open := func(ctx context.Context, c *cluster, o owner) error {
			if err := o.apply(ctx, fmt.Sprintf(bystanders, pods-sellingPods, c.machines[0].name, r.Built.HelloTag)); err != nil {
				return err
			}
			if err := o.run(ctx, "kubectl rollout status --timeout=5m deployment/other"); err != nil {
				return err
			}
			return r.openTills(ctx, c, o)
		}
		if err := r.measureOutage(ctx, outage{
			label: "offline", figure: fmt.Sprintf("the only server is destroyed, %d pods: power-on of the tills to a sale through a Service name", pods),
			roles: []role{server, agent, agent}, aim: offlineAim, limit: startLimit, open: open, strike: destroyServer,
		}); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) openTills(ctx context.Context, c *cluster, o owner) error {
	office := c.machines[0]
	if err := o.apply(ctx, fmt.Sprintf(application, r.Built.HelloTag, corev1.LabelHostname+": "+c.of(agent)[0].name)); err != nil {
		return err
	}
	alias := ""
	if _, lacksDNS := c.kind.(*vanilla); lacksDNS {
		api, err := office.client(ctx)
		if err != nil {
			return err
		}
		service, err := api.CoreV1().Services(namespace).Get(ctx, "shop", metav1.GetOptions{})
		if err != nil {
			return err
		}
		alias = fmt.Sprintf("{ip: %s, hostnames: [shop]}", service.Spec.ClusterIP)
	}
	if err := o.apply(ctx, fmt.Sprintf(tills, office.name, alias, r.Built.HelloTag, runner.HelloText)); err != nil {
		return err
	}
	return office.awaitSteady(ctx, "the tills sell", func() bool { return c.soldSince(time.Now().Add(-5 * time.Second)) })
}

// destroyServer cuts the power of all machines, and starts only the agents.
func destroyServer(ctx context.Context, c *cluster, limit time.Duration) (time.Duration, error) {
	if err := errors.Join(c.kill(), c.machines[0].wipe()); err != nil {
		return 0, err
	}
	on := time.Now()
	for _, m := range c.of(agent) {
		if err := m.start(ctx); err != nil {
			return 0, err
		}
	}
	if err := c.kind.routePods(ctx, c); err != nil {
		return 0, err
	}
	started := time.Since(on)
	took, err := steadily(ctx, 0, limit, func() bool { return c.soldSince(on) })
	return started + took, err
}

// soldSince reports whether the till of each agent has sold since a time.
func (c *cluster) soldSince(since time.Time) bool {
	for _, m := range c.of(agent) {
		logs, _ := filepath.Glob(m.path("/var/log/pods/" + namespace + "_till-*/till/*.log")) // the pattern is well-formed
		if !slices.ContainsFunc(logs, func(path string) bool {
			text, err := os.ReadFile(path)
			return err == nil && lastSale(string(text)).After(since)
		}) {
			return false
		}
	}
	return true
}

// lastSale reads the log of a till's container. It returns the zero time if that has no sale.
func lastSale(log string) (last time.Time) {
	for line := range strings.Lines(log) {
		stamp, sold := strings.CutSuffix(line, " stdout F sold\n")
		if at, err := time.Parse(time.RFC3339Nano, stamp); sold && err == nil {
			last = at
		}
	}
	return last
}
