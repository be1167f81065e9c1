package helm

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	helmv1 "github.com/k3s-io/helm-controller/pkg/apis/helm.cattle.io/v1"
	"golang.org/x/sys/unix"
	"helm.sh/helm/v4/pkg/release/common"
	releasev1 "helm.sh/helm/v4/pkg/release/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"

	"github.com/cairn-os/cairn/pkg/kube/kubeconfig"
	"github.com/cairn-os/cairn/pkg/layout"
)

// Helm's collector aims at memoryAim, and Helm fails at memoryLimit. Both are bytes. The index of a large repository takes 300 MB.
const memoryAim, memoryLimit = 128 << 20, 1 << 30

// chartLabel marks the revisions that a HelmChart has made, by its UID.
const chartLabel = "cairn-os.io/chart"

// release is what Helm has made of a HelmChart, during one task.
type release struct {
	Options
	chart *helmv1.HelmChart

	warnings []string // of Helm's last run
	done     string   // the digest of the job, once that needs no retry
}

func targetNamespace(chart *helmv1.HelmChart) string {
	return cmp.Or(chart.Spec.TargetNamespace, chart.Namespace)
}

func (r *release) namespace() string { return targetNamespace(r.chart) }
func (r *release) driver() string {
	return string(cmp.Or(r.chart.Spec.Driver, helmv1.HelmDriverSecret))
}

// records are where Helm keeps revisions.
func (r *release) records() dynamic.NamespaceableResourceInterface {
	return r.Dynamic.Resource(corev1.SchemeGroupVersion.WithResource(r.driver() + "s"))
}

// exists reports whether Helm has a revision of the release that is not uninstalled.
func (r *release) exists(ctx context.Context) (bool, error) {
	selector := "owner=helm,status notin (uninstalled,superseded),name=" + r.chart.Name
	list, err := r.records().Namespace(r.namespace()).List(ctx, metav1.ListOptions{LabelSelector: selector})
	return err == nil && len(list.Items) > 0, err
}

// states returns the states of the release's revisions. A run that was cancelled, or that a power cut has ended, first becomes a failed
// one, and the hook that it waited for is deleted. Helm would take it for a run in progress, for ever.
func (r *release) states(ctx context.Context) (map[string]bool, error) {
	if err := r.deleteHookRuns(ctx, releasev1.HookPhaseRunning); err != nil {
		return nil, err
	}
	list, err := r.records().Namespace(r.namespace()).List(ctx, metav1.ListOptions{LabelSelector: "owner=helm,name=" + r.chart.Name})
	if err != nil {
		return nil, err
	}
	states := map[string]bool{}
	for _, record := range list.Items {
		state := record.GetLabels()["status"]
		if strings.HasPrefix(state, "pending-") {
			if state, err = "failed", r.markFailed(record.GetName()); err != nil {
				return nil, fmt.Errorf("end the interrupted revision %s: %w", record.GetName(), err)
			}
		}
		states[state] = true
	}
	return states, nil
}

// markFailed keeps the record, because it lists the objects that the run may have created.
func (r *release) markFailed(key string) error {
	found, err := r.storage().Get(key)
	if err != nil {
		return err
	}
	revision, ok := found.(*releasev1.Release)
	if !ok || revision.Info == nil {
		return errUnknownFormat
	}
	revision.SetStatus(common.StatusFailed, "Helm was interrupted")
	for _, h := range revision.Hooks {
		if h.LastRun.Phase == releasev1.HookPhaseRunning {
			h.LastRun.Phase = releasev1.HookPhaseFailed
		}
	}
	return r.storage().Update(key, revision)
}

// errAborted says that a release has failed, and its owner wants no retry.
var errAborted = errors.New("failurePolicy is abort: change the HelmChart to try again")

// install runs a job. If that fails and the release has never worked, it runs the job's fallback, and still returns the error.
func (r *release) install(ctx context.Context, j *job) error {
	if err := r.protect(ctx); err != nil {
		return err
	}
	err := j.problem
	if err == nil {
		err = r.installOnce(ctx, j)
	}
	if err == nil || j.fallback == nil || ctx.Err() != nil {
		return err
	}
	if states, statesErr := r.states(ctx); statesErr != nil || states["deployed"] {
		return errors.Join(err, statesErr)
	}
	if fallbackErr := r.installOnce(ctx, j.fallback); fallbackErr != nil {
		return errors.Join(err, fallbackErr)
	}
	return fmt.Errorf("installed without its HelmChartConfig: %w", err)
}

// installOnce runs a job. Unlike k3s, it never uninstalls a release that once worked or that holds data, and no upgrade deletes data.
func (r *release) installOnce(ctx context.Context, j *job) error {
	if err := r.clearFailure(ctx, j.policy); err != nil {
		return err
	}
	if err := r.mapRemovedAPIs(); err != nil {
		return err
	}
	j, err := r.download(ctx, j)
	if err != nil {
		return err
	}
	revisions, err := r.revisions()
	if err != nil {
		return err
	}
	j = j.after(revisions)
	current := upgradesFrom(revisions)
	if current != nil {
		if err := r.guard(ctx, j, current); err != nil {
			return err
		}
	}
	if err = r.run(ctx, j, nil); err != nil && j.policy == helmv1.FailurePolicyAbort {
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
func (r *release) clearFailure(ctx context.Context, policy helmv1.FailurePolicy) error {
	states, err := r.states(ctx)
	if err != nil {
		return err
	}
	if states["uninstalling"] {
		return r.uninstall(ctx)
	}
	if !wantsReinstall(policy, r.chart.Spec.TakeOwnership, states) {
		return nil
	}
	failed, err := r.current()
	if failed == nil {
		return err
	}
	manifest := failed.Manifest + hooks(failed, releasev1.HookPreInstall, releasev1.HookPostInstall)
	if holdsData, err := r.Applier.HoldsData(ctx, r.namespace(), manifest); holdsData || err != nil {
		return err
	}
	return r.uninstall(ctx)
}

// wantsReinstall reports whether a failure policy asks to uninstall a release whose revisions have these states.
func wantsReinstall(policy helmv1.FailurePolicy, takeOwnership bool, states map[string]bool) bool {
	if policy != helmv1.FailurePolicyReinstall || takeOwnership { // what it took over was there before
		return false
	}
	neverWorked := len(states) == 1 && states["failed"]
	return neverWorked
}

// uninstallAll also uninstalls the releases in namespaces that were the chart's target earlier.
func (r *release) uninstallAll(ctx context.Context) error {
	namespaces, err := r.protected(ctx)
	for _, namespace := range namespaces {
		there := &release{Options: r.Options, chart: r.chart.DeepCopy()}
		there.chart.Spec.TargetNamespace = namespace
		err = errors.Join(err, there.uninstall(ctx))
	}
	return err
}

// uninstall removes what the chart has installed. It spares a release of the same name that somebody else made.
func (r *release) uninstall(ctx context.Context) error {
	list, err := r.records().Namespace(r.namespace()).List(ctx, r.ofChart())
	if err != nil || len(list.Items) == 0 {
		return err
	}
	if err := r.deleteHookRuns(ctx, releasev1.HookPhaseRunning, releasev1.HookPhaseFailed); err != nil {
		return err
	}
	if err := r.mapRemovedAPIs(); err != nil {
		return err
	}
	return r.run(ctx, &job{args: []string{"uninstall", "--timeout=" + timeout(r.chart).String(), "--", r.chart.Name}}, nil)
}

// run runs Helm as a child, which gives its memory back and can be killed. If memory runs out, the kernel ends it before any pod.
func (r *release) run(ctx context.Context, j *job, stdout io.Writer) error {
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
	args, err := json.Marshal(j.args)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "helm", layout.HelmArgsOnStdin) // they hold passwords and values, and ps shows a command line
	cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr = dir, bytes.NewReader(args), stdout, &said
	cmd.Env = append(os.Environ(), "HOME="+dir, "KUBECONFIG="+kubeconfig.Admin, "HELM_NAMESPACE="+r.namespace(), "HELM_DRIVER="+r.driver(),
		fmt.Sprint("GOMEMLIMIT=", memoryAim))
	if err := r.Resolver.start(cmd, r.chart.Namespace); err != nil {
		return err
	}
	// Both fail only if it has ended already.
	_ = unix.Prlimit(cmd.Process.Pid, unix.RLIMIT_DATA, &unix.Rlimit{Cur: memoryLimit, Max: memoryLimit}, nil)
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", cmd.Process.Pid), []byte("1000"), 0)
	err = cmd.Wait()
	r.warnings = warningsOf(said.String())
	if err != nil {
		if _, why, found := strings.Cut(said.String(), "Error: "); found {
			return fmt.Errorf("helm %s: %s", j.args[0], strings.TrimSpace(why))
		}
		return fmt.Errorf("helm %s: %w: %.300s", j.args[0], err, &said)
	}
	return nil
}

// warningLine matches the three forms in which Helm prints its own warnings and those of the API server. The text is quoted or bare.
var warningLine = regexp.MustCompile(`(?m)("Warning: (?:[^"\\]|\\.)*")|level=WARN msg=("(?:[^"\\]|\\.)*")|^(Warning: .*)`)

// warningsOf returns the warnings in Helm's standard error, each once.
func warningsOf(said string) []string {
	var all []string
	for _, match := range warningLine.FindAllStringSubmatch(said, -1) {
		text := cmp.Or(match[1:]...)
		if unquoted, err := strconv.Unquote(text); err == nil {
			text = unquoted
		}
		if text = strings.TrimPrefix(text, "Warning: "); !slices.Contains(all, text) {
			all = append(all, text)
		}
	}
	return all
}
