package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/client"
	"github.com/cairn-os/cairn/pkg/fleet/overview"
	"github.com/cairn-os/cairn/pkg/linux/table"
)

const fleetStatusLong = `Sum up the sites that you may see: their problems by code, who is offline, versions, the age of backups, and the sites that wait.
That fits one screen. With NAME, show that site's machines, and its problems with their remedies.

The exit code is 1 if somebody should look: a site is offline, has an error, has not reported since its approval, or waits for one;
or a rollout has stopped. Warnings do not count. With --selector, waiting sites are left out, because they have no labels.`

// What the plain overview lists at most, so that it fits a screen of 24 lines and 80 columns.
const briefCodes, briefOffline, briefWidth = 6, 4, 80

// fleetStatus is the JSON of one site or of the overview.
type fleetStatus struct {
	*fleet.Site
	*overview.Overview
}

func fleetStatusCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "status [NAME]", Short: "Show which sites are offline or have problems, or all about one", Long: fleetStatusLong,
		Example: "  cairnctl fleet status\n  cairnctl fleet status -l region=north --all\n  cairnctl fleet status shop-0421\n" +
			"  cairnctl fleet status --output json | jq -r '.offline[].site'",
		Args: usage(cobra.MaximumNArgs(1)),
	}
	cmd.ValidArgsFunction = completeSite(cmd)
	selector := cmd.Flags().StringP("selector", "l", "", "only the sites whose labels match `SELECTOR`, as for kubectl")
	all := cmd.Flags().BoolP("all", "a", false, "list every problem code, site and waiting site")
	return show(cmd, func(_ context.Context, args []string) (fleetStatus, error) {
		if len(args) > 0 && (*selector != "" || *all) {
			return fleetStatus{}, usageError{errors.New("--selector and --all do not go with the name of a site")}
		}
		return askHub(cmd, func(c client.Client, ctx context.Context) (fleetStatus, error) {
			if len(args) > 0 {
				s, err := c.Site(ctx, strings.ToLower(args[0]))
				return fleetStatus{Site: &s}, findingIf(overview.NeedsAttention(s), err)
			}
			o, err := c.Overview(ctx, *selector, time.Now())
			return fleetStatus{Overview: &o}, findingIf(o.NeedsAttention, err)
		})
	}, func(w io.Writer, st fleetStatus) error {
		if st.Site != nil {
			return printSite(w, *st.Site, time.Now())
		}
		return printOverview(w, *st.Overview, *all, time.Now())
	})
}

// findingIf returns err, or else fails a command whose output shows that something is wrong.
func findingIf(wrong bool, err error) error {
	if err == nil && wrong {
		return finding{errShown}
	}
	return err
}

func printOverview(w io.Writer, o overview.Overview, all bool, now time.Time) error {
	t := table.New(w)
	table.Printf(t, "%s\n", headline(o))
	problems, offline := o.Problems, o.Offline
	if !all {
		problems, offline = problems[:min(len(problems), briefCodes)], offline[:min(len(offline), briefOffline)]
	}
	printProblemGroups(t, problems)
	printOmitted(t, len(o.Problems)-len(problems))
	if len(offline) > 0 {
		fmt.Fprint(t, "\nOFFLINE\tSINCE\n")
	}
	for _, a := range offline {
		table.Printf(t, "%s\t%s\n", cell(a.Site), moment(a.Since, now))
	}
	printOmitted(t, len(o.Offline)-len(offline))
	printFleetFacts(t, o)
	if all {
		printSites(t, o.Sites, now)
	}
	if err := t.Flush(); err != nil || !all || len(o.Waiting) == 0 {
		return err
	}
	fmt.Fprintln(w)
	return printApplicants(w, o.Waiting, now)
}

// headline counts the sites by their states.
func headline(o overview.Overview) string {
	var counts []string
	for _, state := range slices.Sorted(maps.Keys(o.States)) {
		counts = append(counts, fmt.Sprintf("%d %s", o.States[state], stateText(state)))
	}
	text := fmt.Sprintf("%d sites", len(o.Sites))
	switch len(o.Sites) {
	case 0:
		text = "No sites"
	case 1:
		text = "1 site"
	}
	return text + after(": ", strings.Join(counts, ", "))
}

func stateText(s fleet.State) string {
	if s == fleet.NeverSeen {
		return "never seen"
	}
	return strings.ToLower(cell(string(s)))
}

func printProblemGroups(t io.Writer, groups []overview.ProblemGroup) {
	if len(groups) == 0 {
		return
	}
	widest := len("PROBLEM")
	for _, g := range groups {
		widest = max(widest, len(cell(string(g.Code))))
	}
	fmt.Fprint(t, "\nPROBLEM\tSEVERITY\tSITES\n")
	for _, g := range groups {
		table.Printf(t, "%s\t%s\t%s\n", cell(string(g.Code)), shorten(string(g.Severity), len("SEVERITY")),
			counted(g.Sites, briefWidth-widest-len("  SEVERITY  ")))
	}
}

func printOmitted(t io.Writer, n int) {
	if n > 0 {
		fmt.Fprintf(t, "and %d more; --all lists them\n", n)
	}
}

// printFleetFacts prints a row for each of versions, backups, unfinished rollouts, and the sites that have not reported or wait.
func printFleetFacts(t io.Writer, o overview.Overview) {
	const width = briefWidth - len("Never seen  ")
	var versions, backups, codes, rollouts []string
	for _, g := range o.Versions {
		versions = append(versions, fmt.Sprintf("%s (%d)", cell(g.Version), g.Sites))
	}
	for _, b := range []struct {
		sites int
		age   string
	}{{o.Backups.Day, "within a day"}, {o.Backups.Week, "within a week"}, {o.Backups.Older, "older"}, {o.Backups.None, "have none"}} {
		if b.sites > 0 {
			backups = append(backups, fmt.Sprintf("%d %s", b.sites, b.age))
		}
	}
	for _, a := range o.Waiting {
		codes = append(codes, a.Code)
	}
	for _, r := range o.Rollouts {
		total := r.Status.Total()
		text := fmt.Sprintf("%s %s (%d/%d)", cell(r.Metadata.Name), strings.ToLower(cell(string(r.Status.Phase))), total.Done(), total.Sites())
		if r.Status.Phase == fleet.RolloutStopped {
			rollouts = slices.Insert(rollouts, 0, text)
		} else if total.Done() < total.Sites() || r.Status.Phase != fleet.RolloutDone {
			rollouts = append(rollouts, text)
		}
	}
	gap := "\n"
	for _, row := range [][2]string{
		{"Never seen", counted(o.NeverSeen, width)}, {"Versions", fitted(versions, width)}, {"Backups", strings.Join(backups, ", ")},
		{"Rollouts", fitted(rollouts, width)}, {"Waiting", counted(codes, width)},
	} {
		if row[1] != "" {
			table.Printf(t, gap+"%s\t%s\n", row[0], row[1])
			gap = ""
		}
	}
	if len(codes) > 0 {
		fmt.Fprint(t, "\tsee `cairnctl fleet waiting` and `cairnctl fleet approve --help`\n")
	}
}

func printSites(t io.Writer, sites []fleet.Site, now time.Time) {
	if len(sites) > 0 {
		fmt.Fprint(t, "\nSITE\tNAMESPACE\tSTATE\tSINCE\tVERSIONS\tBACKUP\tPROBLEMS\n")
	}
	for _, s := range sites {
		var codes []string
		for _, p := range overview.Problems(s) {
			codes = append(codes, cell(string(p.Code)))
		}
		table.Printf(t, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", s.Metadata.Name, s.Metadata.Namespace, stateText(overview.State(s)), ageText(s.Status.Since, now),
			cell(s.Status.Versions), ageText(s.Status.LastBackup, now), dash(len(codes) > 0, strings.Join(codes, ",")))
	}
}
