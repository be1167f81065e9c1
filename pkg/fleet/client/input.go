package client

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"github.com/cairn-os/cairn/pkg/fleet"
)

var (
	tokenID    = regexp.MustCompile(`^[a-z0-9]{1,32}$`)
	codeDigits = regexp.MustCompile(`^[0-9a-f]{16}$`)
	// lookAlikes are letters that no code has, and that people read for digits.
	lookAlikes = strings.NewReplacer("o", "0", "i", "1", "l", "1")
)

// ParseCode returns a code as the hub writes it. text may be in any case, and have dashes and spaces anywhere.
func ParseCode(text string) (string, error) {
	groups := strings.FieldsFunc(text, func(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Dash, r) })
	digits := lookAlikes.Replace(strings.ToLower(strings.Join(groups, "")))
	if !codeDigits.MatchString(digits) {
		return "", fmt.Errorf("%q is not a code. A code has 16 characters from 0-9 and a-f, such as 3f9a-07c2-b41e-55d0", text)
	}
	return fleet.Fingerprint(digits).Code(), nil
}

// ParseLabels reads labels of the form KEY=VALUE. The hub checks their characters.
func ParseLabels(pairs []string) (map[string]string, error) {
	labels := map[string]string{}
	for _, pair := range pairs {
		key, value, ok := strings.Cut(pair, "=")
		if !ok || key == "" {
			return nil, fmt.Errorf("a label has the form KEY=VALUE, not %q", pair)
		}
		if _, twice := labels[key]; twice {
			return nil, fmt.Errorf("the label %q is given twice", key)
		}
		labels[key] = value
	}
	return labels, nil
}

// ParseWaves reads selectors such as ring=pilot, and rising shares such as 10%. It adds a last wave for the sites that are left.
func ParseWaves(texts []string) (waves []fleet.Wave, _ error) {
	share := 0
	for _, text := range texts {
		percent, notNumber := strconv.Atoi(strings.TrimSuffix(text, "%"))
		switch {
		case share == 100:
			return nil, fmt.Errorf("the wave %q would be empty, because the one before it has all sites", text)
		case notNumber != nil:
			selector, err := fleet.ParseSelector(text)
			if err != nil {
				return nil, err
			}
			waves = append(waves, fleet.Wave{Selector: selector})
		case !strings.HasSuffix(text, "%") || percent < 1 || percent > 100:
			return nil, fmt.Errorf("a wave is a selector such as ring=pilot, or a share such as 10%% from 1%% to 100%%, not %q", text)
		case percent <= share:
			return nil, fmt.Errorf("a share includes the waves before it, so %s cannot follow %d%%", text, share)
		default:
			share, waves = percent, append(waves, fleet.Wave{Share: fmt.Sprint(percent, "%")})
		}
	}
	if share < 100 {
		waves = append(waves, fleet.Wave{Share: "100%"})
	}
	return waves, nil
}
