package site

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
)

// serverLabel marks the Node of a server. A kubelet cannot set it.
const serverLabel = "node-role.kubernetes.io/control-plane"

// annotation is what a machine keeps in its Node.
type annotation struct {
	fleet.Report `json:",inline"`
	Identity     fleet.Fingerprint `json:"identity,omitempty"` // of the machine's own key
}

// node is the part of a Node that a report needs.
type node struct {
	Metadata struct {
		Name        string            `json:"name"`
		Labels      map[string]string `json:"labels"`
		Annotations map[string]string `json:"annotations"`
	} `json:"metadata"`
	Status struct {
		Conditions []struct{ Type, Status string }        `json:"conditions"`
		Addresses  []struct{ Type, Address string }       `json:"addresses"`
		NodeInfo   struct{ Architecture, OSImage string } `json:"nodeInfo"`
	} `json:"status"`
}

// machine returns what the Node tells of its machine. A thief of that machine chooses the annotations, so they speak for no other machine,
// and set neither its role nor its readiness.
func (n node) machine() (fleet.Machine, []fleet.Problem) {
	var said fleet.Report
	var m fleet.Machine
	_ = json.Unmarshal([]byte(n.Metadata.Annotations[status.ReportAnnotation]), &said) // a machine without cairn.fleet has none
	if len(said.Machines) > 0 {
		m = said.Machines[0]
	}
	m.Name, m.Role, m.Ready, m.Address = n.Metadata.Name, config.RoleAgent, false, n.address()
	if _, ok := n.Metadata.Labels[serverLabel]; ok {
		m.Role = config.RoleServer
	}
	for _, c := range n.Status.Conditions {
		m.Ready = m.Ready || c.Type == "Ready" && c.Status == "True"
	}
	m.Version = cmp.Or(m.Version, strings.TrimPrefix(n.Status.NodeInfo.OSImage, "Cairn "))
	m.Architecture = n.Status.NodeInfo.Architecture
	if !m.Ready { // what it has said is old, and the cluster has a problem for it
		return tidyMachine(m), nil
	}
	var errors problem.List
	_ = json.Unmarshal([]byte(n.Metadata.Annotations[status.ProblemsAnnotation]), &errors) // a healthy machine has none
	problems := slices.Concat(on(m.Name, errors[:min(len(errors), status.MaxReported)]), said.Problems[:min(len(said.Problems), status.MaxReported)])
	for i := range problems {
		problems[i] = tidyProblem(fleet.Problem{Problem: problems[i].Problem, Machine: m.Name})
	}
	return tidyMachine(m), problems
}

// agentID returns the ID under which the machine may link to the hub, or "". Whatever its annotation says, the ID has the Node's name.
func (n node) agentID() fleet.AgentID {
	var said annotation
	_ = json.Unmarshal([]byte(n.Metadata.Annotations[status.ReportAnnotation]), &said) // as in machine
	if _, isServer := n.Metadata.Labels[serverLabel]; isServer || said.Identity == "" {
		return ""
	}
	return fleet.AgentIDOf(n.Metadata.Name, said.Identity)
}

func (n node) address() string {
	for _, a := range n.Status.Addresses {
		if a.Type == "InternalIP" {
			return a.Address
		}
	}
	return ""
}
