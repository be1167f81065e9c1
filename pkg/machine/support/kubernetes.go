package support

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/url"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
)

// The types of this file name the fields that enter a bundle; decoding drops all others. Environment, commands, arguments, probes,
// annotations and termination messages are left out on purpose, because people put secrets there.

type metadata struct {
	Name              string            `json:"name"`
	Namespace         string            `json:"namespace,omitempty"`
	Labels            map[string]string `json:"labels,omitempty"`
	CreationTimestamp string            `json:"creationTimestamp,omitempty"`
	DeletionTimestamp string            `json:"deletionTimestamp,omitempty"`
	OwnerReferences   []reference       `json:"ownerReferences,omitempty"`
}

type reference struct {
	Kind      string `json:"kind"`
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name"`
}

type node struct {
	Metadata metadata `json:"metadata"`
	Spec     any      `json:"spec"`
	Status   struct {
		Conditions  any `json:"conditions"`
		Addresses   any `json:"addresses"`
		Capacity    any `json:"capacity"`
		Allocatable any `json:"allocatable"`
		NodeInfo    any `json:"nodeInfo"`
	} `json:"status"`
}

type pod struct {
	Metadata metadata `json:"metadata"`
	Spec     struct {
		NodeName       string      `json:"nodeName,omitempty"`
		HostNetwork    bool        `json:"hostNetwork,omitempty"`
		InitContainers []container `json:"initContainers,omitempty"`
		Containers     []container `json:"containers"`
	} `json:"spec"`
	Status struct {
		Phase                 string            `json:"phase"`
		Reason                string            `json:"reason,omitempty"`
		Message               message           `json:"message,omitempty"`
		PodIP                 string            `json:"podIP,omitempty"`
		Conditions            []condition       `json:"conditions,omitempty"`
		InitContainerStatuses []containerStatus `json:"initContainerStatuses,omitempty"`
		ContainerStatuses     []containerStatus `json:"containerStatuses,omitempty"`
	} `json:"status"`
}

type condition struct {
	Type               string  `json:"type"`
	Status             string  `json:"status"`
	LastTransitionTime string  `json:"lastTransitionTime,omitempty"`
	Reason             string  `json:"reason,omitempty"`
	Message            message `json:"message,omitempty"`
}

type container struct {
	Name      string `json:"name"`
	Image     string `json:"image"`
	Resources any    `json:"resources,omitempty"`
}

type containerStatus struct {
	Name         string         `json:"name"`
	Ready        bool           `json:"ready"`
	RestartCount int            `json:"restartCount"`
	State        containerState `json:"state"`
	LastState    containerState `json:"lastState,omitzero"`
}

type containerState struct {
	Waiting *struct {
		Reason  string  `json:"reason"`
		Message message `json:"message,omitempty"`
	} `json:"waiting,omitempty"`
	Running    any `json:"running,omitempty"`
	Terminated *struct {
		Reason     string `json:"reason"`
		ExitCode   int    `json:"exitCode"`
		StartedAt  string `json:"startedAt"`
		FinishedAt string `json:"finishedAt"`
	} `json:"terminated,omitempty"`
}

type event struct {
	LastTimestamp  string    `json:"lastTimestamp,omitempty"`
	EventTime      string    `json:"eventTime,omitempty"`
	Type           string    `json:"type"`
	Reason         string    `json:"reason"`
	Count          int       `json:"count,omitempty"`
	InvolvedObject reference `json:"involvedObject"`
	Message        string    `json:"message"`
	Source         struct {
		Component string `json:"component,omitempty"`
	} `json:"source"`
	ReportingComponent string `json:"reportingComponent,omitempty"`
}

// MarshalJSON writes the Event with as much of its message as viewers may read.
func (e event) MarshalJSON() ([]byte, error) {
	type plain event
	e.Message = readable(cmp.Or(e.Source.Component, e.ReportingComponent), e.Reason, e.Message)
	return json.Marshal(plain(e))
}

// API collects objects from the API server that it gives access to.
type API kubeclient.Access

// Nodes collects the cluster's Nodes, one JSON object a line.
func (api API) Nodes(name string) Collector { return list[node](api, name, "nodes", "") }

// Events collects the Events of all namespaces, one JSON object a line.
func (api API) Events(name string) Collector { return list[event](api, name, "events", "") }

// Pods collects the pods of one node, or all if onNode is "", one JSON object a line.
func (api API) Pods(name, onNode string) Collector {
	if onNode == "" {
		return list[pod](api, name, "pods", "")
	}
	return list[pod](api, name, "pods", "spec.nodeName="+onNode)
}

// page is a part of a list.
type page[T any] struct {
	Metadata struct {
		Continue string `json:"continue"`
	} `json:"metadata"`
	Items []T `json:"items"`
}

// list collects a resource page by page, so that a large cluster needs little memory.
func list[T any](api API, name, resource, selector string) Collector {
	return Text(name, func(ctx context.Context, w io.Writer) error {
		client, err := api()
		if err != nil {
			return err
		}
		out := json.NewEncoder(w)
		out.SetEscapeHTML(false)
		for next := ""; ; {
			query := url.Values{"limit": {"200"}, "fieldSelector": {selector}, "continue": {next}}
			var p page[T]
			if err := client.Do(ctx, kubeclient.Request{Path: "/api/v1/" + resource, Query: query}, &p); err != nil {
				return fmt.Errorf("list %s: %w", resource, err)
			}
			for _, item := range p.Items {
				if err := out.Encode(item); err != nil {
					return err
				}
			}
			if next = p.Metadata.Continue; next == "" {
				return nil
			}
		}
	})
}
