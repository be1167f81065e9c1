//go:build cgo && linux

package member

import (
	"context"
	"sync"
	"testing"
)

// patientThree starts three voters. The first leads, and the election timeout of the others is longer than any test waits.
func patientThree(t *testing.T) []*testNode {
	t.Helper()
	n, nodes := three(t)
	for i, name := range []string{"b", "c"} {
		nodes[i+1].stop()
		o := n.options(name)
		o.Latency = patience / 14
		nodes[i+1] = n.startWith(o)
		leaderOf(t, nodes...)
	}
	return nodes
}

func TestElectionWhenTheLeadersConnectionsEnd(t *testing.T) {
	nodes := patientThree(t)
	db := openDB(t, nodes[0])
	exec(t, db, "CREATE TABLE t (x)")
	exec(t, db, "INSERT INTO t VALUES (1)")
	nodes[0].stop()
	if got := count(t, leaderOf(t, nodes[1:]...)); got != 1 {
		t.Errorf("rows at the next leader = %d; want 1", got)
	}
}

func TestNoElectionWhenOneConnectionEnds(t *testing.T) {
	nodes := patientThree(t)
	before, err := nodes[0].Term()
	if err != nil {
		t.Fatal(err)
	}
	db := openDB(t, nodes[0])
	exec(t, db, "CREATE TABLE t (x)")
	// With writes, the connection also ends while the follower stores entries that it has to acknowledge.
	writing, stop := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop()
	writer.Go(func() {
		for writing.Err() == nil {
			if _, err := db.Exec("INSERT INTO t VALUES (1)"); err != nil {
				t.Errorf("write: %v", err)
				return
			}
		}
	})
	for range 30 {
		nodes[1].hangUp()
		eventually(t, func(context.Context) error { return nodes[1].accepts() })
		leaderOf(t, nodes...)
	}
	for _, n := range nodes {
		if after, err := n.Term(); err != nil || after != before {
			t.Errorf("term of %s = %d, %v; want %d as before", Name(n.ID()), after, err, before)
		}
	}
}
