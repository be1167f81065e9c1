package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// offlineGo stands for Debian 12's Go on a machine that cannot reach the module proxy.
const offlineGo = `case "$*" in
"env GOVERSION") echo go1.19.8 ;;
"env GOPROXY") echo https://proxy.example.com ;;
*) echo "go: no such host" >&2; exit 1 ;;
esac`

// TestToolchainFetchFails checks that build.sh says why it stops when it cannot fetch the Go release of go.mod.
func TestToolchainFetchFails(t *testing.T) {
	bin := t.TempDir()
	for name, script := range map[string]string{"go": offlineGo, "apt-get": "exit 1", "dpkg-query": "echo ii", "dpkg": "echo amd64"} {
		if err := os.WriteFile(filepath.Join(bin, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	const buildScript = "../build.sh"
	if _, err := os.Stat(buildScript); err != nil { // go test reuses a result until a file changes that the test looked at
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), buildScript, "deps")
	cmd.Env = []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "CAIRN_CACHE=" + t.TempDir(), "TMPDIR=" + t.TempDir()}
	out, err := cmd.CombinedOutput()
	if err == nil {
		t.Errorf("build.sh succeeded without a toolchain:\n%s", out)
	}
	for _, want := range []string{"no such host", "could not be fetched through the module proxy (https://proxy.example.com)"} {
		if !strings.Contains(string(out), want) {
			t.Errorf("the output lacks %q:\n%s", want, out)
		}
	}
}
