package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"

	"github.com/cairn-os/cairn/pkg/store/member"
	"github.com/cairn-os/cairn/pkg/store/peer"
	"github.com/cairn-os/cairn/pkg/store/snapshot"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

// failure is an error with its own HTTP status. Errors without one are answered with 503: the caller may try again.
type failure struct {
	error
	code int
}

func fail(code int, err error) error { return failure{err, code} }

// answer sends as JSON what f returns.
func answer(f func(r *http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := f(r)
		if err == nil {
			writeJSON(w, http.StatusOK, body)
			return
		}
		code := http.StatusServiceUnavailable
		var f failure
		if errors.As(err, &f) {
			code = f.code
		}
		writeProblem(w, code, err)
	}
}

// service returns the service of this member, which led when the request came in.
func (a *api) service() (*service, error) {
	if s := a.node.router.route().service; s != nil {
		return s, nil
	}
	return nil, errors.New("this member does not lead any more")
}

func (a *api) handleStatus(r *http.Request) (any, error) {
	return a.status(r.Context(), !r.URL.Query().Has("local")), nil
}

// handleAlive answers from this member's state alone. It needs neither the disk nor another member, so that a store which does not
// answer is one that hangs.
func (a *api) handleAlive(*http.Request) (any, error) {
	a.node.mu.Lock()
	defer a.node.mu.Unlock()
	return storeapi.Status{ID: storeapi.ID(a.member.ID()), Leader: storeapi.ID(a.node.router.route().leader)}, nil
}

// handleBook exchanges addresses with another member.
func (a *api) handleBook(r *http.Request) (any, error) {
	var entries []peer.Entry
	if err := json.NewDecoder(r.Body).Decode(&entries); err != nil {
		return nil, fail(http.StatusBadRequest, err)
	}
	a.node.addresses.merge(callerOf(r.Context()), entries)
	return a.network.Book().All(), nil
}

// handleJoin takes a member in as a spare. membership.manage gives it a better role later.
func (a *api) handleJoin(r *http.Request) (any, error) {
	var req storeapi.Join
	if err := json.NewDecoder(r.Body).Decode(&req); err != nil {
		return nil, fail(http.StatusBadRequest, err)
	}
	if req.ID == 0 || req.Name == "" || len(req.Addresses) == 0 {
		return nil, fail(http.StatusBadRequest, errors.New("join: id, name and addresses are required"))
	}
	s, err := a.service()
	if err != nil {
		return nil, err
	}
	if err := a.node.membership.admit(r.Context(), s, req); err != nil {
		a.log.Warn("store: a member was not taken in", "name", req.Name, "id", req.ID, "error", err)
		return nil, err
	}
	return a.network.Book().All(), nil
}

// handleRemove takes a member out.
func (a *api) handleRemove(r *http.Request) (any, error) {
	id, err := storeapi.ParseID(r.PathValue("id"))
	if err != nil {
		return nil, fail(http.StatusBadRequest, err)
	}
	s, err := a.service()
	if err != nil {
		return nil, err
	}
	if uint64(id) == a.member.ID() {
		return nil, fail(http.StatusConflict, fmt.Errorf("member %s leads: stop it or hand leadership over first", id))
	}
	if err := a.node.membership.expel(r.Context(), s, uint64(id)); err != nil {
		return nil, err
	}
	a.log.Info("store: a member was removed", "id", id)
	return struct{}{}, nil
}

// handleLead hands leadership to the member that the operator names, or to the best one.
func (a *api) handleLead(r *http.Request) (any, error) {
	var req storeapi.Lead
	if err := json.NewDecoder(r.Body).Decode(&req); err != nil && !errors.Is(err, io.EOF) {
		return nil, fail(http.StatusBadRequest, err)
	}
	to, err := a.node.membership.elect(r.Context(), uint64(req.To))
	if err != nil {
		return nil, err
	}
	a.poked.send()
	a.log.Info("store: leadership handed over, as the operator asked", "member", member.Name(to))
	return storeapi.Lead{To: storeapi.ID(to)}, nil
}

// handleTake takes a snapshot on the leader.
func (a *api) handleTake(r *http.Request) (any, error) {
	s, err := a.service()
	if err != nil {
		return nil, err
	}
	k, err := a.node.snapshots.keeper()
	if err != nil {
		return nil, fail(http.StatusInternalServerError, err)
	}
	info, err := k.Take(r.Context(), s.backend)
	if err == nil && r.URL.Query().Has("upgrade") {
		err = a.node.snapshots.keepForUpgrade(info.Path)
	}
	if errors.Is(err, snapshot.ErrNoSpace) {
		err = fail(http.StatusInsufficientStorage, err)
	}
	return storeapi.Snapshot{
		Name: filepath.Base(info.Path), Member: storeapi.ID(a.member.ID()),
		Revision: info.Revision, Size: info.Size, Time: info.Time, Keys: info.Keys, Hash: info.Hash,
	}, err
}

// heir returns the member that shall lead: to, if it can, or the best one other than the leader if to is 0.
func heir(members []candidate, to uint64) (uint64, error) {
	if to == 0 {
		id, ok := successor(members)
		if !ok {
			return 0, errors.New("no other voter is online that could lead")
		}
		return id, nil
	}
	i := slices.IndexFunc(members, func(c candidate) bool { return c.id == to })
	switch {
	case i < 0:
		return 0, fmt.Errorf("no member %s", storeapi.ID(to))
	case members[i].role != member.Voter:
		return 0, fmt.Errorf("member %s is a %s: only a voter can lead", storeapi.ID(to), members[i].role)
	case !members[i].online:
		return 0, fmt.Errorf("member %s is not online", storeapi.ID(to))
	}
	return to, nil
}
