package hub

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/client-go/rest"

	"github.com/cairn-os/cairn/hack/apiservertest"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/client"
	"github.com/cairn-os/cairn/pkg/fleet/metrics"
	"github.com/cairn-os/cairn/pkg/problem"
)

// clientFor returns the client of cairnctl, for a user. RBAC decides on each request, as in the filters of an API server.
func (h *testHub) clientFor(who string, groups ...string) client.Client {
	config := h.api.Config(who)
	transport, err := rest.TransportFor(config)
	must(h.t, err)
	to, err := url.Parse(config.Host)
	must(h.t, err)
	next := &httputil.ReverseProxy{Transport: transport, Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(to) }}
	info := &user.DefaultInfo{Name: who, Groups: append(groups, user.AllAuthenticated)}
	parser := request.RequestInfoFactory{APIPrefixes: sets.NewString("apis")}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked, _ := parser.NewRequestInfo(r)
		decision, _, _ := h.Authorize(r.Context(), authorizer.AttributesRecord{User: info, Verb: asked.Verb, APIGroup: asked.APIGroup, Resource: asked.Resource})
		if asked.APIGroup == fleet.HubGroup && asked.IsResourceRequest && decision != authorizer.DecisionAllow {
			http.Error(w, "forbidden", http.StatusForbidden)
			return
		}
		h.Wrap(next, h).ServeHTTP(w, r.WithContext(request.WithUser(r.Context(), info)))
	}))
	h.t.Cleanup(server.Close)
	address, err := url.Parse(server.URL)
	must(h.t, err)
	return client.Client{API: kubeclient.Client{HTTP: server.Client(), Server: address}}
}

// TestRegionOfTheManual does what fleet.md and prometheus.md say, by the client of cairnctl, as a user who has only a region.
func TestRegionOfTheManual(t *testing.T) {
	if apiservertest.Delegated(t) {
		return
	}
	ctx, api := t.Context(), apiservertest.Start(t, apiservertest.User{Name: "nora"})
	h, kube := startHub(t, api, 0, 0), api.Client(t, admin)
	_, err := kube.CoreV1().Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "north"}}, metav1.CreateOptions{})
	must(t, err)
	subjects := []rbacv1.Subject{{Kind: rbacv1.UserKind, Name: "nora"}}
	bind := func(role string) {
		_, err := kube.RbacV1().ClusterRoleBindings().Create(ctx, &rbacv1.ClusterRoleBinding{
			ObjectMeta: metav1.ObjectMeta{Name: role}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: role}, Subjects: subjects,
		}, metav1.CreateOptions{})
		must(t, err)
	}
	_, err = kube.RbacV1().RoleBindings("north").Create(ctx, &rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "north"}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "cairn:fleet-edit"}, Subjects: subjects,
	}, metav1.CreateOptions{})
	must(t, err)
	office, nora := h.clientFor(admin, user.SystemPrivilegedGroup), h.clientFor("nora")
	must(t, h.put(admin, "default", "elsewhere", "elsewhere"))
	token, err := office.CreateToken(ctx, fleet.TokenRequest{})
	must(t, err)
	_, secret, _ := strings.Cut(token.Text, "::")
	shop := h.connect("shop", hello("a", secret), http.StatusSwitchingProtocols)
	if o, err := nora.Overview(ctx, "", time.Now()); err != nil || len(o.Sites)+len(o.Waiting) > 0 {
		t.Errorf("without the right to approve, the overview is %+v, %v; want it empty", o, err)
	}

	bind("cairn:fleet-approve")
	eventually(t, "the shop is listed", func() bool { all, _ := nora.Applicants(ctx); return len(all) == 1 })
	_, err = nora.Approve(ctx, fleet.Approval{Code: keyFor("shop").Fingerprint().Code(), Name: "shop", Namespace: "north"})
	must(t, err)
	shop.report(fleet.Report{
		SeesCluster: true, Machines: []fleet.Machine{{Name: "a", Role: "server", Version: "1.4.2"}},
		Problems: []fleet.Problem{{Problem: problem.BackupFailed.New("", "no room")}},
	})
	h.stores("north", "shop", fleet.Unhealthy, problem.BackupFailed)
	if s, err := nora.Site(ctx, "shop"); err != nil || len(s.Status.Machines) != 1 || s.Status.Problems[0].Remedy == "" {
		t.Errorf("Site = %+v, %v; want its machine and a remedy", s, err)
	}

	scrape := kubeclient.Request{Path: metrics.Path}
	if err := nora.API.Do(ctx, scrape, nil); kubeclient.Code(err) != http.StatusForbidden {
		t.Errorf("a scrape without its role: %v", err)
	}
	bind("cairn:fleet-metrics")
	eventually(t, "the role counts", func() bool { return nora.API.Do(ctx, scrape, nil) == nil })
	body, err := nora.API.Open(ctx, scrape)
	must(t, err)
	defer body.Close()
	series, err := io.ReadAll(body)
	must(t, err)
	if want := `cairn_site_problem{code="BackupFailed",severity="error",site="shop",site_namespace="north"} 1`; !strings.Contains(string(series), want) ||
		strings.Contains(string(series), "elsewhere") {
		t.Errorf("the region's metrics are\n%s\nwant %s, and no other region", series, want)
	}

	if _, err := nora.Remove(ctx, "elsewhere"); err == nil {
		t.Error("the user removes a site of another region")
	}
	_, err = nora.Remove(ctx, "shop")
	must(t, err)
	shop.ends()
	must(t, office.RevokeToken(ctx, token.ID))
	if err := office.RevokeToken(ctx, token.ID); err == nil || !strings.Contains(err.Error(), "no token") {
		t.Errorf("a second revocation: %v; want that there is no such token", err)
	}
}
