package target

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/cairn-os/cairn/pkg/config"
)

// newBucket returns a bucket with a rate limit, on a server that keeps the names of objects. It lists them only if it may.
func newBucket(t *testing.T, mayList bool) Target {
	var keys sync.Map
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodPut:
			if body, _ := io.ReadAll(r.Body); string(body) != markText || r.Header.Get("Content-Md5") == "" {
				t.Errorf("PUT of %q with %v; want the mark, and its MD5 for a bucket with object lock", body, r.Header)
			}
			keys.Store(strings.TrimPrefix(r.URL.Path, "/shop/"), true)
		case !mayList:
			http.Error(w, "<Error><Code>AccessDenied</Code></Error>", http.StatusForbidden)
		default:
			fmt.Fprint(w, "<ListBucketResult>")
			for key := range keys.Range {
				if strings.HasPrefix(key.(string), r.URL.Query().Get("prefix")) {
					fmt.Fprintf(w, "<Contents><Key>%s</Key></Contents>", key)
				}
			}
			fmt.Fprint(w, "</ListBucketResult>")
		}
	}))
	t.Cleanup(server.Close)
	c := new(config.Config)
	c.Cairn.Backup.RateLimitText = "1MB"
	c.Cairn.Backup.S3 = config.S3{Endpoint: server.URL, Bucket: "shop", Folder: "0421", Region: "eu", AccessKey: "a", SecretKey: "b"}
	b, err := Open(c, func() {})
	must(t, err)
	return b
}

func TestMark(t *testing.T) {
	for name, target := range map[string]Target{"folder": folderWith(t), "bucket": newBucket(t, true)} {
		must(t, errors.Join(target.Mark(t.Context(), "aa"), target.Mark(t.Context(), "aa")))
		for cluster, want := range map[string]bool{"aa": true, "bb": false} {
			if got, err := target.Marked(t.Context(), cluster); got != want || err != nil {
				t.Errorf("%s: Marked(%s) = %v, %v; want %v", name, cluster, got, err, want)
			}
		}
		if all, err := target.List(t.Context()); len(all) > 0 || err != nil {
			t.Errorf("%s: List = %v, %v; want no backup", name, all, err)
		}
	}
}

func TestListWithoutRight(t *testing.T) {
	if _, err := newBucket(t, false).List(t.Context()); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("List = %v; want fs.ErrPermission", err)
	}
}
