package install

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/linux/smallfile"
)

// ReadConfig returns a config file for the installed machine, without checking it. from is a path, a URL, or an account such as
// github:NAME, for a file with only that account's SSH keys.
func ReadConfig(ctx context.Context, from string) ([]byte, error) {
	switch {
	case strings.Contains(from, "://"):
		return fetchDocument(ctx, from)
	case config.KeyURL(from) != "":
		return (&config.Config{SSHAuthorizedKeys: []string{from}}).Marshal()
	}
	return smallfile.Read(from, config.MaxSize)
}

func fetchDocument(ctx context.Context, url string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	if err := refuseHTTP(request, nil); err != nil {
		return nil, err
	}
	response, err := (&http.Client{Timeout: time.Minute, CheckRedirect: refuseHTTP}).Do(request)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", request.URL.Host, errors.Unwrap(err)) // without the URL, which may hold a secret
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s answers %s", request.URL.Host, response.Status)
	}
	return io.ReadAll(io.LimitReader(response.Body, config.MaxSize+1)) // the check refuses the one byte more
}

// refuseHTTP is the CheckRedirect of a client that fetches a config file, which makes its author root.
func refuseHTTP(request *http.Request, via []*http.Request) error {
	const mostRedirects = 10 // as the default client
	switch {
	case request.URL.Scheme == "http":
		return errors.New(config.PlainConfigURL)
	case len(via) >= mostRedirects:
		return errors.New("too many redirects")
	}
	return nil
}
