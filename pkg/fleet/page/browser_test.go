package page

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

var screenshots = flag.String("screenshots", "", "let TestBrowser write pictures of the page into this `directory`")

func TestBrowser(t *testing.T) {
	lane.Long(t, 1, lane.Unit)
	b := startBrowser(t)
	var shown atomic.Pointer[Page]
	hub := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if p := shown.Load(); p != nil {
			p.ServeHTTP(w, r)
			return
		}
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer hub.Close()
	server, _ := url.Parse(hub.URL)
	workstation := httptest.NewUnstartedServer(nil)
	local := NewLocal(workstation.Listener.Addr(), hub.Client(), server)
	workstation.Config.Handler = local
	workstation.Start()
	defer workstation.Close()
	open := func(p Page, q Query, width int) {
		shown.Store(&p)
		b.call("Emulation.setDeviceMetricsOverride", args{"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false}, nil)
		b.holds(`window.former = true`)
		b.call("Page.navigate", args{"url": local.URL() + "?" + q.encode()}, nil)
		b.holds(`!window.former && document.readyState == "complete"`)
		b.holds(`document.documentElement.scrollWidth <= innerWidth`)
	}

	for _, q := range []Query{{}, {Site: attack}} {
		open(hostile(), q, 390)
		b.holds(`refresh().then(() => !document.body.classList.contains("stale"))`)
		b.holds(fmt.Sprintf(`document.querySelector("tbody th").innerText.includes(%q)`, attack))
		b.holds(fmt.Sprintf(`document.querySelector("h3").innerText.includes(%q)`, attack))
		b.holds(`!window.attacked && document.scripts.length == 1 && document.images.length == 0`)
	}

	open(healthy(200), Query{}, 1200)
	b.holds(`getComputedStyle(document.body).margin == "0px"`) // the policy admits the style
	b.holds(`document.forms[0].q.value = "shop-004", document.forms[0].q.focus(), scrollTo(0, 1200), true`)
	b.holds(`scrollY == 1200`)
	shown.Store(new(troubled(200)))
	b.holds(`document.querySelector("h1").innerText == "5 sites need attention"`) // by itself
	b.holds(`document.activeElement.value == "shop-004" && scrollY == 1200`)
	shown.Store(nil)
	b.holds(`refresh().then(() => document.getElementById("stale").innerText.startsWith("Not up to date"))`)
	b.holds(`document.getElementById("stale").getBoundingClientRect().top == 0 && document.title.startsWith("Not up to date")`)
	b.picture("stale")
	shown.Store(new(troubled(200)))
	b.holds(`refresh().then(() => document.getElementById("stale").innerText == "" && !document.body.classList.contains("stale"))`)
	b.holds(`document.querySelector("button").click(), true`)
	b.holds(`document.querySelectorAll("#list tbody tr").length == 10`)
	b.holds(`document.querySelector("#list tbody a").click(), true`)
	b.holds(`document.querySelector(".remedy") && document.querySelector("h1").innerText.startsWith("shop-0042")`)

	if *screenshots == "" {
		return
	}
	waiting := troubled(200)
	waiting.Waiting = []fleet.Applicant{{Code: "3f9a-07c2-b41e-55d0", Since: now.Add(-time.Hour), Address: "203.0.113.7", Node: "office"}}
	for _, view := range []struct {
		name, site, scheme string
		page               Page
		width, height      int
	}{
		{"empty", "", "light", Page{User: "nora", Now: now}, 1200, 700}, {"healthy", "", "light", healthy(200), 1200, 900},
		{"trouble", "", "light", troubled(200), 1200, 895}, {"site", "shop-0042", "light", waiting, 1200, 1000},
		{"offline", "shop-0150", "dark", waiting, 1200, 1000}, {"narrow", "", "dark", waiting, 390, 2200},
		{"narrow-site", "shop-0042", "light", waiting, 390, 1800},
	} {
		b.call("Emulation.setEmulatedMedia", args{"features": []args{{"name": "prefers-color-scheme", "value": view.scheme}}}, nil)
		open(view.page, Query{Site: view.site}, view.width)
		b.call("Emulation.setDeviceMetricsOverride", args{"width": view.width, "height": view.height, "deviceScaleFactor": 1, "mobile": false}, nil)
		b.picture(view.name)
	}
}

type args = map[string]any

// browser is one tab of Chromium, which speaks the DevTools protocol on two pipes.
type browser struct {
	t       *testing.T
	in      *os.File
	out     *bufio.Reader
	id      int
	session string
}

func startBrowser(t *testing.T) *browser {
	path, err := exec.LookPath("chromium")
	if err != nil {
		t.Skip("needs Debian's chromium")
	}
	b := &browser{t: t}
	theirIn, in, err := os.Pipe()
	b.must(err)
	out, theirOut, err := os.Pipe()
	b.must(err)
	b.must(out.SetReadDeadline(time.Now().Add(5 * time.Minute)))
	b.in, b.out = in, bufio.NewReader(out)
	profile, err := os.MkdirTemp("", "chromium-") // t.TempDir would fail the test if a helper process still writes
	b.must(err)
	// The sandbox does not start as root. The browser sees only this test's pages, and resolves no names.
	cmd := exec.Command(path, "--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--hide-scrollbars", "--remote-debugging-pipe",
		"--disable-background-networking", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--user-data-dir="+profile)
	cmd.ExtraFiles = []*os.File{theirIn, theirOut}
	b.must(cmd.Start())
	theirIn.Close()
	theirOut.Close()
	t.Cleanup(func() {
		in.Close()
		_ = cmd.Process.Signal(os.Interrupt)
		_ = cmd.Wait()
		out.Close()
		os.RemoveAll(profile)
	})
	var tab struct{ TargetID, SessionID string }
	b.call("Target.createTarget", args{"url": "about:blank"}, &tab)
	b.call("Target.attachToTarget", args{"targetId": tab.TargetID, "flatten": true}, &tab)
	b.session = tab.SessionID
	return b
}

func (b *browser) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *browser) call(method string, params args, result any) {
	b.t.Helper()
	b.must(b.try(method, params, result))
}

func (b *browser) try(method string, params args, result any) error {
	b.t.Helper()
	b.id++
	request := args{"id": b.id, "method": method, "params": params}
	if b.session != "" {
		request["sessionId"] = b.session
	}
	text, err := json.Marshal(request)
	b.must(err)
	_, err = b.in.Write(append(text, 0))
	b.must(err)
	for {
		text, err := b.out.ReadBytes(0)
		b.must(err)
		var answer struct {
			ID            int
			Result, Error json.RawMessage
		}
		b.must(json.Unmarshal(text[:len(text)-1], &answer))
		switch {
		case answer.ID != b.id: // an event
		case answer.Error != nil:
			return fmt.Errorf("%s: %s", method, answer.Error)
		case result == nil:
			return nil
		default:
			return json.Unmarshal(answer.Result, result)
		}
	}
}

// holds waits until an expression of JavaScript is true in the page.
func (b *browser) holds(expression string) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), time.Minute)
	defer cancel()
	var got struct{ Result struct{ Value any } }
	if retry.Poll(ctx, 100*time.Millisecond, func(context.Context) bool { // it fails while the tab navigates
		return b.try("Runtime.evaluate", args{"expression": expression, "awaitPromise": true}, &got) == nil && got.Result.Value == true
	}) != nil {
		b.call("Runtime.evaluate", args{"expression": "document.body.innerText"}, &got)
		b.t.Fatalf("never: %s\n%.2000s", expression, got.Result.Value)
	}
}

func (b *browser) picture(name string) {
	if *screenshots != "" {
		var png struct{ Data []byte }
		b.call("Page.captureScreenshot", args{}, &png)
		b.must(os.WriteFile(filepath.Join(*screenshots, name+".png"), png.Data, 0o644))
	}
}
