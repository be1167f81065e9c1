package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/client"
	"github.com/cairn-os/cairn/pkg/fleet/overview"
)

// mostAtOnce bounds the sites that run a command at a time, and the machines of each.
const mostAtOnce = 32

// isSelector reports whether the value of --site is a label selector. No name has these characters.
func isSelector(site string) bool { return strings.ContainsAny(site, "=!(,") }

// runOnSites runs a command line through the hub that access reaches, and returns the highest exit code.
func (d *destination) runOnSites(ctx context.Context, access remote.Client, std streams, line commandLine) (int, error) {
	sites, err := findSites(ctx, access, d.site)
	if err != nil {
		return 0, err
	}
	if !isSelector(d.site) {
		return runAtSite(ctx, access, sites[0], d.node, std, line), nil
	}
	if line.follows() && len(sites) > mostAtOnce {
		return 0, usageError{fmt.Errorf("--follow works for at most %d sites, and the selector matches %d", mostAtOnce, len(sites))}
	}
	names := make([]string, len(sites))
	for i, s := range sites {
		names[i] = s.Name
	}
	each, err := newFanOut(std, line, mostAtOnce)
	if err != nil {
		return 0, err
	}
	codes, err := each.run(ctx, names, func(i int, own streams) int { return runAtSite(ctx, access, sites[i], d.node, own, line) })
	printOutcomes(std.errs, names, codes)
	return slices.Max(codes), err
}

// findSites returns the site of a name, or those that a selector matches: at least one.
func findSites(ctx context.Context, access remote.Client, which string) (found []fleet.Metadata, err error) {
	ctx, cancel := context.WithTimeout(ctx, hubTimeout)
	defer cancel()
	hub := client.Client{API: kubeclient.Client{HTTP: access.HTTP, Server: access.Server}}
	if !isSelector(which) {
		site, err := hub.Find(ctx, strings.ToLower(which))
		return []fleet.Metadata{site}, err
	}
	all, err := hub.Summaries(ctx, which)
	if err != nil {
		return nil, err
	}
	for _, s := range slices.DeleteFunc(all, overview.Ignored) {
		if !remote.ValidNode(s.Metadata.Name) { // it may become part of a file's name
			return nil, errors.New("the hub lists a name that no site can have")
		}
		found = append(found, s.Metadata)
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("no site that you may see matches %q; `cairnctl fleet status --all` lists the sites", which)
	}
	return found, nil
}

// runAtSite runs a command line on one machine of a site or on all, and returns the exit code.
func runAtSite(ctx context.Context, access remote.Client, site fleet.Metadata, node string, std streams, line commandLine) int {
	access.Site = fleet.ReachPath(site.Namespace, site.Name, fleet.Exec)
	return machines{client: access, site: site.Name, room: roomFor(line)}.run(ctx, node, std, line)
}

// printOutcomes names the sites at which a command has not succeeded. Their lines may have scrolled away.
func printOutcomes(w io.Writer, names []string, codes []int) {
	var failed, unreached []string
	for i, code := range codes {
		switch code {
		case exitOK:
		case exitUnreachable:
			unreached = append(unreached, names[i])
		default:
			failed = append(failed, names[i])
		}
	}
	if len(failed) > 0 {
		fmt.Fprintf(w, "cairnctl: failed at %d of %d sites: %s\n", len(failed), len(names), strings.Join(failed, ", "))
	}
	if len(unreached) > 0 {
		fmt.Fprintf(w, "cairnctl: no result from %d of %d sites: %s\n", len(unreached), len(names), strings.Join(unreached, ", "))
	}
}
