package storage

import (
	"cmp"
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/kube/changes"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// capacityInterval is how often the node compares its volumes with their capacity.
	capacityInterval = 30 * time.Second
	// restFactor bounds the cost of many files: a volume is measured again only after so many times as long as that took.
	restFactor = 500
)

// watchCapacity reports the volumes of this node that use more than their capacity, until ctx ends.
func (k *Keeper) watchCapacity(ctx context.Context) {
	const topic = "capacity"
	defer k.Problems.Set(topic)
	var m meter
	for {
		own := slices.DeleteFunc(changes.List[corev1.PersistentVolume](k.volumes), func(pv *corev1.PersistentVolume) bool {
			return !isLocalPath(pv) || nodeOf(pv) != k.Node || pv.Status.Phase != corev1.VolumeBound
		})
		k.Problems.Set(topic, m.check(ctx, own, time.Now())...)
		if retry.Pause(ctx, capacityInterval) != nil {
			return
		}
	}
}

// meter remembers what volumes used when they were last measured.
type meter struct{ readings map[string]reading }

type reading struct {
	used  int64
	short bool      // the disk was short of room
	due   time.Time // of the next one
}

// check returns a problem for each volume that uses more than its capacity. A volume is measured when that is due, and when its disk has
// become short or has recovered.
func (m *meter) check(ctx context.Context, all []*corev1.PersistentVolume, now time.Time) (found problem.List) {
	readings := map[string]reading{}
	for _, pv := range all {
		path, capacity := directory(pv), pv.Spec.Capacity.Storage()
		disk, err := volumes.FileSystemOf(path)
		if err != nil || disk.Size.Bytes-disk.Free.Bytes <= capacity.Value() {
			continue // the status reports a missing directory; and no volume uses more than its whole disk
		}
		r := m.readings[path]
		if !now.Before(r.due) || r.short != disk.IsShort() {
			began := time.Now()
			used, _ := volumes.DiskUsage(ctx, path) // what can be read counts
			r = reading{used.Bytes, disk.IsShort(), now.Add(restFactor * time.Since(began))}
		}
		if readings[path] = r; r.used <= capacity.Value() {
			continue
		}
		const gib = 1 << 30
		p := problem.VolumeOverCapacity.New("PersistentVolumeClaim "+describe(pv).ClaimName(), "its volume uses %d MiB, and its capacity is %s", (r.used-1)>>20+1, capacity).
			WithRemedy("Delete files in %s, or allow it more with `kubectl patch pv %s -p '{\"spec\":{\"capacity\":{\"storage\":\"%dGi\"}}}'`.", path, pv.Name, 2*r.used/gib+1)
		if r.short {
			p = p.WithRemedy("Its disk has less than 10%% free. Delete files in %s, or the claim.", path)
			p.Severity = problem.Error
		}
		found = append(found, p)
	}
	m.readings = readings
	slices.SortFunc(found, func(a, b problem.Problem) int { return cmp.Compare(a.Object, b.Object) })
	return found
}
