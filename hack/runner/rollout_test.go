package runner

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/cairn-os/cairn/hack/vm"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// servers are clients of a cluster's servers, one of which answers at any time. One goroutine uses them.
type servers struct {
	all  []*Cluster // the one that answered last is the first
	pace vm.Pace    // of their clocks
}

// clone returns the same clients for another goroutine.
func (s servers) clone() *servers { return &servers{slices.Clone(s.all), s.pace} }

// try asks the servers in turn until one answers, which is the first one to be asked next time.
func (s servers) try(ctx context.Context, do func(context.Context, *Cluster) error) error {
	var errs []error
	for ctx.Err() == nil {
		attempt, done := context.WithTimeout(ctx, s.pace.Real(time.Second))
		err := do(attempt, s.all[0])
		done()
		if err == nil {
			return nil
		}
		errs = append(errs, err)
		copy(s.all, append(slices.Clone(s.all[1:]), s.all[0]))
	}
	return errors.Join(append(errs[max(0, len(errs)-3):], ctx.Err())...)
}

// awaitUpgrade waits until the Upgrade is in a phase, logs what it says of itself, and returns where the nodes are.
func (s servers) awaitUpgrade(ctx context.Context, t *testing.T, phase string) string {
	t.Helper()
	said, got := "", ""
	err := poll(ctx, "the Upgrade is "+phase, func(ctx context.Context) (bool, error) {
		var u struct {
			Status struct{ Phase, Summary, Overview, Version string }
		}
		err := s.try(ctx, func(ctx context.Context, c *Cluster) error {
			raw, err := c.Discovery().RESTClient().Get().AbsPath("/apis/cairn-os.io/v1/upgrades/all").DoRaw(ctx)
			if err != nil {
				return err
			}
			return json.Unmarshal(raw, &u)
		})
		if line := u.Status.Phase + " " + u.Status.Version + ": " + u.Status.Summary; err == nil && line != said {
			said = line
			t.Log(time.Now().Format(time.TimeOnly), line)
		}
		got = u.Status.Overview
		return err == nil && u.Status.Phase == phase, fmt.Errorf("it is %s: %w", said, err)
	})
	if err != nil {
		t.Fatal(err)
	}
	return got
}

// testRollOut upgrades all machines to a version by an Upgrade, which m is told, while a client writes and a Deployment has a
// disruption budget.
func (s servers) testRollOut(ctx context.Context, t *testing.T, m Machine, version string) {
	t.Helper()
	deploySpread(ctx, t, s.all[0], "budget", 4)
	three := intstr.FromInt32(3)
	err := createNew(ctx, s.all[0].PolicyV1().PodDisruptionBudgets(namespace), &policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Name: "budget"},
		Spec:       policyv1.PodDisruptionBudgetSpec{MinAvailable: &three, Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "budget"}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	waitPods(ctx, t, s.all[0], "budget", 4)

	running, stop := context.WithCancel(ctx)
	var watchers sync.WaitGroup
	gap, least := time.Duration(0), 4
	watchers.Go(func() { gap = s.clone().write(running, t) })
	watchers.Go(func() { least = s.clone().leastReady(running, "budget") })
	defer watchers.Wait()
	defer stop()

	begin := time.Now()
	const apply = `printf '{apiVersion: cairn-os.io/v1, kind: Upgrade, metadata: {name: all}, spec: {version: %s, drainTimeout: 2m}}' | kubectl apply -f -`
	if out, err := m.Run(ctx, fmt.Sprintf(apply, version)); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if where := s.awaitUpgrade(ctx, t, "Done"); where != "Done: shop-1 shop-2 shop-3 till-1 till-2" {
		t.Errorf("nodes are %q", where)
	}
	stop()
	watchers.Wait()
	t.Logf("5 machines upgraded in %.0f s of their clocks; the longest time without an accepted write was %.1f s; %d of 4 pods were ready at the least",
		s.pace.Machines(time.Since(begin)).Seconds(), gap.Seconds(), least)
	if gap > 5*time.Second {
		t.Errorf("no write was accepted for %v; want 5s at most", gap)
	}
	if least < 3 {
		t.Errorf("%d pods were ready at the least; the budget wants 3", least)
	}
}

// write writes all the time and returns the longest time without an accepted write, by the machines' clocks. It logs those of
// some length, so that they can be compared with what happened then.
func (s servers) write(ctx context.Context, t *testing.T) (longest time.Duration) {
	last := time.Now()
	for n := 0; ctx.Err() == nil; n++ {
		err := s.try(ctx, func(ctx context.Context, c *Cluster) error {
			text, err := json.Marshal(map[string]any{
				"apiVersion": "v1", "kind": "ConfigMap", "metadata": map[string]any{"name": "written"}, "data": map[string]string{"number": fmt.Sprint(n)},
			})
			if err != nil {
				return err
			}
			return c.CoreV1().RESTClient().Patch("application/apply-patch+yaml").Namespace(namespace).Resource("configmaps").Name("written").
				Param("fieldManager", "test").Param("force", "true").Body(text).Do(ctx).Error()
		})
		if err == nil {
			gap := s.pace.Machines(time.Since(last))
			if gap > time.Second {
				t.Logf("%s: a write was accepted after %.1f s", time.Now().Format(time.TimeOnly), gap.Seconds())
			}
			longest, last = max(longest, gap), time.Now()
		}
		_ = retry.Pause(ctx, 100*time.Millisecond)
	}
	return longest
}

// leastReady returns the smallest number of ready pods of a Deployment that was seen.
func (s servers) leastReady(ctx context.Context, name string) int {
	least := 1 << 10
	for ctx.Err() == nil {
		var pods *corev1.PodList
		err := s.try(ctx, func(ctx context.Context, c *Cluster) (err error) {
			pods, err = c.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{LabelSelector: "app=" + name})
			return err
		})
		if err == nil {
			ready := 0
			for i := range pods.Items {
				if podReady(&pods.Items[i]) {
					ready++
				}
			}
			least = min(least, ready)
		}
		_ = retry.Pause(ctx, 500*time.Millisecond)
	}
	return least
}
