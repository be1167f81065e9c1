package helm

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	helmv1 "github.com/k3s-io/helm-controller/pkg/apis/helm.cattle.io/v1"
	"golang.org/x/sys/unix"
	releasev1 "helm.sh/helm/v4/pkg/release/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/kube/battery/addon"
	"github.com/cairn-os/cairn/pkg/kube/kubeconfig"
)

// Helm's collector aims at memoryAim, and Helm fails at memoryLimit. Both are bytes. The index of a large repository takes 300 MB.
const memoryAim, memoryLimit = 128 << 20, 1 << 30

// chartLabel marks the revisions that a HelmChart has made, by its UID.
const chartLabel = "cairn-os.io/chart"

// release is what Helm has made of a HelmChart.
type release struct {
	chart   *helmv1.HelmChart
	client  kubernetes.Interface
	dynamic dynamic.Interface
	applier *addon.Applier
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

// install runs a job. Unlike k3s, it never uninstalls a release that once worked or that holds data, and no upgrade deletes data.
func (r release) install(ctx context.Context, j *job) error {
	if err := r.clearFailure(ctx, j.policy); err != nil {
		return err
	}
	current, err := r.current()
	if err != nil {
		return err
	}
	if current != nil {
		if err := r.guard(ctx, j, current); err != nil {
			return err
		}
	}
	if err = r.run(ctx, r.namespace(), j, nil); err != nil && j.policy == helmv1.FailurePolicyAbort {
		if states, _ := r.states(ctx); states["failed"] { // else it was the download
			return fmt.Errorf("%w: %w", errAborted, err)
		}
	}
	if err == nil && current == nil {
		return r.reclaim(ctx)
	}
	return err
}

// clearFailure finishes an uninstallation that a power cut has ended. It also uninstalls a release that has never worked, if the policy
// asks for that and the release holds no data: the pods of a failed installation may have run and written.
func (r release) clearFailure(ctx context.Context, policy helmv1.FailurePolicy) error {
	states, err := r.states(ctx)
	if err != nil {
		return err
	}
	if states["uninstalling"] {
		return r.uninstall(ctx, r.namespace())
	}
	if !wantsReinstall(policy, r.chart.Spec.TakeOwnership, states) {
		return nil
	}
	failed, err := r.current()
	if failed == nil {
		return err
	}
	manifest := failed.Manifest + hooks(failed, releasev1.HookPreInstall, releasev1.HookPostInstall)
	if holdsData, err := r.applier.HoldsData(ctx, r.namespace(), manifest); holdsData || err != nil {
		return err
	}
	return r.uninstall(ctx, r.namespace())
}

// wantsReinstall reports whether a failure policy asks to uninstall a release whose revisions have these states.
func wantsReinstall(policy helmv1.FailurePolicy, takeOwnership bool, states map[string]bool) bool {
	if policy != helmv1.FailurePolicyReinstall || takeOwnership { // what it took over was there before
		return false
	}
	neverWorked := len(states) == 1 && states["failed"]
	return neverWorked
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
			done[where], err = true, errors.Join(err, r.run(ctx, where, j, nil))
		}
	}
	return err
}

// run runs Helm as a child, which gives its memory back and can be killed. If memory runs out, the kernel ends it before any pod.
func (r release) run(ctx context.Context, namespace string, j *job, stdout io.Writer) error {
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
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, stdout, &said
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
