package config

import (
	"net/url"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Datastore is an external datastore for Kubernetes' state, instead of the machine's own store. The keys are k3s's
// --datastore-endpoint, --datastore-cafile, --datastore-certfile and --datastore-keyfile.
type Datastore struct {
	// Endpoint is https://HOST:2379,... for etcd, postgres://USER:PASSWORD@HOST:PORT/DATABASE, or
	// mysql://USER:PASSWORD@tcp(HOST:PORT)/DATABASE. PostgreSQL and MySQL are reached by verified TLS, unless the parameter
	// sslmode or tls says otherwise. Default: the servers' own store.
	// Example: postgres://shop:p%40ssword@db.example.com:5432/shop
	Endpoint string `yaml:"endpoint,omitempty" check:"endpoint" secret:""`
	// CAFile has the CA of the database's certificate, as PEM. Default: all that the machine trusts.
	// Example: /var/lib/db/ca.pem
	CAFile string `yaml:"ca_file,omitempty" check:"path"`
	// CertFile has the machine's certificate, if the database asks for one. Example: /var/lib/db/cert.pem
	CertFile string `yaml:"cert_file,omitempty" check:"path"`
	// KeyFile has the key of CertFile. Example: /var/lib/db/key.pem
	KeyFile string `yaml:"key_file,omitempty" check:"path"`
}

// DatastoreKind says where the cluster's state is.
type DatastoreKind int

// Own is the machine's own store. Etcd is an etcd cluster, which the apiserver uses directly. SQL is a database,
// which the store process makes look like an etcd.
const (
	Own DatastoreKind = iota
	Etcd
	SQL
)

// Kind returns the kind of datastore, by the endpoint.
func (d Datastore) Kind() DatastoreKind {
	switch {
	case d.Endpoint == "":
		return Own
	case strings.HasPrefix(d.Endpoint, "http"):
		return Etcd
	}
	return SQL
}

// EtcdServers returns the endpoints of an etcd cluster.
func (d Datastore) EtcdServers() []string {
	if d.Kind() != Etcd {
		return nil
	}
	servers := strings.Split(d.Endpoint, ",")
	for i := range servers {
		servers[i] = strings.TrimSuffix(strings.TrimSpace(servers[i]), "/")
	}
	return servers
}

// mysqlTail matches the end of a data source name. The user and password before it may contain any character.
var mysqlTail = compiled(`(^|@)(tcp|unix)\([^()]+\)/[^/]*$`)

// endpoint checks the form. Its message never quotes the value.
func endpoint(v string) string {
	scheme, rest, _ := strings.Cut(v, "://")
	switch scheme {
	case "http", "https":
		for _, one := range strings.Split(v, ",") {
			u, err := url.Parse(strings.TrimSpace(one))
			if err != nil || !isEtcdURL(u) {
				return "must be https://HOST:2379 of each member of the etcd cluster, separated by commas, and nothing else"
			}
		}
		return ""
	case "postgres", "postgresql":
		u, err := url.Parse(v)
		return unless(err == nil && (u.Hostname() != "" || u.Query().Get("host") != ""),
			"must be postgres://USER:PASSWORD@HOST:5432/DATABASE; write signs of the password as %XX")
	case "mysql":
		return unless(mysqlTail().MatchString(rest), "must be mysql://USER:PASSWORD@tcp(HOST:3306)/DATABASE")
	}
	return "must be an endpoint of etcd (https://), PostgreSQL (postgres://), or MySQL or MariaDB (mysql://)"
}

// isEtcdURL reports whether u has a scheme, a host and a port, and nothing else.
func isEtcdURL(u *url.URL) bool {
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	hasAddress := u.Hostname() != "" && u.Port() != ""
	hasMore := u.User != nil || strings.Trim(u.Path, "/") != "" || u.RawQuery != ""
	return isHTTP && hasAddress && !hasMore
}

func checkDatastoreObject(r *reader, n *yaml.Node, path string) {
	cert, key := get(n, "cert_file"), get(n, "key_file")
	switch {
	case cert != nil && key == nil:
		r.problem(cert, join(path, "cert_file"), "needs key_file as well, the key of the certificate")
	case key != nil && cert == nil:
		r.problem(key, join(path, "key_file"), "needs cert_file as well, the certificate of the key")
	}
}
