// Package nodewatch follows one Kubernetes Node by the API server's watch.
package nodewatch

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// Observation is what was seen of the node at one moment.
type Observation struct {
	Node status.Node
	// Seen is false when the API server could not be asked or has no such node: Node.Reason says which.
	Seen bool
	// BootID and Heartbeat tell whether the condition is from this boot: the object outlives a power cut.
	BootID    string
	Heartbeat time.Time
	// Annotations are those of Cairn: their names begin with cairn-os.io/.
	Annotations map[string]string
}

// ours is how the names of Cairn's annotations begin.
const ours = "cairn-os.io/"

// Reasons of observations that are not Seen.
const (
	ReasonNoKubeconfig  = "NoKubeconfig"     // the node process has not written it yet
	ReasonUnreachable   = status.Unreachable // the API server does not answer
	ReasonNotRegistered = "NotRegistered"    // there is no node of this name
)

// Options configure Watch; all are required.
type Options struct {
	Kubeconfig string // path; it and the files it refers to are read again for every connection
	Node       string
	Update     func(Observation) // called from Watch for every event and outage
}

const (
	nodesPath  = "/api/v1/nodes"
	retryAfter = time.Second
	maxEvent   = 4 << 20
)

// limits say how old the last observation can be.
type limits struct {
	// watch is the length of a watch, in whole seconds. A quiet watch proves nothing: API servers serve it from memory, also
	// when their store hangs. Each one begins with a list, for which the store must answer.
	watch  time.Duration
	answer time.Duration // how long the server may take to answer, or to end a watch
}

// Watch reports the node until ctx ends. Outages are reported and retried each second.
func Watch(ctx context.Context, opt Options) {
	watch(ctx, opt, limits{watch: 20 * time.Second, answer: 10 * time.Second})
}

func watch(ctx context.Context, opt Options, l limits) {
	for {
		err := watchOnce(ctx, opt, l)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			opt.Update(outage(opt.Node, err))
		}
		if retry.Pause(ctx, retryAfter) != nil {
			return
		}
	}
}

func outage(name string, err error) Observation {
	n := status.Node{Name: name, Reason: ReasonUnreachable, Message: err.Error()}
	if refused, ok := errors.AsType[*kubeclient.StatusError](err); ok {
		n.Message = "ask the API server: " + refused.Status // the status has one line for it
	}
	if errors.Is(err, fs.ErrNotExist) {
		n.Reason = ReasonNoKubeconfig
	}
	return Observation{Node: n}
}

// watchOnce makes one watch and returns nil when the server ended it in order. A list comes first, because a watch
// alone does not say that there is no such node.
func watchOnce(ctx context.Context, opt Options, l limits) error {
	client, err := kubeclient.LoadKeepAlive(opt.Kubeconfig)
	if err != nil {
		return err
	}
	defer client.Close()
	listing, cancel := context.WithTimeout(ctx, l.answer)
	defer cancel()
	query := url.Values{"fieldSelector": {"metadata.name=" + opt.Node}}
	body, err := client.Open(listing, kubeclient.Request{Path: nodesPath, Query: query})
	if err != nil {
		return err
	}
	var list nodeList
	err = json.NewDecoder(io.LimitReader(body, maxEvent)).Decode(&list)
	body.Close()
	if err != nil {
		return fmt.Errorf("decode node list: %w", err)
	}
	if len(list.Items) == 0 {
		opt.Update(missing(opt.Node))
	}
	for _, n := range list.Items {
		opt.Update(n.observe())
	}

	query.Set("watch", "1")
	query.Set("resourceVersion", list.Metadata.ResourceVersion)
	query.Set("timeoutSeconds", strconv.Itoa(int(l.watch.Seconds())))
	watching, cancel := context.WithTimeout(ctx, l.watch+l.answer)
	defer cancel()
	if body, err = client.Open(watching, kubeclient.Request{Path: nodesPath, Query: query}); err != nil {
		return err
	}
	defer body.Close()
	// A server may answer our giving up with an orderly end, and net/http may deliver that in place of the timeout.
	return cmp.Or(follow(body, opt), watching.Err())
}

// follow reads the events of a watch until the server ends it.
func follow(body io.Reader, opt Options) error {
	limited := &io.LimitedReader{R: body, N: maxEvent}
	dec := json.NewDecoder(limited)
	for {
		limited.N = maxEvent // for each event anew
		var ev event
		err := dec.Decode(&ev)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("watch node: %w", err)
		}
		switch ev.Type {
		case "ADDED", "MODIFIED":
			opt.Update(ev.Object.observe())
		case "DELETED":
			opt.Update(missing(opt.Node))
		case "ERROR":
			return nil // too old a version, most likely: begin anew
		}
	}
}

func missing(name string) Observation {
	return Observation{Node: status.Node{Name: name, Reason: ReasonNotRegistered, Message: "the cluster has no node of this name yet"}}
}

type event struct {
	Type   string `json:"type"`
	Object node   `json:"object"`
}

type nodeList struct {
	Metadata struct {
		ResourceVersion string `json:"resourceVersion"`
	} `json:"metadata"`
	Items []node `json:"items"`
}

// node is the part of v1.Node that matters here.
type node struct {
	Metadata struct {
		Name        string            `json:"name"`
		Annotations map[string]string `json:"annotations"`
	} `json:"metadata"`
	Status struct {
		Conditions []struct {
			Type      string    `json:"type"`
			Status    string    `json:"status"`
			Reason    string    `json:"reason"`
			Message   string    `json:"message"`
			Heartbeat time.Time `json:"lastHeartbeatTime"`
		} `json:"conditions"`
		NodeInfo struct {
			BootID         string `json:"bootID"`
			KubeletVersion string `json:"kubeletVersion"`
		} `json:"nodeInfo"`
	} `json:"status"`
}

func (n node) observe() Observation {
	o := Observation{
		Seen: true, BootID: n.Status.NodeInfo.BootID,
		Node: status.Node{Name: n.Metadata.Name, Version: n.Status.NodeInfo.KubeletVersion, Reason: "NoCondition"},
	}
	for name, text := range n.Metadata.Annotations {
		if strings.HasPrefix(name, ours) {
			if o.Annotations == nil {
				o.Annotations = map[string]string{}
			}
			o.Annotations[name] = text
		}
	}
	for _, c := range n.Status.Conditions {
		if c.Type == "Ready" {
			o.Node.Ready, o.Node.Reason, o.Node.Message, o.Heartbeat = c.Status == "True", c.Reason, c.Message, c.Heartbeat
		}
	}
	return o
}
