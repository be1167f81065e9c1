//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/kube/controlapi"
	"github.com/cairn-os/cairn/pkg/linux/table"
)

const tokenLong = `Manage the tokens by which machines join the cluster. Run this on any server.

A new machine needs a token in its cloud-config: cairn.token, beside cairn.server_url. The token has the form
K10<SHA-256 of the cluster's CA>::<ID>:<secret>. By the hash the machine recognizes the cluster.

A token of the role server admits servers, agents and witnesses. One of the role agent admits only agents. A new token
admits one machine, for a day. After you revoke a token nobody can join by it. Machines that have joined stay.

A machine whose Node you have deleted needs a token that you create afterwards. So does another machine with its name.`

func tokenCommand(n node) *cobra.Command {
	return group("token", "Manage the tokens by which machines join", tokenLong,
		tokenListCommand(n), tokenCreateCommand(n), tokenShowCommand(n), tokenRevokeCommand(n))
}

func tokenListCommand(n node) *cobra.Command {
	return show(&cobra.Command{
		Use: "list", Short: "List the tokens without their secrets",
		Example: "  cairnctl token list\n  cairnctl token list --output json",
		Args:    usage(cobra.NoArgs),
	}, func(ctx context.Context, _ []string) ([]controlapi.Token, error) {
		return askControl(ctx, n, (*controlapi.Client).Tokens)
	}, printTokens)
}

func printTokens(w io.Writer, all []controlapi.Token) error {
	t := table.New(w)
	fmt.Fprint(t, "ID\tROLE\tNODE\tEXPIRES\tONCE\tDESCRIPTION\n")
	for _, k := range all {
		expires := expiryText(k.Expires)
		if k.UsedBy != "" {
			expires = "used by " + k.UsedBy
		}
		table.Printf(t, "%s\t%s\t%s\t%s\t%s\t%s\n", k.ID, k.Role, dash(k.Node != "", k.Node), expires, dash(k.Once, "yes"), dash(k.Description != "", k.Description))
	}
	return t.Flush()
}

// printToken prints only the token, so that it can be pasted.
func printToken(w io.Writer, k controlapi.Token) error {
	_, err := fmt.Fprintln(w, k.Text)
	return err
}

func tokenCreateCommand(n node) *cobra.Command {
	var r controlapi.TokenRequest
	var reusable bool
	cmd := &cobra.Command{
		Use: "create", Short: "Create a token and print it",
		Example: "  cairnctl token create\n  cairnctl token create --role server --ttl 1h --node shop-2\n  cairnctl token create --reusable",
		Args:    usage(cobra.NoArgs),
	}
	cmd.Flags().StringVar(&r.Role, "role", "agent", "whom it admits: agent, or server (servers, agents and witnesses)")
	cmd.Flags().StringVar(&r.Node, "node", "", "admit only the machine of this `name`, and only in that role, which may then be witness")
	cmd.Flags().DurationVar(&r.TTL, "ttl", 24*time.Hour, "how long it is valid; 0: forever")
	cmd.Flags().BoolVar(&r.Once, "once", true, "admit one machine only")
	cmd.Flags().BoolVar(&reusable, "reusable", false, "admit any number of machines")
	cmd.Flags().StringVar(&r.Description, "description", "", "what it is for")
	choices(cmd, "role", "agent", "server")
	return show(cmd, func(ctx context.Context, _ []string) (k controlapi.Token, err error) {
		if namedWitness := r.Role == "witness" && r.Node != ""; r.Role != "agent" && r.Role != "server" && !namedWitness {
			return k, usageError{fmt.Errorf("--role is agent or server, or witness with --node, not %q", r.Role)}
		}
		if r.TTL < 0 {
			return k, usageError{fmt.Errorf("--ttl is a duration such as 24h, or 0, not %s", r.TTL)}
		}
		if reusable && r.Once && cmd.Flags().Changed("once") {
			return k, usageError{errors.New("--once and --reusable contradict each other")}
		}
		r.Once = r.Once && !reusable
		k, err = askControl(ctx, n, func(c *controlapi.Client, ctx context.Context) (controlapi.Token, error) {
			return c.CreateToken(ctx, r)
		})
		if err == nil && r.Once && !cmd.Flags().Changed("once") {
			fmt.Fprintln(cmd.ErrOrStderr(), "This token admits one machine; --reusable makes one for any number.")
		}
		return k, err
	}, printToken)
}

func tokenShowCommand(n node) *cobra.Command {
	return show(&cobra.Command{
		Use: "show ID", Short: "Print a token with its secret",
		Example:           "  cairnctl token show x4k2p9",
		Args:              usage(cobra.ExactArgs(1)),
		ValidArgsFunction: completeArgument(n.tokenIDs),
	}, func(ctx context.Context, args []string) (controlapi.Token, error) {
		return askControl(ctx, n, func(c *controlapi.Client, ctx context.Context) (controlapi.Token, error) {
			return c.Token(ctx, args[0])
		})
	}, printToken)
}

func tokenRevokeCommand(n node) *cobra.Command {
	return &cobra.Command{
		Use: "revoke ID", Short: "Revoke a token: nobody can join by it any more",
		Example:           "  cairnctl token revoke x4k2p9",
		Args:              usage(cobra.ExactArgs(1)),
		ValidArgsFunction: completeArgument(n.tokenIDs),
		RunE: func(cmd *cobra.Command, args []string) error {
			_, err := askControl(cmd.Context(), n, func(c *controlapi.Client, ctx context.Context) (struct{}, error) {
				return struct{}{}, c.RevokeToken(ctx, args[0])
			})
			if err == nil {
				_, err = fmt.Fprintf(cmd.OutOrStdout(), "Token %s is revoked. Machines that joined by it stay.\n", args[0])
			}
			return err
		},
	}
}

func (n node) tokenIDs(ctx context.Context) (ids []string) {
	all, _ := askControl(ctx, n, (*controlapi.Client).Tokens) // no answer: no names
	for _, k := range all {
		ids = append(ids, k.ID)
	}
	return ids
}
