package site

import (
	"net/http"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/fleet"
)

// levelFor returns the lowest level whose request may reach the API server, where RBAC decides. It returns false if none may.
//
// RBAC alone would not keep a hub within cairn.fleet.allow. The hub chooses the user's name, to which somebody may have bound a role, and
// any chart can add rules to the role view.
func levelFor(method, path string) (remote.Level, bool) {
	parts := strings.Split(strings.TrimSuffix(strings.TrimPrefix(path, "/"), "/"), "/")
	if slices.ContainsFunc(parts, func(p string) bool { return p == "" || p == "." || p == ".." }) {
		return "", false
	}
	var group string
	var rest []string // what follows the version
	switch parts[0] {
	case "api":
		rest = parts[min(2, len(parts)):]
	case "apis":
		if len(parts) > 1 {
			group, rest = parts[1], parts[min(3, len(parts)):]
		}
	case "openapi", "version", "healthz", "livez", "readyz":
	default:
		return "", false
	}
	if group == remote.Group || group == fleet.HubGroup {
		return "", false
	}
	return resourceLevel(method, group, rest), true
}

// resourceLevel reads [namespaces/NAMESPACE/]RESOURCE[/NAME[/SUBRESOURCE]]. What it does not know needs admin.
func resourceLevel(method, group string, parts []string) remote.Level {
	if len(parts) > 0 && (parts[0] == "watch" || parts[0] == "proxy") { // old forms with the verb in the path
		return remote.Admin
	}
	if len(parts) > 2 && parts[0] == "namespaces" {
		parts = parts[2:]
	}
	var resource, subresource string
	if len(parts) > 0 {
		resource, subresource = parts[0], strings.Join(parts[min(2, len(parts)):], "/")
	}
	reads := method == http.MethodGet || method == http.MethodHead
	ofSecrets := group == "" && resource == "secrets"
	onlyShows := slices.Contains([]string{"", "status", "scale", "log"}, subresource) // a GET of exec or proxy runs code
	asksOwnRights := (group == "authorization.k8s.io" || group == "authentication.k8s.io") && strings.HasPrefix(resource, "selfsubject")
	ofOnePod := group == "" && resource == "pods" && len(parts) == 2
	switch {
	case reads && onlyShows && !ofSecrets, method == http.MethodPost && asksOwnRights:
		return remote.View
	case method == http.MethodDelete && ofOnePod:
		return remote.Operate
	}
	return remote.Admin
}
