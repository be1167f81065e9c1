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
	"github.com/cairn-os/cairn/pkg/problem"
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
		return cmp.Or(problem.Rephrase(err.Error()), "the API server cannot be reached, or the object cannot be sent")
	}
	return cmp.Or(problem.Rephrase(answer.Error()), summarizeStatus(answer.ErrStatus))
}

var leadingField = regexp.MustCompile(`^` + problem.FieldPath)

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
	text := problem.Rephrase(w.Text)
	if field := leadingField.FindString(w.Text); text == "" && strings.Contains(field, ".") && strings.HasPrefix(w.Text, field+": ") {
		text = "the API server warns about " + field
	}
	return w.Object.String() + ": " + cmp.Or(text, "the API server warns about it")
}
