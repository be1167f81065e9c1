package imagecache

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"k8s.io/client-go/util/cert"

	"github.com/cairn-os/cairn/pkg/cluster/balancer"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/layout"
)

// Servers are the servers of a cluster, as one node reaches them.
type Servers struct {
	Addresses []string // host:port
	TLS       *tls.Config
}

// OwnServers returns the servers of this machine's cluster. Call it for each use, because certificates are renewed.
func OwnServers() (Servers, error) {
	m, err := membership.Load(membership.Path)
	if err != nil {
		return Servers{}, err
	}
	dir := layout.ServerTLSDir
	if m.Role == membership.Agent {
		dir = layout.AgentTLSDir
	}
	addresses, listErr := balancer.Kept(filepath.Join(layout.NodeDir, balancer.FileName))
	own, ownErr := tls.LoadX509KeyPair(pki.PairFile(dir, pki.KubeletClient), pki.PairFile(dir, pki.KubeletClient))
	// This CA signs for API servers alone, so no agent can answer in the place of one.
	trusted, caErr := cert.NewPool(pki.CertFile(dir, pki.ServerCA))
	config := &tls.Config{Certificates: []tls.Certificate{own}, RootCAs: trusted, ServerName: "kubernetes", MinVersion: tls.VersionTLS12}
	return Servers{Addresses: addresses, TLS: config}, errors.Join(listErr, ownErr, caErr)
}

// dialer gives up soon: a dead server may be why the pod moves.
var dialer = net.Dialer{Timeout: 3 * time.Second, KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 5 * time.Second, Count: 3}}

// errPending says that another server is about to download the image.
var errPending = errors.New("another server downloads it")

// source is a server with its offer.
type source struct {
	offer
	client  *http.Client
	address string
	query   query
}

var _ remotes.Resolver = source{}

// ask returns the servers that offer the image, the latest offer first. pending says that one is about to download it.
func (s Servers) ask(ctx context.Context, q query) (found []source, pending bool) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: s.TLS, DialContext: dialer.DialContext, DisableKeepAlives: true}}
	all, errs := make([]source, len(s.Addresses)), make([]error, len(s.Addresses))
	var asking sync.WaitGroup
	for i, address := range s.Addresses {
		all[i] = source{client: client, address: address, query: q}
		asking.Go(func() { errs[i] = all[i].readOffer(ctx) })
	}
	asking.Wait()
	for i, err := range errs {
		if err == nil {
			found = append(found, all[i])
		}
	}
	slices.SortStableFunc(found, latestFirst)
	return found, slices.Contains(errs, errPending)
}

func latestFirst(a, b source) int { return b.Resolved.Compare(a.Resolved) }

func (s *source) readOffer(ctx context.Context) error {
	body, err := s.get(ctx, s.query)
	if err != nil {
		return err
	}
	defer body.Close()
	if err := json.NewDecoder(io.LimitReader(body, 1<<20)).Decode(&s.offer); err != nil {
		return err
	}
	return s.target().Digest.Validate()
}

func (s source) get(ctx context.Context, q query) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+s.address+Path+"?"+q.encode(), nil)
	if err != nil {
		return nil, err
	}
	response, err := s.client.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode == http.StatusOK {
		return response.Body, nil
	}
	response.Body.Close()
	if response.StatusCode == http.StatusAccepted {
		return nil, errPending
	}
	return nil, fmt.Errorf("the server %s answers %s", s.address, response.Status)
}

// Fetch returns a part of the image. containerd compares it with its digest.
func (s source) Fetch(ctx context.Context, part ocispec.Descriptor) (io.ReadCloser, error) {
	q := s.query
	q.blob = part.Digest
	return s.get(ctx, q)
}

func (s source) Resolve(_ context.Context, name string) (string, ocispec.Descriptor, error) {
	return name, s.target(), nil
}

func (s source) Fetcher(context.Context, string) (remotes.Fetcher, error) { return s, nil }

func (s source) Pusher(context.Context, string) (remotes.Pusher, error) {
	return nil, errdefs.ErrNotImplemented
}
