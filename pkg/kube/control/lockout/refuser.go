package lockout

import "regexp"

// Kind is a kind of object that refuses requests.
type Kind string

// The kinds. A Webhook is an entry of a ValidatingWebhookConfiguration or a MutatingWebhookConfiguration.
const (
	Webhook          Kind = "webhook"
	ValidatingPolicy Kind = "ValidatingAdmissionPolicy"
	MutatingPolicy   Kind = "MutatingAdmissionPolicy"
	Quota            Kind = "ResourceQuota"
)

// Refuser is who refused a request.
type Refuser struct {
	Kind   Kind
	Name   string
	Silent bool // it is a webhook that did not answer
}

// String returns the kind and the name.
func (r Refuser) String() string { return string(r.Kind) + " " + r.Name }

const namePattern = `([a-z0-9][-a-z0-9.]*)`

// wordings are how upstream's errors name who refused. They have no field for it.
var wordings = []struct {
	pattern *regexp.Regexp
	refuser Refuser
}{
	{regexp.MustCompile(`failed calling webhook "` + namePattern + `"`), Refuser{Kind: Webhook, Silent: true}},
	{regexp.MustCompile(`admission webhook "` + namePattern + `" denied`), Refuser{Kind: Webhook}},
	{regexp.MustCompile(`ValidatingAdmissionPolicy '` + namePattern + `'`), Refuser{Kind: ValidatingPolicy}},
	{regexp.MustCompile(`is forbidden: policy '` + namePattern + `'`), Refuser{Kind: MutatingPolicy}},
	{regexp.MustCompile(`is forbidden: (?:exceeded|failed|status unknown for) quota: ` + namePattern), Refuser{Kind: Quota}},
}

// RefuserOf returns who caused an error of the API server, and false if that is none of the kinds. The first name in the text counts,
// because the refuser's own message follows it.
func RefuserOf(err error) (r Refuser, found bool) {
	text := err.Error()
	first := len(text)
	for _, w := range wordings {
		if at := w.pattern.FindStringSubmatchIndex(text); at != nil && at[0] < first {
			first, r, found = at[0], w.refuser, true
			r.Name = text[at[2]:at[3]]
		}
	}
	return r, found
}
