package storage

import (
	"errors"
	"os"
	"slices"
	"time"

	"github.com/gofrs/flock"
	corev1 "k8s.io/api/core/v1"

	"github.com/cairn-os/cairn/pkg/cluster/volumes"
)

// stagedPatience is how long unpacked files wait for their volume. A recovery binds it right after it has unpacked them.
const stagedPatience = 10 * time.Minute

// followRecoveries does a node's part of recoveries: it puts recovered files in place, moves those that they supersede to the trash, and
// deletes what an interrupted recovery has left.
func (k *Keeper) followRecoveries() {
	k.changing.Lock()
	defer k.changing.Unlock()
	l := k.list()
	var failed error
	for _, v := range l.Volumes {
		if pv := cached[corev1.PersistentVolume](k.volumes, v.Name); pv != nil && recoveryOf(pv) != "" && v.MadeByProvisioner() {
			failed = errors.Join(failed, k.followRecovery(l, v, recoveryOf(pv)))
		}
	}
	if failed == nil {
		failed = k.dropStaged(l.Staged())
	}
	if failed != nil {
		k.Log.Error("recovery of a volume not completed", "error", failed)
	}
}

func recoveryOf(v *corev1.PersistentVolume) string { return v.Annotations[volumes.RecoveryAnnotation] }

func (k *Keeper) followRecovery(l volumes.List, v volumes.Volume, id string) error {
	if v.Node == k.Node {
		placed, err := l.PlaceRecovered(v, id)
		if placed && err == nil {
			k.Log.Info("volume recovered from a backup", "claim", v.ClaimName())
		}
		return err
	}
	dirs, _ := l.Scan() // a disk that fails must not hide the others
	i := slices.IndexFunc(dirs, func(d volumes.Directory) bool { return d.Name == v.Name && d.State == volumes.Elsewhere })
	if i < 0 {
		return nil
	}
	moved, err := dirs[i].Supersede(id, time.Now())
	if moved && err == nil {
		k.Log.Warn("volume was recovered on another node; its files here are in the trash", "claim", v.ClaimName(), "node", v.Node)
	}
	return err
}

// dropStaged deletes unpacked files, unless their recovery may still be under way.
func (k *Keeper) dropStaged(paths []string) error {
	if len(paths) == 0 {
		return nil
	}
	if info, err := os.Stat(k.StagingLock); err == nil && time.Since(info.ModTime()) < stagedPatience {
		return nil
	}
	lock := flock.New(k.StagingLock)
	if locked, err := lock.TryLock(); !locked {
		return err
	}
	defer lock.Close()
	var err error
	for _, path := range paths {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}
