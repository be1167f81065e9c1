package helm

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	helmv1 "github.com/k3s-io/helm-controller/pkg/apis/helm.cattle.io/v1"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"

	"github.com/cairn-os/cairn/pkg/kube/kubeconfig"
)

// Helm's collector aims at memoryAim, and Helm fails at memoryLimit. Both are bytes. The index of a large repository takes 300 MB.
const memoryAim, memoryLimit = 128 << 20, 1 << 30

// chartLabel marks the revisions that a HelmChart has made, by its UID.
const chartLabel = "cairn-os.io/chart"

// release is what Helm has made of a HelmChart.
type release struct {
	chart   *helmv1.HelmChart
	dynamic dynamic.Interface
}

func (r release) namespace() string { return cmp.Or(r.chart.Spec.TargetNamespace, r.chart.Namespace) }
func (r release) driver() string    { return string(cmp.Or(r.chart.Spec.Driver, helmv1.HelmDriverSecret)) }

// records are where Helm keeps revisions.
func (r release) records() dynamic.NamespaceableResourceInterface {
	return r.dynamic.Resource(corev1.SchemeGroupVersion.WithResource(r.driver() + "s"))
}

// states returns the states of the release's revisions. It first deletes the record of a run that a power cut has ended: Helm
// would take that for a run in progress, for ever.
func (r release) states(ctx context.Context) (map[string]bool, error) {
	records := r.records().Namespace(r.namespace())
	list, err := records.List(ctx, metav1.ListOptions{LabelSelector: "owner=helm,name=" + r.chart.Name})
	if err != nil {
		return nil, err
	}
	states := map[string]bool{}
	for _, record := range list.Items {
		if state := record.GetLabels()["status"]; !strings.HasPrefix(state, "pending-") {
			states[state] = true
		} else if err := records.Delete(ctx, record.GetName(), metav1.DeleteOptions{}); err != nil {
			return nil, err
		}
	}
	return states, nil
}

// errAborted says that a release has failed, and its owner wants no retry.
var errAborted = errors.New("failurePolicy is abort: change the HelmChart to try again")

// install runs a job. Unlike k3s, it never uninstalls a release that once worked, because that would delete its volumes.
func (r release) install(ctx context.Context, j *job) error {
	states, err := r.states(ctx)
	if err != nil {
		return err
	}
	if states["uninstalling"] || j.policy == helmv1.FailurePolicyReinstall && len(states) == 1 && states["failed"] && !r.chart.Spec.TakeOwnership {
		if err := r.uninstall(ctx, r.namespace()); err != nil {
			return err
		}
	}
	if err = r.run(ctx, r.namespace(), j); err != nil && j.policy == helmv1.FailurePolicyAbort {
		if states, _ := r.states(ctx); states["failed"] { // else it was the download
			return fmt.Errorf("%w: %w", errAborted, err)
		}
	}
	return err
}

// uninstall removes what the chart has installed in a namespace, or in all. It spares a release of the same name that somebody else made.
func (r release) uninstall(ctx context.Context, namespace string) error {
	list, err := r.records().Namespace(namespace).List(ctx, metav1.ListOptions{LabelSelector: chartLabel + "=" + string(r.chart.UID)})
	if err != nil {
		return err
	}
	j := &job{args: []string{"uninstall", "--timeout=" + timeout(r.chart).String(), "--", r.chart.Name}}
	done := map[string]bool{}
	for _, record := range list.Items {
		if where := record.GetNamespace(); !done[where] {
			done[where], err = true, errors.Join(err, r.run(ctx, where, j))
		}
	}
	return err
}

// run runs Helm as a child, which gives its memory back and can be killed. If memory runs out, the kernel ends it before any pod.
func (r release) run(ctx context.Context, namespace string, j *job) error {
	dir, err := os.MkdirTemp("", "helm-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	for name, content := range j.files {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 2*timeout(r.chart)+5*time.Minute) // hooks before and after, and the download
	defer cancel()
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, "helm", j.args...)
	cmd.Dir, cmd.Stderr = dir, &said
	cmd.Env = append(os.Environ(), "HOME="+dir, "KUBECONFIG="+kubeconfig.Admin, "HELM_NAMESPACE="+namespace, "HELM_DRIVER="+r.driver(),
		fmt.Sprint("GOMEMLIMIT=", memoryAim), "GOGC=100")
	if err := cmd.Start(); err != nil {
		return err
	}
	// Both fail only if it has ended already.
	_ = unix.Prlimit(cmd.Process.Pid, unix.RLIMIT_DATA, &unix.Rlimit{Cur: memoryLimit, Max: memoryLimit}, nil)
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", cmd.Process.Pid), []byte("1000"), 0)
	if err := cmd.Wait(); err != nil {
		if _, why, found := strings.Cut(said.String(), "Error: "); found {
			return fmt.Errorf("helm %s: %s", j.args[0], strings.TrimSpace(why))
		}
		return fmt.Errorf("helm %s: %w: %.300s", j.args[0], err, &said)
	}
	return nil
}
