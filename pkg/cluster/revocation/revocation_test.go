package revocation

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

var monday = time.Date(2027, 1, 4, 9, 0, 0, 0, time.UTC)

func open(t *testing.T, path string) *List {
	t.Helper()
	l, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestListOutlivesItsProcess(t *testing.T) {
	path := filepath.Join(t.TempDir(), "server", FileName)
	want := []Revocation{
		{Kind: Kubeconfig, ID: "a", Time: monday, Expires: monday.Add(-KeepExpired), User: "carl"},
		{Kind: Token, ID: "a", Time: monday},
		{Kind: Node, ID: "b", Time: monday.Add(time.Hour), Node: "till", Tokens: map[string][]byte{"a": {}, "config": {1}}},
	}
	l := open(t, path)
	for _, r := range append(want, Revocation{Kind: Token, ID: "obsolete", Expires: monday.Add(-KeepExpired - time.Second)}) {
		l.Add(r)
	}
	if l.Save(monday) == nil {
		t.Fatal("Save succeeds without a directory")
	}
	if err := os.Mkdir(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := l.Save(monday); err != nil {
		t.Fatal(err)
	}
	l = open(t, path)
	if diff := cmp.Diff(want, l.Current(monday)); diff != "" || l.Has(Token, "obsolete") || !l.Has(Token, "a") || l.Has(Node, "a") {
		t.Errorf("the list after a restart (-want +got):\n%s", diff)
	}

	// Each start adds all again, and must not wear the disk.
	_ = os.Remove(path)
	l.Add(want[0])
	if err := l.Save(monday); err != nil || len(open(t, path).Current(monday)) > 0 {
		t.Errorf("Save without a change writes, or fails: %v", err)
	}
}

func TestDamagedListIsReplaced(t *testing.T) {
	path := filepath.Join(t.TempDir(), FileName)
	if err := os.WriteFile(path, []byte(`[{"kind":`), 0o600); err != nil {
		t.Fatal(err)
	}
	l, err := Open(path)
	if err == nil {
		t.Error("Open reports no damage")
	}
	if err := l.Save(monday); err != nil {
		t.Fatal(err)
	}
	open(t, path)
}
