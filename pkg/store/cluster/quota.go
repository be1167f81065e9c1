package cluster

import (
	"cmp"
	"context"
	"math"

	"github.com/cairn-os/cairn/pkg/store"
	"github.com/cairn-os/cairn/pkg/store/peer"
	"github.com/cairn-os/cairn/pkg/store/space"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

// ownQuota returns the quota that fits this machine. It may change, because the disk grows at the first boot.
func (c *Config) ownQuota() int64 {
	disk := int64(math.MaxInt64)
	if u, err := space.Look(c.Dir); err == nil && u.Size > 0 { // The Monitor logs the error.
		disk = u.Size
	}
	return store.QuotaFor(cmp.Or(c.Memory, math.MaxInt64), disk, c.Witness)
}

// quota returns the store's quota, and the name of the member that sets it. Each member holds all objects, so the smallest one
// decides, also while it is away.
func (ms *membership) quota(ctx context.Context) (limit int64, by string) {
	least := peer.Entry{Name: ms.config.Name, Quota: ms.config.ownQuota()}
	for id, e := range ms.addresses.entries() {
		// A member of an earlier release tells none.
		if e.Quota > 0 && e.Quota < least.Quota && id != ms.member.ID() && ms.isMember(ctx, id) {
			least = e
		}
	}
	return max(least.Quota, store.MinQuota), least.Name
}

// usage gives the leader's Backend the present quota, and returns how full it is.
func (ms *membership) usage(ctx context.Context, b *store.Backend) *storeapi.Usage {
	limit, by := ms.quota(ctx)
	b.SetQuota(limit)
	now := b.Usage()
	u := &storeapi.Usage{
		Used: now.Used, Quota: now.Quota, QuotaOf: by, NearQuota: now.Size == store.Shed, AtQuota: now.Size == store.Full, DiskFull: now.Disk == store.Full,
	}
	if now.Size != store.Relaxed {
		g, size := b.Largest()
		u.Largest = storeapi.Group{Resource: g.Resource, Namespace: g.Namespace, Size: size}
	}
	return u
}
