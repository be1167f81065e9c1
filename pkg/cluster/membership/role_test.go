package membership

import (
	"os"
	"path/filepath"
	"testing"
)

// TestReservedMemory also holds that a machine which is too small for its role keeps something for pods: a kubelet that has
// nothing to give does not start.
func TestReservedMemory(t *testing.T) {
	for _, tt := range []struct {
		role        Role
		total, want int64 // MiB
	}{
		{Server, 1024, 456}, {Server, 2048, 712}, {Server, 8192, 1096}, {Server, 65536, 1608}, {Server, 512, 256},
		{Agent, 512, 182}, {Agent, 1024, 214}, {Agent, 8192, 662}, {Agent, 256, 128},
	} {
		if got := tt.role.ReservedMemory(tt.total<<20) >> 20; got != tt.want {
			t.Errorf("%s with %d MiB reserves %d MiB; want %d", tt.role, tt.total, got, tt.want)
		}
	}
}

func TestRoleOf(t *testing.T) {
	path := filepath.Join(t.TempDir(), "membership.json")
	if got := RoleOf(path, Agent); got != Agent {
		t.Errorf("RoleOf before joining = %s; want what is configured, agent", got)
	}
	m := &Membership{Role: Server, Node: "shop-1", Founded: true, Settings: DefaultSettings()}
	if err := m.Save(path); err != nil {
		t.Fatal(err)
	}
	if got := RoleOf(path, Agent); got != Server {
		t.Errorf("RoleOf a server whose configuration says agent = %s; want server", got)
	}
	if err := os.WriteFile(path, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := RoleOf(path, Witness); got != Witness {
		t.Errorf("RoleOf a damaged membership = %s; want what is configured, witness", got)
	}
}
