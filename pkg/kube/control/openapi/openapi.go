// Package openapi serves the OpenAPI documents of the built-in resources and of CRDs. It builds a document when a client asks for it,
// and drops all of them after two minutes without a request.
//
// Upstream builds version 3 of everything at the start and keeps it, which takes 35 MB, and several times that with large CRDs. The
// documents here come from the same builders. The aggregator still serves those of APIServices, and this package adds its own to them.
//
// The paths and their caching follow https://kubernetes.io/docs/concepts/overview/kubernetes-api/#openapi-interface-definition.
package openapi

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/emicklei/go-restful/v3"
	"k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset"
	"k8s.io/apiserver/pkg/server/mux"
	"k8s.io/apiserver/pkg/util/responsewriter"
	"k8s.io/kube-openapi/pkg/common"
	"k8s.io/kube-openapi/pkg/handler3"
)

const (
	pathV2 = "/openapi/v2"
	pathV3 = "/openapi/v3"

	// keepFor is how long the documents stay in memory after the last request.
	keepFor = 2 * time.Minute
	// buildLimit is how long a build may wait for CRDs.
	buildLimit = 5 * time.Minute
)

// Options say what the documents describe.
type Options struct {
	// Routes returns the routes of the built-in resources, one container for each server behind the aggregator.
	Routes func() []*restful.Container
	// V2 and V3 are the API server's settings. They are read at the first request.
	V2 *common.Config
	V3 *common.OpenAPIV3Config
	// Build is a text that changes when the types of the built-in resources may have changed.
	Build string
	// Client reads the CRDs.
	Client clientset.Interface
	Log    *slog.Logger
}

// Handler returns a handler for the paths below /openapi, which passes all other requests on to aggregator. It must run after
// authorization, and works until ctx ends. If it cannot read the CRDs or build a document, it answers 503.
func Handler(ctx context.Context, o Options, aggregator http.Handler) http.Handler {
	return &server{Options: o, aggregator: aggregator, catalog: newCatalog(ctx, o)}
}

// InstallEmpty adds empty documents to a server behind the aggregator. The aggregator asks these servers for theirs, and logs a
// warning whenever it gets none.
func InstallEmpty(paths *mux.PathRecorderMux) {
	for _, path := range []string{pathV2, pathV3} {
		paths.UnlistedHandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Etag", `"empty"`)
			http.ServeContent(w, r, ".json", time.Time{}, strings.NewReader("{}"))
		})
	}
}

type server struct {
	Options
	aggregator http.Handler
	catalog    *catalog

	mu     sync.Mutex  // guards what follows, and lets only one request at a time build
	built  *documents  // nil: nothing is in memory
	forget *time.Timer // calls drop
	usedAt time.Time   // when the last build ended
}

func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != pathV2 && r.URL.Path != pathV3 && !strings.HasPrefix(r.URL.Path, pathV3+"/") {
		s.aggregator.ServeHTTP(w, r)
		return
	}
	document, err := s.find(r)
	if err != nil {
		s.Log.Warn("OpenAPI document not built", "path", r.URL.Path, "error", err)
		w.Header().Set("Retry-After", "1")
		http.Error(w, fmt.Sprintf("build %s: %v", r.URL.Path, err), http.StatusServiceUnavailable)
		return
	}
	document.ServeHTTP(w, r)
}

// find returns the handler of the document that r asks for.
func (s *server) find(r *http.Request) (http.Handler, error) {
	all, err := s.catalog.list(r.Context())
	if err != nil {
		return nil, err
	}
	if path, ok := strings.CutPrefix(r.URL.Path, pathV3+"/"); ok {
		described, found := all[path]
		if !found {
			return s.aggregator, nil
		}
		return s.build(r, func(ctx context.Context, d *documents) (http.Handler, error) { return d.v3(ctx, path, described) })
	}
	aggregated, err := s.aggregated(r)
	if err != nil {
		return nil, err
	}
	if r.URL.Path == pathV3 {
		return index(all, aggregated)
	}
	return s.build(r, func(ctx context.Context, d *documents) (http.Handler, error) { return d.v2(ctx, all, aggregated) })
}

// build calls f with the documents in memory, and keeps them for keepFor after that. A build goes on when its client gives up, as
// kubectl does after 32 s. On a slow machine the client's next try would never succeed otherwise.
func (s *server) build(r *http.Request, f func(context.Context, *documents) (http.Handler, error)) (http.Handler, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), buildLimit)
	defer cancel()
	if s.built == nil {
		s.built = newDocuments(s.Options)
		s.forget = time.AfterFunc(keepFor, s.drop)
	}
	defer func() {
		s.usedAt = time.Now()
		s.forget.Reset(keepFor)
	}()
	return f(ctx, s.built)
}

// drop frees the documents, unless it had to wait for a build.
func (s *server) drop() {
	s.mu.Lock()
	unused := time.Since(s.usedAt) >= keepFor
	if unused {
		s.built = nil
	}
	s.mu.Unlock()
	if unused {
		debug.FreeOSMemory()
	}
}

// aggregated returns the aggregator's own answer to r, in JSON.
func (s *server) aggregated(r *http.Request) ([]byte, error) {
	r = r.Clone(r.Context())
	r.Method, r.Header = http.MethodGet, http.Header{"Accept": {"application/json"}}
	answer := responsewriter.NewInMemoryResponseWriter()
	s.aggregator.ServeHTTP(answer, r)
	if answer.RespCode() != http.StatusOK {
		return nil, fmt.Errorf("the aggregator answers %d", answer.RespCode())
	}
	return answer.Data(), nil
}

// index returns the list of all documents of version 3: the aggregator's list, and all.
func index(all map[string]groupVersion, aggregated []byte) (http.Handler, error) {
	list := handler3.OpenAPIV3Discovery{Paths: map[string]handler3.OpenAPIV3DiscoveryGroupVersion{}}
	if err := json.Unmarshal(aggregated, &list); err != nil {
		return nil, fmt.Errorf("the aggregator's list: %w", err)
	}
	for path, described := range all {
		list.Paths[path] = handler3.OpenAPIV3DiscoveryGroupVersion{ServerRelativeURL: pathV3 + "/" + path + "?hash=" + described.hash}
	}
	text, err := json.Marshal(list)
	if err != nil {
		return nil, err
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(text))
	}), nil
}
