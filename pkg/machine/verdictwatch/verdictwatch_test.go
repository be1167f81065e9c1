package verdictwatch

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/upgrade/ownnode"
)

// api is an API server with one Node. It notes at which look the condition changed.
type api struct {
	mu       sync.Mutex
	node     string
	problems string
	away     bool
	look     int
	requests int
	changes  []string
}

func (a *api) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.requests++
	switch {
	case a.away:
		w.WriteHeader(http.StatusServiceUnavailable)
	case r.Method == http.MethodGet:
		io.WriteString(w, a.node)
	case r.Method == http.MethodPatch:
		body, _ := io.ReadAll(r.Body)
		var node struct {
			Metadata struct{ Annotations map[string]string }
			Status   struct {
				Conditions []struct{ Type, Status, Message string }
			}
		}
		json.Unmarshal(body, &node)
		if node.Metadata.Annotations != nil {
			a.problems = node.Metadata.Annotations[status.ProblemsAnnotation]
			return
		}
		c := node.Status.Conditions[0]
		a.node, a.changes = string(body), append(a.changes, fmt.Sprintf("%d: %s=%s %s", a.look, c.Type, c.Status, c.Message))
	}
}

func TestWatcher(t *testing.T) {
	a := &api{node: "{}"}
	server := httptest.NewServer(a)
	defer server.Close()
	var text string
	code := problem.ProcessCrashing
	boot := func() *Watcher {
		return &Watcher{
			Problems: func(context.Context) (problem.List, bool) {
				all := problem.List{problem.NameServersSilent.New("", "a warning")}
				if text != "" {
					all = append(all, code.New("", "%s", text).WithRemedy("Look."))
				}
				return all, text != "booting"
			},
			Node: ownnode.Client{Name: "till-1", Access: func() (kubeclient.Client, error) {
				address, err := url.Parse(server.URL)
				return kubeclient.Client{HTTP: server.Client(), Server: address}, err
			}},
		}
	}
	w := boot()
	pass := func(looks int, now string, away bool) {
		text = now
		for range looks {
			a.mu.Lock()
			a.look, a.away = a.look+1, away
			a.mu.Unlock()
			if err := w.look(t.Context()); err != nil && !away {
				t.Fatal(err)
			}
		}
	}
	pass(5, "booting", false)
	pass(3, "", false)
	pass(1, "a moment", false)
	pass(1, "", false)
	if a.requests != 2 {
		t.Errorf("a healthy machine made %d requests; want 2", a.requests)
	}
	pass(10, "dns ended", false) // looks 11 to 20
	pass(30, "dns is starting", false)
	pass(2, "", true) // 51 and 52
	pass(1, "", false)
	pass(5, "node ended", true) // 54 to 58
	pass(1, "node ended", false)
	w = boot()
	pass(1, "", false)
	pass(2, "node is stopping", false) // 61 and 62
	pass(2, "node was stopped", false)
	for look := 65; look <= 160; look++ {
		pass(1, fmt.Sprint("text ", look), false)
	}
	code = problem.VolumeMissing
	pass(30, "sales is missing", false)
	if !strings.Contains(a.problems, `"code":"VolumeMissing"`) || strings.Contains(a.problems, "warning") {
		t.Errorf("the annotation is %s; want the volume's error alone", a.problems)
	}
	if pass(1, "", false); a.problems != "" {
		t.Errorf("a healthy machine has the annotation %s", a.problems)
	}
	want := []string{
		"12: MachineUnhealthy=True dns ended. Look.", "26: MachineUnhealthy=True dns is starting. Look.",
		"53: MachineUnhealthy=False all checks pass", "59: MachineUnhealthy=True node ended. Look.", "60: MachineUnhealthy=False all checks pass",
		"62: MachineUnhealthy=True node is stopping. Look.", "64: MachineUnhealthy=True node was stopped. Look.",
	}
	for _, look := range []int{68, 76, 92, 122, 152} {
		want = append(want, fmt.Sprintf("%d: MachineUnhealthy=True text %d. Look.", look, look))
	}
	want = append(want, "182: MachineUnhealthy=False all checks pass")
	if diff := cmp.Diff(want, a.changes); diff != "" {
		t.Errorf("changes of the Node (-want +got):\n%s", diff)
	}
}
