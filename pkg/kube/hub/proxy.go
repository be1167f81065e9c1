package hub

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/forward"
)

// serveProxy passes a request of kubectl or ssh on to a site, which decides what the user's level may do.
func serveProxy(w http.ResponseWriter, r *http.Request, v visit) {
	path := "/" + r.PathValue("path")
	forward.ToLink(w, r, fleet.ProxyPath+path, func(out *http.Request) (*http.Response, error) {
		node := ""
		if wanted := r.URL.Query().Get(fleet.NodeParameter); path == fleet.SSHPath && v.linked(wanted) {
			node = wanted // it needs no other machine of the site
		}
		answer, err := v.roundTrip(node, out)
		switch name := r.PathValue("name"); {
		case errors.Is(err, ErrNoLink):
			return nil, fmt.Errorf("the site %s is not connected to the hub; see `cairnctl fleet status %[1]s`", name)
		case err != nil:
			return nil, fmt.Errorf("the connection to the site %s has ended: %s", name, clean(err.Error(), maxText))
		}
		return forward.CheckDiscovery(r.Method, path, answer)
	})
}

// linked reports whether a machine of the site has a link of its own.
func (v visit) linked(node string) bool {
	v.hub.mu.Lock()
	defer v.hub.mu.Unlock()
	return v.site.clientOf(node) != nil
}
