package hub

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"

	"k8s.io/apiserver/pkg/audit"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/fleet"
)

// serveCommand passes a command of "cairnctl --site" to the machine's own link, or else to a server.
func serveCommand(w http.ResponseWriter, r *http.Request, v visit) {
	node := r.URL.Query().Get(fleet.NodeParameter)
	if node != "" && !remote.ValidNode(node) {
		respond(w, nil, refuse(http.StatusBadRequest, "no machine can have the name %q", node))
		return
	}
	hop := remote.Hop{Name: v.site.id.name, Silence: remote.SiteSilence, Send: func(out *http.Request) (*http.Response, error) {
		query := out.URL.Query()
		query.Set(fleet.NodeParameter, node)
		out.URL.Path, out.URL.RawQuery = fleet.ExecPath, query.Encode()
		answer, err := v.roundTrip(node, out)
		if errors.Is(err, ErrNoLink) { // nothing of the input has been read
			answer, err = v.roundTrip("", out)
		}
		if errors.Is(err, ErrNoLink) {
			return nil, remote.Unreachable("%s", v.offline())
		}
		return answer, err
	}}
	switch code, refused := hop.Pass(w, r, v.Caller); {
	case refused != nil:
		respond(w, nil, refuse(refused.Status, "%s", refused.Text))
	case code >= 0:
		audit.AddAuditAnnotation(r.Context(), fleet.HubGroup+"/exit-code", strconv.Itoa(code))
	}
}

func (v visit) offline() string {
	return fmt.Sprintf("the site %s is offline: none of its servers is connected to the hub", v.site.id.name)
}

// serveNodes lists the machines of a site: those that a server knows now, and those that have a link. A report may lack some.
func serveNodes(w http.ResponseWriter, r *http.Request, v visit) {
	list, err := v.askNodes(r.Context())
	v.hub.mu.Lock()
	linked := slices.Collect(maps.Keys(v.site.links))
	for _, a := range v.site.agents {
		if a.link != nil {
			linked = append(linked, a.link.node)
		}
	}
	v.hub.mu.Unlock()
	switch {
	case errors.Is(err, ErrNoLink) && len(linked) == 0:
		respond(w, nil, refuse(http.StatusServiceUnavailable, "%s", v.offline()))
		return
	case errors.Is(err, ErrNoLink):
		list.Incomplete = "none of the site's servers is connected to the hub"
	case err != nil:
		list.Incomplete = clean("its server does not list them: "+err.Error(), maxText)
	}
	list.Nodes = append(list.Nodes, slices.DeleteFunc(linked, func(name string) bool { return !remote.ValidNode(name) })...)
	slices.Sort(list.Nodes)
	list.Nodes = slices.Compact(list.Nodes)
	respond(w, list, nil)
}

func (v visit) askNodes(ctx context.Context) (remote.NodeList, error) {
	ctx, cancel := context.WithTimeout(ctx, remote.SiteSilence)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://site"+fleet.ExecPath, nil)
	if err != nil {
		return remote.NodeList{}, err
	}
	answer, err := v.roundTrip("", request)
	if err != nil {
		return remote.NodeList{}, err
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return remote.NodeList{}, fmt.Errorf("it answers with status %d", answer.StatusCode)
	}
	return remote.ReadNodes(answer.Body)
}
