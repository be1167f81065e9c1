package site

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"

	"golang.org/x/net/proxy"

	"github.com/cairn-os/cairn/pkg/cluster/tunnel"
)

// route is the way to the hub.
type route struct {
	dialer *net.Dialer
	proxy  func(*http.Request) (*url.URL, error) // may be nil
}

// hostPort returns the address of an http or https URL.
func hostPort(u *url.URL) string {
	port := "80"
	if u.Scheme == "https" {
		port = "443"
	}
	return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), port))
}

// dial returns a connection to address. Its errors never quote the proxy's login.
func (r route) dial(ctx context.Context, network, address string) (net.Conn, error) {
	var via *url.URL
	if r.proxy != nil {
		var err error
		if via, err = r.proxy(&http.Request{URL: &url.URL{Scheme: "https", Host: address}}); err != nil {
			return nil, errors.New("HTTPS_PROXY is no URL")
		}
	}
	if via == nil {
		return r.dialer.DialContext(ctx, network, address)
	}
	conn, err := r.dialProxy(ctx, via, address)
	if err != nil {
		return nil, fmt.Errorf("the proxy %s: %v", via.Host, err) // not wrapped, so that a timeout is not blamed on the hub
	}
	return conn, nil
}

func (r route) dialProxy(ctx context.Context, via *url.URL, address string) (conn net.Conn, err error) {
	switch via.Scheme {
	case "http":
		conn, err = r.dialer.DialContext(ctx, "tcp", hostPort(via))
	case "https":
		conn, err = (&tls.Dialer{NetDialer: r.dialer}).DialContext(ctx, "tcp", hostPort(via))
	default:
		socks, err := proxy.FromURL(via, r.dialer)
		if dialer, ok := socks.(proxy.ContextDialer); ok && err == nil {
			return dialer.DialContext(ctx, "tcp", address)
		}
		return nil, errors.New("its URL must begin with http, https or socks5")
	}
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	err = connect(conn, via.User, address)
	if !stop() {
		err = context.Cause(ctx)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// connect asks the HTTP proxy at conn to pass all further bytes on to address.
func connect(conn net.Conn, login *url.Userinfo, address string) error {
	request := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: address}, Host: address, Header: http.Header{}}
	if login != nil {
		password, _ := login.Password()
		request.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(login.Username()+":"+password)))
	}
	if err := request.Write(conn); err != nil {
		return err
	}
	answer, err := tunnel.ReadAnswer(conn, request) // closing its body would read on
	if err != nil {
		return err
	}
	if answer.StatusCode/100 != 2 {
		return fmt.Errorf("it answers %d %s", answer.StatusCode, http.StatusText(answer.StatusCode))
	}
	return nil
}
