package join

import (
	"os"
	"slices"
	"testing"

	"github.com/cairn-os/cairn/pkg/cluster/membership"
)

func TestWasNameOf(t *testing.T) {
	const server, agent, witness = membership.Server, membership.Agent, membership.Witness
	of := func(name, identity string, role membership.Role) record {
		return record{NodeRecord: NodeRecord{Name: name, Identity: identity, Role: role}}
	}
	takenOver := func(r record) record { return r.keep(&record{NodeRecord: NodeRecord{Identity: "victim"}}) }
	for _, tt := range []struct {
		name      string
		have, now record
		want      bool
	}{
		{"renamed agent", of("old", "a", agent), of("new", "a", agent), true},
		{"renamed server", of("old", "a", server), of("new", "a", server), true},
		{"restored server", of("old", "former", server), of("new", "a", server), true},
		{"server that replaced another", takenOver(of("old", "a", server)), of("new", "a", server), true},
		{"same name", of("new", "a", agent), of("new", "a", agent), false},
		{"another agent", of("old", "b", agent), of("new", "a", agent), false},
		{"another server", of("old", "b", server), of("new", "a", server), false},
		{"agent with a former identity", of("old", "former", agent), of("new", "a", agent), false},
		{"agent with a server's identity", of("old", "a", server), of("new", "a", agent), false},
		{"agent that took the name of another", takenOver(of("old", "a", agent)), of("new", "a", agent), false},
		{"witness", of("old", "a", witness), of("new", "a", witness), false},
	} {
		stored, err := recordIn(tt.have.fill(nil))
		if err != nil {
			t.Fatal(err)
		}
		if got := stored.wasNameOf(tt.now, []string{"former"}); got != tt.want {
			t.Errorf("%s: wasNameOf = %v; want %v", tt.name, got, tt.want)
		}
	}
}

// TestRestoredServer has a membership without its identity, as a restore leaves it, and then another name.
func TestRestoredServer(t *testing.T) {
	c, o := newCluster(t), first(t)
	mustRun(t, o)
	was := identityOf(t, o)
	if err := Record(t.Context(), c.client, "old", was, membership.Server); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(o.identityFile()); err != nil {
		t.Fatal(err)
	}
	mustRun(t, o)
	o.Node = "new"
	m := mustRun(t, o)
	if !slices.Equal(m.FormerIdentities, []string{was}) {
		t.Errorf("former identities %v; want %s", m.FormerIdentities, was)
	}
	if err := Record(t.Context(), c.client, "new", m.Identity, membership.Server, m.FormerIdentities...); err != nil {
		t.Fatal(err)
	}
	r, err := getRecord(t.Context(), c.client, "new")
	if err != nil || !slices.Equal(r.Former, []FormerName{{Name: "old", Identity: was}}) {
		t.Errorf("record %+v, %v; want the former name old", r, err)
	}
}
