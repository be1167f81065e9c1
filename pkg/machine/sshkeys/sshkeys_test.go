package sshkeys

import (
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cairn-os/cairn/pkg/config/provision"
)

const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ5ZHTmHtSYkLbEHXXFXZUQhzzMS8jOtBJTVdRV/Zc6t "

// forge answers with its text, or fails if that is "down" or "deleted".
type forge struct{ atomic.Value }

func (f *forge) RoundTrip(r *http.Request) (*http.Response, error) {
	text, _ := f.Load().(string)
	if text == "down" || r.URL.String() != "https://github.com/ana.keys" {
		return nil, errors.New("offline")
	}
	if text == "deleted" {
		return &http.Response{StatusCode: http.StatusNotFound, Status: "404 Not Found", Body: http.NoBody, Request: r}, nil
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(text)), Request: r}, nil
}

func TestFetcher(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root, github := t.TempDir(), &forge{}
		if err := os.MkdirAll(filepath.Dir(provision.KeptKeys(root, "")), 0o700); err != nil {
			t.Fatal(err)
		}
		var lines atomic.Int32
		github.Store("down")
		f := Fetcher{Root: root, Entries: []string{key + "own", "github:ana"}, Say: func(string) { lines.Add(1) }, transport: github}
		if err := provision.SSHKeys(root, f.Entries); err != nil { // as init
			t.Fatal(err)
		}
		go f.Run(t.Context())
		for i, step := range []struct{ answer, want string }{
			{"down", key + "own\n"},
			{key + "a\r\n# " + key + "\n" + key + "b", key + "own\n" + key + "a\n" + key + "b\n"},
			{"<html>log in</html>", key + "own\n" + key + "a\n" + key + "b\n"},
			{key + "b\n", key + "own\n" + key + "b\n"},
			{"", key + "own\n"},
		} {
			github.Store(step.answer)
			time.Sleep(refresh + time.Hour)
			synctest.Wait()
			if got, _ := os.ReadFile(filepath.Join(root, "root/.ssh/authorized_keys")); string(got) != step.want || int(lines.Load()) != i+1 {
				t.Errorf("after %q: %q and %d lines on the console; want %q and %d", step.answer, got, lines.Load(), step.want, i+1)
			}
		}
		for _, step := range []struct{ answer, want string }{
			{key + "a", key + "own\n" + key + "a\n"},
			{key, key + "own\n" + key + "ana@github.com\n"}, // as GitHub serves it
			{"\ufeff" + strings.Replace(key, " ", "\t", 1) + "a\rfrom=\"a\" " + key + "b\r" + key[:60], key + "own\n" + key + "a\n"},
			{"deleted", key + "own\n"},
		} {
			github.Store(step.answer)
			time.Sleep(refresh + time.Hour)
			synctest.Wait()
			if got, _ := os.ReadFile(filepath.Join(root, "root/.ssh/authorized_keys")); string(got) != step.want {
				t.Errorf("after %q: %q; want %q", step.answer, got, step.want)
			}
		}
	})
}
