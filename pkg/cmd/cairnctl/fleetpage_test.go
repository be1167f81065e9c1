package main

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/fleet"
	fleetpage "github.com/cairn-os/cairn/pkg/fleet/page"
)

func TestFleetPage(t *testing.T) {
	hubAt(t, nil)
	if _, errs, code := cairnctl(t, paths{}, "fleet", "page"); code != exitFailed || !strings.Contains(errs, "not a hub") {
		t.Errorf("without a hub: exit code %d, %q", code, errs)
	}
	shops := fleetpage.Page{Now: time.Now(), Sites: []fleet.Site{shop(1, fleet.Healthy)}}
	hubAt(t, map[string]any{"GET " + fleet.PagePath: http.HandlerFunc(shops.ServeHTTP)})
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)
	t.Setenv("PATH", temp) // no browser starts
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	printed, out, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer printed.Close()
	var errs strings.Builder
	done := make(chan int, 1)
	go func() {
		defer out.Close()
		done <- run(ctx, out, &errs, []string{"fleet", "page", "-o", "json"}, paths{})
	}()
	var address pageAddress
	if err := json.NewDecoder(printed).Decode(&address); err != nil || !strings.HasPrefix(address.URL, "http://127.0.0.1:") {
		t.Fatalf("the address is %q, %v", address.URL, err)
	}
	res, err := http.Get(address.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if body, _ := io.ReadAll(res.Body); !strings.Contains(string(body), "shop-1") {
		t.Errorf("the page is %s: %s", res.Status, body)
	}
	files, _ := filepath.Glob(temp + "/*/*")
	if len(files) != 1 {
		t.Fatalf("the browser's files are %q", files)
	}
	if info, err := os.Stat(files[0]); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the browser's file is %v, %v", info, err)
	}
	cancel()
	code := <-done
	if left, _ := os.ReadDir(temp); code != exitOK || len(left) > 0 || !strings.Contains(errs.String(), "Open the address yourself") {
		t.Errorf("exit code %d, %q, and %v is left", code, errs.String(), left)
	}
}
