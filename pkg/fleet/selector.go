package fleet

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// Selector is a label selector of Kubernetes.
type Selector struct {
	MatchLabels      map[string]string `json:"matchLabels,omitempty"`
	MatchExpressions []Requirement     `json:"matchExpressions,omitempty"`
}

// Requirement is a term of a Selector.
type Requirement struct {
	Key      string   `json:"key"`
	Operator string   `json:"operator"`
	Values   []string `json:"values,omitempty"`
}

// ParseSelector reads kubectl's terms KEY=VALUE, KEY!=VALUE, KEY and !KEY, between commas. The hub checks keys and values.
func ParseSelector(text string) (*Selector, error) {
	term := regexp.MustCompile(`^\s*(?:(!?)\s*([\w./-]+)|([\w./-]+)\s*(==?|!=)\s*([\w.-]*))\s*$`)
	s := &Selector{}
	for one := range strings.SplitSeq(text, ",") {
		m := term.FindStringSubmatch(one)
		var r Requirement
		switch {
		case m == nil:
			return nil, fmt.Errorf("%q is no label selector such as region=north,ring!=pilot; for other terms, write the Rollout as YAML", text)
		case m[1] == "!":
			r = Requirement{Key: m[2], Operator: "DoesNotExist"}
		case m[2] != "":
			r = Requirement{Key: m[2], Operator: "Exists"}
		case m[4] == "!=":
			r = Requirement{Key: m[3], Operator: "NotIn", Values: []string{m[5]}}
		default:
			r = Requirement{Key: m[3], Operator: "In", Values: []string{m[5]}}
		}
		s.MatchExpressions = append(s.MatchExpressions, r)
	}
	return s, nil
}

// String returns the selector as kubectl takes it. That of all sites is empty.
func (s *Selector) String() string {
	if s == nil {
		return ""
	}
	var terms []string
	for _, key := range slices.Sorted(maps.Keys(s.MatchLabels)) {
		terms = append(terms, key+"="+s.MatchLabels[key])
	}
	for _, r := range s.MatchExpressions {
		terms = append(terms, r.String())
	}
	return strings.Join(terms, ",")
}

func (r Requirement) String() string {
	switch single := len(r.Values) == 1; {
	case r.Operator == "Exists":
		return r.Key
	case r.Operator == "DoesNotExist":
		return "!" + r.Key
	case single && r.Operator == "In":
		return r.Key + "=" + r.Values[0]
	case single:
		return r.Key + "!=" + r.Values[0]
	}
	return fmt.Sprintf("%s %s (%s)", r.Key, strings.ToLower(r.Operator), strings.Join(r.Values, ","))
}
