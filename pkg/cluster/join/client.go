package join

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"k8s.io/client-go/util/cert"

	"github.com/cairn-os/cairn/pkg/cluster/discovery"
	"github.com/cairn-os/cairn/pkg/cluster/token"
	"github.com/cairn-os/cairn/pkg/layout"
)

const (
	dialTimeout    = 5 * time.Second
	requestTimeout = 30 * time.Second
	// serverName is in the certificate of every apiserver. The address that a machine uses may not be: behind NAT or a
	// balancer, the servers do not know it.
	serverName = "kubernetes"
)

// remote is a server that a machine asks.
type remote struct {
	address string // host:port
	clock   func() time.Time
}

// hostPort returns the address in a server's URL.
func hostPort(u *url.URL) string {
	port := u.Port()
	if port == "" {
		port = strconv.Itoa(layout.APIPort)
	}
	return net.JoinHostPort(u.Hostname(), port)
}

func newRemote(serverURL string, clock func() time.Time) (remote, error) {
	u, err := url.Parse(serverURL)
	if err != nil || u.Scheme != "https" || !onlyHost(u) {
		return remote{}, refuse(CodeConfig, "cairn.server_url %q is not https://HOST:6443: fix the configuration", serverURL)
	}
	return remote{address: hostPort(u), clock: clock}, nil
}

// onlyHost reports whether u has a host, and neither a path nor a user.
func onlyHost(u *url.URL) bool {
	return u.Hostname() != "" && strings.Trim(u.Path, "/") == "" && u.User == nil
}

// client returns an HTTP client for one exchange. Without roots it trusts everybody.
func (r remote) client(roots []*x509.Certificate) *http.Client {
	conf := &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: roots == nil, ServerName: serverName, Time: r.clock, RootCAs: x509.NewCertPool()}
	for _, c := range roots {
		conf.RootCAs.AddCert(c)
	}
	return &http.Client{
		Timeout: requestTimeout,
		Transport: &http.Transport{ // without a proxy: a server is inside
			DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
				return discovery.Dial(ctx, &net.Dialer{Timeout: dialTimeout}, address)
			},
			TLSHandshakeTimeout: dialTimeout,
			TLSClientConfig:     conf,
			DisableKeepAlives:   true,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// response is a good answer, and the time on the server's clock, zero if the server did not say.
type response struct {
	body []byte
	date time.Time
}

// do sends a request and reads at most limit bytes. Its errors tell the machine's owner what to check.
func (r remote) do(ctx context.Context, client *http.Client, method, path string, body []byte, limit int64) (*response, error) {
	q, err := http.NewRequestWithContext(ctx, method, "https://"+r.address+path, bytes.NewReader(body))
	if err != nil {
		return nil, refuse(CodeConfig, "cairn.server_url: %v", err)
	}
	p, err := client.Do(q)
	if err != nil {
		return nil, r.explain(err)
	}
	defer p.Body.Close()
	data, err := io.ReadAll(io.LimitReader(p.Body, limit+1))
	switch {
	case err != nil:
		return nil, r.explain(err)
	case int64(len(data)) > limit:
		return nil, fmt.Errorf("%s is not a Cairn server: it answers with more than %d bytes", r.address, limit)
	case p.StatusCode != http.StatusOK:
		return nil, r.failed(p, data)
	}
	date, _ := http.ParseTime(p.Header.Get("Date")) // zero with an error
	return &response{data, date}, nil
}

// failed returns the error for an answer with another status than 200.
func (r remote) failed(p *http.Response, body []byte) error {
	var told problem
	switch {
	case json.Unmarshal(body, &told) == nil && told.Code != "":
		seconds, _ := strconv.ParseUint(p.Header.Get("Retry-After"), 10, 16) // 0 with an error
		return told.asError(r.address, min(time.Duration(seconds)*time.Second, longestWait))
	case p.StatusCode >= 500:
		return fmt.Errorf("the server %s is not ready yet (it answers %d)", r.address, p.StatusCode)
	}
	return fmt.Errorf("%s is not a Cairn server: it answers %d. Check cairn.server_url", r.address, p.StatusCode)
}

// asError returns the error that a problem stands for on the machine.
func (p problem) asError(address string, wait time.Duration) error {
	text := strings.Map(func(r rune) rune { // it goes to a console
		if r < ' ' || r == 0x7f {
			return ' '
		}
		return r
	}, p.Text)
	switch p.Code {
	case codeUnavailable, codeLimited, codeClock:
		return &later{fmt.Errorf("the server %s: %s", address, text), wait}
	}
	return &Refusal{p.Code, text}
}

// ca gets the cluster's CA and compares the server's clock with the machine's.
func (r remote) ca(ctx context.Context, t token.Token) (*x509.Certificate, error) {
	ca, date, err := r.caAt(ctx, t)
	if now := r.clock(); err == nil && !date.IsZero() && now.Sub(date).Abs() > maxSkew {
		return nil, &skewError{machine: now, server: date}
	}
	return ca, err
}

// caAt gets the cluster's CA without verifying the server, and compares it with the token's. It also returns the time that
// the server claims, zero for none.
func (r remote) caAt(ctx context.Context, t token.Token) (ca *x509.Certificate, date time.Time, err error) {
	p, err := r.do(ctx, r.client(nil), http.MethodGet, CAPath, nil, maxCA)
	if err != nil {
		return nil, date, err
	}
	certs, err := cert.ParseCertsPEM(p.body)
	if err != nil || !certs[0].IsCA {
		return nil, date, fmt.Errorf("%s is not a Cairn server: it answers GET %s without a CA. Check cairn.server_url", r.address, CAPath)
	}
	for _, c := range certs {
		if t.Plain() || c.IsCA && token.Pin(c.Raw) == t.Pin {
			return c, p.date, nil
		}
	}
	return nil, date, refuse(CodeCA, "the server %s belongs to another cluster, or somebody is in between: its CA is %s, the token wants %s. "+
		"Check cairn.server_url, or copy the token from a server of the right cluster", r.address, token.Pin(certs[0].Raw), t.Pin)
}

// post sends a question as JSON and reads the answer into answer.
func (r remote) post(ctx context.Context, roots []*x509.Certificate, path string, question, answer any) error {
	body, err := json.Marshal(question)
	if err != nil {
		return fmt.Errorf("encode request: %w", err)
	}
	p, err := r.do(ctx, r.client(roots), http.MethodPost, path, body, maxAnswer)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(p.body, answer); err != nil {
		return fmt.Errorf("read the answer of %s: %w", r.address, err)
	}
	return nil
}

// exchange sends a sealed request and opens the answer.
func (r remote) exchange(ctx context.Context, ca *x509.Certificate, s sealer, plain []byte) (*answer, error) {
	sealed, err := s.seal(plain)
	if err != nil {
		return nil, err
	}
	var back reply
	err = r.post(ctx, []*x509.Certificate{ca}, JoinPath, envelope{versions: spoken(), Token: s.id, Salt: s.salt, Sealed: sealed}, &back)
	if refusalCode(err) == CodeToken && s.id == "" {
		return nil, refuse(CodeToken, "%v; or somebody is in between, who shows the CA %s", err, token.Pin(ca.Raw))
	}
	if err != nil {
		return nil, err
	}
	if err := checkAnswered(back.V); err != nil {
		return nil, err
	}
	opened, err := s.answering(back.Salt).open(back.Sealed)
	if err != nil {
		return nil, refuse(CodeCA, "the server at %s does not know the token's secret: it is another cluster's, or somebody is in between", r.address)
	}
	a := answer{from: r.address}
	if err := json.Unmarshal(opened, &a); err != nil {
		return nil, fmt.Errorf("read the answer of %s: %w", r.address, err)
	}
	switch {
	case a.Problem == nil:
		return &a, nil
	case a.Problem.Code == codeClock && !a.Time.IsZero():
		return nil, &skewError{machine: r.clock(), server: a.Time}
	}
	return nil, a.Problem.asError(r.address, 0)
}
