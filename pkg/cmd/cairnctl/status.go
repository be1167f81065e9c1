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
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config/redact"
	"github.com/cairn-os/cairn/pkg/machine/hardware"
)

func statusCommand(n node) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show whether the machine is healthy, then slot, release, node, processes and boot phases",
		Long: "Show whether the machine is healthy, then slot, release, node, processes and boot phases. A server also shows the manifests, charts\n" +
			"and pods of the cluster that fail, and an agent its own pods. The exit code is 1 if something is wrong.",
		Example: "  cairnctl status\n  cairnctl status --output json | jq .node.ready",
		Args:    usage(cobra.NoArgs),
	}
	return show(cmd, func(ctx context.Context, _ []string) (status.Status, error) {
		st, err := n.judged(ctx)
		if err == nil && !st.Verdict.Healthy {
			err = finding{errShown}
		}
		return st, err
	}, printStatus)
}

// judged is the machine's status with the store's and the verdict.
func (n node) judged(ctx context.Context) (status.Status, error) {
	store := make(chan *status.Store, 1)
	go func() { store <- n.describeStore(ctx) }()
	silent := make(chan []string, 1)
	go func() { silent <- n.silentNameServers(ctx) }()
	st, err := n.status(ctx)
	if err != nil {
		return st, err
	}
	st.Overlap = n.overlap(st)
	st.Volumes = n.describeVolumes(ctx)
	st.Drivers = n.describeDrivers()
	st.Wear = n.describeWear(ctx)
	st.Hardware = hardware.Read(n.root)
	st.Encryption = n.describeEncryption()
	st.Store = <-store
	st.ServersElsewhere = n.serversElsewhere(st)
	st.Workloads = n.describeWorkloads(ctx, st)
	st.NameServers, st.SilentNameServers = n.nameServers(), <-silent
	st.Redact((&redact.Redactor{Root: n.root}).String)
	verdict := st.Judge()
	st.Verdict = &verdict
	return st, nil
}

// roleWitness is a machine without a Node.
const roleWitness = "witness"

// printStatus prints the verdict, facts, the processes, and the phases of the boot.
func printStatus(w io.Writer, st status.Status) error {
	fmt.Fprintf(w, "%s\n\n", st.Verdict)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "Host\t%s, up %s\n", st.Hostname, st.UptimeS)
	if st.Board != nil {
		fmt.Fprintf(t, "Board\t%s\n", st.Board.Model)
	}
	printHardware(t, st.Hardware)
	if st.Role != "" {
		fmt.Fprintf(t, "Role\t%s%s\n", st.Role, after(" of the cluster at ", st.Server))
	}
	if st.Token != "" {
		fmt.Fprintf(t, "Token\tthis agent's cairn.token admits %ss, too: replace it by that of `cairnctl token show agent` on a server\n", st.Token)
	}
	if st.Role != roleWitness {
		fmt.Fprintf(t, "Node\t%s\n", nodeText(st))
	}
	if st.Health != nil {
		fmt.Fprintf(t, "Health\t%s\n", healthText(st))
	}
	if st.DataDisk != "" {
		fmt.Fprintf(t, "Data disk\t%s\n", st.DataDisk)
	}
	fmt.Fprintf(t, "Encryption\t%s\n", strings.Join(st.Encryption.Lines(), "\n\t"))
	if len(st.WrittenBytes) > 0 {
		fmt.Fprintf(t, "Written\t%s\n", writtenText(st.WrittenBytes, st.UptimeS))
	}
	if st.Wear != nil {
		fmt.Fprintf(t, "Wear\t%s\n", strings.Join(st.Wear.Lines(), "\n\t"))
	}
	if st.Store != nil {
		fmt.Fprintf(t, "Store\t%s\n", st.Store.Text)
	}
	if st.Backup != nil {
		fmt.Fprintf(t, "Backup\t%s\n", strings.Join(st.Backup.Lines(), "\n\t"))
	}
	fmt.Fprintf(t, "Slot\t%s\n", slotText(st.Slot))
	printBoot(t, st)
	fmt.Fprintf(t, "Release\t%s, Kubernetes %s, Linux %s%s\n", known(st.Release.Version), known(st.Release.Kubernetes), known(st.Release.Kernel),
		keysText(st.Release))
	if st.UpgradeProblem != "" {
		fmt.Fprintf(t, "Upgrade\t%s\n", strings.ReplaceAll(st.UpgradeProblem, "\n", "; "))
	}
	if st.Rollback != "" {
		fmt.Fprintf(t, "Rollback\t%s\n\tSee `cairnctl upgrade history`.\n", strings.ReplaceAll(st.Rollback, "\n", "; "))
	}
	if st.Config != nil {
		fmt.Fprintf(t, "Config\t%s\n", configText(*st.Config, st.UptimeS))
	}
	fmt.Fprintf(t, "Addresses\t%s\n", addressText(st.Addresses))
	for _, link := range st.Links {
		if link.Problem != "" {
			fmt.Fprintf(t, "Remote\t--node does not reach this machine through %s: %s\n", link.Server, link.Problem)
		}
	}
	if len(st.Interfaces) > 0 {
		fmt.Fprintf(t, "Network\t%s\n", st.Interfaces)
	}
	if len(st.SilentNameServers) > 0 {
		fmt.Fprintf(t, "DNS\tno answer from %s, so only the cluster's own names resolve\n", strings.Join(st.SilentNameServers, ", "))
	}
	if st.Clock != nil {
		fmt.Fprintf(t, "Clock\t%s\n", clockText(*st.Clock))
	}
	if st.Config != nil && st.Config.Problem != "" {
		fmt.Fprintf(t, "\nWRONG CONFIGURATION\n%s\n", st.Config.Problem)
	}
	if st.Config != nil && len(st.Config.Warnings) > 0 {
		fmt.Fprintf(t, "\nWARNINGS OF THE CONFIGURATION\n%s\n", strings.Join(st.Config.Warnings, "\n"))
	}
	printWorkloads(t, st.Workloads)
	printVolumeStatus(t, st.Volumes)
	printDriverStatus(t, st.Drivers)
	fmt.Fprintf(t, "\nPROCESS\tSTATE\tPID\tREADY AT\tRESTARTS\tMEMORY\tLAST EXIT\n")
	for _, p := range st.Processes {
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%d\t%s\t%s\n", p.Name, p.State, dash(p.PID != 0, fmt.Sprint(p.PID)),
			dash(p.ReadyS != 0, p.ReadyS.String()), p.Restarts, dash(p.RSSBytes != 0, mebibytes(p.RSSBytes)), dash(p.LastExit != "", p.LastExit))
	}
	said := false
	for _, p := range st.Processes {
		if p.Message == "" || p.State != "starting" && p.State != "backoff" { // otherwise it says what was
			continue
		}
		if !said {
			fmt.Fprint(t, "\nWAITING\tFOR\n")
		}
		said = true
		fmt.Fprintf(t, "%s\t%s\n", p.Name, p.Message)
	}
	printProcessWarnings(t, st.Processes)
	fmt.Fprintf(t, "\nPHASE\tAT\tTOOK\tRESULT\n")
	for _, p := range st.Phases {
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\n", p.Name, p.StartS, p.DurationS, phaseResult(p))
	}
	if len(st.Timeline) > 0 {
		fmt.Fprint(t, "\nSINCE POWER-ON\n")
	}
	for _, m := range st.Timeline {
		fmt.Fprintf(t, "%s\t%s\n", m.AtS, m.Name)
	}
	return t.Flush()
}

// printBoot prints how the firmware starts the machine.
func printBoot(w io.Writer, st status.Status) {
	if st.SecureBoot != nil {
		state := "off"
		if *st.SecureBoot {
			state = "on"
		}
		fmt.Fprintf(w, "Secure Boot\t%s\n", state)
	}
	if st.LoaderProblem != "" {
		fmt.Fprintf(w, "Boot loader\t%s\n", strings.ReplaceAll(st.LoaderProblem, "\n", "; "))
	}
}

// printHardware prints the rows that the machine has a value for.
func printHardware(w io.Writer, h status.Hardware) {
	if h.Serial != "" {
		fmt.Fprintf(w, "Serial\t%s\n", h.Serial)
	}
	if h.DiskBytes > 0 {
		fmt.Fprintf(w, "Disk\t%s\n", freeText(h.DiskFreeBytes, h.DiskBytes))
	}
	if h.MemoryBytes > 0 {
		fmt.Fprintf(w, "Memory\t%s\n", freeText(h.MemoryFreeBytes, h.MemoryBytes))
	}
	switch {
	case h.Load.Overloaded():
		fmt.Fprintf(w, "Load\t%s: overloaded, processes wait for a CPU or the disk\n", h.Load)
	case h.Load.CPUs > 0:
		fmt.Fprintf(w, "Load\t%s\n", h.Load)
	}
	if h.TemperatureC != nil {
		fmt.Fprintf(w, "Temperature\t%.0f °C\n", *h.TemperatureC)
	}
}

func freeText(free, total int64) string {
	size := func(n int64) string {
		if n < 1<<30 {
			return fmt.Sprintf("%d MiB", n>>20)
		}
		return fmt.Sprintf("%.1f GiB", float64(n)/(1<<30))
	}
	return fmt.Sprintf("%s free of %s (%d%%)", size(free), size(total), 100*free/total)
}

func printProcessWarnings(w io.Writer, all []status.Process) {
	title := "\nPROCESS\tWARNING\n"
	for _, p := range all {
		if warning := p.Warning(); warning != "" {
			fmt.Fprintf(w, "%s%s\t%s\n", title, p.Name, warning)
			title = ""
		}
	}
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
	switch {
	case st.NodeRecovered():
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

func dash(ok bool, s string) string {
	if !ok {
		return "-"
	}
	return s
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
