package deploy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"
	"k8s.io/klog/v2"

	"github.com/cairn-os/cairn/hack/apiservertest"
	"github.com/cairn-os/cairn/pkg/kube/errorlog"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// planted stands for a password.
const planted = "73914628"

const pod = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: a}\nspec:\n selector: {matchLabels: {a: b}}\n template:\n  metadata: {labels: {a: b}}\n  spec:\n   containers:\n   - name: c\n     image: i\n     "

// mistakes are manifests and the summaries of their errors.
var mistakes = map[string]string{
	secret + "stringData:\n  pin: " + planted:                       "Secret a: stringData.pin must be text: put it in quotes",
	secret + "stringData: {a: " + planted + ", b: " + planted + "}": "must be text: put it in quotes",
	secret + "stringData:\n  password:x" + planted:                  "Secret a: stringData must be keys and values",
	secret + "stringData: {password:x" + planted + "}":              "Secret a: data has an invalid value",
	pod + "env: [{name: P, value: a,x" + planted + "}]":             `env[name="P"] has an unknown field`,
	secret + "data: {pin: x" + planted + "!}":                       "Secret a: a value is not base64",
	secret + "pin:" + planted + ": a":                               "Secret a: pin is an unknown field",
	secret + "stringData: {pin: *x" + planted + "}":                 "document 1: it is not valid YAML",
	secret + "stringData: {pin: !!int x" + planted + "}":            "document 1: it is not valid YAML",
	secret + "stringData: {{x" + planted + "}}":                     "document 1: it is not valid YAML",
	secret + "stringData:\n  pin: a: x" + planted:                   "document 1: line 5: mapping values are not allowed",
	secret + "--- x" + planted:                                      "document 1: it is not valid YAML",
	"x" + planted:                                                   "document 1: it is not an object",
	strings.Replace(secret, "}", ", annotations: x"+planted+"}", 1): "Secret a: metadata.annotations must be keys and values",
	strings.Replace(secret, "}", ", labels: {a: "+planted+"!}}", 1): "Secret a: metadata.labels has an invalid value",
	strings.Replace(secret, "}", ", labels: {store: 0421}}", 1):     "Secret a: metadata.labels.store must be text: put it in quotes",
	strings.Replace(secret, "}", ", namespace: none}", 1):           "Secret a: its namespace does not exist",
	strings.Replace(secret, "Secret", "Secrets", 1):                 "Secrets a: the cluster does not know this kind",
	pod + "env: [{name: PIN, value: " + planted + "}]":              `Deployment a: spec.template.spec.containers[name="c"].env[name="PIN"].value must be text`,
	pod + "env: [{name: A}, {name: A, value: " + planted + "}]":     "Deployment a: ",
	pod + "imagePullPolicy: x" + planted:                            "Deployment a: spec.template.spec.containers[0].imagePullPolicy has an unsupported value",
	pod + "resources: {limits: {memory: x" + planted + "}}":         "Deployment a: a quantity is not valid",
}

// lockedBuffer is a log that is read while it is written.
type lockedBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// TestWithAPIServer has all cases, since a process can run only one API server.
func TestWithAPIServer(t *testing.T) {
	var written lockedBuffer
	log := slog.New(slog.NewTextHandler(&written, nil))
	klog.SetSlogLogger(log)
	errorlog.Install()
	api := apiservertest.Start(t)
	config := api.Config(apiservertest.Admin)
	config.WarningHandlerWithContext = WarningHandler{}
	d := dynamic.NewForConfigOrDie(config)
	a, err := New(t.Context(), api.Client(t, apiservertest.Admin), d)
	if err != nil {
		t.Fatal(err)
	}
	t.Run("no text quotes a value", func(t *testing.T) {
		testSummaries(t, a)
		var events string
		await(t, "an Event for each mistake", func() bool {
			list, err := a.client.CoreV1().Events("").List(t.Context(), metav1.ListOptions{FieldSelector: "reason=ApplyManifestFailed"})
			events = fmt.Sprint(list)
			return err == nil && len(list.Items) == len(mistakes)
		})
		for name, text := range map[string]string{"Events": events, "the status": fmt.Sprint(Diagnose(t.Context(), d)), "the log": written.String()} {
			for line := range strings.Lines(text) {
				if strings.Contains(line, planted) {
					t.Errorf("a value in %s: %s", name, line)
				}
			}
		}
	})
	t.Run("a bad file waits for a change", func(t *testing.T) { testBadFiles(t, a, log, &written) })
}

func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	if retry.Poll(ctx, 100*time.Millisecond, func(context.Context) bool { return done() }) != nil {
		t.Fatal("waited in vain for", what)
	}
}

func statusOf(t *testing.T, a *Applier, name string) status {
	t.Helper()
	u, err := a.load(t.Context(), Manifest{Name: name})
	if err != nil {
		t.Fatal(err)
	}
	return u.stored.Status
}

func testSummaries(t *testing.T, a *Applier) {
	number, quoting := 0, 0
	for text, want := range mistakes {
		number++
		name := fmt.Sprint("mistake-", number)
		err := a.Sync(t.Context(), Manifest{Name: name, Source: name, Text: []byte(text)})
		s := statusOf(t, a, name)
		if !strings.Contains(s.Summary, want) || !strings.HasSuffix(fmt.Sprint(err), s.Summary) || strings.Contains(fmt.Sprint(err), planted) {
			t.Errorf("Sync(%q) = %v, of the error %q; want %q and no value", text, err, s.Error, want)
		}
		if strings.Contains(s.Error, planted) {
			quoting++
		}
	}
	if quoting == 0 {
		t.Error("no Addon has the full text of its error")
	}
}

func testBadFiles(t *testing.T, a *Applier, log *slog.Logger, written *lockedBuffer) {
	dir := t.TempDir()
	good := strings.Replace(secret, "name: a", "name: shop", 1)
	write := func(name, text string, modified int64) {
		t.Helper()
		path := filepath.Join(dir, name)
		if err := errors.Join(os.WriteFile(path, []byte(text), 0o600), os.Chtimes(path, time.Time{}, time.Unix(modified, 0))); err != nil {
			t.Fatal(err)
		}
	}
	write("prices.json", priceList(23_000_000), 1)
	write("shop.yaml", strings.Replace(good, "}", "]", 1), 1)
	ctx, cancel := context.WithCancel(t.Context())
	var following sync.WaitGroup
	following.Go(func() { a.Follow(ctx, "hub", dir, log) })
	defer following.Wait()
	defer cancel()
	attempts := func() int { return strings.Count(written.String(), "manifests not applied") }
	await(t, "the first attempt", func() bool { return attempts() > 0 })
	if got := statusOf(t, a, "prices"); got.State != stateFailed || got.Summary != errLargeFile.Error() {
		t.Errorf("the Addon of a large file = %+v; want it refused", got)
	}
	write("shop.yaml", good, 1) // only a second parse would notice
	before := attempts()
	await(t, "another attempt", func() bool { return attempts() > before })
	if got := statusOf(t, a, "shop"); got.State != stateFailed {
		t.Errorf("the Addon = %+v; want the file not to be parsed again", got)
	}
	write("shop.yaml", good, 2)
	await(t, "the changed file", func() bool { return statusOf(t, a, "shop").State == stateApplied })
	if got := statusOf(t, a, "shop"); got.Summary != "" {
		t.Errorf("the Addon = %+v; want no error", got)
	}
}

func TestWarningSummary(t *testing.T) {
	for text, want := range map[string]string{
		`would violate PodSecurity "baseline:latest": host namespaces (hostPID=true)`:              `would violate PodSecurity "baseline:latest": host namespaces`,
		`spec.containers[0].env[1]: hides previous definition of "A", which may be dropped`:        `spec.containers[0].env[1]: hides previous definition of "A"`,
		"v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice":              "v1 Endpoints is deprecated in v1.33+",
		`spec.containers[0].resources.limits[memory]: fractional byte value "` + planted + `m" is`: "the API server warns about spec.containers[0].resources.limits[memory]",
		"a webhook finds " + planted + " too short":                                                "the API server warns about it",
	} {
		if got := (warning{reference{Kind: "Pod", Name: "a"}, text}).summary(); got != "Pod a: "+want {
			t.Errorf("summary of %q = %q; want %q", text, got, want)
		}
	}
}
