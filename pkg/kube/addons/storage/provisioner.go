package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/kube/changes"
)

// provisioner creates the directories of a node's new volumes, and moves those of released ones to the trash.
type provisioner struct{ *Keeper }

var (
	_ controller.Qualifier     = provisioner{}
	_ controller.DeletionGuard = provisioner{}
)

// ShouldProvision also takes claims without a node. The library passes those on only if their class binds at once, which is an error.
func (p provisioner) ShouldProvision(_ context.Context, c *corev1.PersistentVolumeClaim) bool {
	node := c.Annotations[selectedNode]
	return node == p.Node || node == ""
}

func (p provisioner) ShouldDelete(_ context.Context, v *corev1.PersistentVolume) bool {
	return directory(v) != "" && nodeOf(v) == p.Node
}

func (p provisioner) Provision(_ context.Context, o controller.ProvisionOptions) (*corev1.PersistentVolume, controller.ProvisioningState, error) {
	path, err := p.create(o)
	if err != nil {
		return nil, controller.ProvisioningFinished, err
	}
	source := corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: path}}
	if volumeType(o) == "hostpath" { // a missing directory must stop the pod, and not give it an empty one
		source = corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path, Type: ptr.To(corev1.HostPathDirectory)}}
	}
	return &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: o.PVName}, Spec: corev1.PersistentVolumeSpec{
		PersistentVolumeSource:        source,
		PersistentVolumeReclaimPolicy: ptr.Deref(o.StorageClass.ReclaimPolicy, corev1.PersistentVolumeReclaimDelete),
		MountOptions:                  o.StorageClass.MountOptions,
		AccessModes:                   o.PVC.Spec.AccessModes,
		Capacity:                      corev1.ResourceList{corev1.ResourceStorage: o.PVC.Spec.Resources.Requests[corev1.ResourceStorage]},
		NodeAffinity:                  affinity(p.Node),
	}}, controller.ProvisioningFinished, nil
}

// volumeType returns the type of PersistentVolume that the annotations of Rancher's provisioner ask for, in lower case.
func volumeType(o controller.ProvisionOptions) string {
	return strings.ToLower(cmp.Or(o.PVC.Annotations["volumeType"], o.StorageClass.Annotations["defaultVolumeType"], "local"))
}

// create makes the directory of a volume. It is on the disk before the cluster learns of it.
func (p provisioner) create(o controller.ProvisionOptions) (string, error) {
	if o.SelectedNodeName != p.Node {
		return "", fmt.Errorf("the StorageClass %s needs volumeBindingMode: WaitForFirstConsumer", o.StorageClass.Name)
	}
	if o.PVC.Spec.Selector != nil || o.PVC.Spec.DataSourceRef != nil {
		return "", errors.New("a local volume begins empty; remove selector and dataSource from the claim")
	}
	for _, mode := range o.PVC.Spec.AccessModes {
		if mode != corev1.ReadWriteOnce && mode != corev1.ReadWriteOncePod {
			return "", fmt.Errorf("a local volume is on one node and cannot be %s; use ReadWriteOnce, or a volume on a file server", mode)
		}
	}
	if kind := volumeType(o); kind != "local" && kind != "hostpath" {
		return "", fmt.Errorf("the annotations volumeType and defaultVolumeType must be local or hostPath, not %s", kind)
	}
	dir := p.Dir
	for name, value := range o.StorageClass.Parameters {
		if name != nodePath || !filepath.IsAbs(value) {
			return "", fmt.Errorf("the StorageClass %s has the parameter %s: %s; only nodePath is supported, with an absolute path", o.StorageClass.Name, name, value)
		}
		dir = value
	}
	if err := p.checkNew(o.PVC); err != nil {
		return "", err
	}
	// dir must exist: a missing nodePath is a disk that is not mounted.
	path := filepath.Join(dir, volumes.DirectoryName(o.PVName, o.PVC.Namespace, o.PVC.Name))
	return path, volumes.MakeDirectory(path)
}

// checkNew returns an error if the claim must not get an empty volume, because its files are on this machine.
func (p provisioner) checkNew(c *corev1.PersistentVolumeClaim) error {
	p.changing.Lock()
	defer p.changing.Unlock()
	for _, v := range changes.List[corev1.PersistentVolume](p.volumes) {
		if ref := v.Spec.ClaimRef; ref != nil && ref.UID == c.UID {
			return fmt.Errorf("the volume %s is meant for this claim", v.Name)
		}
	}
	dirs, _ := p.list().Scan() // a disk that fails must not stop volumes on the others
	if d, found := volumes.Predecessor(dirs, c.Namespace+"/"+c.Name); found {
		return fmt.Errorf("the node %s has files of an earlier claim with this name; there, run 'cairnctl volumes restore %s' to use them, "+
			"or 'cairnctl volumes create-empty %s' to start without them", p.Node, d.ID, d.ClaimName())
	}
	return nil
}

func (p provisioner) Delete(_ context.Context, v *corev1.PersistentVolume) error {
	path := directory(v)
	if !describe(v).MadeByProvisioner() {
		return fmt.Errorf("%s was not made for this volume and stays; delete the PersistentVolume yourself", path)
	}
	err := volumes.Discard(path, time.Now())
	if errors.Is(err, syscall.ENOSPC) {
		return fmt.Errorf("the disk has no room to move %s to the trash, so it stays until there is some; "+
			"to delete its files now, run 'kubectl delete pv %[2]s', then 'cairnctl volumes remove %[2]s' on its machine", path, v.Name)
	}
	return err
}
