//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/kube/controlapi"
	"github.com/cairn-os/cairn/pkg/linux/table"
)

const kubeconfigLong = `Make a kubeconfig for a person or a program outside the cluster, and print it. Run this on any server.

The kubeconfig holds a client certificate and its key: keep it secret. Rights come from groups: cairn:admins has the role
cluster-admin. Give other groups their rights with a ClusterRoleBinding or RoleBinding.`

const revokeLong = `Revoke a kubeconfig, or all of one user. All servers refuse it at once, and end its watches and sessions.

What its holder has read or created before stays. If that was an administrator, see "cairnctl help security".`

func kubeconfigCommand(n node) *cobra.Command {
	var r controlapi.KubeconfigRequest
	cmd := &cobra.Command{
		Use: "kubeconfig", Short: "Make, list and revoke kubeconfigs", Long: kubeconfigLong,
		Example: "  cairnctl kubeconfig --user ana --group cairn:admins --ttl 8h > ana.kubeconfig\n" +
			"  cairnctl kubeconfig --user ci --group deployers --server https://shop.example.com:6443",
		Args: usage(cobra.NoArgs),
	}
	cmd.Flags().StringVar(&r.User, "user", "", "name of the user, for role bindings and the audit log")
	cmd.Flags().StringArrayVar(&r.Groups, "group", nil, "group of the user; may be repeated")
	cmd.Flags().DurationVar(&r.TTL, "ttl", 24*time.Hour, "how long the certificate is valid, at most 8760h")
	cmd.Flags().StringVar(&r.Server, "server", "", "`URL` of the API; empty: the virtual IP or this server, and a context for each server")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		switch {
		case r.User == "":
			return usageError{fmt.Errorf("--user is missing; see '%s --help'", cmd.CommandPath())}
		case r.TTL <= 0:
			return usageError{fmt.Errorf("--ttl is a duration such as 24h, not %s", r.TTL)}
		}
		data, err := askControl(cmd.Context(), n, func(c *controlapi.Client, ctx context.Context) ([]byte, error) { return c.Kubeconfig(ctx, r) })
		if err != nil {
			return err
		}
		fmt.Fprintf(cmd.ErrOrStderr(), "This kubeconfig is valid for %s; --ttl changes that.\n", span(r.TTL))
		_, err = cmd.OutOrStdout().Write(data)
		return err
	}
	cmd.AddCommand(kubeconfigListCommand(n), kubeconfigRevokeCommand(n))
	return cmd
}

func kubeconfigListCommand(n node) *cobra.Command {
	return show(&cobra.Command{
		Use: "list", Short: "List the kubeconfigs that the servers have made",
		Example: "  cairnctl kubeconfig list\n  cairnctl kubeconfig list --output json", Args: usage(cobra.NoArgs),
	}, func(ctx context.Context, _ []string) ([]controlapi.Kubeconfig, error) {
		return askControl(ctx, n, (*controlapi.Client).Kubeconfigs)
	}, printKubeconfigs)
}

func kubeconfigRevokeCommand(n node) *cobra.Command {
	var r controlapi.RevokeRequest
	cmd := &cobra.Command{
		Use: "revoke [ID]", Short: "Revoke a kubeconfig, or all of one user", Long: revokeLong,
		Example: "  cairnctl kubeconfig revoke 3f9a61c07e\n  cairnctl kubeconfig revoke --user ana", Args: usage(cobra.MaximumNArgs(1)),
	}
	cmd.Flags().StringVar(&r.User, "user", "", "revoke all kubeconfigs of this user")
	return show(cmd, func(ctx context.Context, args []string) ([]controlapi.Kubeconfig, error) {
		if r.ID = strings.Join(args, ""); (r.ID == "") == (r.User == "") {
			return nil, usageError{errors.New("give either an ID from \"cairnctl kubeconfig list\", or --user")}
		}
		return askControl(ctx, n, func(c *controlapi.Client, ctx context.Context) ([]controlapi.Kubeconfig, error) {
			return c.RevokeKubeconfigs(ctx, r)
		})
	}, printKubeconfigs)
}

func printKubeconfigs(w io.Writer, all []controlapi.Kubeconfig) error {
	t := table.New(w)
	fmt.Fprint(t, "ID\tUSER\tGROUPS\tISSUED\tSTATE\n")
	for _, k := range all {
		state := "valid for " + span(time.Until(k.Expires))
		switch {
		case !k.Revoked.IsZero():
			state = "revoked"
		case time.Now().After(k.Expires):
			state = "expired"
		case k.CAReplaced:
			state = "its CA was replaced"
		}
		table.Printf(t, "%s\t%s\t%s\t%s\t%s\n", k.ID, k.User, dash(len(k.Groups) > 0, strings.Join(k.Groups, ",")), k.Issued.Local().Format(time.DateTime), state)
	}
	return t.Flush()
}
