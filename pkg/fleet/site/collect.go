package site

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/upgrade/ownnode"
)

// clusterAge is how long the problems of a cluster are kept while nothing else changes. Finding them costs the control plane the most.
const clusterAge = 3 * time.Minute

// inspector is an inspect.Routine.
type inspector interface {
	Machine(context.Context) (status.Status, error)
	Cluster(context.Context, status.Status) problem.List
}

// collector makes a machine's reports. machine may be called at any time, and site by one caller at a time.
type collector struct {
	inspector inspector
	api       ownnode.Client
	roster    func([]fleet.AgentID) *fleet.Roster // may be nil

	mu  sync.Mutex // guards own, and inspector.Machine
	own *own

	machines digests      // of the last report, without the cluster's problems
	cluster  problem.List // as found at asked
	asked    time.Time
}

// machine returns the report of this machine alone, and the status from which it is made.
func (c *collector) machine(ctx context.Context) (fleet.Report, status.Status) {
	c.mu.Lock()
	defer c.mu.Unlock()
	st, err := c.inspector.Machine(ctx)
	if err != nil {
		st.Problems = problem.List{problem.StatusIncomplete.New("", "%s", problem.WithCause("the machine does not tell its status", err.Error()))}
	}
	return c.own.report(st), st
}

// site returns what a server sees. Without an answer of the API that is the server alone.
func (c *collector) site(ctx context.Context) fleet.Report {
	alone, st := c.machine(ctx)
	r, err := c.withNodes(ctx, alone)
	if err != nil {
		c.asked = time.Time{}
		if !slices.ContainsFunc(alone.Problems, func(p fleet.Problem) bool { return p.Severity == problem.Error }) {
			unknown := problem.StatusIncomplete.New("", "%s", problem.WithCause("the API server does not list the nodes", err.Error()))
			alone.Problems = append(alone.Problems, fleet.Problem{Problem: unknown, Machine: c.api.Name})
		}
		return alone
	}
	// A cluster with errors is asked each time, so that the hub hears of their end at once.
	machines, _ := digest(r)
	changed := machines.urgent != c.machines.urgent
	if c.machines = machines; changed || len(c.cluster.Of(problem.Error)) > 0 || time.Since(c.asked) >= clusterAge {
		c.cluster, c.asked = c.inspector.Cluster(ctx, st), time.Now()
	}
	r.Problems = append(r.Problems, ofCluster(c.cluster, r)...)
	return r
}

// withNodes adds the other machines to the report of this one, which knows itself better than its Node does.
func (c *collector) withNodes(ctx context.Context, alone fleet.Report) (fleet.Report, error) {
	r := fleet.Report{SeesCluster: true, Machines: slices.Clone(alone.Machines), Problems: slices.Clone(alone.Problems)}
	var agents []fleet.AgentID
	err := ownnode.Nodes(ctx, c.api, url.Values{}, func(n node) bool {
		if n.Metadata.Name == c.api.Name {
			r.Machines[0].Address = cmp.Or(n.address(), r.Machines[0].Address)
			return true
		}
		if id := n.agentID(); id != "" {
			agents = append(agents, id)
		}
		m, problems := n.machine()
		r.Machines, r.Problems = append(r.Machines, m), append(r.Problems, problems...)
		return true
	})
	if err == nil && c.roster != nil {
		slices.Sort(agents)
		r.Roster = c.roster(agents)
	}
	return r, err
}

// ofCluster returns those of a cluster's problems that r lacks. The cluster repeats the errors of its machines as warnings about their Nodes.
func ofCluster(cluster problem.List, r fleet.Report) (all []fleet.Problem) {
	type key struct {
		machine string
		code    problem.Code
	}
	known := map[key]bool{}
	for _, p := range r.Problems {
		known[key{p.Machine, p.Code}] = true
	}
	for _, p := range cluster {
		machine, ofNode := strings.CutPrefix(p.Object, "Node ")
		if !ofNode {
			machine = ""
		}
		if !known[key{machine, p.Code}] {
			all = append(all, fleet.Problem{Problem: p, Machine: machine})
		}
	}
	return all
}
