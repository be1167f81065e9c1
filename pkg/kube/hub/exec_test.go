package hub

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/cairn-os/cairn/hack/apiservertest"
	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/fleet"
	sitelink "github.com/cairn-os/cairn/pkg/fleet/site"
	"github.com/cairn-os/cairn/pkg/problem"
)

// runsCommands links a server whose commands tell what has arrived. The argument "redirect" makes it answer as a thief would.
func (h *testHub) runsCommands(shop, node string, seesCluster bool) {
	var made fleet.Token
	h.asks(admin, "POST", fleet.TokensPath, fleet.TokenRequest{}, &made, http.StatusOK)
	s, err := sitelink.New(sitelink.Options{Key: keyFor(shop), URL: "https://" + h.address, Token: made.Text, Node: node,
		Report: func(context.Context) fleet.Report { return fleet.Report{SeesCluster: seesCluster} }})
	must(h.t, err)
	s.Mux.HandleFunc("GET "+fleet.ExecPath, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"nodes": ["till", "../x"]}`) })
	s.Mux.HandleFunc("POST "+fleet.ExecPath, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get(remote.ArgParameter) == "redirect" {
			w.Header().Set("Location", "/api/v1/secrets")
			http.Error(w, "go\x1b[2J there", http.StatusTemporaryRedirect)
			return
		}
		in, _ := io.ReadAll(r.Body)
		who, _ := remote.CallerOf(r.Header)
		frames := remote.NewWriter(w)
		_ = frames.Send(remote.Stdout, fmt.Appendf(nil, "%s for %q %v <%s%s>", node, r.URL.Query().Get(fleet.NodeParameter), who, in, r.Header.Get("Authorization")))
		_ = frames.Send(remote.Exit, []byte{0})
	})
	go s.Run(h.t.Context())
}

func TestCommands(t *testing.T) {
	if apiservertest.Delegated(t) {
		return
	}
	ctx, api := t.Context(), apiservertest.Start(t)
	h, kube := startHub(t, api, 0, 0), api.Client(t, admin)
	_, err := kube.CoreV1().Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "north"}}, metav1.CreateOptions{})
	must(t, err)
	for who, level := range map[string]remote.Level{"vera": remote.View, "nora": remote.Admin} {
		_, err = kube.RbacV1().RoleBindings("north").Create(ctx, &rbacv1.RoleBinding{
			ObjectMeta: metav1.ObjectMeta{Name: who}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: level.SiteRole()},
			Subjects: []rbacv1.Subject{{Kind: rbacv1.UserKind, Name: who}},
		}, metav1.CreateOptions{})
		must(t, err)
	}
	for _, s := range []objectID{{"north", "shop"}, {"north", "dark"}, {"default", "south"}} {
		must(t, h.put(admin, s.namespace, s.name, s.name))
		h.stores(s.namespace, s.name, fleet.NeverSeen, "")
	}
	must(t, h.put(admin, "north", "south", "namesake"))
	h.stores("north", "south", fleet.NeverSeen, problem.SiteConflict)
	h.runsCommands("shop", "a", false)
	h.runsCommands("shop", "b", true)
	h.runsCommands("south", "a", true)
	eventually(t, "all servers have reported", func() bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		return len(h.byName["shop"].reports) == 2 && len(h.byName["south"].reports) == 1
	})

	for _, tt := range []struct {
		who, method, site, query string
		status                   int
		want                     string
	}{
		{"vera", "", "north/shop", "", 200, `b for "" {vera view} <>`},
		{"nora", "", "north/shop", "node=a", 200, `a for "a" {nora admin} <input>`},
		{"nora", "", "north/shop", "node=till", 200, `b for "till" {nora admin} <input>`},
		{"nora", "", "north/shop", "node=" + url.QueryEscape("../a"), 400, "no machine"},
		{"nora", "", "north/shop", "arg=redirect", 409, "shop refuses the command: go [2J there"},
		{"nora", "", "north/dark", "", 503, "dark is offline"},
		{"nora", "", "default/south", "", 403, "none of the verbs"},
		{"nora", "", "north/south", "", 404, "no site"},
		{"nobody", "", "north/shop", "", 403, "none of the verbs"},
		{"vera", "GET", "north/shop", "", 200, `{"nodes":["a","b"],"incomplete":"its server does not list them`},
		{"vera", "GET", "north/dark", "", 503, "dark is offline"},
	} {
		namespace, name, _ := strings.Cut(tt.site, "/")
		r := httptest.NewRequestWithContext(request.WithUser(ctx, &user.DefaultInfo{Name: tt.who}), cmp.Or(tt.method, "POST"),
			fleet.ReachPath(namespace, name, fleet.Exec)+"?"+tt.query, strings.NewReader("input"))
		r.Header.Set("Authorization", "Bearer secret")
		remote.Caller{User: "root", Level: remote.Admin}.Name(r.Header)
		w := httptest.NewRecorder()
		if h.Wrap(nil, h).ServeHTTP(w, r); w.Code != tt.status || !strings.Contains(w.Body.String(), tt.want) || w.Header().Get("Location") != "" {
			t.Errorf("%s at %s?%s = %d %q; want %d %q", tt.who, tt.site, tt.query, w.Code, w.Body, tt.status, tt.want)
		}
	}
}
