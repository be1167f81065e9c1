package storage

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// requestLimit bounds a request of cairnctl. Kubernetes may take 15 s to bind a claim.
const requestLimit = time.Minute

// serve answers cairnctl, one request at a time, until l is closed.
func (k *Keeper) serve(ctx context.Context, l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			if retry.Pause(ctx, time.Second) != nil {
				return
			}
			continue
		}
		var r volumes.Request
		_ = conn.SetReadDeadline(time.Now().Add(10 * time.Second)) // Decode fails, too, if this does
		if json.NewDecoder(conn).Decode(&r) == nil {
			_ = json.NewEncoder(conn).Encode(k.answer(ctx, r)) // it fails if cairnctl is gone
		}
		conn.Close()
	}
}

func (k *Keeper) answer(ctx context.Context, r volumes.Request) volumes.Answer {
	ctx, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	k.changing.Lock()
	defer k.changing.Unlock()
	defer k.save() // the status is right when the command ends
	message, err := k.do(ctx, r)
	k.Log.Info("request for a volume", "verb", r.Verb, "directory", r.Directory, "claim", r.Claim, "result", message, "error", err)
	if err != nil {
		return volumes.Answer{Error: err.Error()}
	}
	return volumes.Answer{Message: message}
}

func (k *Keeper) do(ctx context.Context, r volumes.Request) (string, error) {
	dirs, _ := k.list().With(r.Dir).Scan() // a disk that fails must not hide the others
	if r.Verb == volumes.CreateEmpty {
		return k.createEmpty(ctx, r.Claim, dirs)
	}
	d, err := volumes.Find(dirs, r.Directory)
	if err != nil {
		return "", err
	}
	switch r.Verb {
	case volumes.Restore:
		return k.restore(ctx, d, cmp.Or(r.Claim, d.ClaimName()))
	case volumes.Remove:
		return fmt.Sprintf("Removed %s.", d.Path), d.Remove(time.Now())
	}
	return "", fmt.Errorf("the node knows no request %q", r.Verb)
}

// target is the claim that is to get a directory.
type target struct {
	namespace, name string
	claim           *corev1.PersistentVolumeClaim // nil if it does not exist
	volume          *corev1.PersistentVolume      // that the claim names; nil if there is none
}

func (t target) String() string { return t.namespace + "/" + t.name }

// lookUp asks the API server, not the caches: nothing may move on the disk while the cluster is out of reach.
func (k *Keeper) lookUp(ctx context.Context, claimName string) (t target, err error) {
	t.namespace, t.name, _ = strings.Cut(claimName, "/")
	if len(validation.IsDNS1123Label(t.namespace)) > 0 || len(validation.IsDNS1123Subdomain(t.name)) > 0 {
		return t, fmt.Errorf("a claim must be given as NAMESPACE/CLAIM, not %q", claimName)
	}
	claim, err := k.Client.CoreV1().PersistentVolumeClaims(t.namespace).Get(ctx, t.name, metav1.GetOptions{})
	if err != nil {
		return t, ignoreNotFound(err)
	}
	if claim.DeletionTimestamp != nil {
		return t, fmt.Errorf("the claim %s is being deleted, which waits for its pods; try again when it is gone", t)
	}
	if t.claim = claim; claim.Spec.VolumeName == "" {
		return t, nil
	}
	volume, err := k.Client.CoreV1().PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	if err == nil {
		t.volume = volume
	}
	return t, ignoreNotFound(err)
}

func ignoreNotFound(err error) error {
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// checkRestore returns why the node cannot give d to t, or nil.
func checkRestore(d volumes.Directory, t target, node string) error {
	switch {
	case d.State == volumes.Bound:
		return fmt.Errorf("the claim %s has this volume already", d.ClaimName())
	case d.State == volumes.Elsewhere:
		return fmt.Errorf("this volume is bound to another node; run 'cairnctl volumes move %s %s' on a server", d.ClaimName(), node)
	case t.volume == nil:
		return nil
	}
	v := describe(t.volume)
	ours := isLocalPath(t.volume) && isBound(t.volume, t.claim) && v.MadeByProvisioner()
	if !ours || v.Node != node {
		return fmt.Errorf("the claim %s has a volume that is not a local-path volume of this machine; "+
			"delete that claim first, or give the files to another one with --claim NAMESPACE/CLAIM", t)
	}
	return nil
}

// restore gives a directory to a claim. After a power cut at any step, the directory is whole, and it is listed.
func (k *Keeper) restore(ctx context.Context, d volumes.Directory, claimName string) (string, error) {
	t, err := k.lookUp(ctx, claimName)
	if err != nil {
		return "", err
	}
	if err := checkRestore(d, t, k.Node); err != nil {
		return "", err
	}
	if d.State == volumes.Released {
		if err := k.deleteReleased(ctx, d); err != nil {
			return "", err
		}
	}
	if t.volume != nil {
		return k.exchange(ctx, d, t)
	}
	// A new name keeps the directory from the provisioner, which may still be deleting the old volume.
	name := newVolumeName(t)
	path := filepath.Join(d.Home(), volumes.DirectoryName(name, t.namespace, t.name))
	if path != d.Path {
		if err := d.MoveTo(path); err != nil {
			return "", err
		}
	}
	return fmt.Sprintf("The claim %s is bound, and has the files again.", t), k.bind(ctx, name, path, t)
}

// deleteReleased deletes the PersistentVolume that has kept a directory after its claim was deleted.
func (k *Keeper) deleteReleased(ctx context.Context, d volumes.Directory) error {
	v := cached[corev1.PersistentVolume](k.volumes, d.Name)
	if v == nil || v.Status.Phase == corev1.VolumeBound {
		return fmt.Errorf("a PersistentVolume that Cairn did not make has %s; see 'kubectl get pv'", d.Path)
	}
	unchanged := metav1.DeleteOptions{Preconditions: &metav1.Preconditions{ResourceVersion: &v.ResourceVersion}}
	return ignoreNotFound(k.Client.CoreV1().PersistentVolumes().Delete(ctx, v.Name, unchanged))
}

// newVolumeName returns the name of the volume to create for t. A claim that lost its volume takes only one with the same name.
func newVolumeName(t target) string {
	if t.claim != nil && t.claim.Spec.VolumeName != "" {
		return t.claim.Spec.VolumeName
	}
	return "pvc-" + string(uuid.NewUUID())
}

// exchange puts d in the place of the directory that t has, which goes to the trash.
func (k *Keeper) exchange(ctx context.Context, d volumes.Directory, t target) (string, error) {
	path := directory(t.volume)
	_, err := os.Stat(path)
	hadDirectory := err == nil
	pods, err := k.podsOf(ctx, t)
	if err != nil {
		return "", err
	}
	if i := slices.IndexFunc(pods, func(p corev1.Pod) bool { return !hasController(p) }); i >= 0 && hadDirectory {
		return "", fmt.Errorf("the pod %s uses the claim %s, and nothing would start it again; delete the pod first", pods[i].Name, t)
	}
	if err := volumes.CheckDiscard(path); err != nil {
		return "", err
	}
	// This step fails if the two are on different disks, before anything has changed.
	beside := volumes.Directory{Path: filepath.Join(filepath.Dir(path), volumes.DirectoryName("pvc-"+string(uuid.NewUUID()), t.namespace, t.name))}
	if err := d.MoveTo(beside.Path); errors.Is(err, syscall.EXDEV) {
		return "", fmt.Errorf("the claim %s has a volume on another disk; delete that claim first, or use --claim NAMESPACE/CLAIM", t)
	} else if err != nil {
		return "", err
	}
	if err := volumes.Discard(path, time.Now()); err != nil {
		return "", err
	}
	if err := beside.MoveTo(path); err != nil {
		return "", err
	}
	message := fmt.Sprintf("The claim %s has the files again, and its pods start anew.", t)
	if hadDirectory {
		message += " What it had until now is in the trash."
	}
	return message, k.restartPods(ctx, t)
}

func hasController(p corev1.Pod) bool { return metav1.GetControllerOf(&p) != nil }

// podsOf returns the pods on this node that use the claim and have not ended.
func (k *Keeper) podsOf(ctx context.Context, t target) ([]corev1.Pod, error) {
	list, err := k.Client.CoreV1().Pods(t.namespace).List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + k.Node})
	if err != nil {
		return nil, fmt.Errorf("list the pods of %s: %w", t, err)
	}
	return slices.DeleteFunc(list.Items, func(p corev1.Pod) bool {
		ended := p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
		return ended || !usesClaim(&p, t.name)
	}), nil
}

// restartPods deletes the claim's pods that a controller replaces. A running pod keeps the directory that it mounted, and for one that
// waits the kubelet may try again only after two minutes.
func (k *Keeper) restartPods(ctx context.Context, t target) error {
	pods, err := k.podsOf(ctx, t)
	for _, p := range pods {
		if hasController(p) && !ownsClaim(p, t) {
			err = errors.Join(err, ignoreNotFound(k.Client.CoreV1().Pods(p.Namespace).Delete(ctx, p.Name, metav1.DeleteOptions{})))
		}
	}
	if err != nil {
		return fmt.Errorf("the claim %s has its directory, but you must delete its pods yourself: %w", t, err)
	}
	return nil
}

// ownsClaim reports whether the claim is an ephemeral volume of the pod, and so is deleted with it.
func ownsClaim(p corev1.Pod, t target) bool { return metav1.IsControlledBy(t.claim, &p) }

// createEmpty gives a claim that lacks its directory an empty one.
func (k *Keeper) createEmpty(ctx context.Context, claimName string, dirs []volumes.Directory) (string, error) {
	t, err := k.lookUp(ctx, claimName)
	if err != nil {
		return "", err
	}
	if t.claim == nil {
		return "", fmt.Errorf("there is no claim %s", t)
	}
	message := fmt.Sprintf("The claim %s has an empty directory on %s.", t, k.Node)
	if t.volume == nil {
		earlier, waits := volumes.Predecessor(dirs, t.String())
		if !waits {
			return "", fmt.Errorf("the claim %s has no volume, and waits for nothing on this machine; see 'kubectl describe pvc'", t)
		}
		name := newVolumeName(t)
		path := filepath.Join(earlier.Home(), volumes.DirectoryName(name, t.namespace, t.name))
		if path == earlier.Path {
			return "", fmt.Errorf("the claim %s has lost only its PersistentVolume; run 'cairnctl volumes restore %s'", t, earlier.ID)
		}
		if err := volumes.MakeDirectory(path); err != nil {
			return "", err
		}
		return message + " The earlier files stay as the orphaned volume " + earlier.ID + ".", k.bind(ctx, name, path, t)
	}
	v := describe(t.volume)
	if !isLocalPath(t.volume) || !v.MadeByProvisioner() {
		return "", fmt.Errorf("the volume of %s was not made by local-path", t)
	}
	if v.Node != k.Node && !k.isGone(v.Node) {
		return "", fmt.Errorf("the volume of %s is on the node %s; run this command there, or on a server if that node is gone", t, v.Node)
	}
	if _, err := os.Stat(v.Path); err == nil {
		return "", fmt.Errorf("the directory of %s exists, and stays as it is; see 'cairnctl status'", t)
	}
	if err := os.MkdirAll(filepath.Dir(v.Path), 0o700); err != nil {
		return "", err
	}
	if err := volumes.MakeDirectory(v.Path); err != nil {
		return "", err
	}
	return message, k.restartPods(ctx, t)
}

// bind creates the PersistentVolume of a directory, and waits until the claim has it.
func (k *Keeper) bind(ctx context.Context, name, path string, t target) error {
	v, err := volumeFor(name, path, k.Node, t)
	if err == nil {
		_, err = k.Client.CoreV1().PersistentVolumes().Create(ctx, v, metav1.CreateOptions{})
	}
	if err != nil {
		return fmt.Errorf("the files are in the orphaned volume %s; try again: %w", name, err)
	}
	why := "see 'kubectl describe pv " + name + "'"
	bound := false
	_ = retry.Poll(ctx, 100*time.Millisecond, func(context.Context) bool { // bound says how it ended
		now := cached[corev1.PersistentVolume](k.volumes, name)
		if now != nil && now.Annotations[claimError] != "" {
			why = now.Annotations[claimError]
			return true
		}
		bound = isBound(now, cached[corev1.PersistentVolumeClaim](k.claims, t.String()))
		return bound
	})
	if !bound {
		return fmt.Errorf("the volume %s is back, and waits for its claim %s: %s", name, t, why)
	}
	return nil
}

// volumeFor returns a PersistentVolume that only t can bind. It fits the claim that exists, or else the one that the directory had.
func volumeFor(name, path, node string, t target) (*corev1.PersistentVolume, error) {
	record, recorded := volumes.ReadClaim(path)
	if !recorded {
		record = volumes.Claim{Class: defaultClass, Size: "1Gi", AccessModes: []string{string(corev1.ReadWriteOnce)}}
	}
	v := &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{provisionedBy: volumes.Provisioner}},
		Spec: corev1.PersistentVolumeSpec{
			PersistentVolumeSource:        corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: path}},
			PersistentVolumeReclaimPolicy: corev1.PersistentVolumeReclaimDelete,
			ClaimRef:                      &corev1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: t.namespace, Name: t.name},
			NodeAffinity:                  affinity(node),
		},
	}
	if record.Retain {
		v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	}
	if t.claim != nil {
		record, v.Spec.ClaimRef.UID = recordOf(t.claim), t.claim.UID
	} else {
		wanted, err := json.Marshal(claimMetadata{record.Labels, record.Annotations})
		if err != nil {
			return nil, err
		}
		v.Annotations[createClaim] = string(wanted)
	}
	size, err := resource.ParseQuantity(record.Size)
	if err != nil {
		return nil, fmt.Errorf("size of the claim %s: %w", t, err)
	}
	v.Spec.StorageClassName, v.Spec.Capacity = record.Class, corev1.ResourceList{corev1.ResourceStorage: size}
	for _, mode := range record.AccessModes {
		v.Spec.AccessModes = append(v.Spec.AccessModes, corev1.PersistentVolumeAccessMode(mode))
	}
	return v, nil
}
