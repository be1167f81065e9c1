package helm

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	helmv1 "github.com/k3s-io/helm-controller/pkg/apis/helm.cattle.io/v1"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	releasev1 "helm.sh/helm/v4/pkg/release/v1"
	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	typed "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/utils/ptr"

	"github.com/cairn-os/cairn/pkg/linux/smallfile"
)

// maxStaticChart limits a chart in the static directory, in bytes. Helm keeps a release, with its chart, in a Secret of 1 MiB.
const maxStaticChart = 16 << 20

// chartFile is a job's chart, unless Helm downloads it.
const chartFile = "./chart.tgz"

// staticURL is where k3s serves the files of a server's folder static.
const staticURL = "https://%{KUBERNETES_API}%/static/"

// job is one run of Helm.
type job struct {
	args       []string
	files      map[string][]byte // in its working directory
	unwatched  []string          // files whose changes cause no upgrade
	access     []string          // those of args that say how to download the chart
	policy     helmv1.FailurePolicy
	serverSide helmv1.ServerSide

	// The following are for charts with a Translator.
	ignored  []string // values of the HelmChartConfig
	problem  error    // why the HelmChartConfig cannot be read
	fallback *job     // the same job without the HelmChartConfig
}

// digest changes when the release must be upgraded.
func (j *job) digest() string {
	h := sha256.New()
	fmt.Fprintf(h, "%q", j.args)
	if j.problem != nil {
		fmt.Fprint(h, j.problem)
	}
	for _, name := range slices.Sorted(maps.Keys(j.files)) {
		if !slices.Contains(j.unwatched, name) {
			fmt.Fprintf(h, "%s%x", name, sha256.Sum256(j.files[name]))
		}
	}
	return fmt.Sprintf("%.16x", h.Sum(nil))
}

// after returns the job for a release with these revisions. What it changes is no part of the digest, and so causes no upgrade.
func (j *job) after(revisions []*releasev1.Release) *job {
	next := *j
	// Without --reset-values, Helm takes those of the last revision if it gets none.
	next.args = slices.Concat(j.args[:1], []string{"--reset-values"}, j.args[1:])
	if !j.appliesServerSide(revisions) { // Helm would refuse the flag
		next.args = slices.DeleteFunc(next.args, func(arg string) bool { return arg == "--force-conflicts=true" })
	}
	return &next
}

// appliesServerSide reports whether Helm will use server-side apply. Unless it is told, it does as for the newest revision.
func (j *job) appliesServerSide(revisions []*releasev1.Release) bool {
	switch {
	case j.serverSide == helmv1.ServerSideFalse:
		return false
	case j.serverSide == helmv1.ServerSideTrue, upgradesFrom(revisions) == nil:
		return true
	}
	newest := slices.MaxFunc(revisions, func(a, b *releasev1.Release) int { return a.Version - b.Version })
	return newest.ApplyMethod == string(releasev1.ApplyMethodServerSideApply)
}

// flag adds a flag unless its value is empty or false.
func (j *job) flag(name string, value any) {
	if value != "" && value != false {
		j.args = append(j.args, fmt.Sprintf("--%s=%v", name, value))
	}
}

// file adds a flag that names a new file, and returns the name.
func (j *job) file(flag string, content []byte) string {
	name := fmt.Sprintf("%s-%d", flag, len(j.files))
	j.files[name] = content
	j.flag(flag, name)
	return name
}

func timeout(chart *helmv1.HelmChart) time.Duration {
	if limit := chart.Spec.Timeout; limit != nil && limit.Duration > 0 {
		return limit.Duration
	}
	return 5 * time.Minute
}

// newJob returns the run that installs or upgrades a chart. Its arguments are those that k3s's helm-controller gives its Job. Later
// values win: the chart's, those of config, and set.
func newJob(ctx context.Context, o Options, chart *helmv1.HelmChart, config helmv1.HelmChartConfigSpec) (*job, error) {
	core := o.Client.CoreV1()
	spec, secrets := chart.Spec, core.Secrets(chart.Namespace)
	if spec.Timeout != nil && spec.Timeout.Duration < 0 {
		return nil, errors.New("spec.timeout must be a duration such as 300s or 10m")
	}
	if spec.HelmVersion == "v2" {
		return nil, errors.New("spec.helmVersion: Helm 2 is not supported; remove the field")
	}
	j := &job{args: []string{"upgrade", "--install", "--history-max=3"}, files: map[string][]byte{}, policy: spec.FailurePolicy}
	if config.FailurePolicy != "" && config.FailurePolicy != helmv1.FailurePolicyReinstall { // which is its default
		j.policy = config.FailurePolicy
	}
	j.serverSide = cmp.Or(config.ServerSide, spec.ServerSide)
	if spec.TakeOwnership {
		j.serverSide = helmv1.ServerSideFalse
	}
	j.flag("labels", chartLabel+"="+string(chart.UID))
	j.flag("timeout", timeout(chart))
	j.flag("create-namespace", spec.CreateNamespace)
	j.flag("take-ownership", spec.TakeOwnership)
	j.flag("server-side", string(j.serverSide))
	j.flag("force-conflicts", ptr.Deref(config.ForceConflicts, spec.ForceConflicts))
	if err := j.values(ctx, secrets, spec.ValuesContent, spec.Values, spec.ValuesSecrets); err != nil {
		return nil, err
	}
	var err error
	if translate, builtIn := o.Translators[spec.Chart]; builtIn {
		err = j.translated(ctx, o, chart, config, translate)
	} else {
		err = j.values(ctx, secrets, config.ValuesContent, config.Values, config.ValuesSecrets)
	}
	if err != nil {
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(spec.Set)) {
		j.set(key, spec.Set[key])
	}
	source := chartFile
	switch path, isStatic := strings.CutPrefix(spec.Chart, staticURL); {
	case spec.ChartContent != "":
		if j.files[chartFile], err = base64.StdEncoding.DecodeString(spec.ChartContent); err != nil {
			return nil, fmt.Errorf("spec.chartContent: must be a chart's .tgz in base64: %w", err)
		}
	case isStatic:
		j.files[chartFile], err = smallfile.Read(filepath.Join(o.Static, filepath.Clean("/"+path)), maxStaticChart)
	case spec.Chart == "":
		return nil, errors.New("needs spec.chart or spec.chartContent")
	default:
		before := len(j.args)
		source, err = spec.Chart, j.repository(ctx, core, chart)
		j.access = slices.Clone(j.args[before:])
		if spec.Repo != "" && !strings.Contains(source, "://") {
			source = filepath.Base(source) // k3s takes REPOSITORY/CHART, too
		}
	}
	j.args = append(j.args, "--", chart.Name, source)
	return j, err
}

// translated adds the values of a chart that is part of Cairn. Nothing in the HelmChartConfig keeps such a chart from being installed.
func (j *job) translated(ctx context.Context, o Options, chart *helmv1.HelmChart, config helmv1.HelmChartConfigSpec, translate Translator) error {
	given := &job{files: map[string][]byte{}}
	j.problem = given.values(ctx, o.Client.CoreV1().Secrets(chart.Namespace), config.ValuesContent, config.Values, config.ValuesSecrets)
	if isTransient(j.problem) {
		return j.problem
	}
	merged := map[string]any{}
	for _, arg := range given.args {
		more, err := loader.LoadValues(bytes.NewReader(given.files[strings.TrimPrefix(arg, "--values=")]))
		if err != nil {
			j.problem = fmt.Errorf("the values of the HelmChartConfig: %w", err)
		}
		merged = loader.MergeMaps(merged, more)
	}
	values, ignored, err := translate(merged)
	if err != nil {
		return err
	}
	text, err := json.Marshal(values)
	if err != nil {
		return err
	}
	j.file("values", text)
	j.ignored = ignored
	if len(given.args) > 0 || j.problem != nil {
		j.fallback, err = newJob(ctx, o, chart, helmv1.HelmChartConfigSpec{})
	}
	return err
}

func (j *job) set(key string, value intstr.IntOrString) {
	if value.Type == intstr.Int || slices.Contains([]string{"true", "false", "null"}, strings.ToLower(value.StrVal)) {
		j.flag("set", key+"="+value.String())
		return
	}
	j.flag("set-string", key+"="+regexp.MustCompile(`\\.|,`).ReplaceAllStringFunc(value.StrVal, func(s string) string {
		if s == "," { // it would begin the next key
			return `\,`
		}
		return s
	}))
}

func (j *job) values(ctx context.Context, secrets typed.SecretInterface, text string, structured *apiextensionsv1.JSON, from []helmv1.SecretSpec) error {
	if text != "" {
		j.file("values", []byte(text))
	}
	if structured != nil {
		j.file("values", structured.Raw)
	}
	for _, s := range from {
		secret, err := secrets.Get(ctx, s.Name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) && s.IgnoreUpdates {
			secret = &corev1.Secret{}
		} else if err != nil {
			return fmt.Errorf("valuesSecrets: %w", err)
		}
		for _, key := range s.Keys {
			content, ok := secret.Data[key]
			if name := j.file("values", content); s.IgnoreUpdates {
				j.unwatched = append(j.unwatched, name)
			} else if !ok {
				return fmt.Errorf("valuesSecrets: the Secret %s has no key %s", s.Name, key)
			}
		}
	}
	return nil
}

// repository adds what Helm needs to download a chart.
func (j *job) repository(ctx context.Context, core typed.CoreV1Interface, chart *helmv1.HelmChart) error {
	spec := chart.Spec
	j.flag("repo", spec.Repo)
	j.flag("version", spec.Version)
	j.flag("pass-credentials", spec.AuthPassCredentials)
	j.flag("insecure-skip-tls-verify", spec.InsecureSkipTLSVerify)
	j.flag("plain-http", spec.PlainHTTP)
	cas := spec.RepoCA
	if spec.RepoCAConfigMap != nil {
		m, err := core.ConfigMaps(chart.Namespace).Get(ctx, spec.RepoCAConfigMap.Name, metav1.GetOptions{})
		if err != nil {
			return fmt.Errorf("spec.repoCAConfigMap: %w", err)
		}
		cas += "\n" + strings.Join(slices.Sorted(maps.Values(m.Data)), "\n")
	}
	if cas != "" {
		j.file("ca-file", []byte(cas))
	}
	if spec.AuthSecret != nil {
		s, err := core.Secrets(chart.Namespace).Get(ctx, spec.AuthSecret.Name, metav1.GetOptions{})
		if err != nil {
			return fmt.Errorf("spec.authSecret: %w", err)
		}
		j.flag("username", string(s.Data[corev1.BasicAuthUsernameKey]))
		j.flag("password", string(s.Data[corev1.BasicAuthPasswordKey]))
		if certificate := s.Data[corev1.TLSCertKey]; len(certificate) > 0 {
			j.unwatched = append(j.unwatched, j.file("cert-file", certificate), j.file("key-file", s.Data[corev1.TLSPrivateKeyKey]))
		}
	}
	if spec.DockerRegistrySecret != nil {
		s, err := core.Secrets(chart.Namespace).Get(ctx, spec.DockerRegistrySecret.Name, metav1.GetOptions{})
		if err != nil {
			return fmt.Errorf("spec.dockerRegistrySecret: %w", err)
		}
		j.unwatched = append(j.unwatched, j.file("registry-config", s.Data[corev1.DockerConfigJsonKey]))
	}
	return nil
}
