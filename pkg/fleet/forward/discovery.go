package forward

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
)

const (
	// maxDiscovery bounds a document of discovery, in bytes. A kind takes some 300.
	maxDiscovery = 4 << 20
	openAPIIndex = "openapi/v3"
)

var errLeadsAway = errors.New("it names a path outside of the site")

// CheckDiscovery returns the answer to a request for path, or closes it and returns an error if it is a harmful document of discovery.
//
// Clients join the names of groups and versions into their paths unchecked. With ".." in one, a site could steer a user's "kubectl delete"
// to another site or to the hub, where the same login counts.
func CheckDiscovery(method, path string, answer *http.Response) (*http.Response, error) {
	path = strings.Trim(path, "/")
	first, _, _ := strings.Cut(path, "/")
	depth := strings.Count(path, "/")
	discovers := first == "api" && depth <= 1 || first == "apis" && depth <= 2 || path == openAPIIndex
	if !discovers || method == http.MethodHead || answer.StatusCode/100 != 2 {
		return answer, nil
	}
	defer answer.Body.Close()
	text, err := readDiscovery(answer)
	if err == nil {
		err = checkNames(text)
	}
	if err == nil && path == openAPIIndex {
		err = checkIndex(text)
	}
	if err != nil {
		return nil, fmt.Errorf("the hub refuses the site's list of APIs: %w", err)
	}
	checked := *answer
	checked.Body = io.NopCloser(bytes.NewReader(text))
	checked.Header.Del("Content-Encoding")
	if !strings.HasPrefix(checked.Header.Get("Content-Type"), "application/json;") { // the parameters name the kind of document
		checked.Header.Set("Content-Type", "application/json") // no other decoder may read it
	}
	return &checked, nil
}

func readDiscovery(answer *http.Response) (text []byte, err error) {
	var body io.Reader = answer.Body
	if answer.Header.Get("Content-Encoding") == "gzip" {
		if body, err = gzip.NewReader(body); err != nil {
			return nil, err
		}
	}
	switch text, err = io.ReadAll(io.LimitReader(body, maxDiscovery+1)); {
	case err != nil:
		return nil, err
	case len(text) > maxDiscovery:
		return nil, fmt.Errorf("it has more than %d MiB", maxDiscovery>>20)
	case !json.Valid(text):
		return nil, errors.New("it is not JSON")
	}
	return text, nil
}

// checkNames looks at each string, whichever field a client takes it for.
func checkNames(text []byte) error {
	for d := json.NewDecoder(bytes.NewReader(text)); ; {
		token, err := d.Token()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return errors.New("it is not valid")
		}
		if name, _ := token.(string); strings.Contains(name, "..") || strings.Contains(name, "%") {
			return errLeadsAway
		}
	}
}

// checkIndex is for clients that put the site's path only in front of the addresses that they expect.
func checkIndex(text []byte) error {
	var index struct {
		Paths map[string]struct{ ServerRelativeURL string }
	}
	if json.Unmarshal(text, &index) != nil {
		return errors.New("it is not valid")
	}
	for _, p := range index.Paths {
		if !strings.HasPrefix(p.ServerRelativeURL, "/"+openAPIIndex+"/") {
			return errLeadsAway
		}
	}
	return nil
}
