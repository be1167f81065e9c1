package main

import (
	"bytes"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/fleet"
)

// prints answers a command with the parts of its output, in which NODE is the machine that was asked.
func prints(code byte, parts ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		frames := remote.NewWriter(w)
		for _, part := range parts {
			_ = frames.Send(remote.Stdout, []byte(strings.ReplaceAll(part, "NODE", r.URL.Query().Get(fleet.NodeParameter))))
		}
		_ = frames.Send(remote.Exit, []byte{code})
	}
}

func execAt(method string, n int) string {
	s := shop(n, fleet.Healthy).Metadata
	return method + " " + fleet.ReachPath(s.Namespace, s.Name, fleet.Exec)
}

// shops sets up a hub with n sites.
func shops(t *testing.T, n int, answers map[string]any) {
	var list fleet.SummaryList
	for i := range n {
		list.Sites = append(list.Sites, shop(i+1, fleet.Healthy))
	}
	answers["GET "+fleet.SummariesPath] = list
	hubAt(t, answers)
}

func TestSiteCommands(t *testing.T) {
	shops(t, 3, map[string]any{
		execAt("POST", 1): prints(0, `"on NODE"`+"\n"), execAt("GET", 1): remote.NodeList{Nodes: []string{"a", "b"}},
		execAt("POST", 2): prints(1, "{}\n"), execAt("GET", 2): remote.NodeList{Nodes: []string{"c"}, Incomplete: "no API server"},
		execAt("POST", 3): http.StatusServiceUnavailable, execAt("GET", 3): http.StatusServiceUnavailable,
	})
	for _, tt := range []struct {
		line string
		code int
		want []string
	}{
		{"--site Shop-1 status", exitOK, []string{`"on "`}},
		{"--site shop-1 --node till status", exitOK, []string{`"on till"`}},
		{"--site shop-1 --node all status", exitOK, []string{`a: "on a"`, `b: "on b"`}},
		{"--site shop-2 --node all status", exitUnreachable, []string{"c: {}", "other machines are not reachable: no API server"}},
		{"--site shop-9 status", exitFailed, []string{`no site "shop-9"`}},
		{"--site a=b status", exitUnreachable, []string{
			`shop-1: "on "`, `shop-3: cairnctl: not reachable: refused\x1b[2J`, "failed at 1 of 3 sites: shop-2", "no result from 1 of 3 sites: shop-3"}},
		{"--site a=b --node all status", exitUnreachable, []string{`shop-1: b: "on b"`}},
		{"--site a=b --node all status -o json", exitUnreachable, []string{
			`{ "shop-1": { "a": "on a", "b": "on b" }, "shop-2": { "c": {} }, "shop-3": null }`}},
		{"--site a=b support --file s.tgz", exitUsage, []string{"the same file"}},
	} {
		out, errs, code := cairnctl(t, paths{}, strings.Fields(tt.line)...)
		for _, want := range tt.want {
			if code != tt.code || !strings.Contains(strings.Join(strings.Fields(out+errs), " "), want) {
				t.Errorf("%s: exit code %d\n%s%s\nwant %d and %s", tt.line, code, out, errs, tt.code, want)
			}
		}
	}
}

func TestManySites(t *testing.T) {
	const n = 2*mostAtOnce + 1
	answers := map[string]any{}
	for i := range n {
		answers[execAt("POST", i+1)] = prints(0, "done\n")
	}
	shops(t, n, answers)
	if out, errs, code := cairnctl(t, paths{}, "--site", "a=b", "status"); code != exitOK || strings.Count(out, ": done\n") != n {
		t.Errorf("exit code %d\n%s%s", code, out, errs)
	}
	if _, errs, code := cairnctl(t, paths{}, "--site", "a=b", "logs", "node", "-f"); code != exitUsage {
		t.Errorf("--follow: exit code %d, %s", code, errs)
	}
}

func TestHostileSite(t *testing.T) {
	t.Chdir(t.TempDir())
	endless := func(w http.ResponseWriter, _ *http.Request) {
		for frames := remote.NewWriter(w); frames.Send(remote.Stdout, []byte(strings.Repeat("x", 60000))) == nil; {
		}
	}
	shops(t, 3, map[string]any{
		execAt("POST", 1): prints(0, "\x1b]52;c;x\a\r\u009b\tcaf\xc3", "\xa9\n\xc2", "\x9b\xc3"),
		execAt("POST", 2): http.HandlerFunc(endless),
		execAt("POST", 3): prints(0, "x"), execAt("GET", 3): remote.NodeList{Nodes: []string{"../../x"}},
	})
	if out, _, _ := cairnctl(t, paths{}, "--site", "shop-1", "status"); out != `\x1b]52;c;x\a\r\u009b`+"\tcafé\n"+`\u009b\xc3` {
		t.Errorf("the terminal gets %q", out)
	}
	if out, errs, code := cairnctl(t, paths{}, "--site", "a=b", "status", "-o", "json"); code != exitFailed || len(out) > 100 ||
		!strings.Contains(errs, "shop-2: cairnctl: the site sends more than 16 MiB") {
		t.Errorf("endless output: exit code %d, %d bytes, %s", code, len(out), errs)
	}
	if _, errs, code := cairnctl(t, paths{}, "--site", "shop-3", "--node", "all", "support"); code != exitFailed || !strings.Contains(errs, "no machine can have") {
		t.Errorf("a path as a machine's name: exit code %d, %s", code, errs)
	}
	cairnctl(t, paths{}, "--site", "shop-1", "--node", "till", "support")
	files, _ := filepath.Glob("*")
	if len(files) != 1 || !strings.HasPrefix(files[0], "cairn-support-shop-1_till-") {
		t.Fatalf("the files are %q; want one bundle", files)
	}
	if data, _ := os.ReadFile(files[0]); !strings.HasPrefix(string(data), "\x1b]52") {
		t.Errorf("the bundle is changed: %q", data)
	}
}

func TestNestedJSONDoesNotGrow(t *testing.T) {
	var out bytes.Buffer
	value := strings.Repeat("[", 2000) + strings.Repeat("]", 2000)
	if err := printValues(&out, []string{"a"}, []bytes.Buffer{*bytes.NewBufferString(value)}); err != nil || out.String() != "{\n  \"a\": "+value+"\n}\n" {
		t.Errorf("printValues = %v, with %d bytes for %d", err, out.Len(), len(value))
	}
}
