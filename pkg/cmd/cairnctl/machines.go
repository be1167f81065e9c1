//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/cluster/enroll"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
	"github.com/cairn-os/cairn/pkg/linux/table"
)

const machinesLong = `Decide which machines that start from the network may join. Run this on any server.

A node with cairn.netboot.enabled starts every blank machine on its cable. Such a machine shows a code, and waits.`

func machinesCommand(n node) *cobra.Command {
	list := show(&cobra.Command{
		Use: "list", Short: "List the machines that wait, are expected, or have joined this way",
		Example: "  cairnctl machines list\n  cairnctl machines list --output json", Args: usage(cobra.NoArgs),
	}, func(ctx context.Context, _ []string) ([]controlapi.Machine, error) {
		return askControl(ctx, n, (*controlapi.Client).Machines)
	}, printMachines)
	remove := &cobra.Command{
		Use: "remove NAME", Short: "Forget a machine and its approval; a node that has joined stays",
		Example: "  cairnctl machines remove 52-54-00-12-34-56", Args: usage(cobra.ExactArgs(1)),
		ValidArgsFunction: completeArgument(n.machineNames(func(m controlapi.Machine) string { return m.Name })),
		RunE: func(cmd *cobra.Command, args []string) error {
			_, err := askControl(cmd.Context(), n, func(c *controlapi.Client, ctx context.Context) (any, error) {
				return nil, c.RemoveMachine(ctx, args[0])
			})
			return err
		},
	}
	return group("machines", "Approve machines that start from the network", machinesLong, list, approveCommand(n), remove, enrollCommand(n))
}

// machineNames returns a function that lists one word of each machine, for the shell.
func (n node) machineNames(word func(controlapi.Machine) string) func(context.Context) []string {
	return func(ctx context.Context) (words []string) {
		all, _ := askControl(ctx, n, (*controlapi.Client).Machines) // then there are none
		for _, m := range all {
			if word(m) != "" {
				words = append(words, word(m))
			}
		}
		return words
	}
}

// codeOf returns the code on the screen of a machine that waits, and else "".
func codeOf(m controlapi.Machine) string {
	if m.Status.Token != "" {
		return ""
	}
	return enroll.Code(m.Status.Key)
}

// approvedAs returns what an approval makes of a machine, and "" without one.
func approvedAs(m controlapi.Machine) string {
	switch {
	case m.State == "waiting":
		return ""
	case m.Spec.Diskless:
		return "diskless"
	case m.Spec.Replaces != "":
		return "replacement"
	}
	return cmp.Or(m.Spec.Role, config.RoleAgent)
}

func printMachines(w io.Writer, all []controlapi.Machine) error {
	t := table.New(w)
	fmt.Fprint(t, "NAME\tSTATE\tCODE\tNODE\tAS\tADDRESS\tSERIAL\tMODEL\tDISKS\n")
	for _, m := range all {
		if m.Status.Token != "" { // they were those of its installer
			m.Status.Address, m.Status.Disks = "", nil
		}
		var disks []string
		for _, d := range m.Status.Disks {
			disks = append(disks, fmt.Sprintf("%s %.0f GB (%s)", d.Path, float64(d.Size)/1e9, cmp.Or(d.Holds, "blank")))
		}
		for _, column := range []string{
			m.Name, m.State, codeOf(m), m.Node(), approvedAs(m), m.Status.Address, cmp.Or(m.Status.Serial, m.Spec.Serial), m.Status.Model,
		} {
			table.Printf(t, "%s\t", cmp.Or(column, "-"))
		}
		table.Printf(t, "%s\n", cmp.Or(strings.Join(disks, ", "), "-"))
	}
	for _, m := range all {
		if m.Status.Message != "" { // the errors of a config file have a line each
			fmt.Fprintf(t, "\n%s: %s\n", m.Name, strings.ReplaceAll(m.Status.Message, "\n", "\n  "))
		}
	}
	return t.Flush()
}

const approveLong = `Let a machine install itself and join. Give the code on its screen.

--mac and --serial approve an agent before it arrives. Any device can claim those, and the first one gets the agent's
token and the file of --config. So the machine inherits no passwords and no environment, nor does a diskless one. Servers and
witnesses need the code.

The machine inherits ssh keys, registries and more from the server that answers it; see "cairnctl help netboot". An approval
holds for one installation.`

func approveCommand(n node) *cobra.Command {
	var q controlapi.ApproveRequest
	var document string
	cmd := &cobra.Command{
		Use: "approve [CODE]", Short: "Let a machine install itself and join", Long: approveLong, Args: usage(cobra.MaximumNArgs(1)),
		Example: "  cairnctl machines approve K7F2-9QXM-40TB --replace till-07\n  cairnctl machines approve --serial PF3X1 --hostname till-08 --erase\n" +
			"  cairnctl machines approve --mac 52:54:00:12:34:56 --diskless --config kiosk.yaml",
		ValidArgsFunction: completeArgument(n.machineNames(codeOf)),
	}
	f := cmd.Flags()
	f.StringVar(&q.MAC, "mac", "", "approve the machine with this hardware address")
	f.StringVar(&q.Serial, "serial", "", "approve the machine with this serial number")
	f.StringVar(&q.Replaces, "replace", "", "a dead node, whose name, role, labels and fixed addresses the machine gets")
	f.StringVar(&q.Hostname, "hostname", "", "the machine's name (default: cairn- and its MAC)")
	f.StringVar(&q.Role, "role", "", "agent, server or witness (default: agent)")
	f.StringVar(&document, "config", "", "a `file` with further configuration for this machine")
	f.StringVar(&q.Disk, "disk", "", "where to install, if the machine has several disks")
	f.BoolVar(&q.Erase, "erase", false, "also use a disk that is not blank, and erase it")
	f.BoolVar(&q.Diskless, "diskless", false, "install nothing: the machine starts from the network each time, and keeps its data on a blank disk or in memory")
	f.DurationVar(&q.TTL, "ttl", controlapi.ApprovalLife, "how long the approval waits for the machine")
	choices(cmd, "role", config.RoleAgent, config.RoleServer, config.RoleWitness)
	return show(cmd, func(ctx context.Context, args []string) (m controlapi.Machine, err error) {
		switch q.Code = strings.Join(args, ""); {
		case (q.Code == "") == (q.MAC+q.Serial == ""):
			return m, usageError{errors.New("give either the code on the machine's screen, or --mac or --serial")}
		case q.Replaces != "" && q.Hostname+q.Role != "":
			return m, usageError{errors.New("--replace brings the name and the role; leave out --hostname and --role")}
		case q.TTL <= 0:
			return m, usageError{fmt.Errorf("--ttl is a duration such as 48h, not %s", q.TTL)}
		case document != "":
			all, err := readSources([]string{document})
			if err != nil {
				return m, err
			}
			warn(cmd, config.Warnings(all))
			if q.Config, err = all[0].Text(); err != nil {
				return m, err
			}
		}
		return askControl(ctx, n, func(c *controlapi.Client, ctx context.Context) (controlapi.Machine, error) { return c.Approve(ctx, q) })
	}, printApproval)
}

func printApproval(w io.Writer, m controlapi.Machine) error {
	text := fmt.Sprintf("%s is %s. \"cairnctl machines list\" shows how far it is.\n", m.Name, m.State)
	if m.Spec.Key == "" {
		text += "Until " + m.Spec.Expires + ", any device that claims this MAC or serial number gets the token of this agent,\n" +
			"and all that you gave by --config.\n"
	}
	if len(m.Withheld) > 0 {
		text += "It does not inherit " + strings.Join(m.Withheld, ", ") + ".\nOnly a machine that you approve by its code, and that is not diskless, gets secrets.\n"
	}
	if m.Spec.Diskless {
		text += "Whenever it is off, a device that claims its hardware can take its place, until you delete its Node.\n"
	}
	if m.Inherits != "" {
		text += "It takes these settings from " + m.Spec.Replaces + ". If that machine was in wrong hands, delete its Node instead.\n" + m.Inherits
	}
	_, err := io.WriteString(w, text)
	return err
}
