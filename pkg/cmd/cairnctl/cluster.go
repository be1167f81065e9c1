//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config/redact"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
	"github.com/cairn-os/cairn/pkg/linux/table"
)

// soon is when a certificate gets a line of its own. It should have been renewed long before.
const soon = 30 * 24 * time.Hour

func clusterCommand(n node) *cobra.Command {
	return group("cluster", "Look at the cluster as a whole", "", clusterStatusCommand(n), reconnectCommand(n))
}

func clusterStatusCommand(n node) *cobra.Command {
	return show(&cobra.Command{
		Use: "status", Short: "Show servers, nodes, store, certificates, the newest snapshot and failing workloads",
		Long: "Show servers, nodes, store, certificates and the newest snapshot as this server sees them, and the progress of a\n" +
			"replacement of the CAs. Each node has its release, its architecture and its machine's own health.\n" +
			"The exit code is 1 if somebody should look at the cluster.",
		Example: "  cairnctl cluster status\n  cairnctl cluster status --output json | jq '.servers[] | select(.reachable | not)'",
		Args:    usage(cobra.NoArgs),
	}, func(ctx context.Context, _ []string) (controlapi.Cluster, error) {
		s, err := askControl(ctx, n, (*controlapi.Client).Cluster)
		s.Workloads.Redact((&redact.Redactor{Root: n.root}).String)
		if wrong := clusterProblems(s); err == nil && len(wrong) > 0 {
			err = finding{fmt.Errorf("look at the cluster: %s", strings.Join(wrong, "; "))}
		}
		return s, err
	}, printCluster)
}

// clusterProblems returns what somebody should look at.
func clusterProblems(s controlapi.Cluster) []string {
	wrong := append([]string{}, s.Problems...)
	for _, v := range s.Servers {
		if !v.Reachable {
			wrong = append(wrong, "server "+serverName(v)+" is out of reach")
		}
	}
	for _, k := range s.Nodes {
		if !k.Ready {
			wrong = append(wrong, "node "+k.Name+" is not Ready")
		} else if !k.Verdict.Healthy {
			wrong = append(wrong, "machine "+k.Name+" is unhealthy")
		}
	}
	if len(s.Store.Members) > 0 && !s.Store.Quorum {
		wrong = append(wrong, "the store has no quorum")
	}
	if text := rotationProblem(s.Rotation, time.Now()); text != "" {
		wrong = append(wrong, text)
	}
	for _, c := range s.Certificates {
		if c.Left <= 0 {
			wrong = append(wrong, fmt.Sprintf("certificate %s of %s has expired", c.Name, c.Node))
		}
	}
	if failing := s.Workloads.Problems; len(failing) > 0 {
		wrong = append(wrong, failing[0].Object+": "+failing[0].Text)
	}
	if s.Workloads.Error != "" {
		wrong = append(wrong, s.Workloads.Error)
	}
	return wrong
}

func printCluster(w io.Writer, s controlapi.Cluster) error {
	t := table.New(w)
	if len(s.Store.Members) > 0 {
		table.Printf(t, "Quorum\t%s, %s\n", yes(s.Store.Quorum), s.Store.VotersText())
		table.Printf(t, "Leader\t%s\n", memberName(s.Store, s.Store.Leader))
		table.Printf(t, "Snapshot\t%s\n", snapshotText(s.Store))
	}
	table.Printf(t, "Controllers\t%s\n", dash(s.Controllers != "", "on "+s.Controllers))
	printRotation(t, s.Rotation, time.Now())
	if len(s.Certificates) > 0 {
		first := s.Certificates[0] // the first to expire
		table.Printf(t, "Certificates\t%d, the first (%s of %s) ends in %s\n", len(s.Certificates), first.Name, first.Node, span(first.Left))
	}
	fmt.Fprint(t, "\nSERVER\tADDRESS\tREACHABLE\tKUBERNETES\n")
	for _, v := range s.Servers {
		reachable := yes(v.Reachable)
		if v.Problem != "" {
			reachable += ": " + v.Problem
		}
		table.Printf(t, "%s\t%s\t%s\t%s\n", serverName(v), v.Address, reachable, dash(v.Version != "", v.Version))
	}
	if len(s.Store.Members) > 0 {
		fmt.Fprint(t, "\nMEMBER\tROLE\tLEADER\tONLINE\n")
	}
	for _, m := range s.Store.Members {
		table.Printf(t, "%s\t%s\t%s\t%s\n", m.Name, m.Role, dash(m.Leader, "yes"), yes(m.Online))
	}
	printNodes(t, s.Nodes)
	for i, c := range s.Certificates {
		if c.Left > soon {
			break
		}
		if i == 0 {
			fmt.Fprint(t, "\nCERTIFICATE\tOF\tENDS IN\n")
		}
		table.Printf(t, "%s\t%s\t%s\n", c.Name, c.Node, span(c.Left))
	}
	printFindings(t, "WORKLOADS THAT FAIL", s.Workloads.Problems)
	printFindings(t, "WARNINGS ABOUT WORKLOADS", s.Workloads.Warnings)
	for i, p := range s.Problems {
		if i == 0 {
			fmt.Fprint(t, "\nPROBLEMS\n")
		}
		table.Printf(t, "%s\n", p)
	}
	return t.Flush()
}

// printNodes prints the table of the nodes, and then what is wrong with each.
func printNodes(w io.Writer, nodes []controlapi.Node) {
	var unhealthy []status.Finding
	fmt.Fprint(w, "\nNODE\tROLES\tREADY\tHEALTH\tKUBELET\tRELEASE\tARCH\tADDRESSES\tAGE\n")
	for _, k := range nodes {
		verdict := "healthy"
		if !k.Verdict.Healthy {
			verdict = "unhealthy"
			unhealthy = append(unhealthy, status.Finding{Object: k.Name, Text: k.Verdict.Problem})
		}
		table.Printf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", k.Name, dash(len(k.Roles) > 0, strings.Join(k.Roles, ",")), yes(k.Ready), verdict,
			k.Kubelet, dash(k.Version != "", k.Version), dash(k.Architecture != "", k.Architecture), strings.Join(k.Addresses, ","), span(k.Age))
	}
	printFindings(w, "UNHEALTHY MACHINES", unhealthy)
}

// maxFindings is how many lines of one kind the text has. JSON has all.
const maxFindings = 20

func printFindings(w io.Writer, title string, all []status.Finding) {
	if len(all) == 0 {
		return
	}
	fmt.Fprintf(w, "\n%s\n", title)
	for _, f := range all[:min(len(all), maxFindings)] {
		table.Printf(w, "%s\n", f)
	}
	if more := len(all) - maxFindings; more > 0 {
		fmt.Fprintf(w, "and %d more; `--output json` shows all\n", more)
	}
}

func serverName(v controlapi.Server) string {
	if v.Name == "" {
		return v.Address
	}
	return v.Name
}
