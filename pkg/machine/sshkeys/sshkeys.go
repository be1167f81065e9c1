// Package sshkeys fetches the keys that ssh_authorized_keys names by a link, and keeps them for starts without a network.
package sshkeys

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/provision"
	"github.com/cairn-os/cairn/pkg/config/sshkey"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/usertext"
)

const (
	// A failed download is repeated after firstPause, then ever less often. Keys are fetched again after refresh, so that one
	// which its owner removed stops working.
	firstPause = 2 * time.Second
	lastPause  = 5 * time.Minute
	refresh    = 6 * time.Hour

	maxSize = 256 << 10
)

// errGone says that a link's account or file was deleted.
var errGone = errors.New("its keys do not count")

// Fetcher keeps root's authorized_keys up to date.
type Fetcher struct {
	Root    string   // "/" on a machine
	Entries []string // ssh_authorized_keys
	// Say gets a line for the console when keys have changed, or when a download fails for a new reason.
	Say func(string)

	transport http.RoundTripper // of tests
}

// Run fetches the keys until ctx ends. A link that fails keeps the keys that it had, unless its server says that it is gone.
func (f Fetcher) Run(ctx context.Context) {
	said := ""
	failed := func(err error, _ time.Duration) {
		if err.Error() != said {
			said = err.Error()
			f.Say(said + "; trying again")
		}
	}
	for retry.Until(ctx, firstPause, lastPause, func() error { return f.update(ctx) }, failed) == nil && retry.Pause(ctx, refresh) == nil {
		said = ""
	}
}

func (f Fetcher) update(ctx context.Context) error {
	var errs []error
	for i, entry := range f.Entries {
		link := config.KeyURL(entry)
		if link == "" {
			continue
		}
		name := fmt.Sprintf("ssh_authorized_keys[%d]", i) // the link may hold a secret
		keys, skipped, err := f.fetch(ctx, link)
		if errors.Is(err, errGone) { // it may come back, so it still counts as a failure
			errs, err = append(errs, fmt.Errorf("%s: %w", name, err)), nil
		}
		path := provision.KeptKeys(f.Root, link)
		if kept, missing := os.ReadFile(path); err == nil && (missing != nil || string(kept) != keys) {
			if err = errors.Join(atomicfile.Write(path, []byte(keys), 0o600), provision.SSHKeys(f.Root, f.Entries)); err == nil {
				f.Say(fmt.Sprintf("%s: keys fetched: %d", name, strings.Count(keys, "\n")))
				if skipped != nil {
					f.Say(fmt.Sprintf("%s: %v", name, skipped))
				}
			}
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", name, err))
		}
	}
	return errors.Join(errs...)
}

// fetch returns what keysIn finds at link.
func (f Fetcher) fetch(ctx context.Context, link string) (keys string, skipped, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, link, nil)
	if err != nil {
		return "", nil, err
	}
	response, err := (&http.Client{Transport: f.transport, Timeout: time.Minute}).Do(request)
	if err != nil {
		return "", nil, fmt.Errorf("%s cannot be reached: %w", request.URL.Host, cause(err))
	}
	defer response.Body.Close()
	switch {
	case response.StatusCode == http.StatusNotFound, response.StatusCode == http.StatusGone:
		return "", nil, fmt.Errorf("%s answers %s: %w", request.URL.Host, response.Status, errGone)
	case response.StatusCode != http.StatusOK:
		return "", nil, fmt.Errorf("%s answers %s", request.URL.Host, response.Status)
	case request.URL.Scheme == "https" && response.Request.URL.Scheme != "https":
		return "", nil, fmt.Errorf("%s redirects to a URL without https", request.URL.Host)
	}
	body, err := io.ReadAll(http.MaxBytesReader(nil, response.Body, maxSize))
	if err != nil {
		return "", nil, err
	}
	return keysIn(usertext.Decode(body), request.URL)
}

// keysIn returns the keys in a file from a URL that let somebody in, one a line. skipped says why another key does not.
func keysIn(text []byte, from *url.URL) (keys string, skipped, err error) {
	number := 0
	for line := range strings.Lines(string(text)) {
		if number++; strings.HasPrefix(strings.TrimSpace(line), "#") {
			continue
		}
		key, err := sshkey.Normalize(line)
		if key != "" {
			keys += withComment(key, from) + "\n"
		}
		if err != nil && !errors.Is(err, sshkey.ErrNoKey) && skipped == nil {
			skipped = fmt.Errorf("line %d is skipped: %w", number, err)
		}
	}
	if keys == "" && skipped == nil && len(bytes.TrimSpace(text)) > 0 { // the page of a captive portal, say
		return "", nil, fmt.Errorf("%s answers with something that has no public key", from.Host)
	}
	return keys, skipped, nil
}

// withComment adds NAME@HOST to a key from HOST/NAME.keys, where GitHub and GitLab serve keys without a comment. The audit log names an
// operator by the comment.
func withComment(key string, from *url.URL) string {
	name, isAccount := strings.CutSuffix(strings.TrimPrefix(from.Path, "/"), ".keys")
	if !isAccount || strings.Contains(name, "/") || len(strings.Fields(key)) > 2 { // a longer path may hold a secret
		return key
	}
	return key + " " + url.PathEscape(name) + "@" + from.Hostname()
}

// cause returns the innermost error, which has neither the URL nor a port that differs with each attempt.
func cause(err error) error {
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		return errors.New("no address for " + dns.Name)
	}
	for errors.Unwrap(err) != nil {
		err = errors.Unwrap(err)
	}
	return err
}
