package support

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
)

// collect writes a bundle and returns its files.
func collect(t *testing.T, collectors ...Collector) (files map[string]string, failed int) {
	t.Helper()
	var out bytes.Buffer
	b := Bundle{
		Dir: "top", Collectors: collectors, Mask: strings.NewReplacer("hunter2", "(secret)").Replace, Timeout: time.Minute,
		Progress: func(line string) {
			if strings.Contains(line, "hunter2") {
				t.Errorf("the progress has a secret: %s", line)
			}
		},
	}
	failed, err := b.Write(t.Context(), &out)
	if err != nil {
		t.Fatal(err)
	}
	zipped, err := gzip.NewReader(&out)
	if err != nil {
		t.Fatal(err)
	}
	files = map[string]string{}
	for archive := tar.NewReader(zipped); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files, failed
		} else if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(archive)
		files[strings.TrimPrefix(h.Name, "top/")] = string(text)
	}
}

func TestFailuresStopNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stuck := make(chan struct{})
		defer close(stuck)
		writes := func(name, text string, then func() error) Collector {
			return Text(name, func(_ context.Context, w io.Writer) error {
				if _, err := io.WriteString(w, text); err != nil {
					return err
				}
				return then()
			})
		}
		got, failed := collect(t,
			writes("hangs", "first\nhunt", func() error { <-stuck; return nil }),
			writes("fails", "", func() error { return errors.New("wrong\nhunter2") }),
			writes("panics", "", func() error { panic("a bug") }),
			writes("large", strings.Repeat("x", maxCollected+1), nil),
			writes("works", "is hunter2", func() error { return nil }),
		)
		want := map[string]string{
			"hangs": "first\n", "works": "is (secret)",
			SummaryFile: "fails: INCOMPLETE: wrong; (secret)\nhangs: INCOMPLETE: no answer within 1m0s\n" +
				"large: INCOMPLETE: more than 16 MiB; the rest is left out\npanics: INCOMPLETE: panic: a bug\nworks: ok\n",
		}
		if diff := cmp.Diff(want, got); diff != "" || failed != 4 {
			t.Errorf("%d failed; want 4. Files (-want +got):\n%s", failed, diff)
		}
	})
}

func TestFilesAndPrograms(t *testing.T) {
	dir := t.TempDir()
	public, key, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "till"}, NotBefore: time.Unix(0, 0), NotAfter: time.Unix(86400, 0)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	if err != nil {
		t.Fatal(err)
	}
	pair, logs := filepath.Join(dir, "till.pem"), filepath.Join(dir, "logs")
	if err := errors.Join(
		os.WriteFile(pair, append(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...), 0o600),
		os.Mkdir(logs, 0o700), os.WriteFile(logs+"/node.log", []byte("one\n"), 0o600), os.Symlink(pair, logs+"/link.log"),
	); err != nil {
		t.Fatal(err)
	}
	got, _ := collect(t, Logs("logs", logs), Logs("none", dir+"/none"), Certificates("certificates", dir), Programs("programs", "false", "echo a b"))
	want := map[string]string{
		"logs/node.log": "one\n", "programs": "# false\n# echo a b\na b\n",
		"certificates": pair + ": CN=till, signed by till, valid from 1970-01-01T00:00:00Z to 1970-01-02T00:00:00Z\n",
		SummaryFile:    "certificates: ok\nlogs: ok\nnone: ok\nprograms: INCOMPLETE: false: exit status 1\n",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("files (-want +got):\n%s", diff)
	}
}

func TestPods(t *testing.T) {
	const container = `{"name": "app", "image": "shop:1", "command": ["planted"], "args": ["planted"], "env": [{"name": "A", "value": "planted"}],
		"livenessProbe": {"httpGet": {"httpHeaders": [{"name": "A", "value": "planted"}]}}}`
	pages := map[string]string{
		"": `{"metadata": {"continue": "more"}, "items": [{"metadata": {"name": "first", "annotations": {"last-applied": "planted"}},
			"spec": {"containers": [` + container + `], "initContainers": [` + container + `], "ephemeralContainers": [` + container + `]},
			"status": {"message": "planted", "conditions": [{"type": "Gate", "message": "planted"}], "containerStatuses": [{
			"state": {"waiting": {"reason": "RunContainerError", "message": "exec: \"x planted\": permission denied"}}, "lastState": {"terminated": {"exitCode": 7, "startedAt": null, "message": "planted"}}}]}}]}`,
		"more": `{"items": [{"metadata": {"name": "second"}}]}`,
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/api/v1/pods" || r.FormValue("fieldSelector") != "spec.nodeName=till-1" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		io.WriteString(w, pages[r.FormValue("continue")])
	}))
	defer server.Close()
	api := API(func() (kubeclient.Client, error) {
		address, err := url.Parse(server.URL)
		return kubeclient.Client{HTTP: server.Client(), Server: address}, err
	})
	got, _ := collect(t, api.Pods("pods", "till-1"), api.Events("events"))
	for _, want := range []string{`"first"`, `"second"`, `"shop:1"`, `"exitCode":7`, `"RunContainerError","message":"permission denied"`} {
		if !strings.Contains(got["pods"], want) || strings.Contains(got["pods"], "planted") {
			t.Errorf("want %s and nothing planted in\n%s", want, got["pods"])
		}
	}
	if want := "events: INCOMPLETE: list events: the API server answers 403 Forbidden\npods: ok\n"; got[SummaryFile] != want {
		t.Errorf("summary %q; want %q", got[SummaryFile], want)
	}
}

func TestEventMessages(t *testing.T) {
	for _, c := range []struct{ reporter, reason, message, want string }{
		{"kubelet", "Pulled", `Container image "shop:1" already present`, `Container image "shop:1" already present`},
		{"cairn-deploy", "AppliedManifest", "Applied 2 objects", "Applied 2 objects"},
		{"kubelet", "Unhealthy", "Readiness probe failed: login failed for planted", "Readiness probe failed"},
		{"kubelet", "Unhealthy", `Startup probe failed: Get "http://a/?key=planted": connection refused`, "Startup probe failed: connection refused"},
		{"kubelet", "Unhealthy", "Liveness probe failed: HTTP probe failed with statuscode: 503", "Liveness probe failed: HTTP probe failed with statuscode: 503"},
		{"kubelet", "Failed", `Error: exec: "x planted": executable file not found in $PATH`, "executable file not found"},
		{"some-operator", "Created", "the user shop has the password planted", ""},
	} {
		text, err := json.Marshal(event{ReportingComponent: c.reporter, Reason: c.reason, Message: c.message})
		var got event
		if err = errors.Join(err, json.Unmarshal(text, &got)); err != nil || got.Message != c.want {
			t.Errorf("%s's %q becomes %q, %v; want %q", c.reporter, c.message, got.Message, err, c.want)
		}
	}
}
