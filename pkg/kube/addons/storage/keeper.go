package storage

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreinformers "k8s.io/client-go/informers/core/v1"
	storageinformers "k8s.io/client-go/informers/storage/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/kube/changes"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/linux/rootsocket"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// settle is how long the node collects changes before it writes its list. A new volume brings about ten.
	settle = 300 * time.Millisecond
	// recheck is how often the node repeats a write that may have failed.
	recheck = time.Minute
)

// Options describe a node and say where its files are.
type Options struct {
	Client   kubernetes.Interface // with the kubelet's rights
	Node     string
	Server   bool // the node also looks for volumes whose Node is gone
	Dir      string
	ListPath string
	Socket   string
	// StagingLock is volumes.StagingLock, except in tests.
	StagingLock string
	Log         *slog.Logger
	Problems    *problem.Board // may be nil
}

// Keeper looks after the volumes of one node.
type Keeper struct {
	Options
	volumes, claims, classes cache.SharedIndexInformer
	nodes                    cache.SharedIndexInformer // nil on an agent
	pods                     cache.SharedIndexInformer // of this node
	provisioning             *controller.ProvisionController

	changing sync.Mutex // held while a request moves directories
	saving   sync.Mutex // held while the list is made and written
}

// NewKeeper returns a Keeper that records events until ctx ends. It sends no request before Run.
//
// Call it before any Kubernetes client of the process is in use. The provisioner's library writes to client-go's global scheme, which
// has no lock, and Go ends a process that decodes an object at that moment.
func NewKeeper(ctx context.Context, o Options) *Keeper {
	k := &Keeper{
		Options: o,
		volumes: coreinformers.NewPersistentVolumeInformer(o.Client, controller.DefaultResyncPeriod, cache.Indexers{}),
		claims:  coreinformers.NewPersistentVolumeClaimInformer(o.Client, metav1.NamespaceAll, controller.DefaultResyncPeriod, cache.Indexers{}),
		classes: storageinformers.NewStorageClassInformer(o.Client, 0, cache.Indexers{}),
		pods: coreinformers.NewFilteredPodInformer(o.Client, metav1.NamespaceAll, 0, nil, func(list *metav1.ListOptions) {
			list.FieldSelector = "spec.nodeName=" + o.Node
		}),
	}
	if o.Server {
		k.nodes = coreinformers.NewNodeInformer(o.Client, 0, cache.Indexers{})
	}
	k.provisioning = controller.NewProvisionController(ctx, o.Client, volumes.Provisioner, provisioner{k}, controller.LeaderElection(false),
		controller.Threadiness(1), controller.FailedProvisionThreshold(0), controller.FailedDeleteThreshold(0),
		controller.VolumesInformer(k.volumes), controller.ClaimsInformer(k.claims), controller.ClassesInformer(k.classes))
	return k
}

// Run makes and removes the volumes of the node, keeps its volumes.List and answers cairnctl, until ctx ends. It never gives up on a
// volume. A Keeper runs once.
func (k *Keeper) Run(ctx context.Context) error {
	all := []cache.SharedIndexInformer{k.volumes, k.claims, k.classes, k.pods}
	if k.Server {
		all = append(all, k.nodes)
	}
	changed, err := changes.Start(ctx, all...)
	if err != nil {
		return err
	}
	l, err := rootsocket.Listen(k.Socket)
	if err != nil {
		return err
	}
	var parts sync.WaitGroup
	defer parts.Wait()
	defer l.Close()
	parts.Go(func() { k.provisioning.Run(ctx) })
	parts.Go(func() { k.serve(ctx, l) })
	parts.Go(func() { k.watchCapacity(ctx) })
	for {
		k.followRecoveries()
		k.save()
		k.recordClaims()
		if !changed.Wait(ctx, recheck) || retry.Pause(ctx, settle) != nil {
			return nil
		}
	}
}

// save writes the list if it has changed.
func (k *Keeper) save() {
	k.saving.Lock()
	defer k.saving.Unlock()
	if err := k.list().Save(k.ListPath); err != nil {
		k.Log.Error("list of volumes not written", "error", err)
	}
}

// list returns what the caches say now.
func (k *Keeper) list() volumes.List {
	pods := append(changes.List[corev1.Pod](k.pods), staticPods(layout.StaticPodDir)...)
	l := volumes.List{Node: k.Node, OtherClaims: k.otherClaims(), HostPaths: hostPaths(pods)}
	for _, pv := range changes.List[corev1.PersistentVolume](k.volumes) {
		if directory(pv) == "" {
			continue
		}
		v := describe(pv)
		claim := cached[corev1.PersistentVolumeClaim](k.claims, v.ClaimName())
		switch {
		case isLocalPath(pv) && isBound(pv, claim):
			v.Backup = !optsOut(claim)
			v.NodeGone = k.isGone(v.Node)
			l.Volumes = append(l.Volumes, v)
		case v.Node == k.Node || v.Node == "":
			l.Unbound = append(l.Unbound, v)
		}
	}
	for _, c := range changes.List[corev1.PersistentVolumeClaim](k.claims) {
		if c.Spec.VolumeName == "" && c.Annotations[selectedNode] == k.Node {
			l.Waiting = append(l.Waiting, c.Namespace+"/"+c.Name)
		}
		if warning := backupWarning(c, cached[corev1.PersistentVolume](k.volumes, c.Spec.VolumeName)); warning != "" && k.Server {
			l.Warnings = append(l.Warnings, warning)
		}
	}
	byClaim := func(a, b volumes.Volume) int {
		return cmp.Or(cmp.Compare(a.ClaimName(), b.ClaimName()), cmp.Compare(a.Name, b.Name))
	}
	slices.SortFunc(l.Volumes, byClaim)
	slices.SortFunc(l.Unbound, byClaim)
	slices.Sort(l.Waiting)
	slices.Sort(l.Warnings)
	for _, dir := range k.dirs(l) {
		l = l.With(dir)
	}
	return l.With(k.Dir)
}

// isGone reports whether this is a server, and the cluster has no Node of that name. The own Node may not be registered yet.
func (k *Keeper) isGone(name string) bool {
	if k.nodes == nil || name == k.Node {
		return false
	}
	return cached[corev1.Node](k.nodes, name) == nil
}

// dirs returns where this machine may have volumes beside Dir, sorted. A place stays after its class is gone, while it has directories.
func (k *Keeper) dirs(l volumes.List) []string {
	var all []string
	for _, class := range changes.List[storagev1.StorageClass](k.classes) {
		if dir := class.Parameters[nodePath]; class.Provisioner == volumes.Provisioner && filepath.IsAbs(dir) {
			all = append(all, filepath.Clean(dir))
		}
	}
	for _, v := range l.Volumes {
		if v.Node == k.Node && v.MadeByProvisioner() {
			all = append(all, filepath.Dir(v.Path))
		}
	}
	before, _ := volumes.Load(k.ListPath) // there may be none
	for _, dir := range before.Dirs {
		if dir == k.Dir || slices.Contains(all, dir) {
			continue
		}
		if left, _ := (volumes.List{Dirs: []string{dir}}).Scan(); len(left) > 0 {
			all = append(all, dir)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// recordClaims writes each claim of this node to its directory. The claim is gone when its volume is released.
func (k *Keeper) recordClaims() {
	for _, pv := range changes.List[corev1.PersistentVolume](k.volumes) {
		v := describe(pv)
		claim := cached[corev1.PersistentVolumeClaim](k.claims, v.ClaimName())
		own := isLocalPath(pv) && v.Node == k.Node
		if !own || !isBound(pv, claim) {
			continue
		}
		record := recordOf(claim)
		record.Recovery = recoveryOf(pv)
		record.Retain = pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
		if err := volumes.WriteClaim(v.Path, record); err != nil && !errors.Is(err, fs.ErrNotExist) {
			k.Log.Debug("claim not recorded at its directory", "claim", v.ClaimName(), "error", err) // not all file systems can
		}
	}
}

func recordOf(c *corev1.PersistentVolumeClaim) volumes.Claim {
	record := volumes.Claim{
		Namespace: c.Namespace, Name: c.Name, Class: ptr.Deref(c.Spec.StorageClassName, ""), Size: c.Spec.Resources.Requests.Storage().String(),
		Labels: c.Labels, Annotations: keptAnnotations(c.Annotations),
	}
	for _, mode := range c.Spec.AccessModes {
		record.AccessModes = append(record.AccessModes, string(mode))
	}
	return record
}
