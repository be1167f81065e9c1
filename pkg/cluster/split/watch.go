package split

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

const (
	// A server looks every eagerInterval for the first eagerTime, because after a power cut its successor starts with it.
	eagerInterval, eagerTime = 5 * time.Second, 5 * time.Minute
	interval                 = time.Minute
	// strangerTime is how long a server of another cluster is left alone. It logs each handshake that fails.
	strangerTime = 10 * time.Minute
	// patience is how many looks in a row must find a second cluster. A server that has just joined may be missing in one list of members.
	patience = 3
)

// Watch is one server's look at the others. It also answers them at Path.
type Watch struct {
	Node, Identity string
	Dir            string // layout.StateDir
	CAs            func() ([]*x509.Certificate, error)
	Store          func(context.Context) (storeapi.Status, error)
	// Find returns host:port of the API servers on the local network, of any cluster.
	Find func(context.Context) []string
	// Stop restarts the machine, which then finds its SuccessorFile and starts neither the cluster nor pods.
	Stop     func(context.Context) error
	Problems *problem.Board
	Log      *slog.Logger

	serves    atomic.Bool
	strangers map[string]time.Time // when each was asked
	sightings map[string]int       // looks in a row that found each rival
}

func (w *Watch) ServeHTTP(response http.ResponseWriter, _ *http.Request) {
	predecessors, err := Predecessors(w.Dir)
	if err != nil {
		http.Error(response, "the predecessors cannot be read", http.StatusInternalServerError)
		return
	}
	response.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(response).Encode(Answer{w.Node, w.Identity, w.serves.Load(), predecessors}) // the other server asks again
}

// Run looks until ctx ends.
func (w *Watch) Run(ctx context.Context) {
	for begin := time.Now(); ; {
		w.Problems.Set("split", w.look(ctx)...)
		pause := interval
		if time.Since(begin) < eagerTime {
			pause = eagerInterval
		}
		if retry.Pause(ctx, pause) != nil {
			return
		}
	}
}

// look stops this server if it has been replaced, and returns a problem for each server of a second cluster.
func (w *Watch) look(ctx context.Context) (found problem.List) {
	before := w.sightings
	w.sightings = map[string]int{}
	own, err := w.Store(ctx)
	serves := err == nil && own.Quorum && len(own.Members) > 0
	if w.serves.Store(serves); !serves {
		return nil // it cannot tell its partners from rivals, and misleads no node
	}
	for _, r := range w.rivals(ctx, own) {
		replaced := slices.Contains(r.Predecessors, w.Identity)
		if replaced {
			err := w.giveWay(ctx, r.Node)
			if err == nil {
				return nil
			}
			w.Log.Error("this server has been replaced, and cannot stop", "successor", r.Node, "error", err)
		}
		if !r.Serves && !replaced {
			continue
		}
		if w.sightings[r.address] = before[r.address] + 1; w.sightings[r.address] >= patience {
			found = append(found, problem.ClusterSplit.New("server "+r.Node, "at %s it serves a second cluster with the keys of this one", r.address))
		}
	}
	return found
}

func (w *Watch) giveWay(ctx context.Context, successor string) error {
	w.Log.Warn("another server has replaced this one; the machine restarts, and serves no more", "successor", successor)
	if err := saveSuccessor(w.Dir, successor); err != nil {
		return fmt.Errorf("note the successor: %w", err)
	}
	return w.Stop(ctx)
}

// rival is a server with this cluster's CA and another store.
type rival struct {
	Answer
	address string
}

// rivals asks all servers on the network at once, except the members of own.
func (w *Watch) rivals(ctx context.Context, own storeapi.Status) (all []rival) {
	if w.strangers == nil {
		w.strangers = map[string]time.Time{}
	}
	for address, asked := range w.strangers {
		if time.Since(asked) > strangerTime {
			delete(w.strangers, address)
		}
	}
	candidates := slices.DeleteFunc(w.Find(ctx), func(address string) bool { return isMember(own, address) || !w.strangers[address].IsZero() })
	if len(candidates) == 0 {
		return nil
	}
	cas, err := w.CAs()
	if err != nil {
		w.Log.Warn("other servers not asked", "error", err)
		return nil
	}
	slices.Sort(candidates)
	candidates = slices.Compact(candidates)
	answers, errs := make([]Answer, len(candidates)), make([]error, len(candidates))
	var asking sync.WaitGroup
	for i, address := range candidates {
		asking.Go(func() { answers[i], errs[i] = ask(ctx, cas, address) })
	}
	asking.Wait()
	for i, address := range candidates {
		// A member may answer at an address that the store does not know, such as the virtual IP. A rival may have this server's name.
		isPartner := slices.ContainsFunc(own.Members, func(m storeapi.Member) bool { return m.Name == answers[i].Node && m.Online && m.ID != own.ID })
		isSelf := answers[i].Identity == w.Identity
		switch {
		case errors.Is(errs[i], errStranger):
			w.strangers[address] = time.Now()
		case errs[i] == nil && !isPartner && !isSelf:
			all = append(all, rival{answers[i], address})
		}
	}
	return all
}

// isMember reports whether a member of the store is at the host of address. One that is offline counts too: it may be starting.
func isMember(own storeapi.Status, address string) bool {
	host, _, _ := net.SplitHostPort(address) // Find returns no other form
	return slices.ContainsFunc(own.Members, func(m storeapi.Member) bool {
		return slices.ContainsFunc(m.Addresses, func(a string) bool { h, _, _ := net.SplitHostPort(a); return h == host })
	})
}
