// Package neighbours lets the nodes of one network download each file of a release, and each layer of a container
// image, only once.
//
// A node that needs a file first asks its neighbours. One that has the file sends it, and one that is downloading it lets the
// other wait. If two ask each other at the same moment, the one with the lower name downloads. So there is no leader: when a node
// dies, the others download only the files that it had not passed on.
//
// Nodes know each other by their kubelets' certificates, and trust nothing that they get: the caller checks each file.
package neighbours

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	// hold is how long a node lets a request wait before it answers "not yet", and patience how long a file is waited for in all.
	hold     = 10 * time.Second
	patience = 5 * time.Minute
	// shun is how long a neighbour is not asked after it has failed.
	shun = time.Minute
	// keep is how long a file stays, for the nodes that need it later.
	keep = 24 * time.Hour
)

// Neighbour is another node.
type Neighbour struct {
	Name    string
	Address string // host:port
}

// Cluster is what a node knows of the others.
type Cluster interface {
	// Neighbours returns the other nodes of its networks.
	Neighbours(ctx context.Context) ([]Neighbour, error)
	// ClientTLS is for asking the node with a name, and ServerTLS admits only nodes.
	ClientTLS(name string) (*tls.Config, error)
	ServerTLS() (*tls.Config, error)
}

// Share is a node's part in the sharing. Set the exported fields before the first call.
type Share struct {
	Node    string // its name
	Dir     string // for the files
	Cluster Cluster
	Log     *slog.Logger

	mu     sync.Mutex // guards wanted, and the fields of its entries
	wanted map[string]*want

	asked sync.Map // when each neighbour last asked for a file

	listing sync.Mutex // guards what follows
	peers   []*peer
	listed  time.Time
}

// want is a file that this node is getting.
type want struct {
	name        string
	done        chan struct{}
	finish      func() // closes done, once
	downloading bool
	yielded     bool // a node with a lower name has asked, and will download it
}

// peer is a neighbour that can be asked.
type peer struct {
	Neighbour
	transport *http.Transport
	shunned   time.Time // when it last failed
	forgiven  time.Time // when it was last asked again early
}

var fileName = regexp.MustCompile(`^[0-9a-f]{64}[.a-z0-9]{1,20}$`)

// dialer notices within 12 s that a neighbour has lost its power.
var dialer = net.Dialer{Timeout: 2 * time.Second, KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 3 * time.Second, Interval: 3 * time.Second, Count: 3}}

// Get returns the file with a name, of at most limit bytes. It takes one that check accepts from a neighbour, or else calls
// download, and returns that result unchecked.
func (s *Share) Get(ctx context.Context, name string, limit int64, check func([]byte) error, download func() ([]byte, error)) ([]byte, error) {
	w := s.want(ctx, name)
	if w == nil {
		return download()
	}
	defer w.finish()
	if data, err := os.ReadFile(filepath.Join(s.Dir, name)); err == nil && check(data) == nil {
		return data, nil
	}
	var data []byte
	var err error
	waiting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if s.seek(waiting, w, func(body io.Reader) (bool, error) {
		if data, err = io.ReadAll(io.LimitReader(body, limit+1)); err == nil { // the check refuses the one byte more
			err = check(data)
		}
		return err == nil, err
	}) {
		s.store(name, data)
		return data, nil
	}
	if data, err = download(); err == nil && check(data) == nil {
		s.store(name, data)
	}
	return data, err
}

// seek gives take the file of each neighbour that has it, until take says that it is done. It returns false if this node must
// download the file. A neighbour for which take returns an error is shunned.
func (s *Share) seek(ctx context.Context, w *want, take func(io.Reader) (done bool, err error)) bool {
	for again := true; again; {
		for _, p := range s.current(ctx) {
			done := false
			body, err := p.ask(ctx, w.name)
			if body != nil {
				done, err = take(body)
				body.Close()
			}
			if err != nil && !errors.Is(ctx.Err(), context.Canceled) {
				s.fail(p, err)
			}
			if done || ctx.Err() != nil {
				return done
			}
		}
		s.mu.Lock()
		again, w.yielded, w.downloading = w.yielded, false, !w.yielded
		s.mu.Unlock()
	}
	return false
}

// want notes that this node is getting a file. It returns nil if there is nobody to share with.
func (s *Share) want(ctx context.Context, name string) *want {
	if len(s.current(ctx)) == 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.wanted == nil {
		s.wanted = map[string]*want{}
	}
	w := &want{name: name, done: make(chan struct{})}
	w.finish = sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.wanted, name)
		close(w.done)
	})
	s.wanted[name] = w
	return w
}

// current returns the neighbours to ask. It lists them anew once a minute.
func (s *Share) current(ctx context.Context) []*peer {
	s.listing.Lock()
	defer s.listing.Unlock()
	if time.Since(s.listed) > time.Minute {
		if all, err := s.Cluster.Neighbours(ctx); err == nil { // else those of the last list
			s.peers = s.connect(all)
		}
		s.listed = time.Now()
	}
	for _, p := range s.peers {
		s.forgive(p)
	}
	return slices.DeleteFunc(slices.Clone(s.peers), func(p *peer) bool { return time.Since(p.shunned) < shun })
}

func (s *Share) connect(all []Neighbour) (peers []*peer) {
	for _, n := range all {
		if i := slices.IndexFunc(s.peers, func(p *peer) bool { return p.Neighbour == n && p.shunned.IsZero() }); i >= 0 {
			peers = append(peers, s.peers[i])
		} else if config, err := s.Cluster.ClientTLS(n.Name); err == nil {
			peers = append(peers, &peer{Neighbour: n, transport: &http.Transport{
				TLSClientConfig: config, DialContext: dialer.DialContext, TLSHandshakeTimeout: hold, ResponseHeaderTimeout: 2 * hold,
				MaxIdleConnsPerHost: 4, IdleConnTimeout: time.Minute,
			}})
		}
	}
	return peers
}

func (s *Share) fail(p *peer, err error) {
	s.listing.Lock()
	defer s.listing.Unlock()
	if time.Since(p.shunned) >= shun {
		s.Log.Warn("a neighbour is not asked for files for a minute", "neighbour", p.Name, "error", err)
	}
	p.shunned = time.Now()
}

// forgive ends the shunning of a neighbour that has asked for a file since: it is back, and may be the one that downloads the file. It
// does so once in a period, because a neighbour that can ask may still be unable to answer. The caller holds s.listing.
func (s *Share) forgive(p *peer) {
	asked, found := s.asked.Load(p.Name)
	isBack := found && asked.(time.Time).After(p.shunned)
	if isBack && time.Since(p.shunned) < shun && time.Since(p.forgiven) >= shun {
		p.shunned, p.forgiven = time.Time{}, time.Now()
	}
}

// ask returns the file if p has it or is about to get it, and else nil.
func (p *peer) ask(ctx context.Context, name string) (io.ReadCloser, error) {
	for {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+p.Address+"/"+name, nil)
		if err != nil {
			return nil, err
		}
		response, err := p.transport.RoundTrip(request)
		if err != nil {
			return nil, err
		}
		if response.StatusCode == http.StatusOK {
			return response.Body, nil
		}
		switch response.Body.Close(); response.StatusCode {
		case http.StatusNotFound:
			return nil, nil
		case http.StatusAccepted:
		default:
			return nil, errors.New("it answers " + response.Status)
		}
	}
}

// store keeps a file for the neighbours. It is not flushed: whoever takes it checks it.
func (s *Share) store(name string, data []byte) {
	if !s.hasRoom() {
		return
	}
	path := filepath.Join(s.Dir, name)
	if err := errors.Join(os.WriteFile(path+"-new", data, 0o600), os.Rename(path+"-new", path)); err != nil {
		_ = os.Remove(path) // the neighbours download it themselves
	}
}

// hasRoom reports whether the disk has room for files that only others need: a fifth of it, or 10 GiB. The kubelet
// removes images when less than 15 % is free.
func (s *Share) hasRoom() bool {
	var st unix.Statfs_t
	return os.MkdirAll(s.Dir, 0o700) == nil && unix.Statfs(s.Dir, &st) == nil && st.Bavail >= min(st.Blocks/5, 10<<30/uint64(st.Bsize))
}

// prune removes the files that are old, and all of them if the disk is filling up.
func (s *Share) prune() {
	files, _ := os.ReadDir(s.Dir) // none before the first download
	full := len(files) > 0 && !s.hasRoom()
	for _, f := range files {
		if info, err := f.Info(); err == nil && (full || time.Since(info.ModTime()).Abs() > keep) {
			_ = os.Remove(filepath.Join(s.Dir, f.Name())) // or the next time
		}
	}
}

// ServeHTTP answers a neighbour: with the file, with 404, or with 202 if it shall ask again.
func (s *Share) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name := strings.TrimPrefix(r.URL.Path, "/")
	asker, isNode := strings.CutPrefix(r.TLS.PeerCertificates[0].Subject.CommonName, "system:node:")
	if !isNode || !fileName.MatchString(name) {
		w.WriteHeader(http.StatusForbidden)
		return
	}
	s.asked.Store(asker, time.Now())
	s.mu.Lock()
	wanted := s.wanted[name]
	if wanted != nil && !wanted.downloading && asker < s.Node {
		wanted.yielded, wanted = true, nil
	}
	s.mu.Unlock()
	if wanted != nil {
		select {
		case <-wanted.done:
		case <-time.After(hold):
			w.WriteHeader(http.StatusAccepted)
			return
		}
	}
	f, err := os.Open(filepath.Join(s.Dir, name))
	if err != nil {
		w.WriteHeader(http.StatusNotFound)
		return
	}
	defer f.Close()
	if size, err := strconv.ParseInt(name[65:], 10, 64); err == nil { // a layer's name ends in its size
		follow(r.Context(), w, f, size)
	} else {
		http.ServeContent(w, r, "", time.Time{}, f)
	}
}

// Serve answers the neighbours on l until ctx ends, and removes old files.
func (s *Share) Serve(ctx context.Context, l net.Listener) error {
	server := &http.Server{Handler: s, ReadHeaderTimeout: time.Minute, IdleTimeout: 2 * time.Minute, ErrorLog: slog.NewLogLogger(s.Log.Handler(), slog.LevelDebug)}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for retry.Pause(ctx, time.Minute) == nil {
			s.prune()
		}
	}()
	// Certificates are renewed in their files, so each connection reads them.
	err := server.Serve(tls.NewListener(l, &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return s.Cluster.ServerTLS() }}))
	return fmt.Errorf("serve the neighbours: %w", err)
}
