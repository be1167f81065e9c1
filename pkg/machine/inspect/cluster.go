package inspect

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/linux/socketapi"
	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

const (
	// ClusterPath is where a server's control plane tells the problems of the cluster, and an agent's node those of its own pods. The
	// answer is a problem.List.
	ClusterPath = "/v1/workloads"
	// ClusterTime is how long that answer takes at most.
	ClusterTime = 8 * time.Second
	// maxAnswer is in bytes.
	maxAnswer = 8 << 20
	// storeTimeout is long enough for a store that looks for its quorum in vain, and short enough for a person who waits.
	storeTimeout = 4 * time.Second
)

// cluster asks for the problems of the cluster, unless the rest of the status shows why nobody would answer.
func (i *Inspector) cluster(ctx context.Context, st status.Status) (found problem.List) {
	storeFails := st.Store != nil && !st.Store.Healthy
	if st.Node == nil || st.Node.Reason == status.Unreachable || storeFails {
		return nil
	}
	socket := i.paths.Control
	if st.Role == config.RoleAgent {
		socket = i.paths.Node
	}
	ctx, cancel := context.WithTimeout(ctx, ClusterTime+time.Second)
	defer cancel()
	api := socketapi.New(socketapi.Options{Name: "Kubernetes", Dial: socketapi.Unix(socket), MaxAnswer: maxAnswer})
	defer api.Close()
	err := api.Do(ctx, http.MethodGet, ClusterPath, nil, &found)
	if err != nil && !socketapi.Down(err) { // a process that is down has its own problem
		return problem.List{problem.StatusIncomplete.New("", "the state of the workloads is unknown: %v", err)}
	}
	return found
}

// store describes the store. It returns nil if there is none.
func (i *Inspector) store(ctx context.Context) *status.Store {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	c := storeapi.Open(i.paths.Store)
	defer c.Close()
	s, err := c.Status(ctx)
	switch {
	case socketapi.Down(err):
		return nil
	case err != nil:
		return &status.Store{Silent: true, Text: fmt.Sprintf("no answer within %s; perhaps its leader or most of its members are away", storeTimeout)}
	}
	found := &status.Store{Healthy: s.Quorum, Text: fmt.Sprintf("%s, %s, revision %d", s.Phase, s.VotersText(), s.Revision)}
	if !s.Quorum {
		found.Text = strings.TrimSuffix(s.Phase+", no quorum, "+s.Message, ", ")
	}
	for _, m := range s.Members {
		if s.Quorum && m.Role == "voter" && !m.Online {
			found.Offline = append(found.Offline, m.Name)
		}
	}
	if s.Loss != nil {
		found.Loss = s.Loss.String()
	}
	return found
}

// ReachesCluster reports whether the machine reaches an API server, or a witness a quorum.
func (i *Inspector) ReachesCluster(ctx context.Context) bool {
	st, err := i.Basic(ctx)
	st.Store = i.store(ctx)
	return err == nil && !cutOff(st)
}

func cutOff(st status.Status) bool {
	if st.Node != nil {
		return st.Node.Reason == status.Unreachable
	}
	return st.Store != nil && !st.Store.Healthy
}

// linked reports whether a server answers cairnd. It may be so while the kubelet reaches none.
func linked(st status.Status) bool {
	return st.Role == config.RoleAgent && slices.ContainsFunc(st.Links, func(l status.Link) bool { return l.Problem == "" || l.Refused })
}
