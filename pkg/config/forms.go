package config

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/config/sshkey"
	"github.com/cairn-os/cairn/pkg/usertext"
)

// normalForm returns a value in the one form that its check accepts and the machine's processes read. People write many values in
// other ways that have only one meaning. It returns any other value as it is.
func normalForm(check, v string) string {
	switch check {
	case "hostname", "role", "encoding", "bondMode", "eap", "inner", "dataSource", "openPort", "sha256", "flannel", "addon", "profile",
		"podSecurity", "offlineStart", "channel", "bucketLookup", "namespace":
		return strings.ToLower(v)
	case "recipient":
		if line, err := sshkey.Normalize(v); err == nil {
			return line
		}
	case "country":
		return strings.ToUpper(v)
	case "day":
		for d := time.Sunday; d <= time.Saturday; d++ {
			if strings.EqualFold(v, d.String()) {
				v = v[:3]
			}
		}
		return strings.ToLower(v)
	case "timeOfDay":
		if t, err := time.Parse("15:04", v); err == nil {
			return t.Format("15:04")
		}
	case "certificateLife", "upgradeInterval", "windowDuration", "deadline", "settle", "probeTimeout":
		if d, err := usertext.ParseDuration(v); err == nil && strings.Contains(v, "d") {
			return strings.Replace(d.String(), "h0m0s", "h", 1)
		}
	case "permissions":
		if digits, found := strings.CutPrefix(v, "0o"); found { // YAML 1.2
			return "0" + digits
		}
		if mode, ok := decimalMode(v); ok && strings.ContainsAny(v, "89") {
			return mode
		}
	}
	return v
}

// boolean returns "true" or "false" for the words that YAML 1.1 has for them, and "" for others.
func boolean(v string) string {
	switch strings.ToLower(v) {
	case "true", "yes", "on":
		return "true"
	case "false", "no", "off":
		return "false"
	}
	return ""
}

// decimalMode returns the octal digits of a usual mode, if v is that mode as a decimal number. A YAML tool writes 0644 as 420.
func decimalMode(v string) (string, bool) {
	usual := []int{0o400, 0o440, 0o444, 0o500, 0o550, 0o555, 0o600, 0o640, 0o644, 0o660, 0o664, 0o666, 0o700, 0o750, 0o755, 0o770, 0o775, 0o777}
	n, _ := strconv.Atoi(v) // 0 is not among them
	return fmt.Sprintf("%#o", n), number().MatchString(v) && slices.Contains(usual, n)
}

// ambiguity returns why the text n may not be what its owner means, or "". Quotes around it settle that.
func ambiguity(n *yaml.Node, check string) string {
	if n.Style != 0 {
		return ""
	}
	if _, ok := decimalMode(n.Value); ok && check == "permissions" && n.ShortTag() == "!!int" && !strings.ContainsAny(n.Value, "89") {
		return `may be octal or decimal, because YAML tools write 0644 as 420; give octal digits in quotes, such as "0644"`
	}
	if check == "sshKey" { // white space means nothing there
		return ""
	}
	return pasted(n.Value)
}

// pasted returns a message if v has what word processors and web pages put into text unasked, or "".
func pasted(v string) string {
	const curly = "“”„‘’‚«»"
	first, size := utf8.DecodeRuneInString(v)
	last, _ := utf8.DecodeLastRuneInString(v[size:])
	switch {
	case strings.ContainsRune(curly, first) && strings.ContainsRune(curly, last):
		return `is in curly quotes, which would become part of the value; use straight quotes (")`
	case strings.ContainsFunc(v, isInvisible):
		return "has a no-break space or an invisible character; type the value again, or put it in quotes if that belongs to it"
	}
	return ""
}

func isInvisible(r rune) bool {
	return r != ' ' && unicode.Is(unicode.Zs, r) || r == '\u200b' || r == '\ufeff'
}
