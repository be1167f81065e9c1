package main

import (
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/overview"
	"github.com/cairn-os/cairn/pkg/problem"
)

// hubAt serves answers by "METHOD PATH", and sets KUBECONFIG. An answer that is a number is a refusal, and a handler answers by
// itself. It returns the other requests that change something, with their bodies.
func hubAt(t *testing.T, answers map[string]any) (changes chan string) {
	t.Helper()
	changes = make(chan string, 16)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if own, ok := answers[r.Method+" "+r.URL.Path].(http.HandlerFunc); ok {
			own(w, r)
			return
		}
		if body, _ := io.ReadAll(r.Body); r.Method != http.MethodGet {
			changes <- strings.TrimSpace(r.Method + " " + r.URL.Path + " " + string(body))
		}
		switch answer := answers[r.Method+" "+r.URL.Path].(type) {
		case nil:
			http.NotFound(w, r)
		case int:
			w.WriteHeader(answer)
			fmt.Fprint(w, `{"message": "refused\u001b[2J here"}`)
		default:
			_ = json.NewEncoder(w).Encode(answer)
		}
	}))
	t.Cleanup(server.Close)
	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	data := func(kind string, der []byte) string {
		return base64.StdEncoding.EncodeToString(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	path := filepath.Join(t.TempDir(), "kubeconfig")
	text := fmt.Sprintf(`{current-context: hub, contexts: [{name: hub, context: {cluster: hub, user: me}}],
  clusters: [{name: hub, cluster: {server: %q, certificate-authority-data: %[2]q}}],
  users: [{name: me, user: {client-certificate-data: %[2]q, client-key-data: %q}}]}`,
		server.URL, data("CERTIFICATE", server.Certificate().Raw), data("PRIVATE KEY", key))
	if err := os.WriteFile(path, []byte("# a hub\n"+text), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("KUBECONFIG", path)
	return changes
}

const (
	sitePath = "/apis/fleet.cairn-os.io/v1/namespaces/north/sites/shop-1"
	shopCode = "3f9a-07c2-b41e-55d0"
)

var fleetNow = time.Date(2027, 3, 1, 12, 0, 0, 0, time.UTC)

func shop(n int, state fleet.State, problems ...fleet.Problem) fleet.Site {
	return fleet.Site{
		Metadata: fleet.Metadata{Name: fmt.Sprint("shop-", n), Namespace: "north", Labels: map[string]string{"region": "north"}},
		Spec:     fleet.SiteSpec{Key: "3f9a07c2b41e55d0aa"},
		Status: fleet.SiteStatus{
			State: state, Since: fleetNow.Add(-time.Duration(n) * time.Minute), Versions: fmt.Sprint("1.4.", n%3),
			LastBackup: fleetNow.Add(-time.Duration(n) * 2 * time.Minute), Report: fleet.Report{SeesCluster: true, Problems: problems},
		},
	}
}

func TestFleetCommands(t *testing.T) {
	site := shop(1, fleet.Healthy)
	changes := hubAt(t, map[string]any{
		"GET " + fleet.SummariesPath: fleet.SummaryList{Sites: []fleet.Site{site}}, "GET " + fleet.ApplicantsPath: fleet.ApplicantList{},
		"GET " + sitePath: site, "DELETE " + sitePath: site, "POST " + fleet.ApprovalsPath: site,
		"GET " + fleet.TokensPath:                fleet.TokenList{Tokens: []fleet.Token{{ID: "x4k2p9"}}},
		"DELETE " + fleet.TokensPath + "/x4k2p9": struct{}{}, "DELETE " + fleet.TokensPath + "/gone": http.StatusNotFound,
	})
	for _, tt := range []struct {
		line       string
		code       int
		want, sent string
	}{
		{"status --kubeconfig " + os.Getenv("KUBECONFIG"), exitOK, "1 site: 1 healthy\n", ""},
		{"status -o json", exitOK, `"needsAttention": false`, ""},
		{"status SHOP-1", exitOK, "shop-1 is healthy", ""},
		{"status shop-1 -o json", exitOK, "{\n  \"metadata\"", ""},
		{"status shop-2", exitFailed, `no site "shop-2"`, ""},
		{"status shop-1 --all", exitUsage, "do not go with", ""},
		{"waiting", exitOK, "No site waits", ""},
		{"waiting -o json", exitOK, "[]\n", ""},
		{"approve 3F9A O7C2 b41e-55d0 --name Shop-1 --label a=b -n north", exitOK, "shop-1 is approved",
			"POST " + fleet.ApprovalsPath + ` {"code":"` + shopCode + `","name":"shop-1","namespace":"north","labels":{"a":"b"}}`},
		{"approve " + shopCode + " --replace shop-1", exitOK, "no access any more",
			"POST " + fleet.ApprovalsPath + ` {"code":"` + shopCode + `","name":"shop-1","replace":true}`},
		{"approve " + shopCode, exitUsage, "either --name", ""},
		{"approve " + shopCode + " --name a --replace b", exitUsage, "either --name", ""},
		{"approve 3f9a --name a", exitUsage, "is not a code", ""},
		{"approve " + shopCode + "0 --name a", exitUsage, "is not a code", ""},
		{"approve " + shopCode + " --name a --label north", exitUsage, "KEY=VALUE", ""},
		{"approve " + shopCode + " --name a --label a=1 --label a=2", exitUsage, "twice", ""},
		{"remove shop-1", exitOK, "shop-1 is removed", "DELETE " + sitePath},
		{"remove shop-2", exitFailed, "no site", ""},
		{"token list", exitOK, "x4k2p9", ""},
		{"token create --label a=b", exitUsage, "need --name", ""},
		{"token revoke x4k2p9", exitOK, "is revoked", "DELETE " + fleet.TokensPath + "/x4k2p9"},
		{"token revoke gone", exitFailed, "refused [2J here", "DELETE " + fleet.TokensPath + "/gone"},
		{"token revoke K10ab::x4k2p9:secret", exitFailed, "not the ID", ""},
	} {
		out, errs, code := cairnctl(t, paths{}, strings.Fields("fleet "+tt.line)...)
		sent := ""
		if len(changes) > 0 {
			sent = <-changes
		}
		if code != tt.code || !strings.Contains(out+errs, tt.want) || sent != tt.sent {
			t.Errorf("%s: exit code %d, %q, %q, sent %q; want %d, %q, sent %q", tt.line, code, out, errs, sent, tt.code, tt.want, tt.sent)
		}
	}
}

// TestFleetNamesake: a Site that takes the name of another shows as a problem, and the commands still mean the real one.
func TestFleetNamesake(t *testing.T) {
	namesake := shop(1, fleet.NeverSeen, fleet.Problem{Problem: problem.Problem{Code: "SiteConflict", Severity: problem.Error}})
	namesake.Metadata.Namespace, namesake.Spec.Key = "east", ""
	changes := hubAt(t, map[string]any{
		"GET " + fleet.SummariesPath:  fleet.SummaryList{Sites: []fleet.Site{namesake, shop(1, fleet.Healthy)}},
		"GET " + fleet.ApplicantsPath: fleet.ApplicantList{}, "DELETE " + sitePath: struct{}{},
	})
	if out, _, code := cairnctl(t, paths{}, "fleet", "status"); code != exitFailed || !strings.Contains(out, "SiteConflict") {
		t.Errorf("status: exit code %d, %q", code, out)
	}
	if _, errs, code := cairnctl(t, paths{}, "fleet", "remove", "shop-1"); code != exitOK || <-changes != "DELETE "+sitePath {
		t.Errorf("remove: exit code %d, %q", code, errs)
	}
}

func TestFleetTokenCreate(t *testing.T) {
	changes := hubAt(t, map[string]any{"POST " + fleet.TokensPath: fleet.Token{ID: "id", Text: "K10ab::id:secret", Port: 8443}})
	out, errs, code := cairnctl(t, paths{}, "fleet", "token", "create", "--name", "shop-1", "--ttl", "30d")
	if want := "cairn:\n  fleet:\n    url: https://hub.example.com:8443\n    token: K10ab::id:secret\n"; code != exitOK ||
		out != "K10ab::id:secret\n" || !strings.Contains(errs, want) {
		t.Fatalf("exit code %d, %q, %q", code, out, errs)
	}
	var r fleet.TokenRequest
	if err := json.Unmarshal([]byte(strings.Fields(<-changes)[2]), &r); err != nil || r.Name != "shop-1" || time.Until(r.Expires).Round(time.Hour) != 720*time.Hour {
		t.Errorf("the hub got %+v, %v", r, err)
	}
	var lines strings.Builder
	if printShopConfig(&lines, fleet.Token{Port: 443}, "2001:db8::1"); !strings.Contains(lines.String(), "url: https://[2001:db8::1]\n") {
		t.Errorf("the lines for a shop are %q", &lines)
	}
}

func TestFleetRefusals(t *testing.T) {
	lines := []string{"status", "status a", "waiting", "approve " + shopCode + " --name a", "remove a", "token create", "token list", "token revoke a"}
	always := func(code int, discovery any) map[string]any {
		return map[string]any{
			"GET " + fleet.SummariesPath: code, "GET " + fleet.ApplicantsPath: code, "POST " + fleet.ApprovalsPath: code, "GET " + fleet.TokensPath: code,
			"POST " + fleet.TokensPath: code, "DELETE " + fleet.TokensPath + "/a": code, "GET /apis/fleet.cairn-os.io/v1": discovery,
		}
	}
	for _, tt := range []struct {
		name    string
		answers map[string]any
		code    int
		want    string
	}{
		{"no hub", nil, exitFailed, "not a hub"},
		{"no hub, few rights", always(http.StatusForbidden, nil), exitFailed, "not a hub"},
		{"former hub", always(http.StatusNotFound, struct{}{}), exitFailed, "not a hub"},
		{"few rights", always(http.StatusForbidden, struct{}{}), exitFailed, "which roles"},
		{"starting", always(http.StatusServiceUnavailable, nil), exitUnreachable, "not reachable"},
	} {
		hubAt(t, tt.answers)
		for _, line := range lines {
			if out, errs, code := cairnctl(t, paths{}, strings.Fields("fleet "+line)...); code != tt.code || out != "" || !strings.Contains(errs, tt.want) {
				t.Errorf("%s: %s: exit code %d, %q, %q; want %d, %q", tt.name, line, code, out, errs, tt.code, tt.want)
			}
		}
	}
}

// TestFleetStatusWaiting: a waiting site fails the status, but not for a region, or for a user who may not see it.
func TestFleetStatusWaiting(t *testing.T) {
	waiting := fleet.ApplicantList{Applicants: []fleet.Applicant{{Code: shopCode}}}
	for _, tt := range []struct {
		line       string
		applicants any
		code       int
	}{{"status", waiting, exitFailed}, {"status -l a=b", waiting, exitOK}, {"status", http.StatusForbidden, exitOK}} {
		hubAt(t, map[string]any{
			"GET " + fleet.SummariesPath: fleet.SummaryList{}, "GET " + fleet.ApplicantsPath: tt.applicants, "GET /apis/fleet.cairn-os.io/v1": struct{}{},
		})
		out, errs, code := cairnctl(t, paths{}, strings.Fields("fleet "+tt.line)...)
		if code != tt.code || errs != "" || strings.Contains(out, shopCode) != (code == exitFailed) {
			t.Errorf("%s with %v: exit code %d, %q, %q; want %d", tt.line, tt.applicants, code, out, errs, tt.code)
		}
	}
}

func TestFleetStatusFitsScreen(t *testing.T) {
	var sites []fleet.Site
	for n := 1; n <= 10000; n++ {
		switch codes := []problem.Code{problem.HealthCheckFailed, problem.RunsOffline, problem.Code(fmt.Sprint("Other", n%7))}; {
		case n%400 == 0:
			sites = append(sites, shop(n, fleet.Offline))
		case n%401 == 0:
			sites = append(sites, shop(n, fleet.NeverSeen))
		case n%101 == 0:
			sites = append(sites, shop(n, fleet.Unhealthy, fleet.Problem{Problem: problem.Problem{Code: codes[n%3], Severity: problem.Error}}))
		default:
			sites = append(sites, shop(n, fleet.Healthy))
		}
	}
	o := overview.Of(sites, []fleet.Applicant{{Code: shopCode}}, fleetNow)
	var brief, all strings.Builder
	if printOverview(&brief, o, false, fleetNow) != nil || printOverview(&all, o, true, fleetNow) != nil {
		t.Fatal("cannot print")
	}
	golden(t, "fleet-status.txt", brief.String())
	for i, line := range strings.Split(brief.String(), "\n") {
		if i >= 24 || len(line) > 80 {
			t.Errorf("line %d is off the screen: %s", i+1, line)
		}
	}
	if n := strings.Count(all.String(), " north "); n != len(sites) || strings.Contains(all.String(), "more;") {
		t.Errorf("--all lists %d of %d sites, or leaves out something else", n, len(sites))
	}
}

func TestFleetStatusOfSite(t *testing.T) {
	s := shop(90, fleet.Unhealthy, fleet.Problem{Machine: "till-1", Problem: problem.Problem{
		Code: problem.HealthCheckFailed, Severity: problem.Error, Object: "check printer", Text: "it fails", Remedy: "Switch it on.", Since: fleetNow.Add(-time.Hour),
	}})
	s.Status.Machines = []fleet.Machine{
		{Name: "server-1", Role: "server", Ready: true, Version: "1.4.0", Address: "10.0.0.2", MemoryBytes: 4 << 30, DiskBytes: 64 << 30, DiskUsedPercent: 35},
		{Name: "till-1", Role: "agent", LastFailure: "1.4.1 was rolled back"},
	}
	var out strings.Builder
	if err := printSite(&out, s, fleetNow); err != nil {
		t.Fatal(err)
	}
	golden(t, "fleet-site.txt", out.String())
}

// TestFleetTextStaysText: no text of a site can steer the terminal, or begin a line.
func TestFleetTextStaysText(t *testing.T) {
	const text = "\x1b]0;x\a\u009b2J\u202e\r\nforged\tcell"
	s := shop(1, fleet.Unhealthy, fleet.Problem{Machine: text, Problem: problem.Problem{Code: text, Severity: text, Object: text, Text: text, Remedy: text}})
	s.Status.Versions = text
	s.Status.Machines = []fleet.Machine{{Name: text, Role: text, Version: text, Address: text, Model: text, Serial: text, LastFailure: text}}
	hubAt(t, map[string]any{
		"GET " + fleet.SummariesPath: fleet.SummaryList{Sites: []fleet.Site{s}}, "GET " + sitePath: s,
		"GET " + fleet.ApplicantsPath: fleet.ApplicantList{Applicants: []fleet.Applicant{{Code: shopCode, Node: text, Serial: text, Version: text}}},
	})
	for _, line := range []string{"status", "status --all", "status shop-1", "waiting"} {
		out, _, _ := cairnctl(t, paths{}, strings.Fields("fleet "+line)...)
		steers := strings.ContainsFunc(out, func(r rune) bool { return r != '\n' && !unicode.IsGraphic(r) })
		if steers || strings.Contains(out, "\nforged") || !strings.Contains(out, `\nforged\tcell`) {
			t.Errorf("%s prints %q", line, out)
		}
	}
}
