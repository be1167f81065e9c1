//go:build linux

package main

import (
	"context"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// serveSocket answers all requests to a new socket with h, and returns the socket's path.
func serveSocket(t *testing.T, h http.HandlerFunc) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "sock")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: h}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	return path
}

func TestTimeoutSaysWhatToDo(t *testing.T) {
	mute := serveSocket(t, func(http.ResponseWriter, *http.Request) { <-t.Context().Done() })
	for _, command := range []string{"token list", "kubeconfig --user ana --group cairn:admins", "store status", "upgrade status", "restart node"} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		var errs strings.Builder
		code := run(ctx, io.Discard, &errs, strings.Fields(command), paths{control: mute, store: mute, daemon: mute})
		cancel()
		if want := "no answer in time: see 'cairnctl status'"; code != exitFailed || !strings.Contains(errs.String(), want) {
			t.Errorf("%s: exit code %d, %q; want %q", command, code, &errs, want)
		}
	}
}

func TestUpgradeLosesCairnd(t *testing.T) {
	for name, end := range map[string]func(){"stopped": func() {}, "killed": func() { panic(http.ErrAbortHandler) }} {
		daemon := serveSocket(t, func(w http.ResponseWriter, _ *http.Request) {
			http.NewResponseController(w).Flush()
			end()
		})
		_, errs, code := cairnctl(t, paths{daemon: daemon}, "upgrade")
		if want := "restarted during the upgrade"; code != exitFailed || !strings.Contains(errs, want) {
			t.Errorf("cairnd is %s: exit code %d, %q; want %q", name, code, errs, want)
		}
	}
}
