package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/client"
	"github.com/cairn-os/cairn/pkg/linux/table"
)

const fleetTokenLong = `Manage the tokens by which sites connect to the hub. A site has one in cairn.fleet.token, and recognizes the hub by it.

A token without a name lets any number of sites wait for "cairnctl fleet approve". A token with a name approves one site by itself.
An approved site is known by its key, so it stays when its token expires or is revoked.`

func fleetTokenCommand() *cobra.Command {
	return group("token", "Manage the tokens by which sites connect", fleetTokenLong,
		fleetTokenCreateCommand(), fleetTokenListCommand(), fleetTokenRevokeCommand())
}

func fleetTokenCreateCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "create", Short: "Create a token and print it",
		Long: "Create a token. Standard output has only the token, which cannot be shown again. The lines for a shop's config go to standard error.",
		Example: "  cairnctl fleet token create --description 'all shops'\n" +
			"  cairnctl fleet token create --name shop-0421 --label region=north --ttl 30d",
		Args: usage(cobra.NoArgs),
	}
	var site siteFlags
	site.add(cmd, "approve the first site that uses the token, under this `NAME`")
	ttl := cmd.Flags().Duration("ttl", 0, "how long it is valid (default: forever)")
	description := cmd.Flags().String("description", "", "what it is for")
	return show(cmd, func(context.Context, []string) (none fleet.Token, err error) {
		r := fleet.TokenRequest{Description: *description, Name: site.name, Namespace: site.namespace}
		switch {
		case *ttl < 0:
			return none, usageError{fmt.Errorf("--ttl is a duration such as 30d, or 0, not %s", *ttl)}
		case site.name == "" && (len(site.labels) > 0 || site.namespace != ""):
			return none, usageError{errors.New("--label and --namespace need --name; without it, give them to `cairnctl fleet approve`")}
		case *ttl > 0:
			r.Expires = time.Now().Add(*ttl).UTC().Truncate(time.Second)
		}
		if r.Labels, err = client.ParseLabels(site.labels); err != nil {
			return none, usageError{err}
		}
		return askHub(cmd, func(c client.Client, ctx context.Context) (fleet.Token, error) {
			k, err := c.CreateToken(ctx, r)
			if err == nil {
				printShopConfig(cmd.ErrOrStderr(), k, c.API.Server.Hostname())
			}
			return k, err
		})
	}, func(w io.Writer, k fleet.Token) error {
		table.Printf(w, "%s\n", k.Text)
		return nil
	})
}

// printShopConfig prints the lines for a shop's config. host is the API server's, which is the best guess of the hub's public address.
func printShopConfig(w io.Writer, k fleet.Token, host string) {
	if ip, err := netip.ParseAddr(host); host == "localhost" || err == nil && ip.IsLoopback() {
		host = "hub.example.com"
	}
	address := strings.TrimSuffix(net.JoinHostPort(host, strconv.Itoa(k.Port)), ":443")
	table.Printf(w, "Add this to the config of a shop's machines. As url, give the address at which shops reach the hub.\n\n"+
		"cairn:\n  fleet:\n    url: https://%s\n    token: %s\n\n", address, k.Text)
}

func fleetTokenListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "list", Short: "List the tokens without their secrets",
		Example: "  cairnctl fleet token list",
		Args:    usage(cobra.NoArgs),
	}
	return show(cmd, func(context.Context, []string) ([]fleet.Token, error) {
		all, err := askHub(cmd, client.Client.Tokens)
		return append([]fleet.Token{}, all...), err
	}, func(w io.Writer, all []fleet.Token) error {
		t := table.New(w)
		fmt.Fprint(t, "ID\tSITE\tNAMESPACE\tLABELS\tEXPIRES\tDESCRIPTION\n")
		for _, k := range all {
			table.Printf(t, "%s\t%s\t%s\t%s\t%s\t%s\n", k.ID, cell(k.Name), cell(k.Namespace), labelsText(k.Labels), expiryText(k.Expires),
				dash(k.Description != "", k.Description))
		}
		return t.Flush()
	})
}

func fleetTokenRevokeCommand() *cobra.Command {
	type revoked struct {
		ID string `json:"id"`
	}
	cmd := &cobra.Command{
		Use: "revoke ID", Short: "Revoke a token: no new site can connect by it",
		Example: "  cairnctl fleet token revoke x4k2p9",
		Args:    usage(cobra.ExactArgs(1)),
	}
	return show(cmd, func(_ context.Context, args []string) (revoked, error) {
		return askHub(cmd, func(c client.Client, ctx context.Context) (revoked, error) {
			return revoked{args[0]}, c.RevokeToken(ctx, args[0])
		})
	}, func(w io.Writer, r revoked) error {
		_, err := fmt.Fprintf(w, "Token %s is revoked. Approved sites stay.\n", r.ID)
		return err
	})
}
