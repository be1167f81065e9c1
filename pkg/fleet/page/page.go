// Package page shows the sites of a hub in a browser, read-only. It links no Kubernetes and checks no rights: it shows what it is given.
//
// The page is one document at one path, and each of its links is only a query. So it works behind any proxy, under any path.
package page

import (
	"bytes"
	"crypto/sha256"
	_ "embed" // the page's files
	"encoding/base64"
	"html/template"
	"net/http"
	"time"

	"github.com/cairn-os/cairn/pkg/fleet"
)

var (
	//go:embed page.html
	markup string
	//go:embed page.css
	style string
	//go:embed page.js
	script string
)

const (
	policyHeader = "Content-Security-Policy"
	// confinement lets a document load nothing, and talk only to its own server.
	confinement = "default-src 'none'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
)

// Page is what one user may see at one moment. It answers a GET with the overview, or with the site that the Query names.
type Page struct {
	User     string
	Now      time.Time
	Sites    []fleet.Site // by name, with their machines; only those that Query.Selector matches
	Waiting  []fleet.Applicant
	Rollouts []fleet.Rollout
	// Starting says that the hub still gives sites time to come back, and so shows some as online that have no link.
	Starting bool
	// SelectorError says why Query.Selector is none. The page then shows that, and no sites.
	SelectorError error
}

// document is the data of the template. It has Fleet, or Site, or neither if the site is unknown.
type document struct {
	Page
	Query  Query
	Title  string
	Style  template.CSS
	Script template.JS
	Fleet  *fleetView
	Site   *siteView
}

func (p Page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	d := document{Page: p, Query: ParseQuery(r.URL.Query()), Style: template.CSS(style), Script: template.JS(script)}
	status := http.StatusOK
	if d.Query.Site == "" {
		d.Fleet = p.fleetView(d.Query)
		d.Title = d.Fleet.Headline
	} else if d.Site = p.siteView(d.Query); d.Site != nil {
		d.Title = d.Site.Metadata.Name
	} else {
		d.Title, status = "No such site", http.StatusNotFound
	}
	if p.SelectorError != nil {
		status = http.StatusBadRequest
	}
	// Parsing takes a millisecond or two. At the start of the program, machines that are no hub would pay for it too.
	t, err := template.New("page").Funcs(functions(p.Now)).Parse(markup)
	var body bytes.Buffer
	if err == nil {
		err = t.Execute(&body, d)
	}
	if err != nil {
		http.Error(w, "render the page: "+err.Error(), http.StatusInternalServerError)
		return
	}
	protect(w.Header(), "style-src "+hashSource(style)+"; script-src "+hashSource(script))
	w.WriteHeader(status)
	_, _ = body.WriteTo(w) // the browser may have left
}

// protect sets the headers of the page. sources says which style and script may run.
func protect(h http.Header, sources string) {
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set(policyHeader, confinement+"; "+sources)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-store")
}

func hashSource(text string) string {
	sum := sha256.Sum256([]byte(text))
	return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
}
