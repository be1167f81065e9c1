package site

import (
	"cmp"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/fleet"
)

// TestCommandsOfAHostileHub checks what reaches the runner and the cluster's relay, whatever the hub asks.
func TestCommandsOfAHostileHub(t *testing.T) {
	describe := func(where string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			in, _ := io.ReadAll(r.Body)
			who, _ := remote.CallerOf(r.Header)
			frames := remote.NewWriter(w)
			_ = frames.Send(remote.Stdout, fmt.Appendf(nil, "%s %s %v %v <%s> as %s%s.", where, r.URL.Path, r.URL.Query()[remote.ArgParameter], who, in,
				r.Header.Values("X-Remote-User"), r.Header.Get("Impersonate-User")))
			_ = frames.Send(remote.Exit, []byte{0})
		}
	}
	api := httptest.NewServer(describe("relay"))
	defer api.Close()
	up := func() (kubeclient.Client, error) {
		return kubeclient.Client{HTTP: api.Client(), Server: &url.URL{Scheme: "http", Host: api.Listener.Addr().String()}}, nil
	}
	down := func() (kubeclient.Client, error) { return kubeclient.Client{}, io.EOF }
	for _, tt := range []struct {
		allow              config.Allowance
		cluster            kubeclient.Access
		method, node, user string
		level              remote.Level
		status             int
		want               string
	}{
		{"operate", down, "", "", "ana", "admin", 200, "here /exec [version] {fleet:ana operate} <input>"},
		{"operate", down, "", "server", "ana", "view", 200, "here /exec [version] {fleet:ana view} <>"},
		{"view", nil, "", "server", "ana", "operate", 200, "{fleet:ana view} <>"},
		{"admin", down, "", "", "ana", "admin", 200, "{fleet:ana admin} <input>"},
		{"operate", up, "", "till", "system:admin", "admin", 200,
			"relay " + remote.NodesPath + "/till/exec [version] {fleet:system:admin operate} <input> as [fleet:system:admin]."},
		{"admin", up, "", "till", "ana", "admin", 200, "{fleet:ana admin} <input>"},
		{"operate", up, "", "../../../../api/v1/namespaces/a/pods/b", "ana", "admin", 400, "no machine"},
		{"operate", up, "", "..", "ana", "admin", 400, "no machine"},
		{"operate", nil, "", "till", "ana", "admin", 400, "only its own"},
		{"operate", down, "", "till", "ana", "admin", 503, "Leave out --node"},
		{"operate", up, "", "till", "ana", "", 400, "no valid user"},
		{"operate", up, "", "", "ana", "root", 400, "no valid user"},
		{"operate", up, "", "", "", "view", 400, "no valid user"},
		{"operate", up, "", "", "a\nb", "view", 400, "no valid user"},
		{"", up, "", "", "ana", "view", 403, "allows nothing"},
		{"view", down, "GET", "", "ana", "view", 200, `{"nodes":["server"],"incomplete":"the API server`},
	} {
		mux, answer := http.NewServeMux(), httptest.NewRecorder()
		Commands{Node: "server", Runner: describe("here"), Cluster: tt.cluster, Log: slog.New(slog.DiscardHandler)}.Register(mux, tt.allow)
		r := httptest.NewRequest(cmp.Or(tt.method, "POST"), fleet.ExecPath+"?arg=version&node="+url.QueryEscape(tt.node), strings.NewReader("input"))
		remote.Caller{User: tt.user, Level: tt.level}.Name(r.Header)
		r.Header.Set("X-Remote-User", "root")
		r.Header.Set("Impersonate-User", "root")
		if mux.ServeHTTP(answer, r); answer.Code != tt.status || !strings.Contains(answer.Body.String(), tt.want) {
			t.Errorf("%q as %s on %q, with allow %s = %d %q; want %d %q", tt.user, tt.level, tt.node, tt.allow, answer.Code, answer.Body, tt.status, tt.want)
		}
	}
}
