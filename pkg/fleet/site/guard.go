package site

import (
	"net/http"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
)

// maxUser bounds the name of a hub's user, in bytes.
const maxUser = 256

// Guard returns the handler for a request that the hub makes for a user. It calls serve with the caller as the site knows them: the name
// begins with fleet.UserPrefix, and the level is at most allow. The request's headers then name that caller too.
func Guard(allow config.Allowance, serve func(http.ResponseWriter, *http.Request, remote.Caller)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		told, err := remote.CallerOf(r.Header)
		if err != nil || told.User == "" || len(told.User) > maxUser || problem.Printable(told.User) != told.User {
			http.Error(w, "the hub names no valid user and level", http.StatusBadRequest)
			return
		}
		c := remote.Caller{User: fleet.UserPrefix + told.User, Level: remote.Lower(told.Level, remote.Level(allow))}
		if c.Level == "" {
			http.Error(w, "cairn.fleet.allow allows nothing", http.StatusForbidden)
			return
		}
		r = r.Clone(r.Context())
		c.Name(r.Header)
		serve(w, r, c)
	})
}
