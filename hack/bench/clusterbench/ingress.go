package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/thirdparty"
)

const shopIngress = `
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: shop}, spec: {rules: [{http: {paths: [
  {path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 8080}}}}]}}]}}
`

// stockTraefik has what decides about an outage in Traefik's own chart: one replica, with Kubernetes' default tolerations. It takes the
// image and the node port.
const stockTraefik = `
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: traefik}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: traefik},
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}, subjects: [{kind: ServiceAccount, name: traefik, namespace: default}]}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: traefik}, spec: {selector: {matchLabels: {app.kubernetes.io/name: traefik}},
  template: {metadata: {labels: {app.kubernetes.io/name: traefik}}, spec: {serviceAccountName: traefik, containers: [{name: traefik, image: %q,
    args: [--ping, "--entryPoints.web.address=:8000", --providers.kubernetesIngress, --global.checkNewVersion=false],
    readinessProbe: {httpGet: {path: /ping, port: 8080}}}]}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: traefik}, spec: {type: NodePort, selector: {app.kubernetes.io/name: traefik}, ports: [{port: 8000, nodePort: %d}]}}
`

// ingressSteady is how long no request may fail. A cluster moves pods meanwhile.
const ingressSteady = time.Minute

// ingress measures for how long an Ingress fails when one of three servers dies with a pod of Traefik.
func (r *run) ingress(ctx context.Context) error {
	archive := filepath.Join(r.Dir, "traefik.tar")
	image, err := r.saveTraefik(ctx, archive)
	if err != nil {
		return err
	}
	r.notes = append(r.notes, fmt.Sprintf("ingress: the application has a pod on each server; the other two servers are asked in turn, "+
		"until no request has failed or taken a second for %s; vanilla has the same Traefik, with one replica as in its chart", ingressSteady))
	return r.measureOutage(ctx, outage{
		label: "ingress", figure: "one of three servers dies with Traefik: until the Ingress answers steadily",
		roles: []role{server, server, server}, aim: ingressAim, limit: 10 * time.Minute, strike: killTraefik,
		install: func(ctx context.Context, m *machine) error { return m.bake(ctx, archive) },
		open: func(ctx context.Context, c *cluster, o owner) error {
			manifest := fmt.Sprintf(application, r.Built.HelloTag, "") + shopIngress
			if _, lacksTraefik := c.kind.(*vanilla); lacksTraefik {
				manifest += fmt.Sprintf(stockTraefik, image, nodePort)
			}
			if err := o.apply(ctx, manifest); err != nil {
				return err
			}
			return c.machines[0].awaitSteady(ctx, "the Ingress answers", func() bool {
				_, err := c.traefikMachine(ctx)
				return err == nil && allAnswer(c.machines)
			})
		},
	})
}

// saveTraefik writes an archive of Traefik's image, and returns the image's name.
func (r *run) saveTraefik(ctx context.Context, archive string) (string, error) {
	program, programErr := thirdparty.Traefik(ctx)
	version, versionErr := thirdparty.TraefikTag(r.Built.Tree)
	if err := errors.Join(programErr, versionErr); err != nil {
		return "", err
	}
	image, imageErr := thirdparty.ProgramImage(r.Built.Hello, program)
	tag, tagErr := name.NewTag("docker.io/library/traefik:" + version)
	if err := errors.Join(imageErr, tagErr); err != nil {
		return "", err
	}
	return tag.String(), tarball.WriteToFile(archive, tag, image)
}

// traefikMachine returns the first machine with a pod of Traefik. It returns an error unless all those pods are ready.
func (c *cluster) traefikMachine(ctx context.Context) (*machine, error) {
	api, err := c.machines[0].client(ctx)
	if err != nil {
		return nil, err
	}
	pods, err := api.CoreV1().Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{LabelSelector: "app.kubernetes.io/name=traefik"})
	if err != nil {
		return nil, err
	}
	allReady := !slices.ContainsFunc(pods.Items, func(p corev1.Pod) bool { return !podReady(&p) })
	for _, m := range c.machines {
		if allReady && slices.ContainsFunc(pods.Items, func(p corev1.Pod) bool { return p.Spec.NodeName == m.name }) {
			return m, nil
		}
	}
	return nil, errors.New("the pods of Traefik are not ready")
}

func killTraefik(ctx context.Context, c *cluster, limit time.Duration) (time.Duration, error) {
	victim, err := c.traefikMachine(ctx)
	if err != nil {
		return 0, err
	}
	others := slices.DeleteFunc(slices.Clone(c.machines), func(m *machine) bool { return m == victim })
	killed := make(chan error, 1)
	go func() { killed <- victim.kill() }() // the time runs while its namespaces are cleaned up
	took, err := steadily(ctx, ingressSteady, limit, func() bool { return allAnswer(others) })
	if killErr := <-killed; killErr != nil {
		return 0, killErr
	}
	return took, err
}

func allAnswer(machines []*machine) bool {
	return !slices.ContainsFunc(machines, func(m *machine) bool { return m.fetchPage(time.Second) != nil })
}
