package hub

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// allReports is the room in the store that the reports of all Sites share, a third of the quota of a server with 4 GB. A Site gets at
	// least leastReport, which is its share among 10,000.
	allReports, leastReport = 40 << 20, 4 << 10
	maxVersions             = 4
)

// roomFor returns the room of each report among so many Sites. It changes in few steps, because each causes writes.
func roomFor(sites int) int {
	room := fleet.MaxReport
	for room > leastReport && room*sites > allReports {
		room /= 2
	}
	return room
}

// shorten cuts the reports that were stored while there were fewer Sites.
func (h *Hub) shorten() {
	room := roomFor(len(h.sites))
	if room < h.room {
		for _, s := range h.sites {
			s.status.Report = fit(s.status.Report, room)
			h.enqueue(s)
		}
	}
	h.room = room
}

// heard is the last report of a server.
type heard struct {
	fleet.Report
	link *link     // nil once it is lost
	lost time.Time // when
}

// record takes a clean report.
func (h *Hub) record(k *link, r fleet.Report) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s, now := k.site, time.Now()
	if s.links[k.node] != k { // it was replaced, or its Site is gone
		return
	}
	if s.reports == nil {
		s.reports = map[string]*heard{}
	}
	if s.reports[k.node] = (&heard{Report: r, link: k}); len(s.reports) > maxLinks {
		s.forget(now)
	}
	h.refresh(s, now)
}

// lose notes the end of a link. Its report counts on until forget.
func (s *site) lose(k *link, now time.Time) {
	s.links.remove(k)
	if r := s.reports[k.node]; r != nil && r.link == k {
		r.link, r.lost, s.lost = nil, now, now
	}
}

// forget drops the reports whose links were lost until then, and reports whether there were any.
func (s *site) forget(until time.Time) bool {
	before := len(s.reports)
	maps.DeleteFunc(s.reports, func(_ string, r *heard) bool { return r.link == nil && !r.lost.After(until) })
	return len(s.reports) < before
}

func online(s fleet.State) bool { return s == fleet.Healthy || s == fleet.Unhealthy }

// overdue reports whether s counts as online, and nobody says so any more.
func (s *site) overdue() bool { return len(s.reports) == 0 && online(s.status.State) }

// reporters returns the servers that have reported, the one that knows the cluster best first.
func (s *site) reporters() []string {
	return slices.SortedFunc(maps.Keys(s.reports), func(a, b string) int {
		x, y := s.reports[a], s.reports[b]
		return cmp.Or(trueFirst(x.SeesCluster, y.SeesCluster), trueFirst(x.link != nil, y.link != nil), cmp.Compare(a, b))
	})
}

// refresh makes the status of s what its reports say.
func (h *Hub) refresh(s *site, now time.Time) {
	before := s.status
	switch {
	case len(s.reports) > 0:
		since := s.status.Since
		if !online(s.status.State) {
			since = cleanTime(now)
		}
		s.status = statusOf(merge(s.reporters(), s.reports), roomFor(len(h.sites)))
		s.status.Key, s.status.Since, s.status.Admission, s.status.Turns = s.stored.key, since, before.Admission, before.Turns
	case h.isOffline(s, now):
		s.status.State, s.status.Since = fleet.Offline, cleanTime(cmp.Or(s.lost, h.began))
	}
	if s.status.State != before.State || s.status.Answers != before.Answers || s.status.State == fleet.Unhealthy {
		h.reconsider()
	}
	s.status.Agents = s.agentsReport(roomFor(len(h.sites)) / 2)
	h.enqueue(s)
}

// statusOf sums up a report, and keeps as much of it as fits into room.
func statusOf(r fleet.Report, room int) fleet.SiteStatus {
	status := fleet.SiteStatus{State: fleet.Healthy, Report: fit(r, room)}
	if len(r.Problems) > 0 {
		if status.Problem = r.Problems[0].Code; r.Problems[0].Severity == problem.Error {
			status.State = fleet.Unhealthy
		}
	}
	var versions []string
	for _, m := range r.Machines {
		if m.Version != "" && len(versions) < maxVersions && !slices.Contains(versions, m.Version) {
			versions = append(versions, m.Version)
		}
		if m.Role == string(membership.Server) && m.LastBackup.After(status.LastBackup) {
			status.LastBackup = m.LastBackup
		}
	}
	slices.Sort(versions)
	status.Versions = strings.Join(versions, ",")
	return status
}
