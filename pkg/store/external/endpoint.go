package external

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
)

// defaultDatabase is kine's default for an endpoint without a database.
const defaultDatabase = "kubernetes"

// endpoint is the database that the configuration names. Its text contains no password.
type endpoint struct {
	scheme   string // postgres or mysql
	dsn      string // what follows "://", as kine's drivers take it; a secret
	network  string // tcp or unix
	address  string // HOST:PORT, or a socket's path
	user     string
	database string
	secrets  []string // what must not appear in a message, longest first
	optOut   string   // the parameter that does without TLS

	postgres *pgx.ConnConfig // one of the two is set
	mysql    *mysql.Config
}

func (e *endpoint) String() string { return e.scheme + " at " + e.address }

// errEndpoint is the only error for an endpoint that cannot be parsed. The parsers' own errors quote it, with the password.
var errEndpoint = errors.New("must be postgres://USER:PASSWORD@HOST:PORT/DATABASE or mysql://USER:PASSWORD@tcp(HOST:PORT)/DATABASE; " +
	"in the first, write signs of the password as %XX")

// parse reads the endpoint of c. It does not connect.
func (c Config) parse() (*endpoint, error) {
	scheme, dsn, ok := strings.Cut(c.Endpoint, "://")
	if !ok {
		return nil, errEndpoint
	}
	if (c.CertFile == "") != (c.KeyFile == "") {
		return nil, errors.New("cert_file and key_file belong together; only one of them is given")
	}
	switch scheme {
	case "postgres", "postgresql":
		return c.parsePostgres(dsn)
	case "mysql":
		return c.parseMySQL(dsn)
	}
	return nil, errEndpoint
}

// parsePostgres follows kine's prepareConfig (v0.16.4, drivers/pgsql). But
// sslmode is verify-full unless the endpoint has one; libpq's default falls
// back to clear text. pgx uses no TLS on a Unix socket.
func (c Config) parsePostgres(written string) (*endpoint, error) {
	dsn := written
	u, err := url.Parse("postgres://" + dsn)
	if err != nil {
		return nil, errEndpoint
	}
	if u.Path == "" || u.Path == "/" {
		u.Path = "/" + defaultDatabase
	}
	u.Path = strings.ToLower(u.Path)
	query := u.Query()
	if query.Get("sslmode") == "" {
		query.Set("sslmode", "verify-full")
		_, dsn, _ = strings.Cut(withQuery(u, query), "://")
	}
	for key, file := range map[string]string{"sslrootcert": c.CAFile, "sslcert": c.CertFile, "sslkey": c.KeyFile} {
		if file != "" && !query.Has(key) {
			query.Set(key, file)
		}
	}
	config, err := pgx.ParseConfig(withQuery(u, query))
	if err != nil {
		if file := missingFile(c, err); file != nil {
			return nil, file
		}
		return nil, errEndpoint
	}
	e := &endpoint{
		scheme: "postgres", dsn: dsn, user: config.User, database: config.Database, postgres: config,
		secrets: append([]string{dsn}, secrets(written, config.Password)...), optOut: "sslmode=disable",
	}
	e.network, e.address = "tcp", net.JoinHostPort(config.Host, fmt.Sprint(config.Port))
	if strings.HasPrefix(config.Host, "/") {
		e.network, e.address = "unix", config.Host
	}
	return e, nil
}

func withQuery(u *url.URL, query url.Values) string {
	u.RawQuery = query.Encode()
	return u.String()
}

// parseMySQL follows kine's prepareConfig (v0.16.4, drivers/mysql), in which
// certificate files replace the endpoint's tls parameter. Without both, a
// connection over TCP gets tls=true.
func (c Config) parseMySQL(dsn string) (*endpoint, error) {
	config, err := mysql.ParseDSN(dsn)
	if err != nil {
		return nil, errEndpoint
	}
	files, err := c.tls().ClientConfig()
	if err != nil {
		return nil, fmt.Errorf("certificate files: %w", err)
	}
	switch {
	case files == nil && config.TLSConfig == "" && config.Net != "unix":
		config.TLSConfig = "true"
		return c.parseMySQL(config.FormatDSN())
	case files != nil && config.TLSConfig != "": // with tls=true, kine would verify by the machine's CAs
		config.TLSConfig = ""
		return c.parseMySQL(config.FormatDSN())
	case files != nil:
		if host, _, err := net.SplitHostPort(config.Addr); err == nil {
			files.ServerName = host
		}
		config.TLS = files
	}
	if config.DBName == "" {
		config.DBName = defaultDatabase
	}
	e := &endpoint{
		scheme: "mysql", dsn: dsn, network: config.Net, address: config.Addr, user: config.User, database: config.DBName, mysql: config,
		secrets: secrets(dsn, config.Passwd), optOut: "tls=false",
	}
	return e, nil
}

// secrets returns the texts that reveal a password: the password itself, its spelling in the endpoint, and the endpoint.
func secrets(dsn, password string) []string {
	all := []string{dsn}
	front := dsn
	if at := strings.LastIndexByte(dsn, '@'); at >= 0 {
		front = dsn[:at]
	}
	if _, spelled, ok := strings.Cut(front, ":"); ok && spelled != "" {
		all = append(all, spelled)
	}
	if password != "" {
		all = append(all, password)
	}
	return all
}

// redact removes secrets from a message.
func (e *endpoint) redact(text string) string {
	for _, s := range e.secrets {
		text = strings.ReplaceAll(text, s, "***")
	}
	return text
}

// missingFile returns the certificate file that err is about, if any.
func missingFile(c Config, err error) error {
	for _, file := range []string{c.CAFile, c.CertFile, c.KeyFile} {
		if file != "" && strings.Contains(err.Error(), file) {
			return fmt.Errorf("certificate file %s cannot be used; see that it exists and holds PEM", file)
		}
	}
	return nil
}
