package deploy

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/pkg/kube/podsecurity"
)

// failure is an error with two texts. The errors of parsers and of the API server quote values, also those of Secrets. So the full text
// goes only into the Addon's status, which viewers cannot read. The status of the machine, Events and logs get the summary.
type failure struct {
	full, summary string
	cause         error
}

func (f *failure) Error() string { return f.full }
func (f *failure) Unwrap() error { return f.cause }

// refusal returns an error in Cairn's own words. Its arguments must be no values of a manifest.
func refusal(format string, args ...any) error {
	text := fmt.Sprintf(format, args...)
	return &failure{full: text, summary: text}
}

// about returns err with a subject before both of its texts. The arguments must be no values of a manifest.
func about(err error, format string, args ...any) error {
	subject := fmt.Sprintf(format, args...) + ": "
	return &failure{subject + err.Error(), subject + summarize(err), err}
}

// several returns one error for all, of which it tells the first ones, or nil.
func several(all []error) error {
	const most = 5
	if len(all) == 0 {
		return nil
	}
	var full, summaries []string
	for _, err := range all[:min(len(all), most)] {
		full, summaries = append(full, err.Error()), append(summaries, summarize(err))
	}
	rest := ""
	if len(all) > most {
		rest = fmt.Sprintf("; and %d more", len(all)-most)
	}
	return &failure{full: strings.Join(full, "\n") + rest, summary: strings.Join(summaries, "; ") + rest}
}

// fieldPath matches as much of the path of a field as cannot be a value.
const fieldPath = `((?:[\w./-]|\[[\w./-]+\]|\[name="[\w./-]+"\])*)`

// phrase is a part of a message that quotes no value, and what to say for it.
type phrase struct {
	pattern  *regexp.Regexp
	template string
}

func says(pattern, template string) phrase { return phrase{regexp.MustCompile(pattern), template} }

// typedPatch begins the API server's error for an object that does not fit the schema of its kind.
const typedPatch = `^failed to create typed patch object \([^)]*\): (?:errors:\s+)?\.?` + fieldPath + `.*?: `

// phrases are for errors and warnings that have no type. The first that matches counts.
var phrases = []phrase{
	says(`^error converting YAML to JSON: yaml: (line \d+: [\w ',:%<>!\[\]{}-]+)$`, "$1"), // the parser's constants
	says(`^error converting YAML to JSON|^invalid Yaml document separator`, "it is not valid YAML"),
	says(`^error unmarshaling JSON`, "it is not an object with keys and values"),
	says(typedPatch+`expected string`, "$1 must be text: put it in quotes"),
	says(typedPatch+`expected numeric`, "$1 must be a number"),
	says(typedPatch+`expected boolean`, "$1 must be true or false"),
	says(typedPatch+`expected map`, "$1 must be keys and values: check the indentation, and the space after each colon"),
	says(typedPatch+`expected list`, "$1 must be a list"),
	says(typedPatch+`field not declared in schema`, "$1 is an unknown field"),
	says(typedPatch, "$1 does not fit the schema"),
	says(`^(admission webhook "[\w.-]+" denied the request)`, "$1"),
	says(`(failed calling webhook "[\w.-]+")`, "$1"),
	says(`(ValidatingAdmissionPolicy '[\w.:-]+') with binding '[\w.:-]+'`, "it violates the $1"),
	says(`((?:would violate|violates) PodSecurity "[\w.:]+"(?:: [\w -]+\w)?)`, "$1"),
	says(`(exceeded|failed) quota: ([\w.-]+)`, "the ResourceQuota $2 refuses it"),
	says(`namespace ([\w-]+) because it is being terminated`, "the namespace $1 is being deleted"),
	says(`database space exceeded`, "the store is full"),
	says(`(?i)request (entity |is )too large|larger than max`, "it is too large for the API server"),
	says(`illegal base64 data`, "a value is not base64; stringData takes plain text"),
	says(`quantities must match`, "a quantity is not valid; write it like 100m or 64Mi"),
	says(`unknown field "`+fieldPath, "$1 is an unknown field"),
	says(`^`+fieldPath+`: (hides previous definition of "\w+")`, "$1: $2"),
	says(`^((?:[\w.]+/)?v\d\w* [A-Z]\w* is deprecated(?: in v[\d.]+\+)?)`, "$1"),
	says(`^`+fieldPath+`: deprecated`, "$1 is deprecated"),
}

// rephrase returns what phrases say for a message, or "".
func rephrase(message string) string {
	for _, p := range phrases {
		if match := p.pattern.FindStringSubmatchIndex(message); match != nil {
			return string(p.pattern.ExpandString(nil, p.template, message, match))
		}
	}
	return ""
}

// summarize returns the field and the kind of an error, and never a value. What it does not know, it does not quote.
func summarize(err error) string {
	if f, ok := errors.AsType[*failure](err); ok {
		return f.summary
	}
	if unread, ok := errors.AsType[*fs.PathError](err); ok {
		return "it cannot be read: " + unread.Err.Error()
	}
	answer, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok {
		return cmp.Or(rephrase(err.Error()), "the API server cannot be reached, or the object cannot be sent")
	}
	return cmp.Or(rephrase(answer.Error()), summarizeStatus(answer.ErrStatus))
}

var leadingField = regexp.MustCompile(`^` + fieldPath)

// causes are the words for the kinds of errors that validation finds.
var causes = map[metav1.CauseType]string{
	metav1.CauseTypeFieldValueRequired: "is required", metav1.CauseTypeFieldValueDuplicate: "is there twice",
	metav1.CauseTypeFieldValueNotSupported: "has an unsupported value", metav1.CauseTypeForbidden: "cannot be set or changed",
	metav1.CauseTypeTooLong: "is too long", metav1.CauseTypeTooMany: "has too many entries", metav1.CauseTypeTypeInvalid: "has the wrong type",
}

func summarizeStatus(s metav1.Status) string {
	details := cmp.Or(s.Details, &metav1.StatusDetails{})
	switch {
	case s.Reason == metav1.StatusReasonNotFound && details.Kind == "namespaces":
		return "its namespace does not exist"
	case s.Reason == metav1.StatusReasonInvalid && len(details.Causes) > 0:
		first := details.Causes[0]
		why := cmp.Or(causes[first.Type], "has an invalid value")
		if strings.Contains(first.Message, "immutable") {
			why = causes[metav1.CauseTypeForbidden]
		}
		return cmp.Or(leadingField.FindString(first.Field), "a field") + " " + why
	}
	return strings.TrimSpace(fmt.Sprintf("the API server answers %d %s", s.Code, s.Reason))
}

// withPodSecurityAdvice adds the remedy to an error of Pod Security Admission about an object in a namespace.
func withPodSecurityAdvice(err error, namespace string) error {
	if !podsecurity.Mentioned(err.Error()) {
		return err
	}
	advice := ". " + podsecurity.Advice(namespace)
	return &failure{err.Error() + advice, summarize(err) + advice, err}
}

// summary returns the object and the kind of a warning, and never a value.
func (w warning) summary() string {
	text := rephrase(w.Text)
	if field := leadingField.FindString(w.Text); text == "" && strings.Contains(field, ".") && strings.HasPrefix(w.Text, field+": ") {
		text = "the API server warns about " + field
	}
	return w.Object.String() + ": " + cmp.Or(text, "the API server warns about it")
}
