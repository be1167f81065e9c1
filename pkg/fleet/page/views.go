package page

import (
	"cmp"
	"slices"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/overview"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	pageRows = 50
	// The overview's lists have brief entries, or with Query.All at most full. Sites choose codes and versions, so there may be any number.
	brief, full = 6, 1000
	// maxChoices bounds the options of a filter.
	maxChoices = 200
)

// fleetView is the overview.
type fleetView struct {
	overview.Overview
	Headline string
	Limit    int      // of the short lists
	Silent   []string // sites that are approved, and have not reported
	Tiles    []tally
	Ages     []tally
	// The options of the filters.
	Codes, Releases []string

	Rows               []siteView
	Found, First, Last int // sites that the filters match, and the numbers of the rows among them
	Previous, Next     int // pages; 0 if there is none
}

// tally counts the sites that one value of a filter matches.
type tally struct {
	Value, Label string
	Sites        int
}

func (p Page) fleetView(q Query) *fleetView {
	v := &fleetView{Overview: overview.Of(p.Sites, p.Waiting, p.Now).With(p.Rollouts), Limit: brief}
	if q.All != "" {
		v.Limit = full
	}
	v.Headline = p.headline()
	for _, state := range []fleet.State{fleet.Offline, fleet.Unhealthy, fleet.Healthy, fleet.NeverSeen} {
		v.Tiles = append(v.Tiles, tally{string(state), stateText(state), v.States[state]})
	}
	v.Ages = []tally{
		{string(overview.WithinDay), "Within a day", v.Backups.Day}, {string(overview.WithinWeek), "Within a week", v.Backups.Week},
		{string(overview.Older), "Older", v.Backups.Older}, {string(overview.NoBackup), "None", v.Backups.None},
	}
	v.Codes = choices(v.Problems, q.Code, func(g overview.ProblemGroup) string { return string(g.Code) })
	v.Releases = choices(v.Versions, q.Version, func(g overview.VersionGroup) string { return g.Version })

	var byUrgency [calm + 1][]*fleet.Site
	for i, s := range p.Sites {
		if overview.State(s) == fleet.NeverSeen && !overview.Planned(s) && !overview.Ignored(s) {
			v.Silent = append(v.Silent, s.Metadata.Name)
		}
		if p.matches(q, s) {
			u := urgencyOf(s)
			byUrgency[u] = append(byUrgency[u], &p.Sites[i])
		}
	}
	v.paginate(slices.Concat(byUrgency[:]...), q)
	return v
}

// Troubled reports whether the list of problems has an entry.
func (v *fleetView) Troubled() bool { return len(v.Offline)+len(v.Silent)+len(v.Problems) > 0 }

// Stopped reports whether a Rollout waits for a person.
func (v *fleetView) Stopped() bool { return overview.AnyStopped(v.Rollouts) }

func (v *fleetView) paginate(found []*fleet.Site, q Query) {
	pages := (len(found) + pageRows - 1) / pageRows
	page := q.page(pages)
	v.Found, v.First, v.Last, v.Previous = len(found), (page-1)*pageRows+1, min(page*pageRows, len(found)), page-1
	if page < pages {
		v.Next = page + 1
	}
	for _, s := range found[v.First-1 : v.Last] {
		v.Rows = append(v.Rows, siteView{*s})
	}
}

func (p Page) headline() string {
	troubled, healthy := 0, 0
	for _, s := range p.Sites {
		if overview.NeedsAttention(s) {
			troubled++
		} else if overview.Online(s) {
			healthy++
		}
	}
	switch {
	case p.SelectorError != nil:
		return "That is no label selector"
	case len(p.Sites) == 0:
		return "No sites"
	case troubled == 1:
		return "1 site needs attention"
	case troubled > 0:
		return sitesText(troubled) + " need attention"
	case overview.AnyStopped(p.Rollouts):
		return "A rollout has stopped"
	case healthy > 1 && healthy == len(p.Sites):
		return "All " + sitesText(healthy) + " are healthy"
	}
	return "No site needs attention"
}

// choices returns the options of a filter. The chosen one stays, also when no site has it any more.
func choices[T any](groups []T, chosen string, name func(T) string) (all []string) {
	for _, g := range groups[:min(len(groups), maxChoices)] {
		all = append(all, name(g))
	}
	if chosen != "" {
		all = append(all, chosen)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// urgency orders the list of sites.
type urgency int

const (
	offline urgency = iota
	failing
	warning
	calm
)

func urgencyOf(s fleet.Site) urgency {
	switch {
	case overview.State(s) == fleet.Offline:
		return offline
	case overview.NeedsAttention(s):
		return failing
	case len(overview.Problems(s)) > 0:
		return warning
	}
	return calm
}

// siteView is a row of the list, or the page of a site.
type siteView struct{ fleet.Site }

// siteView returns nil if the user has no such site. Without a namespace it prefers the Site that the hub does not ignore.
func (p Page) siteView(q Query) (found *siteView) {
	for _, s := range p.Sites {
		named := s.Metadata.Name == q.Site && s.Metadata.Namespace == cmp.Or(q.Namespace, s.Metadata.Namespace)
		if named && (found == nil || found.Ignored()) {
			found = &siteView{s}
		}
	}
	return found
}

func (s siteView) State() fleet.State { return overview.State(s.Site) }
func (s siteView) Online() bool       { return overview.Online(s.Site) }
func (s siteView) Offline() bool      { return s.State() == fleet.Offline }
func (s siteView) Ignored() bool      { return overview.Ignored(s.Site) }
func (s siteView) Planned() bool      { return overview.Planned(s.Site) }
func (s siteView) Versions() []string { return overview.Versions(s.Site) }

func (s siteView) Link() string {
	return "?" + Query{Site: s.Metadata.Name, Namespace: s.Metadata.Namespace}.encode()
}

// Codes returns the first of the present problems for each code.
func (s siteView) Codes() (first problem.List) {
	for _, p := range overview.Problems(s.Site) {
		if !first.Has(p.Code) {
			first = append(first, p.Problem)
		}
	}
	return first
}
