package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/cairn-os/cairn/pkg/store/member"
	"github.com/cairn-os/cairn/pkg/store/peer"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

const (
	// ownInterval is how often a member checks its own addresses. That only reads the kernel's list.
	ownInterval = 3 * time.Second
	// seekInterval is how often a member that knows no leader looks for the others.
	seekInterval = 5 * time.Second
)

// addresses keeps the address book right: it tells the other members where this one is, and learns where they are.
type addresses struct {
	*shared
	news      signal               // the book has changed, and the others must know
	strangers map[uint64]time.Time // since when the book has peers that are no members; only gossip uses it
}

// announce writes this member's addresses into the book: those of the configuration, or those of the interfaces if it names none.
func (a *addresses) announce() error {
	addresses := a.config.Network.Advertise
	if own := a.config.Network.Own; own != nil {
		now, err := own()
		if err != nil {
			return a.withoutAddress(err)
		}
		addresses = now
	}
	if len(addresses) == 0 {
		var err error
		if addresses, err = ownAddresses(a.network.Addr().String()); err != nil {
			return err
		}
	}
	err := a.network.Book().SetOwn(peer.Entry{
		ID: a.member.ID(), Name: a.config.Name, Addresses: addresses, Witness: a.config.Witness, Zone: a.config.Zone, Quota: a.config.ownQuota(),
	})
	if len(a.entries()) > 1 {
		a.poked.send() // Perhaps it is not alone any more.
	}
	return err
}

// withoutAddress handles a machine that has no address now. The book keeps the old ones, because a machine usually gets its address
// back. A first member needs no address to serve its own machine. A member that joins does, and gets the error.
func (a *addresses) withoutAddress(err error) error {
	_, known := a.entries()[a.member.ID()]
	if !known && len(a.config.Join) > 0 {
		return fmt.Errorf("own addresses: %w", err)
	}
	a.log.Warn("store: this machine has no address now; the other members cannot reach it", "error", err)
	return nil
}

// ownAddresses returns the addresses under which others reach a listener.
func ownAddresses(listener string) ([]string, error) {
	host, port, err := net.SplitHostPort(listener)
	if err != nil {
		return nil, err
	}
	if ip := net.ParseIP(host); ip == nil || !ip.IsUnspecified() {
		return []string{listener}, nil
	}
	all, err := net.InterfaceAddrs()
	if err != nil {
		return nil, err
	}
	var addresses []string
	for _, a := range all {
		if ip, ok := a.(*net.IPNet); ok && ip.IP.IsGlobalUnicast() {
			addresses = append(addresses, net.JoinHostPort(ip.IP.String(), port))
		}
	}
	if len(addresses) == 0 {
		return nil, errors.New("no interface has an address yet that others could reach: give --advertise")
	}
	slices.Sort(addresses)
	return addresses, nil
}

// forgetStrangers removes peers from the book that have been no members for forgetAfter.
func (a *addresses) forgetStrangers(ctx context.Context) {
	infos, err := a.member.Members(ctx)
	if err != nil || !slices.ContainsFunc(infos, func(i member.Info) bool { return i.ID == a.member.ID() }) {
		return // This is no member itself, or not yet, and cannot know.
	}
	for _, e := range a.network.Book().All() {
		known := slices.ContainsFunc(infos, func(i member.Info) bool { return i.ID == e.ID })
		first, strange := a.strangers[e.ID]
		switch {
		case known:
			delete(a.strangers, e.ID)
		case !strange:
			a.strangers[e.ID] = time.Now()
		case time.Since(first) > forgetAfter:
			a.network.Book().Remove(e.ID)
			delete(a.strangers, e.ID)
		}
	}
}

// gossip exchanges addresses with the other members until ctx ends. A member whose address changed is found again as long as it
// reaches any other one. A leader that takes a member in tells the others at once, because they may need each other when it is gone.
func (a *addresses) gossip(ctx context.Context) {
	for wait := time.Duration(0); ; wait = gossipInterval {
		select {
		case <-ctx.Done():
			return
		case <-a.news:
		case <-time.After(wait):
		}
		if err := a.announce(); err != nil {
			a.log.Warn("store: own addresses", "error", err)
		}
		a.forgetStrangers(ctx)
		entries := a.network.Book().All()
		reached := 0
		for _, e := range entries {
			if e.ID != a.member.ID() && a.exchange(ctx, entries, func(ctx context.Context) (net.Conn, uint64, error) {
				conn, err := a.network.Dial(ctx, e.ID, protocolMember)
				return conn, e.ID, err
			}) {
				reached++
			}
		}
		// If nobody answers under the known addresses, those of the join list may still be right.
		if reached > 0 || len(entries) < 2 {
			continue
		}
		for _, address := range a.config.Join {
			a.exchangeAt(ctx, entries, address)
		}
	}
}

// exchange exchanges addresses with the member that dial reaches, and reports whether it answered.
func (a *addresses) exchange(ctx context.Context, entries []peer.Entry, dial func(context.Context) (net.Conn, uint64, error)) bool {
	ctx, cancel := context.WithTimeout(ctx, gossipLimit)
	defer cancel()
	var who peer.Identity
	c := storeapi.NewClient(func(ctx context.Context) (net.Conn, error) {
		conn, id, err := dial(ctx)
		if err == nil {
			who, _ = peer.IdentityOf(conn, id) // A Network's connections have one.
		}
		return conn, err
	})
	defer c.Close()
	var theirs []peer.Entry
	if err := c.Do(ctx, http.MethodPost, "/v1/book", entries, &theirs); err != nil {
		return false
	}
	a.merge(&who, theirs)
	return true
}

// merge adds addresses from another member to the book. who is that member, and limits what it may say; nil means that all is
// trusted. News are passed on at once: two members that both moved find each other only through a third one.
func (a *addresses) merge(who *peer.Identity, entries []peer.Entry) {
	changed := false
	if who == nil {
		changed = a.network.Book().Merge(entries)
	} else {
		changed = a.network.Book().MergeFrom(*who, entries)
	}
	if changed {
		a.news.send()
	}
}

// entries returns the address book by member.
func (a *addresses) entries() map[uint64]peer.Entry {
	entries := map[uint64]peer.Entry{}
	if a.network == nil {
		return entries
	}
	for _, e := range a.network.Book().All() {
		entries[e.ID] = e
	}
	return entries
}

// places returns the addresses outside of the address book at which members may be.
func (c *Config) places() []string {
	all := slices.Clone(c.Join)
	if c.Peers != nil {
		all = append(all, c.Peers()...)
	}
	var once []string
	for _, address := range all {
		if !slices.Contains(once, address) {
			once = append(once, address)
		}
	}
	return once
}

// followOwn tells the other members at once when this member's addresses change, until ctx ends.
func (a *addresses) followOwn(ctx context.Context) {
	own := a.config.Network.Own
	if own == nil {
		return
	}
	ticker := time.NewTicker(ownInterval)
	defer ticker.Stop()
	told := a.entries()[a.member.ID()].Addresses
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		now, err := own()
		if err != nil || slices.Equal(now, told) {
			continue // Without an address there is nothing to tell.
		}
		told = now
		a.news.send()
	}
}

// search exchanges addresses with everybody who answers under Config.places or Config.Discover.
func (a *addresses) search(ctx context.Context) {
	entries := a.network.Book().All()
	var wg sync.WaitGroup
	for _, address := range a.config.places() {
		wg.Go(func() { a.exchangeAt(ctx, entries, address) })
	}
	if discover := a.config.Discover; discover != nil {
		for _, address := range discover(ctx) {
			wg.Go(func() { a.exchangeAt(ctx, entries, address) })
		}
	}
	wg.Wait()
}

// exchangeAt exchanges addresses with the member at an address.
func (a *addresses) exchangeAt(ctx context.Context, entries []peer.Entry, address string) {
	a.exchange(ctx, entries, func(ctx context.Context) (net.Conn, uint64, error) {
		return a.network.DialAddress(ctx, address, protocolMember)
	})
}
