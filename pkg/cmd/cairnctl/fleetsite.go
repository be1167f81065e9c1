package main

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/overview"
	"github.com/cairn-os/cairn/pkg/linux/table"
)

// printSite prints the state of a site, its problems with their remedies, and its machines.
func printSite(w io.Writer, s fleet.Site, now time.Time) error {
	t, st := table.New(w), s.Status
	table.Printf(t, "%s %s\n", s.Metadata.Name, siteVerdict(s, now))
	if overview.Online(s) && !st.SeesCluster {
		fmt.Fprintln(t, "Its Kubernetes API does not answer, so only its connected servers are shown.")
	}
	if st.Agents != nil {
		printSiteAgents(t, *st.Agents, now)
		fmt.Fprint(t, "\nWhat follows is the last report of its servers.\n")
	}
	printSiteProblems(t, st.Problems, now)
	if st.MoreProblems > 0 {
		fmt.Fprintf(t, "\nand %d more; `cairnctl status --verbose` on a server of the site shows all\n", st.MoreProblems)
	}
	table.Printf(t, "\nNamespace\t%s\nLabels\t%s\n", s.Metadata.Namespace, labelsText(s.Metadata.Labels))
	table.Printf(t, "Code\t%s\nLast backup\t%s\n", cell(s.Spec.Key.Code()), moment(st.LastBackup, now))
	printTurns(t, st.Turns)
	printSiteMachines(t, st.Report)
	return t.Flush()
}

func printSiteProblems(t io.Writer, problems []fleet.Problem, now time.Time) {
	for _, p := range problems {
		where := ""
		if p.Machine != "" {
			where = " on " + cell(p.Machine)
		}
		table.Printf(t, "\n%s%s: %s [%s]\n", p.Severity, where, p.Summary(), p.Code)
		if !p.Since.IsZero() {
			table.Printf(t, "  Since %s.\n", moment(p.Since, now))
		}
		if p.Remedy != "" {
			table.Printf(t, "  %s\n", p.Remedy)
		}
	}
}

// printSiteAgents prints the agents that are connected by themselves, and their problems.
func printSiteAgents(t io.Writer, r fleet.Report, now time.Time) {
	var names []string
	for _, m := range r.Machines {
		names = append(names, cell(m.Name))
	}
	if r.MoreMachines > 0 {
		names = append(names, fmt.Sprintf("%d more", r.MoreMachines))
	}
	table.Printf(t, "These agents reach no server, and are connected by themselves: %s.\n", strings.Join(names, ", "))
	printSiteProblems(t, r.Problems, now)
	if r.MoreProblems > 0 {
		fmt.Fprintf(t, "\nand %d more; `cairnctl --site NAME --node AGENT status` shows all of an agent\n", r.MoreProblems)
	}
}

func siteVerdict(s fleet.Site, now time.Time) string {
	switch state := overview.State(s); {
	case overview.Ignored(s):
		return "is ignored by the hub."
	case overview.Planned(s):
		return "has never connected: no site has used a token for this name."
	case state == fleet.NeverSeen:
		return "is approved, and has not reported yet. See `cairnctl status` in the shop."
	case state == fleet.Offline && s.Status.Agents != nil:
		return "is OFFLINE since " + moment(s.Status.Since, now) + "."
	case state == fleet.Offline:
		return "is OFFLINE since " + moment(s.Status.Since, now) + ". What follows is its last report."
	default:
		return "is " + stateText(state) + ", and online since " + moment(s.Status.Since, now) + "."
	}
}

func printSiteMachines(t io.Writer, r fleet.Report) {
	if len(r.Machines) > 0 {
		fmt.Fprint(t, "\nMACHINE\tROLE\tREADY\tVERSION\tADDRESS\tMEMORY\tDISK\tMODEL\tSERIAL\n")
	}
	for _, m := range r.Machines {
		disk := fmt.Sprintf("%d%% of %s", m.DiskUsedPercent, sizeText(m.DiskBytes))
		table.Printf(t, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", cell(m.Name), cell(m.Role), yes(m.Ready), cell(m.Version), cell(m.Address),
			dash(m.MemoryBytes > 0, sizeText(m.MemoryBytes)), dash(m.DiskBytes > 0, disk), cell(m.Model), cell(m.Serial))
	}
	if r.MoreMachines > 0 {
		fmt.Fprintf(t, "and %d more, for which the report has no room\n", r.MoreMachines)
	}
	gap := "\n"
	for _, m := range r.Machines {
		if m.LastFailure != "" {
			table.Printf(t, gap+"Last failure of %s: %s\n", cell(m.Name), m.LastFailure)
			gap = ""
		}
	}
}
