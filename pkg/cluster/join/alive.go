package join

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
)

const (
	// aliveWithin is how long a server must see no sign of life before it takes a node for dead.
	aliveWithin = time.Minute
	// maxGap is the longest time between two looks that count as one observation. After a longer one, the cluster may have
	// been away, so that the node could not report. A machine that waits for a name asks every 30 s.
	maxGap = 45 * time.Second
	// settling is how long a machine keeps a new name without any sign of life. Of two machines that ask for one name at the
	// same moment, only one gets it.
	settling = 5 * time.Minute
	// maxSeen bounds the memory for observed nodes.
	maxSeen = 4096
)

// heard is what a server knows of the node with a name. It compares no clocks of other machines. The server's own clock only
// measures how long the server has looked.
type heard struct {
	// sign is the kubelet's last sign of life: the resourceVersion of the Lease that it renews every 10 s. A new kubelet makes that only
	// 10 s after its Node, so until then it is the time of the Node's heartbeat. Empty: there is none.
	sign   string
	node   bool          // there is a Node of that name
	lost   bool          // the cluster's controllers heard nothing of it for 50 s
	online bool          // the store's member of that name is online
	quiet  time.Duration // how long this server has seen nothing change
}

// state is a conclusion from heard.
type state int

const (
	dead     state = iota // the name and the addresses are free
	starting              // the machine that joined last gave no sign of life yet
	alive
)

// state returns whether the node is alive. have is the machine that has the name, nil for none.
func (h heard) state(have *record, now time.Time) state {
	if h.online {
		return alive
	}
	if have != nil && h.sign == have.heard {
		// There was no sign of life since the machine got the name. That time is by another server's clock, so this server
		// also looks for a minute.
		if age := now.Sub(have.Joined); (age < settling && age > -maxSkew) || h.quiet < aliveWithin {
			return starting
		}
		return dead
	}
	// While no controllers work, nobody marks a node as lost, so a minute of silence counts too.
	if !h.node || h.lost || h.quiet >= aliveWithin {
		return dead
	}
	return alive
}

// look says since when, and when last, a server saw a node with the same signs of life.
type look struct {
	signs       string
	first, last time.Time
}

// quiet returns for how long this server has seen the same signs of life of a node.
func (s *Server) quiet(name, signs string) time.Duration {
	now := s.Now()
	seen, _ := s.seen.Get(name)
	l, ok := seen.(look)
	if !ok || l.signs != signs || now.Sub(l.last) > maxGap {
		l = look{signs: signs, first: now}
	}
	l.last = now
	s.seen.Add(name, l)
	return now.Sub(l.first)
}

// hear asks the cluster and the store about the node of that name. have is the machine that has it, nil for none.
func (s *Server) hear(ctx context.Context, name string, have *record) (heard, error) {
	h, err := hearNode(ctx, s.Client, name)
	if err != nil {
		return h, err
	}
	if have != nil && have.Role != membership.Agent && s.MemberOnline != nil {
		if h.online, err = s.MemberOnline(ctx, name); err != nil {
			return h, fmt.Errorf("ask the store about %s: %w", name, err)
		}
	}
	if have == nil && !h.node {
		return h, nil
	}
	signs := h.sign
	if have != nil {
		signs += " " + have.version // changes when the machine joins or gets a certificate
	}
	h.quiet = s.quiet(name, signs)
	return h, nil
}

func hearNode(ctx context.Context, client kubernetes.Interface, name string) (heard, error) {
	var h heard
	l, err := client.CoordinationV1().Leases(corev1.NamespaceNodeLease).Get(ctx, name, metav1.GetOptions{})
	if err == nil {
		h.sign = l.ResourceVersion
	} else if !apierrors.IsNotFound(err) {
		return h, fmt.Errorf("read lease of node %s: %w", name, err)
	}
	n, err := client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	if err == nil {
		h.node = true
		if i := slices.IndexFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == corev1.NodeReady }); i >= 0 {
			ready := n.Status.Conditions[i]
			h.lost = ready.Status == corev1.ConditionUnknown
			if h.sign == "" && !ready.LastHeartbeatTime.IsZero() {
				h.sign = stamp(ready.LastHeartbeatTime.Time)
			}
		}
	} else if !apierrors.IsNotFound(err) {
		return h, fmt.Errorf("read node %s: %w", name, err)
	}
	return h, nil
}
