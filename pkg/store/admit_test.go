package store

import (
	"math"
	"testing"
)

// TestAdmit tells up to which size a store accepts a write, once it has grown beyond its quota step by step.
func TestAdmit(t *testing.T) {
	const limit, always = 100 << 20, 200
	for _, tc := range []struct {
		name  string
		d     demand
		below int64 // percent of the quota
	}{
		{"an event", demand{"/registry/events/a/1", 500, 0}, 90},
		{"a ConfigMap", demand{"/registry/configmaps/a/1", 500, 0}, 100},
		{"a namespace", demand{"/registry/namespaces/a", 500, 0}, 100},
		{"a ConfigMap grows much", demand{"/registry/configmaps/a/1", 50_000, 500}, 100},
		{"a large ConfigMap of the system", demand{"/registry/configmaps/kube-system/1", 900_000, 0}, 100},
		{"a large pod", demand{"/registry/pods/a/1", 900_000, 0}, 100},
		{"a pod", demand{"/registry/pods/a/1", 3000, 0}, 110},
		{"a node's images", demand{"/registry/minions/a", 15_000, 3000}, 110},
		{"a built-in role", demand{"/registry/clusterroles/system:new", 3000, 0}, 110},
		{"a Secret of the system", demand{"/registry/secrets/kube-system/1", 3000, 0}, 110},
		{"an application's lease", demand{"/registry/leases/a/1", 500, 0}, 110},
		{"a controller's lease", demand{"/registry/leases/kube-system/1", 500, 0}, 120},
		{"an API server's lease", demand{"/registry/masterleases/10.0.0.1", 100, 0}, 120},
		{"the record of compactions", demand{compactKeyStored, 30, 0}, 120},
		{"a namespace's status", demand{"/registry/namespaces/a", 2000, 500}, 120},
		{"a deletion timestamp", demand{"/registry/pods/a/1", 3030, 3000}, 130},
		{"scale", demand{"/registry/deployments/a/1", 3100, 3000}, 130},
		{"a lease is renewed", demand{"/registry/leases/a/1", 500, 500}, always},
		{"a ConfigMap shrinks", demand{"/registry/configmaps/a/1", 800_000, 900_000}, always},
	} {
		q := newQuota(limit)
		for percent := int64(80); percent < always; percent++ {
			if err := q.admit(limit/100*percent, tc.d); (err == nil) != (percent < tc.below) {
				t.Errorf("%s at %d %%: %v; want success below %d %%", tc.name, percent, err, tc.below)
			}
		}
	}
}

func TestMarginsOnFullDisk(t *testing.T) {
	q := newQuota(MaxQuota)
	q.update(func(u *Usage) { u.Used, u.Disk = 1<<20, Full })
	pod, mark := demand{"/registry/pods/a/1", 3000, 0}, demand{"/registry/pods/a/1", 3030, 3000}
	if q.admit(1<<20, pod) != nil || q.admit(1<<20+diskStep, pod) == nil || q.admit(1<<20+diskStep, mark) != nil {
		t.Error("want that pods fit the first margin only, and their deletion beyond it")
	}
	large, accepted := demand{"/registry/configmaps/a/1", 1 << 20, 1 << 20}, 0
	for range 100 {
		if q.admit(1<<20, large) == nil {
			accepted++
		}
	}
	if accepted != diskRewrites>>20 {
		t.Errorf("an object of 1 MiB was written %d times; want %d", accepted, diskRewrites>>20)
	}
}

// TestPlanCountsItsOwnWrites: writes that share a transaction do not overrun the quota together.
func TestPlanCountsItsOwnWrites(t *testing.T) {
	var batch []*write
	for _, key := range []string{"a", "b", "c"} {
		batch = append(batch, &write{operation: create, key: key, plain: make([]byte, 600)})
	}
	batch = append(batch, &write{operation: remove, key: "a"}, batch[2])
	rows, outs := plan(newIndex(), batch, newQuota(1000).admit)
	if len(rows) != 4 || outs[2].err == nil || outs[4].id != 4 {
		t.Errorf("outcomes %+v; want that c is refused until a is deleted", outs)
	}
}

func TestQuotaFor(t *testing.T) {
	const mib, gib = 1 << 20, 1 << 30
	for _, tc := range []struct {
		memory, disk int64
		witness      bool
		want         int64
	}{
		{940 * mib, 30 * gib, false, 32 * mib},
		{1950 * mib, 30 * gib, false, 60 * mib},
		{64 * gib, 500 * gib, false, min(256*mib, math.MaxInt/16>>20<<20)},
		{64 * gib, 2 * gib, false, 64 * mib},
		{512 * mib, 30 * gib, true, 64 * mib},
	} {
		if got := QuotaFor(tc.memory, tc.disk, tc.witness); got != tc.want {
			t.Errorf("QuotaFor(%d, %d, %t) = %d; want %d", tc.memory, tc.disk, tc.witness, got, tc.want)
		}
	}
}

func TestGroupOf(t *testing.T) {
	for key, want := range map[string]Group{
		"/registry/configmaps/shop/a.b":                   {"configmaps", "shop"},
		"/registry/services/specs/shop/a":                 {"services", "shop"},
		"/registry/services/endpoints/shop/a":             {"endpoints", "shop"},
		"/registry/minions/till.example.com":              {"nodes", ""},
		"/registry/helm.cattle.io/helmcharts/shop/a":      {"helmcharts.helm.cattle.io", "shop"},
		"/registry/cert-manager.io/clusterissuers/public": {"clusterissuers.cert-manager.io", ""},
		compactKeyStored:                                  {},
	} {
		if got := groupOf(key); got != want {
			t.Errorf("groupOf(%q) = %+v; want %+v", key, got, want)
		}
	}
}
