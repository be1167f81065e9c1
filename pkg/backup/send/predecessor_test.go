package send

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/backup/target"
	"github.com/cairn-os/cairn/pkg/boot/restore"
	"github.com/cairn-os/cairn/pkg/cluster/atrest"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
)

// TestReplacement lets a server send a backup and die. Then another machine sends more than the retention to the same folder.
func TestReplacement(t *testing.T) {
	host, err := os.Hostname()
	must(t, err)
	host = strings.ToLower(host)
	server := func(folder, clusterKey string) Sender {
		s := newSender(t)
		s.Config.Hostname, s.Config.Cairn.Backup.Folder = host, folder
		s.Write = func(context.Context, io.Writer, backup.Keys) (backup.Summary, error) { return backup.Summary{}, nil }
		must(t, errors.Join(os.MkdirAll(s.Root+layout.ServerDir, 0o700), os.WriteFile(s.Root+atrest.Path, []byte(clusterKey), 0o600)))
		return s
	}
	send := func(s Sender) (name, predecessor string) {
		folder, err := target.Open(s.Config, func() {})
		must(t, err)
		record, err := s.machine().Begin(time.Now())
		must(t, err)
		sent, err := s.deliver(t.Context(), folder, record, func() {})
		must(t, err)
		return sent.Name, sent.Predecessor
	}
	for _, tt := range []struct {
		name, cluster string
		prepare       func(s *Sender)
		aside         bool
	}{
		{"a blank server", "new", func(*Sender) {}, true},
		{"one that makes up its name", "new", func(s *Sender) { s.Config.Hostname = "" }, true},
		{"one that has joined the cluster, or restored it", "old", func(*Sender) {}, false},
		{"one that has restored a cluster without a mark", "new", func(s *Sender) { must(t, os.MkdirAll(s.Root+restore.ReplacedDir, 0o700)) }, false},
		{"another shop", "new", func(s *Sender) { s.Config.Hostname = "other-" + host }, false},
		{"an agent", "", func(s *Sender) { s.Config.Cairn.Role = config.RoleAgent }, false},
		{"the owner wants a new cluster", "new", func(s *Sender) {
			send(*s)
			once := *s
			once.NewCluster = true
			send(once)
		}, false},
		{"the owner has said so on another server", "new", func(s *Sender) {
			send(*s)
			other := server(s.Config.Cairn.Backup.Folder, "new")
			other.NewCluster = true
			send(other)
		}, false},
	} {
		dir := t.TempDir() + "/not-made-yet"
		dead, _ := send(server(dir, "old"))
		s := server(dir, tt.cluster)
		tt.prepare(&s)
		for range 3 {
			if name, predecessor := send(s); (predecessor == dead) != tt.aside || strings.HasPrefix(name, target.AsidePrefix) != tt.aside {
				t.Errorf("%s sends %s after %q; want it set aside: %v", tt.name, name, predecessor, tt.aside)
			}
		}
		if _, err := os.Stat(dir + "/" + dead); err != nil {
			t.Errorf("%s has removed the dead server's backup: %v", tt.name, err)
		}
		folder, err := target.Open(s.Config, func() {})
		must(t, err)
		all, err := folder.List(t.Context())
		must(t, err)
		if chosen, _, err := (target.Fetcher{}).Choose(all, s.Config); tt.aside && (chosen.Name != dead || len(all) != 3) {
			t.Errorf("after %s a workstation takes %s of %v, %v; want %s, and two that are set aside", tt.name, chosen.Name, all, err, dead)
		}
	}
}
