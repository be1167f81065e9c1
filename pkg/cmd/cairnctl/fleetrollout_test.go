package main

import (
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/bundle"
	"github.com/cairn-os/cairn/pkg/fleet/bundle/bundletest"
)

const (
	rolloutsPath = "/apis/fleet.cairn-os.io/v1/namespaces/kube-system/rollouts"
	bundlesPath  = "/apis/fleet.cairn-os.io/v1/namespaces/kube-system/bundles"
)

func TestRolloutCommands(t *testing.T) {
	r := fleet.Rollout{
		Metadata: fleet.RolloutMetadata{Metadata: fleet.Metadata{Name: "release", Namespace: fleet.Everywhere}},
		Spec:     fleet.RolloutSpec{Version: "1.4.2", Attempt: 2, Soak: "1h", Waves: []fleet.Wave{{Share: "10%"}, {Share: "100%"}}},
		Status: fleet.RolloutStatus{
			Phase: fleet.RolloutStopped, Waves: []fleet.Tally{{fleet.TurnFailed: 2}, {fleet.TurnWaiting: 18}},
			Sites: []fleet.Straggler{{Name: "shop-1", State: fleet.TurnFailed, Message: "no\x1b[2J luck"}},
		},
	}
	running := r
	running.Status.Phase = fleet.RolloutRunning
	changes := hubAt(t, map[string]any{
		"GET " + fleet.SummariesPath: fleet.SummaryList{Rollouts: []fleet.Rollout{r}}, "GET " + fleet.ApplicantsPath: fleet.ApplicantList{},
		"POST " + rolloutsPath: http.StatusConflict, "PATCH " + rolloutsPath + "/release": running, "DELETE " + rolloutsPath + "/release": r,
		"DELETE " + bundlesPath: r,
	})
	for _, tt := range []struct {
		line       string
		code       int
		want, sent string
	}{
		{"status", exitFailed, "Rollouts  release stopped (0/20)", ""},
		{"rollout status", exitFailed, "release  kube-system  1.4.2   Stopped", ""},
		{"rollout status -o json", exitFailed, `"rollouts": [`, ""},
		{"rollout status Release --wait", exitFailed, "1     10%   0/2 done, 2 failed", ""},
		{"rollout status release", exitFailed, "luck\nand 1 more", ""},
		{"rollout status release -n north", exitFailed, `no rollout "release"`, ""},
		{"rollout status --wait", exitUsage, "need the name", ""},
		{"rollout start v1.4.3", exitOK, "is running", `"/spec/pause","value":false},{"op":"add","path":"/spec/soak","value":null},` +
			`{"op":"add","path":"/spec/timeout","value":null},{"op":"add","path":"/spec/version","value":"1.4.3"},{"op":"add","path":"/spec/waves","value":null}]`},
		{"rollout start 1.4.3 --wave 200%", exitUsage, "from 1% to 100%", ""},
		{"rollout start 1.4.3 --wave 50% --wave 10%", exitUsage, "cannot follow 50%", ""},
		{"rollout start 1.4.3 --wave 100% --wave ring=pilot", exitUsage, "would be empty", ""},
		{"rollout start 1.4.3 --wave ring=pilot --wave 10%", exitOK, "", `"values":["pilot"]}]}},{"share":"10%"},{"share":"100%"}]`},
		{"rollout start 1.4.3 --soak 2d --selector=", exitOK, "", `"/spec/selector","value":{}},{"op":"add","path":"/spec/soak","value":"48h0m0s"}`},
		{"rollout start 1.4.3 --wave 10", exitUsage, "a share such as 10%", ""},
		{"rollout start 1.4.3 -l a=b=c", exitUsage, "no label selector", ""},
		{"rollout pause release", exitOK, "", `"/spec/pause","value":true`},
		{"rollout resume release --max-failed 2", exitOK, "", `"/spec/maxFailed","value":2},{"op":"add","path":"/spec/pause","value":false`},
		{"rollout retry release", exitOK, "", `"/spec/attempt","value":3`},
		{"rollout remove release", exitOK, "is removed", "DELETE"},
	} {
		out, errs, code := cairnctl(t, paths{}, strings.Fields("fleet "+tt.line)...)
		sent := ""
		for out += errs; len(changes) > 0; {
			sent = <-changes // a start first tries to create
		}
		if code != tt.code || !strings.Contains(out, tt.want) || strings.Contains(out, "\x1b") || !strings.Contains(sent, tt.sent) || (sent == "") != (tt.sent == "") {
			t.Errorf("fleet %s = %d, and sends %q:\n%s\nwant %d, %q and %q", tt.line, code, sent, out, tt.code, tt.sent, tt.want)
		}
	}
}

func TestFleetPush(t *testing.T) {
	dir := t.TempDir()
	key, err := ssh.MarshalPrivateKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), "")
	if err := errors.Join(err, os.MkdirAll(dir+"/shops/config", 0o755), os.WriteFile(dir+"/shops/config/all.yaml", []byte("cairn: {ntp_servers: [a]}"), 0o600),
		os.WriteFile(dir+"/key", pem.EncodeToMemory(key), 0o600)); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	changes := hubAt(t, map[string]any{
		"POST " + bundlesPath: fleet.Rollout{Metadata: fleet.RolloutMetadata{Created: time.Now()}}, "DELETE " + bundlesPath: struct{}{},
		"POST " + rolloutsPath:       fleet.Rollout{Status: fleet.RolloutStatus{Phase: fleet.RolloutRunning, Waves: []fleet.Tally{{fleet.TurnRunning: 1}}}},
		"GET " + fleet.SummariesPath: fleet.SummaryList{}, "GET " + rolloutsPath + "/bundle": fleet.Rollout{Spec: fleet.RolloutSpec{Bundle: "last"}},
		"GET " + bundlesPath + "/last": map[string]any{"data": bundletest.Sign(t, "ci", 1, bundle.Files{"manifests/gone.yaml": "#"})},
	})
	for _, tt := range []struct {
		line       string
		code       int
		want, sent string
	}{
		{"shops --dry-run", exitOK, "config/all.yaml\nThese files", ""},
		{"shops", exitUsage, "give --key", ""},
		{". --key key", exitFailed, "key has no place", ""},
		{"shops --key shops/config/all.yaml", exitFailed, "the SSH key shops/config/all.yaml", ""},
		{"shops --key key --wave 100%", exitOK, "Signed with SHA256:", `"kind":"Rollout","metadata":{"name":"bundle","namespace":"kube-system"},"spec":{"bundle":"bundle-20`},
		{"shops --key key", exitOK, "also had manifests/gone.yaml. What they brought stays", "Rollout"},
		{"shops --key key --prune", exitOK, "What they brought is removed", "Rollout"},
		{"shops --key key -o json", exitOK, `"phase": "Running"`, `"signature":"`},
	} {
		out, errs, code := cairnctl(t, paths{}, strings.Fields("fleet push "+tt.line)...)
		sent := ""
		for len(changes) > 0 {
			sent += <-changes
		}
		if code != tt.code || !strings.Contains(out+errs, tt.want) || !strings.Contains(sent, tt.sent) || (sent == "") != (tt.sent == "") {
			t.Errorf("fleet push %s = %d, %q, %q, and sends %q; want %d, %q and %q", tt.line, code, out, errs, sent, tt.code, tt.want, tt.sent)
		}
	}
}
