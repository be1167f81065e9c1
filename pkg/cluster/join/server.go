package join

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"os"
	"strconv"
	"time"

	"golang.org/x/time/rate"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/cert"
	"k8s.io/utils/lru"

	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/cluster/token"
)

const (
	// bodyTimeout is how long a request may take to arrive, workTimeout how long the server may work on it, and
	// answerTimeout how long all of it may take, until the machine has the answer.
	bodyTimeout   = 5 * time.Second
	workTimeout   = 20 * time.Second
	answerTimeout = 45 * time.Second
	// comeBack is when a machine is to ask again that the server cannot answer now.
	comeBack = 5 * time.Second
)

// ServerOptions say what a server answers with. Client, TLSDir, EncryptionFile, PKI and Log are needed.
type ServerOptions struct {
	Client         kubernetes.Interface // with an administrator's rights
	TLSDir         string               // see pki; read anew for each request
	EncryptionFile string
	PKI            func() pki.Options // the own ones: life, floor and clock of what is signed
	// StorePeers returns host:port of the store's members; nil where the store is not Cairn's.
	StorePeers func(context.Context) ([]string, error)
	// MemberOnline tells whether the store's member of that name is; nil: only Leases say who is alive.
	MemberOnline func(ctx context.Context, node string) (bool, error)
	Version      string // of the own Kubernetes, such as v1.36.4
	Log          *slog.Logger
	Now          func() time.Time // nil: time.Now
}

// Server admits machines to the cluster. Its methods may be called at any time.
type Server struct {
	ServerOptions
	stretch  stretcher
	seen     *lru.Cache          // what the server saw of nodes: a look by name
	limiters map[string]*limiter // by path, so that strangers who join keep no member from renewing
	guesses  *rate.Limiter       // wrong ones at the secrets that a person chose
	decoy    string              // stands for the secret of a token that does not exist
}

// NewServer returns a server that answers once its Handler is served.
func NewServer(o ServerOptions) *Server {
	if o.Now == nil {
		o.Now = time.Now
	}
	return &Server{
		ServerOptions: o, seen: lru.New(maxSeen), guesses: rate.NewLimiter(rate.Every(totalRate), totalBurst), decoy: rand.Text(),
		limiters: map[string]*limiter{CAPath: newLimiter(), JoinPath: newLimiter(), RenewPath: newLimiter()},
	}
}

// Handler serves CAPath, JoinPath and RenewPath to anybody. It authenticates by itself, and limits what strangers can cost.
func (s *Server) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+CAPath, s.serve(s.ca))
	mux.HandleFunc("POST "+JoinPath, s.serve(s.join))
	mux.HandleFunc("POST "+RenewPath, s.serve(s.renew))
	return mux
}

// work answers the body of a request: with []byte, or with what is to be encoded as JSON. from is the sender's address. A
// Refusal counts as a failure of the sender.
type work func(ctx context.Context, from string, body []byte) (answer any, err error)

func (s *Server) serve(work work) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		l := s.limiters[r.URL.Path]
		v := l.visitor(source(r.RemoteAddr))
		answer, err := s.limited(w, r, l, v, work)
		if err == nil {
			write(w, http.StatusOK, answer)
			return
		}
		s.Log.Warn("join: request not answered", "path", r.URL.Path, "from", r.RemoteAddr, "error", err)
		if IsRefusal(err) {
			v.failures.ReserveN(s.Now(), 1)
		}
		writeError(w, err)
	}
}

var (
	errBusy  = errors.New("too many machines are joining at this moment")
	errLarge = refuse(CodeRequest, "the request is longer than %d bytes", maxRequest)
)

// limited reads a request's body and lets work answer it, unless there are too many requests, or too many of the source's
// failed.
func (s *Server) limited(w http.ResponseWriter, r *http.Request, l *limiter, v *visitor, work work) (answer any, err error) {
	if wait := untilNext(v.failures, s.Now()); wait > 0 {
		return nil, &later{errors.New("too many failed requests from this machine's address"), wait}
	}
	if !v.inside.take() {
		return nil, &later{error: errBusy}
	}
	defer v.inside.free()
	if !l.reading.take() {
		return nil, &later{error: errBusy}
	}
	defer l.reading.free()
	control := http.NewResponseController(w)
	if err := errors.Join(control.SetReadDeadline(time.Now().Add(bodyTimeout)), control.SetWriteDeadline(time.Now().Add(answerTimeout))); err != nil {
		s.Log.Debug("join: no deadline for the connection", "error", err)
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequest))
	// The connection may serve other requests afterwards, which can take as long as they like. And if the deadline for
	// reading passed during the work, the server would take that for the end of the connection.
	_ = control.SetReadDeadline(time.Time{})
	defer func() { _ = control.SetWriteDeadline(time.Time{}) }()
	if large := new(http.MaxBytesError); errors.As(err, &large) {
		return nil, errLarge
	}
	if err != nil {
		return nil, refuse(CodeRequest, "the request did not arrive whole: %v", err)
	}
	if !l.working.take() {
		return nil, &later{error: errBusy}
	}
	defer l.working.free()
	ctx, cancel := context.WithTimeout(r.Context(), workTimeout)
	defer cancel()
	return work(ctx, r.RemoteAddr, body)
}

func write(w http.ResponseWriter, status int, answer any) {
	data, isText := answer.([]byte)
	if !isText {
		var err error
		if data, err = json.Marshal(answer); err != nil {
			http.Error(w, "cannot answer", http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "application/json")
	}
	w.WriteHeader(status)
	_, _ = w.Write(data) // the machine asks again if it went away
}

// writeError writes the problem that err stands for, and when the machine is to ask again.
func writeError(w http.ResponseWriter, err error) {
	p, status, wait := asProblem(err), http.StatusForbidden, time.Duration(0)
	switch {
	case errors.Is(err, errLarge):
		status = http.StatusRequestEntityTooLarge
	case p.Code == CodeRequest || p.Code == CodeVersion:
		status = http.StatusBadRequest
	case p.Code == CodeToken:
		status = http.StatusUnauthorized
	case p.Code == codeUnavailable:
		status, wait = http.StatusServiceUnavailable, comeBack
		if l := new(later); errors.As(err, &l) && l.after > 0 {
			status, wait = http.StatusTooManyRequests, l.after
		}
	}
	if wait > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(wait.Seconds()))))
	}
	write(w, status, p)
}

// asProblem returns what the machine is told of err. It learns no details of errors within the cluster.
func asProblem(err error) problem {
	if r := new(Refusal); errors.As(err, &r) {
		return problem(*r)
	}
	if c := new(skewError); errors.As(err, &c) {
		return problem{codeClock, c.Error()}
	}
	if l := new(later); errors.As(err, &l) {
		return problem{codeUnavailable, l.Error()}
	}
	return problem{codeUnavailable, "the server cannot read or change the cluster's state at the moment"}
}

func (s *Server) ca(context.Context, string, []byte) (any, error) {
	return os.ReadFile(pki.CertFile(s.TLSDir, pki.ServerCA))
}

// opened is a join request whose sender knows the secret of a token.
type opened struct {
	token    tokenRecord
	seal     sealer
	request  request
	identity string
	problem  error // with what was inside
}

// open finds the token whose secret e was sealed with. It does the same work whether the token exists or not.
func (s *Server) open(e *envelope, tokens []tokenRecord) (*opened, error) {
	cas, err := cert.CertsFromFile(pki.CertFile(s.TLSDir, pki.ServerCA)) // several while the CA is replaced
	if err != nil {
		return nil, fmt.Errorf("read the cluster's CA: %w", err)
	}
	ids := []string{e.Token}
	if e.Token == "" { // a plain secret
		ids = []string{token.Config, token.ConfigAgent}
	}
	var found *opened
	for _, id := range ids {
		t := named(id, s.decoy, tokens)
		for _, c := range cas {
			ca := sha256.Sum256(c.Raw)
			master, err := s.stretch.master(e.Token, t.secret, ca)
			if err != nil {
				return nil, err
			}
			seal := sealer{master: master, salt: e.Salt, label: labelRequest, ca: ca, id: e.Token}
			if plain, err := seal.open(e.Sealed); err == nil && t.secret != s.decoy {
				found = &opened{token: t, seal: seal}
				found.identity, found.problem = found.read(plain)
			}
		}
	}
	if found == nil {
		return nil, errSealed
	}
	return found, nil
}

// named returns the token with that id, or one with the secret decoy if there is none.
func named(id, decoy string, tokens []tokenRecord) tokenRecord {
	found := tokenRecord{secret: decoy}
	for _, t := range tokens {
		if t.secret != "" && sameText(t.ID, id) { // anybody can seal with an empty secret
			found = t
		}
	}
	return found
}

// read decodes the request and checks that its sender has the identity that it names.
func (o *opened) read(plain []byte) (identity string, err error) {
	var m signed
	err = json.Unmarshal(plain, &m)
	if err == nil {
		err = json.Unmarshal(m.Body, &o.request)
	}
	if err != nil {
		return "", refuse(CodeRequest, "the request inside the seal cannot be read: %v", err)
	}
	identity, ok := m.verify(labelJoin, joinContext(o.seal), o.request.Identity)
	if !ok {
		return "", refuse(CodeRequest, "the machine does not show that it has the identity it names")
	}
	return identity, nil
}

// joinContext binds the identity's signature to one request to one cluster.
func joinContext(s sealer) []byte { return append(append([]byte(nil), s.ca[:]...), s.salt...) }

// join answers a join request. Whoever knows no token's secret is refused openly, all others get a sealed answer.
func (s *Server) join(ctx context.Context, from string, body []byte) (any, error) {
	e, err := decodeEnvelope(body)
	if err != nil {
		return nil, err
	}
	// Only a secret that a person chose can be guessed. All who use it share one limit, so that many sources cannot guess
	// faster than one. Whoever has a whole token does not wait for them.
	guess := chosen(e.Token)
	if wait := untilNext(s.guesses, s.Now()); guess && wait > 0 {
		return nil, &later{errors.New("too many wrong secrets from all sides; a machine with a whole token (\"cairnctl token\") does not have to wait"), wait}
	}
	keys, err := Keys{s.TLSDir, s.EncryptionFile}.load()
	if err != nil {
		return nil, err
	}
	tokens, err := openTokens(ctx, s.Client, keys)
	if err != nil {
		return nil, err
	}
	o, err := s.open(e, tokens)
	if errors.Is(err, errSealed) {
		if guess {
			s.guesses.ReserveN(s.Now(), 1)
		}
		return nil, refuseToken(e.Token)
	}
	if err != nil {
		return nil, err
	}
	log := s.Log.With("from", from, "token", o.token.ID, "node", logged(o.request.Node), "role", logged(string(o.request.Role)))
	a, err := s.admit(ctx, o)
	skew := new(skewError)
	switch {
	case err == nil:
		log.Info("join: admitted", "identity", o.identity)
	case errors.As(err, &skew) && skew.machine.IsZero(): // see Joiner.askTime
		log.Info("join: told the time")
	default:
		log.Warn("join: refused", "error", err)
	}
	if err != nil {
		p := asProblem(err)
		a = &answer{Problem: &p}
	}
	a.Time = s.Now()
	plain, err := json.Marshal(a)
	if err != nil {
		return nil, fmt.Errorf("encode answer: %w", err)
	}
	salt, err := newSalt()
	if err != nil {
		return nil, err
	}
	sealed, err := o.seal.answering(salt).seal(plain)
	return reply{V: e.agreed, Salt: salt, Sealed: sealed}, err
}

func refuseToken(id string) *Refusal {
	if id == "" {
		return refuse(CodeToken, "the server does not accept the token: it is not this cluster's, or the first server's configuration has no such cairn.token or cairn.agent_token")
	}
	return refuse(CodeToken, "the server does not accept the token %s: it was revoked, or its secret is another: copy it again from \"cairnctl token\"", logged(id))
}

// logged cuts and quotes text from strangers, for logs and messages.
func logged(text string) string {
	quoted := strconv.QuoteToASCII(text[:min(len(text), 64)])
	return quoted[1 : len(quoted)-1]
}
