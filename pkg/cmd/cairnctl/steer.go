//go:build linux

package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/status"
)

func processCommand(n node, verb string) *cobra.Command {
	help := map[string][2]string{
		"restart": {"Stop a process and start it again", "%s restarts. 'cairnctl status' shows when it is ready.\n"},
		"stop":    {"Stop a process until you start it again", "%s stops. 'cairnctl start %[1]s' starts it again.\n"},
		"start":   {"Start a process that you stopped", "%s starts. 'cairnctl status' shows when it is ready.\n"},
	}[verb]
	return &cobra.Command{
		Use:               verb + " PROCESS",
		Short:             help[0],
		Example:           fmt.Sprintf("  cairnctl %s control", verb),
		Args:              usage(cobra.ExactArgs(1)),
		ValidArgsFunction: completeArgument(n.processNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := n.do(cmd.Context(), initctl.Request{Verb: initctl.Verb(verb), Process: args[0]}); err != nil {
				return err
			}
			_, err := fmt.Fprintf(cmd.OutOrStdout(), help[1], args[0])
			return err
		},
	}
}

func shutdownCommand(n node, verb, help string) *cobra.Command {
	return &cobra.Command{
		Use:     verb,
		Short:   help,
		Example: "  cairnctl " + verb,
		Args:    usage(cobra.NoArgs),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return n.do(cmd.Context(), initctl.Request{Verb: initctl.Verb(verb)})
		},
	}
}

// processNames returns the names of the node's processes.
func (n node) processNames(ctx context.Context) (names []string) {
	st, _ := n.status(ctx) // no status: no names
	for _, p := range st.Processes {
		names = append(names, p.Name)
	}
	return names
}

// viaDaemon is the initctl.Machine that asks cairnd, or init if that is down.
type viaDaemon struct{ node node }

func (v viaDaemon) Status(ctx context.Context) (status.Status, error) { return v.node.status(ctx) }

func (v viaDaemon) Do(ctx context.Context, req initctl.Request) error { return v.node.do(ctx, req) }

// viaInit is the initctl.Machine that asks only init.
type viaInit struct{ client initctl.Client }

func (v viaInit) Status(ctx context.Context) (status.Status, error) {
	st, err := v.client.Status(ctx)
	return st, explain(err)
}

func (v viaInit) Do(ctx context.Context, req initctl.Request) error {
	return explain(v.client.Do(ctx, req))
}
