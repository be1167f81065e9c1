package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"

	"github.com/cairn-os/cairn/pkg/store/member"
	"github.com/cairn-os/cairn/pkg/store/peer"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

// callerKey is the context key of the peer that sent a request.
type callerKey struct{}

// withCaller stores the peer's identity in the context. Connections from the operator's socket have none.
func withCaller(ctx context.Context, conn net.Conn) context.Context {
	if c, ok := conn.(*closing); ok && c.from != nil {
		return context.WithValue(ctx, callerKey{}, c.from)
	}
	return ctx
}

// callerOf returns the peer that sent a request, nil for the operator.
func callerOf(ctx context.Context) *peer.Identity {
	who, _ := ctx.Value(callerKey{}).(*peer.Identity)
	return who
}

// forServers calls h only for peers that are servers and members. It must wrap atLeader and atMember, because they pass a request
// on with this member's certificate.
func (a *api) forServers(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		who := callerOf(r.Context())
		switch {
		case who == nil || who.Witness:
			writeProblem(w, http.StatusForbidden, errors.New("a witness may not ask this of the store: ask on a server"))
		case !a.node.membership.isMember(r.Context(), who.ID):
			writeProblem(w, http.StatusForbidden, fmt.Errorf("%s is not a member of this store", member.Name(who.ID)))
		default:
			h(w, r)
		}
	}
}

// forItself calls h only if a peer joins under the name and ID in its certificate, and a witness only as a witness. It trusts
// requests that a server passes on: that server has checked them.
func forItself(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		who := callerOf(r.Context())
		if who == nil || !who.Witness && r.Header.Get(forwarded) != "" {
			h(w, r)
			return
		}
		var req storeapi.Join
		if err := json.NewDecoder(r.Body).Decode(&req); err != nil {
			writeProblem(w, http.StatusBadRequest, err)
			return
		}
		switch {
		case uint64(req.ID) != who.ID || req.Name != who.Name:
			writeProblem(w, http.StatusForbidden, fmt.Errorf("the certificate is for %q (%s) and cannot be used to join as %q (%s): each member joins by itself, under the name in its certificate",
				who.Name, member.Name(who.ID), req.Name, member.Name(uint64(req.ID))))
			return
		case who.Witness && !req.Witness:
			writeProblem(w, http.StatusForbidden, fmt.Errorf("the certificate of %q is a witness's: it cannot join as a server", who.Name))
			return
		case who.Witness:
			req.Replaces = 0 // Its name tells which member it was. It must not take the place of another one.
		}
		body, err := json.Marshal(req)
		if err != nil {
			writeProblem(w, http.StatusInternalServerError, err)
			return
		}
		r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
		h(w, r)
	}
}
