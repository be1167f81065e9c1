//go:build cgo

package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/cairn-os/cairn/pkg/problem"
	"github.com/cairn-os/cairn/pkg/store/space"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

func withBoard(c *Config) { c.Problems = new(problem.Board) }

// eventually waits until something is true of the node.
func (n *testNode) eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(formLimit); !ok(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%s: want that %s; its problems are %v", n.name, what, n.config.Problems.List())
		}
	}
}

// shows waits until the node's Board has the codes, and returns its problems. Without codes it waits until there is no error.
func (n *testNode) shows(t *testing.T, codes ...problem.Code) (got problem.List) {
	t.Helper()
	n.eventually(t, fmt.Sprint("it shows ", codes), func() bool {
		got = n.config.Problems.List()
		return got.Has(codes...) || len(codes) == 0 && len(got.Of(problem.Error)) == 0
	})
	return got
}

func TestStoreProblems(t *testing.T) {
	for _, tc := range []struct {
		name   string
		leader storeapi.Status
		own    bool
		want   []problem.Code
	}{
		{"an earlier release", storeapi.Status{}, false, nil},
		{"near the quota", storeapi.Status{Usage: &storeapi.Usage{NearQuota: true}}, false, []problem.Code{problem.StoreNearQuota}},
		{"at the quota", storeapi.Status{Usage: &storeapi.Usage{AtQuota: true}}, true, []problem.Code{problem.StoreAtQuota}},
		{"the leader's disk", storeapi.Status{Usage: &storeapi.Usage{DiskFull: true}}, false, []problem.Code{problem.StoreLeaderDiskFull}},
		{"the own disk", storeapi.Status{Usage: &storeapi.Usage{DiskFull: true}}, true, nil},
		{"a snapshot", storeapi.Status{SnapshotError: "hunter2"}, false, []problem.Code{problem.StoreSnapshotFailed}},
	} {
		got := storeProblems(tc.leader, tc.own)
		if !slices.Equal(got.Codes(), tc.want) || strings.Contains(fmt.Sprint(got), "hunter2") {
			t.Errorf("%s: %v; want %v, without the error's text", tc.name, got, tc.want)
		}
	}
}

func TestDiskProblems(t *testing.T) {
	low, full, borrowed := space.Level{State: space.Low}, space.Level{State: space.Exhausted}, space.Level{State: space.Low, Borrowed: true}
	for short, want := range map[space.Shortage][]problem.Code{
		{}:                         nil,
		{Bytes: low}:               {problem.StoreDiskLow},
		{Bytes: borrowed}:          {problem.StoreDiskFull},
		{Inodes: full}:             {problem.StoreNoInodes},
		{Bytes: full, Inodes: low}: {problem.StoreDiskFull, problem.StoreInodesLow},
	} {
		if got := diskProblems(short, false).Codes(); !slices.Equal(got, want) {
			t.Errorf("diskProblems(%+v) = %v; want %v", short, got, want)
		}
	}
}

// TestSmallestServerSetsQuota fills a store whose smallest server does not lead, and is away in the end.
func TestSmallestServerSetsQuota(t *testing.T) {
	c := newTestCluster(t)
	for _, memory := range []int64{16 << 30, 16 << 30, 1 << 30} {
		c.add(withBoard, func(o *Config) { o.Memory = memory })
	}
	c.roles(c.nodes[0], "n1 voter", "n2 voter", "n3 voter")
	c.nodes[1].eventually(t, "the quota is the 32 MiB of n3", func() bool {
		s, err := c.status(c.nodes[1])
		return err == nil && s.Usage != nil && s.Usage.Quota == 32<<20 && s.Usage.QuotaOf == "n3"
	})
	client := c.client(t, c.nodes[1])
	key, value := func(i int) string { return fmt.Sprint("/registry/configmaps/shop/", i) }, strings.Repeat("x", 1<<20)
	for i := range 32 {
		if _, err := client.Put(t.Context(), key(i), value); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range c.nodes {
		if got := n.shows(t, problem.StoreAtQuota); !strings.Contains(fmt.Sprint(got), "`kubectl get configmaps -n shop`") {
			t.Errorf("%s: %v; want a remedy that finds the ConfigMaps", n.name, got)
		}
	}

	c.halt(c.nodes[2])
	c.halt(c.nodes[0])
	c.start(c.nodes[0])
	client = c.client(t, c.leader())
	if _, err := client.Put(t.Context(), key(32), value); !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Errorf("a write while the smallest server is away: %v; want no space", err)
	}
	for i := range 10 {
		if _, err := client.Txn(t.Context()).Then(clientv3.OpGet(key(i)), clientv3.OpDelete(key(i))).Commit(); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range c.nodes[:2] {
		n.shows(t)
	}
}
