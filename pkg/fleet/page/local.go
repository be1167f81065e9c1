package page

import (
	"crypto/rand"
	"crypto/subtle"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/cairn-os/cairn/pkg/fleet"
)

// maxPage bounds what Local passes on, in bytes.
const maxPage = 8 << 20

// Local passes a browser's requests for the page on to a hub, with the login of the workstation's user. It passes nothing else on.
//
// Other users of the workstation can connect to its port, so its path is a secret. A cookie would not do: browsers send it to all
// ports of a host. It answers only under its own address, so a web site gains nothing by pointing its name at 127.0.0.1.
type Local struct {
	client     http.Client
	page       *url.URL
	host, path string
}

// NewLocal returns the handler for a listener on a loopback address. client has the login at the API server.
func NewLocal(listener net.Addr, client *http.Client, server *url.URL) *Local {
	l := &Local{client: *client, page: server.JoinPath(fleet.PagePath), host: listener.String(), path: "/" + rand.Text()}
	l.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return l
}

// URL returns the page's address, which is a secret.
func (l *Local) URL() string { return "http://" + l.host + l.path }

func (l *Local) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// The hub may be of another release, with another script. Its own policy names that, and a browser enforces both.
	protect(w.Header(), "style-src 'unsafe-inline'; script-src 'unsafe-inline'")
	switch {
	case r.Host != l.host || subtle.ConstantTimeCompare([]byte(r.URL.Path), []byte(l.path)) != 1:
		http.Error(w, "Open the address that `cairnctl fleet page` has printed. It changes with each start.", http.StatusForbidden)
	case r.Method != http.MethodGet:
		w.Header().Set("Allow", http.MethodGet)
		http.Error(w, "The page is read-only.", http.StatusMethodNotAllowed)
	default:
		l.pass(w, r)
	}
}

// pass builds the request and the answer anew, so that no header crosses by accident.
func (l *Local) pass(w http.ResponseWriter, r *http.Request) {
	target := *l.page
	target.RawQuery = ParseQuery(r.URL.Query()).encode()
	var res *http.Response
	req, err := http.NewRequestWithContext(r.Context(), http.MethodGet, target.String(), nil)
	if err == nil {
		res, err = l.client.Do(req)
	}
	if err != nil {
		http.Error(w, "The hub does not answer: "+err.Error(), http.StatusBadGateway)
		return
	}
	defer res.Body.Close()
	if !strings.HasPrefix(res.Header.Get("Content-Type"), "text/html") || res.Header.Get(policyHeader) == "" {
		http.Error(w, "The hub answers "+res.Status+". `cairnctl fleet status` says why.", http.StatusBadGateway)
		return
	}
	body, err := io.ReadAll(http.MaxBytesReader(nil, res.Body, maxPage)) // half a page would look like fewer problems
	if err != nil {
		http.Error(w, "The hub's answer is incomplete: "+err.Error(), http.StatusBadGateway)
		return
	}
	w.Header().Add(policyHeader, res.Header.Get(policyHeader))
	w.WriteHeader(res.StatusCode)
	_, _ = w.Write(body) // the browser may have left
}
