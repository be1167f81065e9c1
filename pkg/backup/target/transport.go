package target

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/backup/limit"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/usertext/pemtext"
)

const (
	dialLimit = 30 * time.Second
	// silenceLimit is how long a connection may carry nothing. Requests have no limit of their own, because uplinks can be slow.
	silenceLimit = 3 * time.Minute
)

func newTransport(c *config.Config, progress func()) (*http.Transport, error) {
	s3 := c.Cairn.Backup.S3
	roots, err := trustedCAs(c)
	if err != nil {
		return nil, fmt.Errorf("cairn.backup.s3.ca_file: %w", err)
	}
	t := &http.Transport{
		Proxy: http.ProxyFromEnvironment, DisableCompression: true, IdleConnTimeout: time.Minute,
		TLSClientConfig: &tls.Config{RootCAs: roots, InsecureSkipVerify: s3.InsecureSkipVerify},
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := (&net.Dialer{Timeout: dialLimit}).DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			watched := watchedConn{conn, progress}
			return pacedConn{watched, limit.Rate(context.WithoutCancel(ctx), watched, c.Cairn.Backup.RateLimit())}, nil
		},
	}
	if s3.Proxy != "" {
		t.Proxy = func(*http.Request) (*url.URL, error) { return url.Parse(s3.Proxy) }
	}
	return t, nil
}

// trustedCAs returns the system's CAs and those of c. It looks for the CA file in write_files if it is not on the disk, so that
// the config file is enough on a workstation.
func trustedCAs(c *config.Config) (*x509.CertPool, error) {
	pool, err := x509.SystemCertPool()
	if err != nil {
		pool = x509.NewCertPool()
	}
	for _, ca := range c.Cairn.Network.CACerts {
		pool.AppendCertsFromPEM([]byte(ca))
	}
	path := c.Cairn.Backup.S3.CAFile
	if path == "" {
		return pool, nil
	}
	data, err := os.ReadFile(path)
	if at := slices.IndexFunc(c.WriteFiles, func(f config.File) bool { return f.Path == path }); err != nil && at >= 0 {
		data, err = c.WriteFiles[at].Data()
	}
	if err == nil && !pool.AppendCertsFromPEM(pemtext.Decode(data)) {
		err = errors.New(path + " holds no certificate as PEM or DER")
	}
	return pool, err
}

// pacedConn writes through the rate limit. A limit before the upload's buffer would let each part leave at full speed.
type pacedConn struct {
	net.Conn
	paced io.Writer
}

func (c pacedConn) Write(p []byte) (int, error) { return c.paced.Write(p) }

// watchedConn fails when nothing has moved in either direction for silenceLimit.
type watchedConn struct {
	net.Conn
	progress func()
}

func (c watchedConn) Read(p []byte) (int, error)  { return c.watch(c.Conn.Read, p) }
func (c watchedConn) Write(p []byte) (int, error) { return c.watch(c.Conn.Write, p) }

func (c watchedConn) watch(transfer func([]byte) (int, error), p []byte) (int, error) {
	// This also extends the read that waits for the answer while a request is being written.
	if err := c.SetDeadline(time.Now().Add(silenceLimit)); err != nil {
		return 0, err
	}
	n, err := transfer(p)
	if n > 0 {
		c.progress()
	}
	return n, err
}
