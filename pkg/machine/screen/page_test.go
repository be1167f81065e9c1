package screen

import (
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/problem"
)

// healthy returns the status of a machine that has run for an hour.
func healthy() status.Status {
	return status.Status{
		Hostname: "till-1", UptimeS: 3600, Release: status.Release{Version: "1.2.3"}, Verdict: &status.Verdict{Healthy: true},
		Addresses:   []status.Address{{Prefix: "2001:db8::7/64"}, {Prefix: "10.0.0.7/24"}},
		Interfaces:  status.Interfaces{{Name: "eth0"}, {Name: "eth1", Carrier: true, Gateway: "10.0.0.1", GatewayAnswers: true}},
		NameServers: []string{"10.0.0.1"},
	}
}

// ownEscapes matches the escape sequences that the page uses.
var ownEscapes = regexp.MustCompile(`\x1b\[([0-9;]*m|K|\?25l)`)

// words returns the lines of a page without colours and QR code.
func words(page string) string {
	text := ownEscapes.ReplaceAllString(page, "")
	return regexp.MustCompile(`(?m)[ █▀▄]+$`).ReplaceAllString(text, "")
}

func TestPage(t *testing.T) {
	st := healthy()
	st.Interfaces, st.SilentNameServers = status.Interfaces{{Name: "eth0"}}, st.NameServers
	st.Conclude(time.Now())
	const want = `
 THIS COMPUTER HAS NO NETWORK


 Plug in the network cable at both
 ends. Check that the router is
 switched on. If this stays, call
 support.

 Störung?
 0800 555 0199

 Name     till-1
 Address  10.0.0.7
 Version  1.2.3
 Cable    not connected
 Gateway  none
 DNS      no answer

 For support: NetworkDown




 Alt+F1: messages and login. Alt+F2: this screen.`
	if diff := cmp.Diff(want, words(page(st, "Störung?\n0800 555 0199\n"))); diff != "" {
		t.Errorf("page (-want +got):\n%s", diff)
	}
	const wantQR = "till-1 10.0.0.7 1.2.3\nCable down, gateway none, DNS down\nNetworkDown"
	if got := qrText(st); got != wantQR {
		t.Errorf("qrText() = %q; want %q", got, wantQR)
	}
}

// TestAdvice also checks that the colour follows the verdict alone.
func TestAdvice(t *testing.T) {
	for _, tt := range []struct {
		name   string
		well   bool
		change func(*status.Status)
		want   string
	}{
		{"healthy", true, func(*status.Status) {}, `IS WORKING There is nothing to do.* Cable connected Gateway answers DNS answers Alt`},
		{"router off", true, func(s *status.Status) { s.Interfaces[1].GatewayAnswers = false }, `IS WORKING But the router.* Gateway no answer`},
		{"offline", true, func(s *status.Status) { s.SilentNameServers = s.NameServers }, `IS WORKING But the internet.* DNS no answer`},
		{"isolated", true, func(s *status.Status) { s.Interfaces, s.NameServers = status.Interfaces{{Carrier: true}}, nil }, `nothing to do.* Gateway none DNS none`},
		{"IPv6 only", true, func(s *status.Status) { s.Addresses = s.Addresses[:1] }, `Address 2001:db8::7 `},
		{"Wi-Fi", true, func(s *status.Status) { s.Interfaces[1].WiFi = true }, `nothing to do.* Wi-Fi connected`},
		{"no Wi-Fi", false, func(s *status.Status) { s.Interfaces[1] = status.Interface{WiFi: true} }, `NO NETWORK Check that the Wi-Fi.* Wi-Fi not connected`},
		{"no card", false, func(s *status.Status) { s.Interfaces = status.Interfaces{{Missing: true}} }, `NO NETWORK .* Cable no network card`},
		{"no address", false, func(s *status.Status) { s.Addresses = nil }, `HAS A PROBLEM Check that the router.* Address none`},
		{"starting", false, func(s *status.Status) { s.UptimeS = 20 }, `IS STARTING Wait`},
		{"no server", false, func(s *status.Status) {
			s.Problems = append(s.Problems, problem.RunsOffline.New("", "runs 6 pods as of Monday"))
		},
			`WORKS WITHOUT ITS SERVER Leave it switched on.* Pods runs 6 pods as of Monday`},
		{"on trial", false, func(s *status.Status) { s.Trial = &status.Trial{} }, `BEING UPDATED Leave it switched on`},
		{"broken", false, func(*status.Status) {}, `HAS A PROBLEM Leave it switched on. Call support.* For support: PodCrashing Pod shop/till Alt`},
	} {
		st := healthy()
		if !tt.well {
			st.Conclude(time.Now(), problem.PodCrashing.New("Pod shop/till", "the cause"))
		}
		tt.change(&st)
		got := page(st, "")
		if text := strings.Join(strings.Fields(words(got)), " "); !regexp.MustCompile(tt.want).MatchString(text) {
			t.Errorf("%s: the page says %q; want %q", tt.name, text, tt.want)
		}
		if strings.Contains(got, onGreen) != tt.well || strings.Contains(got, onRed) == tt.well {
			t.Errorf("%s: the banner has the wrong colour: %.30q", tt.name, got)
		}
	}
}

// TestPageFits has the longest texts, and a verdict that tries to paint the screen.
func TestPageFits(t *testing.T) {
	st := healthy()
	st.Hostname, st.Addresses = strings.Repeat("n", 63), []status.Address{{Prefix: "2001:1db8:1111:2222:3333:4444:5555:6666/64"}}
	st.Conclude(time.Now(), problem.Problem{Severity: problem.Error, Object: strings.Repeat("\x1b[42m\r\n\u009b2J 店é ", 99)})
	owner := strings.Repeat(strings.Repeat("ü", config.SupportTextWidth)+"\n", config.SupportTextLines)
	for _, st := range []status.Status{st, {Verdict: st.Verdict, Problems: st.Problems}} {
		got := page(st, owner)
		lines := strings.Split(ownEscapes.ReplaceAllString(got, ""), "\n")
		if len(lines) != 25 || strings.Contains(got, "\x1b[42m") || strings.Count(got, "ü") != strings.Count(owner, "ü") {
			t.Errorf("the page has %d lines, a foreign colour, or not all of the owner's text:\n%q", len(lines), got)
		}
		for _, line := range lines {
			if utf8.RuneCountInString(line) >= 80 || strings.ContainsFunc(line, unicode.IsControl) || strings.Contains(line, "店") {
				t.Errorf("this line does not fit: %q", line)
			}
		}
		if n := len(QRCode(qrText(st))); n == 0 || n > bodyLines {
			t.Errorf("the QR code has %d lines; want 1 to %d", n, bodyLines)
		}
	}
}

func TestCodeWhileTheSiteWaits(t *testing.T) {
	st := healthy()
	st.Hub = &status.Hub{State: status.HubWaiting, Code: "3f9a-07c2-b41e-55d0"}
	st.Conclude(time.Now())
	if got := words(page(st, "")); !strings.Contains(got, "IS WORKING") || !strings.Contains(got, "Code     3f9a-07c2-b41e-55d0\n") {
		t.Errorf("the page of a site that waits lacks its verdict or its code:\n%s", got)
	}
	st.Hub = &status.Hub{State: status.HubConnected, Name: "shop-0421"}
	if got := page(st, ""); got != page(healthy(), "") {
		t.Errorf("the page of an approved site differs from that of any other:\n%s", words(got))
	}
}
