package hub

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/cairn-os/cairn/pkg/cluster/tunnel"
	"github.com/cairn-os/cairn/pkg/fleet"
)

const (
	// maxLinks bounds the links of one site. Each of its servers has one.
	maxLinks = 9
	// answerLimit is how long a site may take to accept its Standing, and to send its first report.
	answerLimit = time.Minute
	// reportBurst is how many reports may arrive together, as after a stall of the network.
	reportBurst = 4 + fleet.ReportBurst
)

// linkConfig keeps a link small. The hub waits longer than a site before it pings, so only the site does. The
// connection's window has room for all of a site's 100 streams, so users who read nothing hold up no report.
var linkConfig = &http.HTTP2Config{
	MaxReadFrameSize: 16 << 10, MaxReceiveBufferPerStream: 64 << 10, MaxReceiveBufferPerConnection: 100 * 64 << 10,
	SendPingTimeout: 75 * time.Second, PingTimeout: 20 * time.Second, WriteByteTimeout: time.Minute,
}

// link is the connection of one server or agent of a site.
type link struct {
	conn                  *tls.Conn
	meter                 *meteredConn
	address               netip.Addr
	key                   fleet.Fingerprint
	claim                 *claim // of an agent, which has no key
	protocol              int
	token                 string // ID:SECRET
	node, serial, version string
	end                   context.CancelCauseFunc
	changed               chan struct{} // its Standing may have

	// Hub.mu guards these.
	site   *site            // nil while it waits
	client *http.ClientConn // nil until the roles have changed
}

// join makes k a link of s.
func (k *link) join(s *site) {
	k.site = s
	k.meter.approved.Store(true)
	k.wake()
}

func (k *link) wake() {
	select {
	case k.changed <- struct{}{}:
	default:
	}
}

// links are those of one key, by node.
type links map[string]*link

// add ends an earlier link of the same node, which may be dead without anybody knowing.
func (all links) add(k *link) error {
	if earlier := all[k.node]; earlier != nil {
		earlier.end(errors.New("its server has connected again"))
	} else if len(all) >= maxLinks {
		return refuse(http.StatusTooManyRequests, "%d other servers of this site are connected, which is the most", maxLinks)
	}
	all[k.node] = k
	return nil
}

func (all links) remove(k *link) {
	if all[k.node] == k {
		delete(all, k.node)
	}
}

func (all links) wake() {
	for _, k := range all {
		k.wake()
	}
}

func (all links) end(why string) {
	for _, k := range all {
		k.end(errors.New(why))
	}
	clear(all)
}

// serveLink tells a link its Standing and reads its reports, until it ends.
func (h *Hub) serveLink(ctx context.Context, k *link) {
	defer func() { h.leave(k, context.Cause(ctx)) }()
	client, err := tunnel.Reverse(k.conn, linkConfig)
	if err != nil {
		k.end(err)
		return
	}
	var reading sync.WaitGroup
	defer reading.Wait()
	defer client.Close()
	client.SetStateHook(func(c *http.ClientConn) {
		if err := c.Err(); err != nil {
			k.end(err)
		}
	})
	h.mu.Lock()
	k.client = client
	h.mu.Unlock()
	read := sync.OnceFunc(func() { reading.Go(func() { k.end(h.readReports(ctx, k)) }) })
	var told []byte
	var bundles courier
	defer bundles.stop()
	for ctx.Err() == nil {
		standing, due := h.standingOf(k)
		if text, _ := json.Marshal(standing); !bytes.Equal(text, told) { // it has only strings and numbers
			if err := k.tell(ctx, text); err != nil {
				k.end(fmt.Errorf("tell its standing: %w", err))
				return
			}
			told = text
		}
		if standing.Name != "" {
			read()
		}
		bundles.bring(ctx, h, k, due)
		select {
		case <-k.changed:
		case <-ctx.Done():
		}
	}
}

// standingOf also returns the bundle that the link is to carry. An agent gets neither that nor an order: its thief must not.
func (h *Hub) standingOf(k *link) (standing fleet.Standing, due delivery) {
	h.mu.Lock()
	defer h.mu.Unlock()
	standing.Protocol = k.protocol
	if k.site != nil {
		standing.Name, standing.Labels = k.site.stored.Name, k.site.stored.Labels
	}
	if k.site != nil && k.claim == nil {
		standing.Order, due = k.site.order, k.site.delivery
	}
	return standing, due
}

func (k *link) tell(ctx context.Context, standing []byte) error {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	body, err := k.ask(ctx, http.MethodPut, fleet.StandingPath, bytes.NewReader(standing))
	if err != nil {
		return err
	}
	return body.Close()
}

func (k *link) ask(ctx context.Context, method, path string, body io.Reader) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, method, "http://site"+path, body)
	if err != nil {
		return nil, err
	}
	answer, err := k.client.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	if answer.StatusCode/100 != 2 {
		answer.Body.Close()
		return nil, fmt.Errorf("it answers with status %d", answer.StatusCode)
	}
	return answer.Body, nil
}

// readReports returns why no more reports come.
func (h *Hub) readReports(ctx context.Context, k *link) error {
	late := time.AfterFunc(answerLimit, func() { k.end(errors.New("it sends no report")) })
	defer late.Stop()
	body, err := k.ask(ctx, http.MethodGet, fleet.ReportsPath, nil)
	if err != nil {
		return fmt.Errorf("ask for reports: %w", err)
	}
	defer body.Close()
	pace := rate.NewLimiter(rate.Every(fleet.ReportInterval*9/10), reportBurst) // its clock may run fast
	lines := bufio.NewScanner(body)
	lines.Buffer(make([]byte, 1<<10), fleet.MaxReport+len("\n"))
	for lines.Scan() {
		late.Stop()
		if !pace.Allow() {
			return errors.New("it reports too often")
		}
		var r fleet.Report
		if json.Unmarshal(lines.Bytes(), &r) != nil {
			return errors.New("its report is not valid")
		}
		if k.claim != nil {
			h.recordAgent(k, new(cleanReport(r)))
			continue
		}
		if r.Roster != nil {
			h.recordRoster(k, *r.Roster)
		}
		h.record(k, cleanReport(r))
	}
	return fmt.Errorf("read reports: %w", cmp.Or(lines.Err(), io.EOF))
}

// leave forgets a link that has ended.
func (h *Hub) leave(k *link, why error) {
	if k.claim != nil {
		h.recordAgent(k, nil)
	}
	h.mu.Lock()
	s, ready := k.site, h.ready
	if s != nil {
		s.lose(k, time.Now())
	} else {
		h.withdraw(k)
	}
	h.mu.Unlock()
	if s != nil && ready && !errors.Is(why, context.Canceled) {
		h.log.Info("link has ended", "site", s.id.name, "node", k.node, "remote", k.address, "why", clean(fmt.Sprint(why), maxText))
	}
}

// ErrNoLink says that a site, or that server of it, is not connected.
var ErrNoLink = errors.New("it is not connected to the hub")

// RoundTrip sends a request over the link of a site's server, or returns ErrNoLink. An empty node is any server, and rather one whose
// API server answers. The URL's scheme must be http, and its host may be any. The answer is hostile text.
func (h *Hub) RoundTrip(site, node string, r *http.Request) (*http.Response, error) {
	h.mu.Lock()
	client := h.byName[site].clientOf(node)
	h.mu.Unlock()
	return send(client, r)
}

func send(client *http.ClientConn, r *http.Request) (*http.Response, error) {
	if client == nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, ErrNoLink
	}
	return client.RoundTrip(r)
}

// clientOf returns nil if s is nil, or lacks that link. Hub.mu must be held.
func (s *site) clientOf(node string) *http.ClientConn {
	if s == nil {
		return nil
	}
	nodes := []string{node}
	if node == "" {
		nodes = s.reporters()
	}
	if i := slices.IndexFunc(nodes, func(n string) bool { return s.links[n] != nil && s.links[n].client != nil }); i >= 0 {
		return s.links[nodes[i]].client
	}
	return s.agentClient(node)
}
