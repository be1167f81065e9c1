//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/linux/table"
	"github.com/cairn-os/cairn/pkg/problem"
)

const statusLong = `Show whether the machine is healthy, its problems with their remedies, and the main facts. A server also shows the problems of the
cluster's machines, manifests, charts and workloads, and an agent those of its own pods. "cairnctl help problems" lists all codes.

The exit code is 1 if a problem is an error.`

func statusCommand(n node) *cobra.Command {
	cmd := &cobra.Command{
		Use: "status", Short: "Show whether the machine is healthy, and what to do about its problems", Long: statusLong,
		Example: "  cairnctl status\n  cairnctl status --verbose\n  cairnctl status --output json | jq -r '.problems[].code'",
		Args:    usage(cobra.NoArgs),
	}
	verbose := cmd.Flags().BoolP("verbose", "v", false, "show all problems, the hardware, the processes, the phases of the boot and its timeline")
	return show(cmd, func(ctx context.Context, _ []string) (status.Status, error) {
		st, err := n.inspector().Full(ctx)
		if err != nil {
			return st, explain(err)
		}
		if !st.Verdict.Healthy {
			err = finding{errShown}
		}
		return st, err
	}, func(w io.Writer, st status.Status) error { return printStatus(w, st, *verbose) })
}

// briefProblems is how many problems the plain status lists below its verdict, so that it fits one screen.
const briefProblems = 4

// printStatus prints the verdict, the other problems, and facts.
func printStatus(w io.Writer, st status.Status, verbose bool) error {
	others := st.Problems
	if st.Verdict.Healthy {
		fmt.Fprintln(w, st.Verdict)
	} else {
		fmt.Fprintf(w, "%s [%s]\n", st.Verdict, st.Verdict.Code)
		others = others[1:]
	}
	hidden := 0
	for i, p := range others {
		if verbose || i < briefProblems || p.Code == problem.RunsOffline { // which alone says that the pods run
			fmt.Fprintf(w, "%s: %s [%s]\n", p.Severity, p, p.Code)
		} else {
			hidden++
		}
	}
	if hidden > 0 {
		fmt.Fprintf(w, "and %d more; `cairnctl status --verbose` shows all\n", hidden)
	}
	if st.Config != nil && st.Config.Problem != "" {
		fmt.Fprintf(w, "\nWRONG CONFIGURATION\n%s\n", st.Config.Problem)
	}
	t := table.New(w)
	fmt.Fprintln(t)
	printFacts(t, st)
	if verbose {
		printDetails(t, st)
		printDriverStatus(t, st.Drivers)
		printProcesses(t, st.Processes)
		printBoot(t, st)
	}
	return t.Flush()
}

// printFacts prints the rows of the plain status that the machine has a value for.
func printFacts(t io.Writer, st status.Status) {
	table.Printf(t, "Host\t%s, up %s\n", st.Hostname, st.UptimeS.Rough())
	if st.Role != "" {
		table.Printf(t, "Role\t%s%s\n", st.Role, after(" of the cluster at ", st.Server))
	}
	if st.Role != config.RoleWitness {
		table.Printf(t, "Node\t%s\n", nodeText(st))
	}
	printUsage(t, st.Hardware)
	table.Printf(t, "Encryption\t%s\n", st.Encryption)
	if st.Store != nil {
		table.Printf(t, "Store\t%s\n", st.Store.Text)
	}
	if st.Backup != nil {
		fmt.Fprintf(t, "Backup\t%s\n", strings.Join(st.Backup.Lines(), "\n\t"))
	}
	if st.Hub != nil {
		table.Printf(t, "Hub\t%s\n", st.Hub)
	}
	table.Printf(t, "Slot\t%s\n", slotText(st.Slot))
	table.Printf(t, "Release\t%s, Kubernetes %s, Linux %s%s\n", known(st.Release.Version), known(st.Release.Kubernetes), known(st.Release.Kernel),
		keysText(st.Release))
	if st.Config != nil {
		table.Printf(t, "Config\t%s\n", configText(*st.Config, st.UptimeS))
	}
	table.Printf(t, "Addresses\t%s\n", addressText(st.Addresses))
	if len(st.Interfaces) > 0 {
		table.Printf(t, "Network\t%s\n", st.Interfaces)
	}
	if st.Clock != nil {
		table.Printf(t, "Clock\t%s\n", clockText(*st.Clock))
	}
}

func printUsage(t io.Writer, h status.Hardware) {
	if h.DiskBytes > 0 {
		table.Printf(t, "Disk\t%s\n", freeText(h.DiskFreeBytes, h.DiskBytes))
	}
	if h.MemoryBytes > 0 {
		table.Printf(t, "Memory\t%s\n", freeText(h.MemoryFreeBytes, h.MemoryBytes))
	}
	switch {
	case h.Load.Overloaded():
		table.Printf(t, "Load\t%s: overloaded, processes wait for a CPU or the disk\n", h.Load)
	case h.Load.CPUs > 0:
		table.Printf(t, "Load\t%s\n", h.Load)
	}
}

// printDetails prints the further rows of the verbose status.
func printDetails(t io.Writer, st status.Status) {
	if st.Health != nil {
		table.Printf(t, "Health\t%s\n", healthText(st))
	}
	if st.Board != nil {
		table.Printf(t, "Board\t%s\n", st.Board.Model)
	}
	if st.Hardware.Serial != "" {
		table.Printf(t, "Serial\t%s\n", st.Hardware.Serial)
	}
	if st.Hardware.TemperatureC != nil {
		table.Printf(t, "Temperature\t%.0f °C\n", *st.Hardware.TemperatureC)
	}
	if len(st.WrittenBytes) > 0 {
		table.Printf(t, "Written\t%s\n", writtenText(st.WrittenBytes, st.UptimeS))
	}
	if st.Wear != nil {
		fmt.Fprintf(t, "Wear\t%s\n", strings.Join(st.Wear.Lines(), "\n\t"))
	}
	if st.SecureBoot != nil {
		state := "off"
		if *st.SecureBoot {
			state = "on"
		}
		table.Printf(t, "Secure Boot\t%s\n", state)
	}
}

func printProcesses(t io.Writer, all []status.Process) {
	table.Printf(t, "\nPROCESS\tSTATE\tPID\tREADY AT\tRESTARTS\tMEMORY\tLAST EXIT\n")
	for _, p := range all {
		table.Printf(t, "%s\t%s\t%s\t%s\t%d\t%s\t%s\n", p.Name, p.State, dash(p.PID != 0, fmt.Sprint(p.PID)),
			dash(p.ReadyS != 0, p.ReadyS.String()), p.Restarts, dash(p.RSSBytes != 0, mebibytes(p.RSSBytes)), dash(p.LastExit != "", p.LastExit))
	}
}

// printBoot prints the phases of the boot, and its timeline.
func printBoot(t io.Writer, st status.Status) {
	table.Printf(t, "\nPHASE\tAT\tTOOK\tRESULT\n")
	for _, p := range st.Phases {
		table.Printf(t, "%s\t%s\t%s\t%s\n", p.Name, p.StartS, p.DurationS, phaseResult(p))
	}
	if len(st.Timeline) > 0 {
		fmt.Fprint(t, "\nSINCE POWER-ON\n")
	}
	for _, m := range st.Timeline {
		table.Printf(t, "%s\t%s\n", m.AtS, m.Name)
	}
}

func freeText(free, total int64) string {
	return fmt.Sprintf("%s free of %s (%d%%)", sizeText(free), sizeText(total), 100*free/total)
}

func nodeText(st status.Status) string {
	if st.Config != nil && st.Config.Idle != "" {
		return "none: Kubernetes is not started"
	}
	n := st.Node
	if n == nil {
		return "unknown: cairnd does not answer"
	}
	why := strings.Join(nonEmpty(n.Reason, n.Message), ": ")
	switch {
	case n.Ready:
		return n.Name + " is Ready"
	case n.LastReadyS != 0:
		return fmt.Sprintf("%s was Ready until %s ago; since then %s", n.Name, (st.UptimeS - n.LastReadyS).Rough(), why)
	default:
		return fmt.Sprintf("%s is not Ready: %s", n.Name, why)
	}
}

// writtenText says who wears the flash, the worst first. On the first day a rate would mostly show the boot.
func writtenText(written map[string]int64, uptime status.Seconds) string {
	unit, scale := "MB since the start", 1e-6
	if uptime >= 86400 {
		unit, scale = "MB a day", 1e-6*86400/float64(uptime)
	}
	var total int64
	var each []string
	for _, name := range slices.SortedFunc(maps.Keys(written), func(a, b string) int { return cmp.Compare(written[b], written[a]) }) {
		total += written[name]
		each = append(each, fmt.Sprintf("%s %.1f", name, float64(written[name])*scale))
	}
	return fmt.Sprintf("%.1f %s: %s", float64(total)*scale, unit, strings.Join(each, ", "))
}

func healthText(st status.Status) string {
	h := st.Health
	text := "all checks pass"
	if !h.Healthy {
		text = h.Text
	}
	if h.AgeS > 0 {
		text += fmt.Sprintf(" (%s ago)", h.AgeS.Rough())
	}
	nodeReady := st.Node != nil && st.Node.Ready
	switch {
	case !h.Healthy && nodeReady && !st.Problems.Has(problem.HealthCheckFailed):
		text += "; the Node is Ready again"
	case h.Alarmed:
		text = "ALARM: " + text
	}
	if h.Restarted {
		text += "; it was restarted once for its health"
	}
	return text
}

func configText(c status.Config, uptime status.Seconds) string {
	if c.TryEndsS > 0 {
		return fmt.Sprintf("ON TRIAL for %s more; `cairnctl config confirm` keeps it", (c.TryEndsS - uptime).Rough())
	}
	if c.Idle != "" && c.Idle != status.IdleRestore {
		return "only name, network, keys and password are in use"
	}
	if c.Generation == 0 {
		return "could not be kept for later boots: see the console"
	}
	text := fmt.Sprintf("generation %d", c.Generation)
	if c.Problem != "" {
		text += fmt.Sprintf(", which %s kept, because the present configuration is wrong", known(c.Release))
	}
	return text
}

func slotText(s status.Slot) string {
	if s.Name == "" {
		return "none"
	}
	if s.Live {
		return "none: the system runs from memory"
	}
	return fmt.Sprintf("%s (%s)", s.Name, s.State)
}

// keysText warns of development keys: who loses them cannot upgrade the machine any more.
func keysText(r status.Release) string {
	if !r.DevelopmentKeys {
		return ""
	}
	return "; trusts development keys: see cairnctl help release"
}

func addressText(as []status.Address) string {
	var out []string
	for _, a := range as {
		out = append(out, fmt.Sprintf("%s (%s)", a.Prefix, a.Link))
	}
	return dash(len(out) > 0, strings.Join(out, ", "))
}

func clockText(c status.Clock) string {
	switch {
	case c.Synchronized:
		text := fmt.Sprintf("by %s %s ago, was off by %.3fs", c.Server, c.AgeS.Rough(), float64(c.OffsetS))
		return text + after("; since then not: ", strings.ReplaceAll(c.Error, "\n", "; "))
	case c.Error != "":
		return "not synchronised: " + strings.ReplaceAll(c.Error, "\n", "; ")
	default:
		return "not synchronised yet"
	}
}

func phaseResult(p status.Phase) string {
	switch {
	case p.Error != "":
		return "failed: " + p.Error
	case p.Skipped:
		return "skipped"
	default:
		return "ok"
	}
}

func known(s string) string {
	if s == "" {
		return "unknown"
	}
	return s
}

func nonEmpty(list ...string) []string {
	var out []string
	for _, s := range list {
		if s != "" {
			out = append(out, s)
		}
	}
	return out
}
