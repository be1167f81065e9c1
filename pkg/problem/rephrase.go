package problem

import (
	"regexp"
	"sync"
)

// FieldPath matches as much of the path of a field as cannot be a value.
const FieldPath = `((?:[\w./-]|\[[\w./-]+\]|\[name="[\w./-]+"\])*)`

// phrase is a part of a message that quotes no value, and what to say for it.
type phrase struct {
	pattern  *regexp.Regexp
	template string
}

func says(pattern, template string) phrase { return phrase{regexp.MustCompile(pattern), template} }

// typedPatch begins the API server's error for an object that does not fit the schema of its kind.
const (
	typedPatchPath = `failed to create typed patch object \([^)]*\): (?:errors:\s+)?\.?` + FieldPath
	typedPatch     = typedPatchPath + `.*?: `
)

// phrases are for the errors and warnings about objects. The first that matches counts.
var phrases = sync.OnceValue(func() []phrase {
	return []phrase{
		says(`^error converting YAML to JSON: yaml: (line \d+: [\w ',:%<>!\[\]{}-]+)$`, "$1"), // the parser's constants
		says(`^error converting YAML to JSON|^invalid Yaml document separator`, "it is not valid YAML"),
		says(`^error unmarshaling JSON`, "it is not an object with keys and values"),
		says(typedPatch+`expected string`, "$1 must be text: put it in quotes"),
		says(typedPatch+`expected numeric`, "$1 must be a number"),
		says(typedPatch+`expected boolean`, "$1 must be true or false"),
		says(typedPatch+`expected map`, "$1 must be keys and values: check the indentation, and the space after each colon"),
		says(typedPatch+`expected list`, "$1 must be a list"),
		// In {name: PIN, value: 12,34}, the rest of the value is the field.
		says(typedPatchPath+`(env\[name="[\w./-]+"\])\..*: field not declared`, "$1$2 has an unknown field; a value with a comma needs quotes"),
		says(typedPatch+`field not declared in schema`, "$1 is an unknown field"),
		says(typedPatch, "$1 does not fit the schema"),
		says(`(admission webhook "[\w.-]+" denied the request)`, "$1"),
		says(`(failed calling webhook "[\w.-]+")`, "$1"),
		says(`(ValidatingAdmissionPolicy '[\w.:-]+') with binding '[\w.:-]+'`, "it violates the $1"),
		says(`((?:would violate|violates) PodSecurity "[\w.:]+"(?:: [\w -]+\w)?)`, "$1"),
		says(`(exceeded|failed) quota: ([\w.-]+)`, "the ResourceQuota $2 refuses it"),
		says(`namespace ([\w-]+) because it is being terminated`, "the namespace $1 is being deleted"),
		says(`database space exceeded`, "the store is full"),
		says(`(?i)request (entity |is )too large|larger than max`, "it is too large for the API server"),
		says(`illegal base64 data`, "a value is not base64; stringData takes plain text"),
		says(`quantities must match`, "a quantity is not valid; write it like 100m or 64Mi"),
		says(`unknown field "`+FieldPath, "$1 is an unknown field"),
		says(`^`+FieldPath+`: (hides previous definition of "\w+")`, "$1: $2"),
		says(`^((?:[\w.]+/)?v\d\w* [A-Z]\w* is deprecated(?: in v[\d.]+\+)?)`, "$1"),
		says(`^`+FieldPath+`: deprecated`, "$1 is deprecated"),
	}
})

// Rephrase says what the API server or its parser finds wrong with an object, without the values that their message quotes. It returns ""
// for a message that it does not know.
func Rephrase(message string) string {
	for _, p := range phrases() {
		if match := p.pattern.FindStringSubmatchIndex(message); match != nil {
			return string(p.pattern.ExpandString(nil, p.template, message, match))
		}
	}
	return ""
}
