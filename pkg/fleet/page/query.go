package page

import (
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/overview"
)

// Query is what the page's address asks for. An empty field filters nothing.
type Query struct {
	Site, Namespace string // of the one site to show
	Selector        string // of labels; it narrows the whole overview, and the filters only its list

	Search, State, Code, Version, Backup string
	Turn                                 string // the ID of a Rollout, a colon, and the state of a site in it

	Page string // of the list, from 1
	All  string // if set, the overview's short lists are not cut
}

// fields returns the fields by their names in an address. No name means anything to an API server, as watch or timeout would.
func (q *Query) fields() map[string]*string {
	return map[string]*string{
		"site": &q.Site, "namespace": &q.Namespace, "labels": &q.Selector, "q": &q.Search, "state": &q.State, "code": &q.Code,
		"version": &q.Version, "backup": &q.Backup, "turn": &q.Turn, "page": &q.Page, "all": &q.All,
	}
}

// ParseQuery ignores parameters that are not the page's.
func ParseQuery(values url.Values) (q Query) {
	for name, field := range q.fields() {
		*field = strings.TrimSpace(values.Get(name))
	}
	return q
}

func (q Query) encode() string {
	values := url.Values{}
	for name, field := range q.fields() {
		if *field != "" {
			values.Set(name, *field)
		}
	}
	return values.Encode()
}

// With returns a link to q with one parameter changed.
func (q Query) With(name string, value any) string {
	*q.fields()[name] = fmt.Sprint(value)
	return "?" + q.encode()
}

// Only returns a link to the list with the selector of q and no other filter than this one.
func (q Query) Only(name string, value any) string {
	return Query{Selector: q.Selector}.With(name, value) + "#sites"
}

// Filters reports whether q hides any sites.
func (q Query) Filters() bool {
	q.Page, q.All = "", ""
	return q != Query{}
}

// page returns the number of the page that is nearest to the one that q asks for. The list may have shrunk since the link was made.
func (q Query) page(pages int) int {
	n, _ := strconv.Atoi(q.Page) // 0 becomes the first
	return max(min(n, pages), 1)
}

func (p Page) matches(q Query, s fleet.Site) bool {
	hasCode := func(p fleet.Problem) bool { return string(p.Code) == q.Code }
	hasTurn := func(t fleet.Turn) bool { return t.Rollout+":"+string(t.State) == q.Turn }
	switch {
	case q.Turn != "" && !slices.ContainsFunc(s.Status.Turns, hasTurn):
		return false
	case q.State != "" && string(overview.State(s)) != q.State:
		return false
	case q.Code != "" && !slices.ContainsFunc(overview.Problems(s), hasCode):
		return false
	case q.Version != "" && !slices.Contains(overview.Versions(s), q.Version):
		return false
	case q.Backup != "" && string(overview.BackupAgeOf(s, p.Now)) != q.Backup:
		return false
	}
	return q.Search == "" || mentions(s, q.Search)
}

// mentions reports whether each word of search is in something by which a caller may know the site.
func mentions(s fleet.Site, search string) bool {
	known := []string{s.Metadata.Name, s.Metadata.Namespace, s.Spec.Key.Code()}
	for key, value := range s.Metadata.Labels {
		known = append(known, key+"="+value)
	}
	for _, m := range s.Status.Machines {
		known = append(known, m.Name, m.Serial, m.Address)
	}
	all := strings.ToLower(strings.Join(known, " "))
	for word := range strings.FieldsSeq(strings.ToLower(search)) {
		if !strings.Contains(all, word) {
			return false
		}
	}
	return true
}
