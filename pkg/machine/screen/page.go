package screen

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/problem"
)

// The page fills 80x25: a banner of three lines, then text beside the QR code, and one last line.
const (
	bodyLines  = 21
	textWidth  = config.SupportTextWidth
	labelWidth = 9
	// qrBytes is what a QR code of version 5 holds. With its border it takes 41 columns and 21 lines.
	qrBytes = 106
)

// startTime is how long after power-on a machine that is not healthy counts as starting.
const startTime = 5 * time.Minute

// Escape sequences: see console_codes(4).
const (
	normal     = "\x1b[0m"
	white      = "\x1b[1;37m"
	green      = "\x1b[1;32m"
	red        = "\x1b[1;31m"
	onGreen    = "\x1b[1;37;42m"
	onRed      = "\x1b[1;37;41m"
	fillLine   = "\x1b[K" // with the background colour, however wide the display is
	hideCursor = "\x1b[?25l"
)

// line is a line of the text beside the QR code. The label has no colour.
type line struct{ label, colour, text string }

// fact is something that the page says about the machine.
type fact struct{ label, colour, value string }

// page returns the text of the screen. It holds nothing that changes by itself, such as a time.
func page(st status.Status, supportText string) string {
	colour := onRed
	if st.Verdict.Healthy {
		colour = onGreen
	}
	headline, advice := advise(st)
	var b strings.Builder
	b.WriteString(hideCursor + colour + fillLine + "\n " + headline + fillLine + "\n" + fillLine + normal + "\n")
	text, code := body(st, advice, supportText), QRCode(qrText(st))
	for i := range bodyLines {
		var l line
		if i < len(text) {
			l = text[i]
		}
		fmt.Fprintf(&b, " %s%s%-*s%s", l.label, l.colour, textWidth-len(l.label), l.text, normal)
		if i < len(code) {
			b.WriteString(" " + white + code[i] + normal)
		}
		b.WriteString("\n")
	}
	b.WriteString(" Alt+F1: messages and login. Alt+F2: this screen.")
	return b.String()
}

// advise returns the verdict and what to do, in words for the staff. They can check cables and power; the rest is for their support.
func advise(st status.Status) (headline, advice string) {
	const (
		working = "THIS COMPUTER IS WORKING"
		orCall  = " If this stays, call support."
	)
	disconnected, gateway := st.Interfaces.Disconnected(), gatewayLink(st.Interfaces)
	routerSilent := gateway.Gateway != "" && !gateway.GatewayAnswers
	switch {
	case st.Verdict.Healthy && routerSilent:
		return working, "But the router does not answer. Check that it is switched on."
	case st.Verdict.Healthy && len(st.SilentNameServers) > 0:
		return working, "But the internet may be down. Check the router."
	case st.Verdict.Healthy && st.Trial != nil:
		return working, "It is finishing an update. Leave it switched on."
	case st.Verdict.Healthy && st.Hub.Waits():
		return working, "Head office must approve it. Tell them the code below."
	case st.Verdict.Healthy:
		return working, "There is nothing to do. Leave it switched on."
	case disconnected && slices.ContainsFunc(st.Interfaces, isWiFi):
		return "THIS COMPUTER HAS NO NETWORK", "Check that the Wi-Fi router is switched on." + orCall
	case disconnected:
		return "THIS COMPUTER HAS NO NETWORK", "Plug in the network cable at both ends. Check that the router is switched on." + orCall
	case st.Trial != nil:
		return "THIS COMPUTER IS BEING UPDATED", "Leave it switched on, and wait. It may restart by itself."
	case st.Problems.Has(problem.RunsOffline):
		return "THIS COMPUTER WORKS WITHOUT ITS SERVER", "Leave it switched on. Check that the server is switched on." + orCall
	case st.UptimeS.Duration() < startTime:
		return "THIS COMPUTER IS STARTING", "Wait five minutes."
	case routerSilent || len(st.Addresses) == 0:
		return "THIS COMPUTER HAS A PROBLEM", "Check that the router is switched on." + orCall
	}
	return "THIS COMPUTER HAS A PROBLEM", "Leave it switched on. Call support, and send them a photo of this screen."
}

// body returns the text beside the QR code. The verdict's details come last, because they may be longer than the page.
func body(st status.Status, advice, supportText string) []line {
	lines := []line{{}}
	for _, text := range wrap(advice, textWidth) {
		lines = append(lines, line{colour: white, text: text})
	}
	if supportText != "" {
		lines = append(lines, line{})
	}
	for text := range strings.Lines(supportText) {
		lines = append(lines, line{colour: white, text: printable(strings.TrimSuffix(text, "\n"))})
	}
	lines = append(lines, line{})
	for _, f := range facts(st) {
		label := f.label
		for _, text := range wrap(f.value, textWidth-labelWidth) {
			lines = append(lines, line{fmt.Sprintf("%-*s", labelWidth, label), f.colour, text})
			label = ""
		}
	}
	if !st.Verdict.Healthy {
		lines = append(lines, line{})
		for _, text := range wrap("For support: "+errorNames(st), textWidth) {
			lines = append(lines, line{text: text})
		}
	}
	if len(lines) > bodyLines {
		lines = append(lines[:bodyLines-1], line{text: "..."})
	}
	return lines
}

// errorNames returns the code and the object of each error. Customers see the screen too, so it has no texts.
func errorNames(st status.Status) string {
	var names []string
	for _, p := range st.Problems.Of(problem.Error) {
		names = append(names, strings.TrimSpace(string(p.Code)+" "+p.Object))
	}
	return strings.Join(names, ", ")
}

// facts returns what a person on the phone asks for.
func facts(st status.Status) []fact {
	all := []fact{{"Name", "", st.Hostname}, {"Address", "", address(st)}, {"Version", "", st.Release.Version}}
	if st.Hub.Waits() {
		all = slices.Insert(all, 0, fact{"Code", white, st.Hub.Code})
	}
	for _, p := range st.Problems {
		if p.Code == problem.RunsOffline { // its text has only a number and a time
			all = append(all, fact{"Pods", "", p.Text})
		}
	}
	return append(all, connection(st.Interfaces), gatewayFact(st.Interfaces), dnsFact(st))
}

// address returns the machine's first address, and prefers IPv4, which is easier to read out.
func address(st status.Status) string {
	first := ""
	for _, a := range st.Addresses {
		prefix, err := netip.ParsePrefix(a.Prefix)
		if err != nil {
			continue
		}
		if prefix.Addr().Is4() {
			return prefix.Addr().String()
		}
		first = cmp.Or(first, prefix.Addr().String())
	}
	return cmp.Or(first, "none")
}

func isWiFi(l status.Interface) bool { return l.WiFi }

// connection says whether a cable or Wi-Fi connects the machine. A spare port without a cable is no fault.
func connection(links status.Interfaces) fact {
	switch {
	case slices.ContainsFunc(links, func(l status.Interface) bool { return l.Carrier && !l.WiFi }):
		return fact{"Cable", green, "connected"}
	case slices.ContainsFunc(links, func(l status.Interface) bool { return l.Carrier }):
		return fact{"Wi-Fi", green, "connected"}
	case slices.ContainsFunc(links, isWiFi):
		return fact{"Wi-Fi", red, "not connected"}
	case !links.AnyFound():
		return fact{"Cable", red, "no network card"}
	}
	return fact{"Cable", red, "not connected"}
}

// gatewayLink returns the first link whose gateway answers, or else the first that has one, or else the zero Interface.
func gatewayLink(links status.Interfaces) (found status.Interface) {
	for _, l := range links {
		if l.GatewayAnswers {
			return l
		}
		if found.Gateway == "" && l.Gateway != "" {
			found = l
		}
	}
	return found
}

func gatewayFact(links status.Interfaces) fact {
	switch l := gatewayLink(links); {
	case l.GatewayAnswers:
		return fact{"Gateway", green, "answers"}
	case l.Gateway != "":
		return fact{"Gateway", red, "no answer"}
	}
	return fact{"Gateway", "", "none"}
}

func dnsFact(st status.Status) fact {
	switch {
	case len(st.NameServers) == 0:
		return fact{"DNS", "", "none known"}
	case len(st.SilentNameServers) > 0:
		return fact{"DNS", red, "no answer"}
	}
	return fact{"DNS", green, "answers"}
}

// qrText returns what the QR code holds: the facts, and as much of the verdict as fits.
func qrText(st status.Status) string {
	link, verdict := connection(st.Interfaces), "Healthy"
	if !st.Verdict.Healthy {
		verdict = errorNames(st)
	}
	text := fmt.Sprintf("%s %s %s\n%s %s, gateway %s, DNS %s\n%s", st.Hostname, address(st), st.Release.Version,
		link.label, link.brief(), gatewayFact(st.Interfaces).brief(), dnsFact(st).brief(), printable(verdict))
	return strings.ToValidUTF8(text[:min(len(text), qrBytes)], "")
}

// brief returns the state of a part of the network in one word.
func (f fact) brief() string {
	switch f.colour {
	case green:
		return "ok"
	case red:
		return "down"
	}
	return f.value
}

// printable replaces control characters, and those that may not be one column wide. Whoever may create a pod chooses parts of the verdict.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if r > unicode.MaxLatin1 || !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, text)
}

// wrap breaks text into printable lines of at most width characters, between words where it can.
func wrap(text string, width int) (lines []string) {
	rest := []rune(printable(text))
	for len(rest) > width {
		end := width
		for end > 0 && rest[end] != ' ' {
			end--
		}
		if end == 0 {
			lines, rest = append(lines, string(rest[:width])), rest[width:]
		} else {
			lines, rest = append(lines, string(rest[:end])), rest[end+1:]
		}
	}
	return append(lines, string(rest))
}
