package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/linux/table"
)

func printRollouts(w io.Writer, all []fleet.Rollout) error {
	if len(all) == 0 {
		_, err := fmt.Fprintln(w, "There is no rollout.")
		return err
	}
	t := table.New(w)
	fmt.Fprint(t, "ROLLOUT\tNAMESPACE\tTARGET\tPHASE\tSTATUS\n")
	for _, r := range all {
		table.Printf(t, "%s\t%s\t%s\t%s\t%s\n", r.Metadata.Name, r.Metadata.Namespace, r.Spec.Target(), cell(string(r.Status.Phase)), r.Status.Summary)
	}
	return t.Flush()
}

// printRollout prints the waves of a rollout, and the sites that are not done.
func printRollout(w io.Writer, r fleet.Rollout) error {
	t, st := table.New(w), r.Status
	if !r.Judged() {
		table.Printf(w, "Rollout %s of %s has changed, and the hub has not taken it up yet.\n", r.Metadata.Name, r.Spec.Target())
		return nil
	}
	table.Printf(t, "Rollout %s of %s is %s.\n%s\n", r.Metadata.Name, r.Spec.Target(), strings.ToLower(string(st.Phase)), st.Summary)
	table.Printf(t, "\nSites\t%s\nSoak\t%s\nMay fail\t%d\n", r.Scope(), r.Spec.Soak, r.Spec.MaxFailed)
	if len(st.Waves) == len(r.Spec.Waves) {
		fmt.Fprint(t, "\nWAVE\tOF\tSTATUS\n")
		for i, wave := range st.Waves {
			table.Printf(t, "%d\t%s\t%s\n", i+1, r.Spec.Waves[i].String(), wave.String())
		}
	}
	if len(st.Sites) > 0 {
		fmt.Fprint(t, "\nSITE\tSTATE\tWHY\n")
	}
	for _, s := range st.Sites {
		table.Printf(t, "%s\t%s\t%s\n", s.Name, s.State.Text(), cmp.Or(s.Message, "-"))
	}
	total := st.Total()
	if more := total.Sites() - total[fleet.TurnDone] - total[fleet.TurnWaiting] - len(st.Sites); more > 0 {
		fmt.Fprintf(t, "and %d more; `cairnctl fleet page` lists them\n", more)
	}
	if st.Phase == fleet.RolloutStopped {
		fmt.Fprint(t, "\nNo further site begins. `cairnctl help waves` says how to go on.\n")
	}
	return t.Flush()
}

// printTurns prints a row for each rollout that has given a site its order.
func printTurns(t io.Writer, turns []fleet.Turn) {
	for _, turn := range turns {
		table.Printf(t, "Rollout\t%s of %s: %s%s\n", turn.Rollout, turn.Target, turn.State.Text(), after(": ", turn.Message))
	}
}
