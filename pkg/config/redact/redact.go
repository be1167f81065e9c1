// Package redact removes a machine's secrets from text, such as logs, before somebody reads it who is not root.
//
// A Redactor masks the secret values of the machine's configurations (values.go), and text that has the form of a credential,
// whoever it belongs to (patterns.go). The secrets of applications are unknown here, so Log cuts each place where a log quotes one.
package redact

import (
	"encoding/base64"
	"encoding/json"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// Mask stands in the place of a secret. It needs no escaping in JSON.
const Mask = "(secret)"

// minLength is the length of the shortest secret that is masked, in bytes. Shorter ones occur in any text by chance, and
// their masks would give them away.
const minLength = 6

// secrets is a set of secret values, listed by their first minLength bytes.
type secrets map[string][]string

// add adds each value, and the forms in which programs print it.
func (s secrets) add(values []string) {
	for _, value := range values {
		if len(value) < minLength {
			continue
		}
		for _, form := range spellings(value) {
			if start := form[:minLength]; !slices.Contains(s[start], form) {
				s[start] = append(s[start], form)
			}
		}
	}
}

// spellings returns value as it is, and as Go, JSON, a URL and base64 write it. None is shorter than value.
func spellings(value string) []string {
	inGo := strconv.Quote(value)
	inJSON, _ := json.Marshal(value) // every string can be encoded
	return []string{
		value, inGo[1 : len(inGo)-1], string(inJSON[1 : len(inJSON)-1]), url.QueryEscape(value), base64.StdEncoding.EncodeToString([]byte(value)),
	}
}

// mask replaces each secret in text. Secrets that overlap get one mask together.
func (s secrets) mask(text string) string {
	var out strings.Builder
	done := 0 // text[:done] is written or masked
	for i := 0; i+minLength <= len(text); i++ {
		for _, secret := range s[text[i:i+minLength]] {
			if !strings.HasPrefix(text[i:], secret) {
				continue
			}
			if i >= done {
				out.WriteString(text[done:i])
				out.WriteString(Mask)
			}
			done = max(done, i+len(secret))
		}
	}
	return out.String() + text[done:]
}
