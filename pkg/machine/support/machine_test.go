package support

import (
	"strings"
	"testing"

	"github.com/cairn-os/cairn/pkg/boot/status"
)

func TestClusterCollectors(t *testing.T) {
	store := []status.Process{{Name: "store"}}
	const (
		upgrades = "upgrade/status.txt upgrade/history.json "
		stores   = "store/status.txt store/snapshots.txt "
		server   = "kubernetes/containers.txt kubernetes/cluster.txt kubernetes/nodes.jsonl kubernetes/pods.jsonl kubernetes/events.jsonl"
	)
	for _, tt := range []struct {
		name   string
		status status.Status
		want   string
	}{
		{"a server", status.Status{Role: "server", Slot: status.Slot{Name: "a"}, Processes: store}, upgrades + stores + server},
		{"a server without slots and store", status.Status{Role: "server"}, server},
		{"an agent", status.Status{Role: "agent", Slot: status.Slot{Name: "a"}}, upgrades + "kubernetes/containers.txt kubernetes/nodes.jsonl kubernetes/pods.jsonl"},
		{"a witness", status.Status{Role: "witness", Slot: status.Slot{Name: "a"}, Processes: store}, upgrades + stores},
		{"an idle machine", status.Status{Role: "server", Config: &status.Config{Idle: status.IdleWrong}}, ""},
		{"nobody answers", status.Status{}, upgrades + stores + server},
	} {
		var names []string
		for _, c := range (Machine{Root: t.TempDir()}).clusterCollectors(tt.status) {
			names = append(names, c.Name)
		}
		if got := strings.Join(names, " "); got != strings.TrimSpace(tt.want) {
			t.Errorf("%s:\n got %s\nwant %s", tt.name, got, tt.want)
		}
	}
}

func TestFirstWritable(t *testing.T) {
	dir := t.TempDir()
	if got := firstWritable(dir+"/absent", dir, "last"); got != dir {
		t.Errorf("firstWritable = %s; want %s", got, dir)
	}
	if got := firstWritable(dir+"/absent", "last"); got != "last" {
		t.Errorf("firstWritable = %s; want the last", got)
	}
}
