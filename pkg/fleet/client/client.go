// Package client calls the API of a hub, through its API server. It links no Kubernetes.
package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/overview"
)

// sitesAPI is the group and version of Sites.
const sitesAPI = "/apis/" + fleet.Group + "/v1"

// noSites is a selector that matches none.
const noSites = "a,!a"

// Client calls a hub with the rights of one user. Its methods return ErrNoHub, a *Refusal, or an error that wraps remote.ErrUnreachable.
type Client struct{ API kubeclient.Client }

// Summaries returns the sites that the user may list, by name and without their machines. selector may be empty.
func (c Client) Summaries(ctx context.Context, selector string) ([]fleet.Site, error) {
	var list fleet.SummaryList
	err := c.do(ctx, summariesRequest(selector), &list)
	return list.Sites, err
}

func summariesRequest(selector string) kubeclient.Request {
	r := kubeclient.Request{Path: fleet.SummariesPath}
	if selector != "" {
		r.Query = url.Values{"labelSelector": {selector}}
	}
	return r
}

// Overview sums up the Summaries. It has the applicants only without a selector, and only if the user may list them.
func (c Client) Overview(ctx context.Context, selector string, now time.Time) (overview.Overview, error) {
	var list fleet.SummaryList
	err := c.do(ctx, summariesRequest(selector), &list)
	if err != nil {
		return overview.Overview{}, err
	}
	var waiting []fleet.Applicant
	if selector == "" {
		if waiting, err = c.Applicants(ctx); err != nil && !refusedWith(err, http.StatusForbidden) {
			return overview.Overview{}, err
		}
	}
	return overview.Of(list.Sites, waiting, now).With(list.Rollouts), nil
}

// CheckPage returns why the user cannot get the hub's page, or nil.
func (c Client) CheckPage(ctx context.Context) error {
	return c.do(ctx, kubeclient.Request{Path: fleet.PagePath}, nil)
}

// Site returns a site with its whole status.
func (c Client) Site(ctx context.Context, name string) (site fleet.Site, err error) {
	found, err := c.Find(ctx, name)
	if err != nil {
		return site, err
	}
	err = c.do(ctx, kubeclient.Request{Path: objectPath(fleet.Resource, found)}, &site)
	return site, err
}

// Remove deletes a site, which ends its access, and returns what it was called.
func (c Client) Remove(ctx context.Context, name string) (fleet.Metadata, error) {
	found, err := c.Find(ctx, name)
	if err != nil {
		return found, err
	}
	return found, c.do(ctx, kubeclient.Request{Method: http.MethodDelete, Path: objectPath(fleet.Resource, found)}, nil)
}

// Find looks for the namespace of a site. A list of Sites in all namespaces would be refused to a user who has only a region.
func (c Client) Find(ctx context.Context, name string) (fleet.Metadata, error) {
	var list fleet.SummaryList
	if err := c.do(ctx, kubeclient.Request{Path: fleet.SummariesPath, Query: url.Values{"name": {name}}}, &list); err != nil {
		return fleet.Metadata{}, err
	}
	all := slices.DeleteFunc(list.Sites, func(s fleet.Site) bool { return s.Metadata.Name != name })
	if len(all) == 0 {
		return fleet.Metadata{}, fmt.Errorf("the hub has no site %q that you may see; `cairnctl fleet status --all` lists the sites", name)
	}
	// Another namespace may have a Site of the same name, which the hub ignores. It must not shield the real one from its removal.
	accepted := slices.IndexFunc(all, func(s fleet.Site) bool { return !overview.Ignored(s) })
	return all[max(accepted, 0)].Metadata, nil
}

// Applicants returns the sites that wait for their approval, the longest first.
func (c Client) Applicants(ctx context.Context) ([]fleet.Applicant, error) {
	var list fleet.ApplicantList
	err := c.do(ctx, kubeclient.Request{Path: fleet.ApplicantsPath}, &list)
	return list.Applicants, err
}

// Approve makes an applicant a site.
func (c Client) Approve(ctx context.Context, a fleet.Approval) (site fleet.Site, err error) {
	err = c.do(ctx, kubeclient.Request{Method: http.MethodPost, Path: fleet.ApprovalsPath, Body: a}, &site)
	return site, err
}

// Tokens returns the tokens without their secrets.
func (c Client) Tokens(ctx context.Context) ([]fleet.Token, error) {
	var list fleet.TokenList
	err := c.do(ctx, kubeclient.Request{Path: fleet.TokensPath}, &list)
	return list.Tokens, err
}

// CreateToken returns a new token with its secret.
func (c Client) CreateToken(ctx context.Context, r fleet.TokenRequest) (token fleet.Token, err error) {
	err = c.do(ctx, kubeclient.Request{Method: http.MethodPost, Path: fleet.TokensPath, Body: r}, &token)
	return token, err
}

// RevokeToken deletes a token. Approved sites stay.
func (c Client) RevokeToken(ctx context.Context, id string) error {
	if !tokenID.MatchString(id) { // it becomes a part of the path, and must not be a whole token, which the audit log would keep
		return errors.New("that is not the ID of a token; `cairnctl fleet token list` shows the IDs")
	}
	return c.do(ctx, kubeclient.Request{Method: http.MethodDelete, Path: path.Join(fleet.TokensPath, id)}, nil)
}

func (c Client) do(ctx context.Context, r kubeclient.Request, out any) error {
	if err := c.API.Do(ctx, r, out); err != nil {
		return cmp.Or(c.checkHub(ctx, err), c.explain(err))
	}
	return nil
}
