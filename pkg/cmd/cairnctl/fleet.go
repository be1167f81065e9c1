package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/client"
	"github.com/cairn-os/cairn/pkg/linux/table"
)

const fleetLong = `See and manage the sites of a hub. A site is one cluster, usually one shop. The hub is a Cairn server to which sites connect.

On a workstation these commands need a kubeconfig of the hub, which they find as kubectl does. On the hub they need none.
"cairnctl help fleet" on any machine explains how to set up a hub.`

const fleetApproveLong = `Approve a site that waits, and give it its name and labels. The site shows its code on its screen and in "cairnctl status".

Take the code from somebody in the shop. The list of waiting sites proves nothing: whoever has a token can appear in it, under any
name. Capitals, dashes and spaces in a code do not matter.

--replace gives the name and labels of an existing site to a shop that was installed anew. The former cluster loses its access.`

const fleetRemoveLong = `Delete a Site. The hub ends its links and forgets its status. The shop itself keeps running.

While the token in its config is valid, the shop then waits for a new approval.`

// hubTimeout bounds the requests of one command.
const hubTimeout = time.Minute

// usesKubeconfig annotates a command that takes --kubeconfig and --context without --node, as do all commands below it.
const usesKubeconfig = "uses-kubeconfig"

func fleetCommand() *cobra.Command {
	cmd := group("fleet", "See and manage the sites of a hub", fleetLong,
		fleetStatusCommand(), fleetWaitingCommand(), fleetApproveCommand(), fleetRemoveCommand(), fleetTokenCommand(),
		fleetPageCommand(), fleetRolloutCommand(), fleetPushCommand(), fleetKubeconfigCommand(), fleetSSHCommand())
	cmd.Annotations[usesKubeconfig] = "true"
	return cmd
}

// askHub returns what ask gets from the hub that cmd's kubeconfig names.
func askHub[T any](cmd *cobra.Command, ask func(client.Client, context.Context) (T, error)) (answer T, err error) {
	ctx, cancel := context.WithTimeout(cmd.Context(), hubTimeout)
	defer cancel()
	access, err := login(ctx, cmd.Flag("kubeconfig").Value.String(), cmd.Flag("context").Value.String())
	if err != nil {
		return answer, err
	}
	return ask(client.Client{API: kubeclient.Client{HTTP: access.HTTP, Server: access.Server}}, ctx)
}

func fleetWaitingCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "waiting", Short: "List the sites that wait for their approval",
		Long:    "List the sites that wait for their approval. Machine, serial number and version are what each says of itself.",
		Example: "  cairnctl fleet waiting\n  cairnctl fleet waiting --output json",
		Args:    usage(cobra.NoArgs),
	}
	return show(cmd, func(context.Context, []string) ([]fleet.Applicant, error) {
		all, err := askHub(cmd, client.Client.Applicants)
		return append([]fleet.Applicant{}, all...), err
	}, func(w io.Writer, all []fleet.Applicant) error { return printApplicants(w, all, time.Now()) })
}

func printApplicants(w io.Writer, all []fleet.Applicant, now time.Time) error {
	if len(all) == 0 {
		_, err := fmt.Fprintln(w, "No site waits for its approval.")
		return err
	}
	t := table.New(w)
	fmt.Fprint(t, "CODE\tWAITING\tFROM\tMACHINE\tSERIAL\tVERSION\n")
	for _, a := range all {
		table.Printf(t, "%s\t%s\t%s\t%s\t%s\t%s\n", a.Code, ageText(a.Since, now), cell(a.Address), cell(a.Node), cell(a.Serial), cell(a.Version))
	}
	return t.Flush()
}

// siteFlags describe a new Site.
type siteFlags struct {
	name, namespace string
	labels          []string
}

func (f *siteFlags) add(cmd *cobra.Command, nameUsage string) {
	cmd.Flags().StringVar(&f.name, "name", "", nameUsage)
	name := cmd.Flag("name")
	name.Value = lowerCaseValue{name.Value}
	cmd.Flags().StringArrayVar(&f.labels, "label", nil, "a label of the site, as `KEY=VALUE`; may be repeated")
	cmd.Flags().StringVarP(&f.namespace, "namespace", "n", "", "the site's `NAMESPACE` on the hub, which decides who may see it (default: default)")
}

func fleetApproveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "approve CODE", Short: "Approve a site that waits, and name it", Long: fleetApproveLong,
		Example: "  cairnctl fleet approve 3f9a-07c2-b41e-55d0 --name shop-0421 --label region=north\n" +
			"  cairnctl fleet approve 3F9A 07C2 B41E 55D0 --replace shop-0421",
		Args: usage(cobra.MinimumNArgs(1)),
	}
	var site siteFlags
	site.add(cmd, "the `NAME` of the new site")
	replace := cmd.Flags().String("replace", "", "take the place of the existing site `NAME`")
	return show(cmd, func(_ context.Context, args []string) (none fleet.Site, err error) {
		if (site.name == "") == (*replace == "") {
			return none, usageError{errors.New("give either --name for a new site, or --replace for an existing one")}
		}
		a := fleet.Approval{Name: cmp.Or(site.name, *replace), Namespace: site.namespace, Replace: *replace != ""}
		if a.Code, err = client.ParseCode(strings.Join(args, " ")); err != nil {
			return none, usageError{err}
		}
		if a.Labels, err = client.ParseLabels(site.labels); err != nil {
			return none, usageError{err}
		}
		return askHub(cmd, func(c client.Client, ctx context.Context) (fleet.Site, error) { return c.Approve(ctx, a) })
	}, func(w io.Writer, s fleet.Site) error {
		table.Printf(w, "Site %s is approved, in the namespace %s.\n", s.Metadata.Name, s.Metadata.Namespace)
		if *replace != "" {
			fmt.Fprintln(w, "The cluster that had this name has no access any more.")
		}
		return nil
	})
}

func fleetRemoveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "remove NAME", Short: "Remove a site from the hub, and end its access", Long: fleetRemoveLong,
		Example: "  cairnctl fleet remove shop-0421",
		Args:    usage(cobra.ExactArgs(1)),
	}
	cmd.ValidArgsFunction = completeSite(cmd)
	return show(cmd, func(_ context.Context, args []string) (fleet.Metadata, error) {
		return askHub(cmd, func(c client.Client, ctx context.Context) (fleet.Metadata, error) {
			return c.Remove(ctx, strings.ToLower(args[0]))
		})
	}, func(w io.Writer, m fleet.Metadata) error {
		table.Printf(w, "Site %s is removed from the namespace %s. The shop itself keeps running.\n"+
			"It waits for a new approval if its token is valid. A token with a name is spent, so that shop needs a new one.\n", m.Name, m.Namespace)
		return nil
	})
}

// completeSite offers the names of sites to the shell.
func completeSite(cmd *cobra.Command) cobra.CompletionFunc {
	return completeArgument(func(ctx context.Context) (names []string) {
		cmd.SetContext(ctx)
		all, _ := askHub(cmd, func(c client.Client, ctx context.Context) ([]fleet.Site, error) { return c.Summaries(ctx, "") }) // no answer: no names
		for _, s := range all {
			if table.Plain(s.Metadata.Name) {
				names = append(names, s.Metadata.Name)
			}
		}
		return names
	})
}
