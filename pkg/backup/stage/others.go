package stage

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

const (
	// joinLimit is how long a restore waits for the server that was restored first, which may be rebooting.
	joinLimit = 5 * time.Minute
	// removeLimit is how long the first server tries to take the others out of the old store.
	removeLimit = 30 * time.Second
)

// ErrSplit says that a restore would begin a second store beside one that runs: there would be two clusters with the same keys.
var ErrSplit = errors.New("a restore here would split the cluster in two")

// JoinHost returns Request.Join for the value of --join, which may be written like cairn.server_url.
func JoinHost(value string) (string, error) {
	if _, err := netip.ParseAddr(value); err == nil || value == "" {
		return value, nil
	}
	u, err := url.Parse("https://" + strings.TrimPrefix(value, "https://"))
	otherPort := err == nil && u.Port() != "" && u.Port() != strconv.Itoa(layout.APIPort)
	if err != nil || u.Hostname() == "" || otherPort {
		return "", fmt.Errorf("--join must be a server's name or IP address, not %q", value)
	}
	return u.Hostname(), nil
}

// awaitServer waits until the server to join answers as one of the backup's cluster.
func (r Restore) awaitServer(ctx context.Context, ca *x509.Certificate) error {
	if r.Network.IsOwn(r.Join) {
		return fmt.Errorf("%s is this machine; --join names the server that was restored first", r.Join)
	}
	ctx, cancel := context.WithTimeout(ctx, joinLimit)
	defer cancel()
	var last error
	err := retry.Poll(ctx, 3*time.Second, func(ctx context.Context) bool {
		err := r.Network.Probe(ctx, ca, r.Join)
		if err != nil && last == nil {
			fmt.Fprintf(r.Progress, "Waiting up to %v for a server of this cluster at %s: %v\n", joinLimit, r.Join, err)
		}
		if ctx.Err() == nil {
			last = err
		}
		return err == nil
	})
	if err != nil {
		return fmt.Errorf("no server of this cluster answers at %s (%v); restore that one first, without --join", r.Join, last)
	}
	return nil
}

// checkAlone returns ErrSplit if a server of the backup runs without this machine.
func (r Restore) checkAlone(ctx context.Context, ca *x509.Certificate, members []backup.Member, isNew bool) error {
	var own storeapi.Status
	if !isNew {
		own, _ = r.Store.Status(ctx) // a store that does not answer has no partners
	}
	for _, host := range rivals(members, own) {
		if !r.Network.IsOwn(host) && r.Network.Probe(ctx, ca, host) == nil {
			return fmt.Errorf("a server of this cluster runs at %s, and %w. "+
				"To join that server, add --join %[1]s. To go back to the backup in spite of it, add --force", host, ErrSplit)
		}
	}
	return ctx.Err() // a probe that was interrupted proves nothing
}

// rivals returns the hosts at which no server may run. Servers that share the store own with this machine are no obstacle: they join next.
func rivals(members []backup.Member, own storeapi.Status) (hosts []string) {
	partners := own.OthersOnline()
	for _, m := range members {
		if !m.Witness && !slices.Contains(partners, m.Name) {
			hosts = append(hosts, m.Hosts...)
		}
	}
	return hosts
}

// removeOthers ends the store that is replaced, by making this server its only member. Otherwise the others would keep their quorum,
// and nodes would see the old state and the restored one in turns.
func (r Restore) removeOthers(ctx context.Context) error {
	if st, err := r.Store.Status(ctx); err != nil || !st.Quorum {
		return nil // nobody serves it
	}
	ctx, cancel := context.WithTimeout(ctx, removeLimit)
	defer cancel()
	var last error
	if retry.Poll(ctx, time.Second, func(ctx context.Context) (done bool) {
		last = r.Store(ctx, func(ctx context.Context, c *storeapi.Client) (err error) {
			done, err = removeNext(ctx, c)
			return err
		})
		return done
	}) != nil {
		return cmp.Or(last, ctx.Err())
	}
	return nil
}

// removeNext takes one step towards a store whose only member is that of c.
func removeNext(ctx context.Context, c *storeapi.Client) (done bool, err error) {
	st, err := c.Status(ctx)
	if err != nil {
		return false, err
	}
	if st.Leader != st.ID {
		return false, c.Lead(ctx, st.ID)
	}
	next, ok := nextToRemove(st)
	if !ok {
		return true, nil
	}
	return false, c.Remove(ctx, next)
}

// nextToRemove returns another member, if there is one. Members that are offline go first, so that the quorum lasts.
func nextToRemove(st storeapi.Status) (storeapi.ID, bool) {
	others := slices.DeleteFunc(slices.Clone(st.Members), func(m storeapi.Member) bool { return m.ID == st.ID })
	if len(others) == 0 {
		return 0, false
	}
	offline := slices.IndexFunc(others, func(m storeapi.Member) bool { return !m.Online })
	return others[max(offline, 0)].ID, true
}
