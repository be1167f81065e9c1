// Package serve offers a release directory to machines over HTTP.
package serve

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// Directory serves dir on l until ctx ends.
func Directory(ctx context.Context, l net.Listener, dir string) error {
	s := &http.Server{Handler: handler(dir), ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute}
	stop := context.AfterFunc(ctx, func() { s.Close() })
	defer stop()
	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// Check returns an error if dir is not a release directory.
func Check(dir string) error {
	const first = "metadata/timestamp.json"
	_, err := os.Stat(filepath.Join(dir, first))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return fmt.Errorf("%s is not a release directory: it has no %s", dir, first)
	}
	return err
}

// Addresses returns the addresses by which others reach a listener. If it listens on all addresses, these are the machine's
// global ones.
func Addresses(listener net.Addr) []string {
	tcp, ok := listener.(*net.TCPAddr)
	if !ok || !tcp.IP.IsUnspecified() {
		return []string{listener.String()}
	}
	var all []string
	addresses, _ := net.InterfaceAddrs() // without any, the listener's own must do
	for _, a := range addresses {
		if ip, ok := a.(*net.IPNet); ok && ip.IP.IsGlobalUnicast() {
			all = append(all, netip.AddrPortFrom(netip.MustParseAddr(ip.IP.String()), tcp.AddrPort().Port()).String())
		}
	}
	if len(all) == 0 {
		return []string{listener.String()}
	}
	return all
}

// handler serves files, but does not list folders.
func handler(dir string) http.Handler {
	files := http.FileServerFS(filesOnly{os.DirFS(dir)})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/octet-stream") // nobody needs to look into chunks
		w.Header().Set("X-Content-Type-Options", "nosniff")
		files.ServeHTTP(w, r)
	})
}

// filesOnly hides directories.
type filesOnly struct{ fs.FS }

// Open implements fs.FS.
func (f filesOnly) Open(name string) (fs.File, error) {
	file, err := f.FS.Open(name)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}
