package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/bench"
	"github.com/cairn-os/cairn/hack/bench/shop"
)

const (
	shopMiB  = 2048
	shopPods = 20
	// shopLimit is how long an emulated machine may take to install the shop.
	shopLimit = 30 * time.Minute
)

// shop measures a server in QEMU that has what a real shop has, and compares the memory that Cairn uses with what it keeps from pods.
func (r *run) shop(ctx context.Context) (err error) {
	r.step.Update("start")
	m, err := r.bootVM(ctx, r.Built, shopMiB)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.Kill()) }()
	node, err := m.api.CoreV1().Nodes().Get(ctx, m.Name(), metav1.GetOptions{})
	if err != nil {
		return err
	}
	reserve := mebibytes(node.Status.Capacity.Memory().Value() - node.Status.Allocatable.Memory().Value())
	r.step.Update("install")
	if err := m.installShop(ctx, r.Built.HelloTag); err != nil {
		return err
	}
	installed, err := m.usedWithoutPods(ctx)
	if err != nil {
		return err
	}
	var idle float64
	if err := r.sample(ctx, r.Plan.Rest, func() error {
		used, err := m.usedWithoutPods(ctx)
		idle += used / samples
		return err
	}); err != nil {
		return err
	}
	const label = "shop with 2 GiB in QEMU: "
	r.add(label+"kept from pods", "MiB", bench.Budget{}, reserve, math.NaN())
	r.add(label+"in use without pods, just installed", "MiB", bench.Budget{}, installed, math.NaN())
	r.add(label+"in use without pods, idle", "MiB", bench.AtMost(math.Round(reserve)), idle, math.NaN())
	r.notes = append(r.notes, fmt.Sprintf("shop: %s, and %d pods; kept from pods is the Node's capacity less its allocatable", shop.Summary(), shopPods))
	if err := m.owner.run(ctx, "kubectl rollout status --timeout=1m deployment/shop"); err != nil {
		return fmt.Errorf("the shop does not work any more: %w", err)
	}
	return m.noteProcesses(ctx, r, "shop")
}

// installShop applies the shop's CRDs and objects, and waits until its pods run.
func (m *vm) installShop(ctx context.Context, image string) error {
	ctx, cancel := context.WithTimeout(ctx, shopLimit)
	defer cancel()
	crds, objects, err := shop.Manifests()
	if err != nil {
		return err
	}
	if err := m.owner.write(map[string]string{
		"crds.json": string(crds), "objects.json": string(objects), "pods.yaml": fmt.Sprintf(shopDeployment, shopPods, image),
	}); err != nil {
		return err
	}
	if err := m.owner.run(ctx,
		"kubectl apply --server-side --filename=crds.json",
		"kubectl wait --for=condition=Established --timeout=10m --filename=crds.json",
		"kubectl apply --server-side --filename=objects.json",
		"kubectl apply --filename=pods.yaml",
		"kubectl rollout status deployment/shop",
	); err != nil {
		return err
	}
	return m.owner.useOnce(ctx)
}

const shopDeployment = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: shop}, spec: {replicas: %d, selector: {matchLabels: {app: shop}},
  template: {metadata: {labels: {app: shop}}, spec: {containers: [{name: shop, image: %q, imagePullPolicy: Never}]}}}}`

// usedWithoutPods returns the memory in use, in MiB, less the anonymous memory of the pods' cgroup.
func (m *vm) usedWithoutPods(ctx context.Context) (float64, error) {
	memory, err := m.memory(ctx)
	if err != nil {
		return 0, err
	}
	text, err := m.Run(ctx, "awk '$1 == \"anon\" {print $2}' /sys/fs/cgroup/kubepods/memory.stat")
	if err != nil {
		return 0, err
	}
	pods, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	return memory.used() - mebibytes(pods), err
}
