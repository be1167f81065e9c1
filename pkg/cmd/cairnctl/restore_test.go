//go:build linux

package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/stage"
	"github.com/cairn-os/cairn/pkg/cluster/membership"
	"github.com/cairn-os/cairn/pkg/config/sources"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// TestPromoteFromBucket promotes an agent by nothing but the dead server's config file.
func TestPromoteFromBucket(t *testing.T) {
	const passphrase, name = "oven tulip gravel monday", "cairn-office-20270101T120000Z-3fa91c2b-7.age"
	file := frozen.Read(t, "backup/1.0/server.age")
	b, err := backup.Open(bytes.NewReader(file), backup.PassphraseIdentity(func() (string, error) { return passphrase, nil }))
	if err != nil {
		t.Fatal(err)
	}
	bucket := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/shop/"+name {
			http.ServeContent(w, r, name, time.Now(), bytes.NewReader(file))
			return
		}
		fmt.Fprintf(w, "<ListBucketResult><Contents><Key>%s</Key><Size>%d</Size></Contents></ListBucketResult>", name, len(file))
	}))
	defer bucket.Close()
	member, err := (&membership.Membership{Role: membership.Agent, Node: "till", Servers: []string{"127.0.0.1:1"}, Settings: membership.DefaultSettings()}).Encode()
	if err != nil {
		t.Fatal(err)
	}
	p, init := world(t)
	p.root, p.storeProgram = t.TempDir(), "true"
	plant(t, p.root, map[string]string{
		release.Path: fmt.Sprintf(`{"kubernetes": %q}`, b.Header.Kubernetes), "/proc/meminfo": "MemTotal: 2097152 kB\n", sources.Effective: "",
		membership.Path: string(member), layout.AgentTLSDir + "/server-ca.crt": string(b.Keys["server/tls/server-ca.crt"]),
		layout.TempDir + "/server.yaml": fmt.Sprintf(
			"cairn: {backup: {passphrase: %s, s3: {endpoint: %q, bucket: shop, region: eu, access_key: a, secret_key: b}}}", passphrase, bucket.URL),
	})
	serverFile := p.root + layout.TempDir + "/server.yaml"
	// With --force the command asks nobody at the addresses in the backup.
	for _, tt := range []struct {
		args []string
		want string
	}{
		{nil, "name the FILE"},
		{[]string{"--config", serverFile}, "--config goes only with --promote"},
		{[]string{"--promote", "--config", serverFile, "monday.age"}, "without FILE"},
		{[]string{"--promote"}, "cairn.backup has no target"},
		{[]string{"--promote", t.TempDir()}, "found no backup"},
		{[]string{"--promote", "--config", serverFile}, "nothing was changed"},
	} {
		if _, errs, code := cairnctl(t, p, append([]string{"restore", "--force"}, tt.args...)...); code == exitOK || !strings.Contains(errs, tt.want) {
			t.Errorf("restore %v: exit code %d, %s; want %q", tt.args, code, errs, tt.want)
		}
	}
	if len(init.told) > 0 {
		t.Fatalf("a restore that failed told init to %s", <-init.told)
	}
	out, errs, code := cairnctl(t, p, "restore", "--force", "--promote", "--config", serverFile, "--yes", "--output", "json")
	var result stage.Result
	if err := json.Unmarshal([]byte(out), &result); err != nil || code != exitOK || !result.Promoted || !strings.Contains(errs, "Taking "+name) {
		t.Fatalf("exit code %d, %s%s; want a promotion from %s", code, errs, out, name)
	}
	if left, _ := os.ReadDir(p.root + layout.TempDir); len(left) != 1 {
		t.Errorf("%s has %v; want no download", layout.TempDir, left)
	}
}
