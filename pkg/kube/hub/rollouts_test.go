package hub

import (
	"context"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/cairn-os/cairn/hack/apiservertest"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/client"
)

func (h *testHub) clientOf(who string) client.Client {
	config := h.api.Config(who)
	web, err := rest.HTTPClientFor(config)
	must(h.t, err)
	server, err := url.Parse(config.Host)
	must(h.t, err)
	return client.Client{API: kubeclient.Client{HTTP: web, Server: server}}
}

// isOrdered waits until the server's order is want.
func (s *server) isOrdered(want fleet.Order) {
	s.t.Helper()
	eventually(s.t, "the site has its order", func() bool { got := s.standing.Load(); return got != nil && got.Name != "" && got.Order == want })
}

func (s *server) answer(a fleet.Answers) {
	r := healthy
	r.Answers = a
	s.report(r)
}

func testRollout(t *testing.T, api *apiservertest.Server) {
	h := startHub(t, api, time.Hour, time.Hour)
	link := func(name string) *server {
		s := h.connect(name, hello("a", ""), linked)
		s.report(healthy)
		return s
	}
	for name, namespace := range map[string]string{"pilot": "north", "later": "north", "abroad": "south"} {
		must(t, h.put(admin, namespace, name, name))
		must(t, h.patch(admin, namespace, name, `{"metadata": {"labels": {"test": "rollout", "ring": "`+name+`"}}}`))
		h.stores(namespace, name, fleet.NeverSeen, "")
	}
	pilot, later, abroad := link("pilot"), link("later"), link("abroad")
	at, team := fleet.Metadata{Namespace: "north", Name: "release"}, h.clientOf("team")
	fields := client.Fields{
		"version": "1.4.3", "soak": "0s", "selector": fleet.Selector{MatchLabels: map[string]string{"test": "rollout"}},
		"waves": []fleet.Wave{{Selector: &fleet.Selector{MatchLabels: map[string]string{"ring": "pilot"}}}, {Share: "100%"}},
	}
	refused := func(m fleet.Metadata, fields client.Fields, want string) {
		t.Helper()
		if _, err := team.StartRollout(t.Context(), m, fields); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("StartRollout(%v, %v) = %v; want %q", m, fields, err, want)
		}
	}
	refused(at, fields, "forbidden")
	_, err := h.client.RbacV1().RoleBindings("north").Create(t.Context(), &rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "rolls"}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "cairn:fleet-rollout"},
		Subjects: []rbacv1.Subject{{Kind: rbacv1.UserKind, Name: "team"}},
	}, metav1.CreateOptions{})
	must(t, err)
	eventually(t, "the team may start a rollout", func() bool { _, err := team.StartRollout(t.Context(), at, fields); return err == nil })
	refused(fleet.Metadata{Namespace: fleet.Everywhere, Name: "release"}, fields, "forbidden")
	refused(at, client.Fields{"version": "latest"}, "must be a version")
	refused(at, client.Fields{"version": "1.4.3", "waves": []fleet.Wave{{Share: "10%"}}}, "the last wave")
	refused(at, client.Fields{"version": "1.4.3", "soak": "1d"}, "must be a time")

	task, hold := fleet.Task{Target: "1.4.3"}, fleet.Task{Target: "1.4.3", Hold: true}
	pilot.isOrdered(fleet.Order{Upgrade: task})
	later.isOrdered(fleet.Order{Upgrade: hold})
	abroad.isOrdered(fleet.Order{})
	pilot.answer(fleet.Answers{Upgrade: task.Answer(fleet.PhaseFailed, "no\x1b[2J luck")})
	stores := func(ctx context.Context, summary string) (r fleet.Rollout) {
		eventually(t, summary, func() bool {
			must(t, team.API.Do(ctx, kubeclient.Request{Path: "/apis/" + fleet.Group + "/v1/namespaces/north/rollouts/release"}, &r))
			return strings.HasPrefix(r.Status.Summary, summary)
		})
		return r
	}
	if s := stores(t.Context(), "0/2 done, 1 failed; stopped").Status.Sites; len(s) != 1 || !strings.HasSuffix(s[0].Message, "luck") || strings.Contains(s[0].Message, "\x1b") {
		t.Errorf("the Rollout names %+v; want the pilot, with a printable reason", s)
	}
	var seen fleet.SummaryList
	if h.asks("stranger", "GET", fleet.SummariesPath, nil, &seen, http.StatusOK); len(seen.Rollouts) > 0 {
		t.Errorf("a user without a role sees %+v", seen.Rollouts)
	}

	eventually(t, "the failure is stored", func() bool {
		turns := h.stores("north", "pilot", fleet.Healthy, "").status.Turns
		return len(turns) == 1 && turns[0].State == fleet.TurnFailed
	})
	h.stop()
	h = startHub(t, api, time.Hour, time.Hour)
	pilot, later = link("pilot"), link("later")
	later.isNamed("later")
	if first := later.standing.Load().Order; first.Upgrade != hold {
		t.Errorf("a hub that has just started orders %+v; want %+v", first, hold)
	}
	r, err := team.ChangeRollout(t.Context(), at, client.Fields{"attempt": 1})
	if task.Attempt = 1; err != nil || r.Status.Phase != fleet.RolloutRunning {
		t.Fatalf("ChangeRollout = %+v, %v; want it to run", r.Status, err)
	}
	pilot.answer(fleet.Answers{Upgrade: task.Answer(fleet.PhaseDone, "")})
	later.isOrdered(fleet.Order{Upgrade: task})
	later.answer(fleet.Answers{Upgrade: task.Answer(fleet.PhaseDone, "")})
	stores(t.Context(), "2/2 done")
	r, err = team.StartRollout(t.Context(), at, client.Fields{"version": "1.4.4", "waves": nil, "soak": nil, "maxFailed": nil})
	if err != nil || len(r.Spec.Waves) != 3 || r.Spec.Soak != "1h" || r.Spec.Selector == nil {
		t.Errorf("a start without a plan gives %+v, %v; want the default waves, and the same sites", r.Spec, err)
	}
	must(t, team.RemoveRollout(t.Context(), at))
	later.isOrdered(fleet.Order{})
	for name, namespace := range map[string]string{"pilot": "north", "later": "north", "abroad": "south"} {
		must(t, h.sitesOf(admin, namespace).Delete(t.Context(), name, metav1.DeleteOptions{}))
	}
}
