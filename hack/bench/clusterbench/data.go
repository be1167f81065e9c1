package clusterbench

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"filippo.io/age"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/cairn-os/cairn/hack/bench"
)

// The small sizes of a volume and of an image, in MB. Each MB is ten files.
const smallVolume, smallImage, filesPerMB = 200, 100, 10

// keeper has a claim. It takes the image.
const keeper = `
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: sales}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: sales}, spec: {selector: {matchLabels: {app: sales}}, template: {metadata: {labels: {app: sales}}, spec: {
  containers: [{name: c, image: %q, imagePullPolicy: Never, volumeMounts: [{name: d, mountPath: /data}]}], volumes: [{name: d, persistentVolumeClaim: {claimName: sales}}]}}}}
`

// data measures backup, restore and the import of an image, at a small size and at ten times that.
func (r *run) data(ctx context.Context) error {
	r.notes = append(r.notes,
		"data: files of 100 kB, half of each random; the peer of backup and restore is tar and sync on the same machine, without compression or encryption",
		"data: a restore lasts from its command, over the restart, until the pod reads the last file; the peer of an import is `ctr images import`")
	for _, times := range []int{1, 10} {
		if err := r.alone(ctx, "data", func(m *machine, o owner) error {
			if err := r.importImages(ctx, m, times*smallImage); err != nil {
				return err
			}
			return r.backUpAndRestore(ctx, m, o, times*smallVolume)
		}); err != nil {
			return err
		}
	}
	return nil
}

// writeFiles writes a tar file of so many MB. The seed decides its content.
func writeFiles(path string, size int, seed byte) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	w, random, content := tar.NewWriter(file), rand.NewChaCha8([32]byte{seed}), bytes.Repeat([]byte("roll 0.40\n"), 1e6/filesPerMB/10)
	for i := 0; i < size*filesPerMB && err == nil; i++ {
		_, _ = random.Read(content[:len(content)/2]) // it never fails
		if err = w.WriteHeader(&tar.Header{Name: fmt.Sprintf("%d/%d", i/1000, i), Mode: 0o644, Size: int64(len(content))}); err == nil {
			_, err = w.Write(content)
		}
	}
	return errors.Join(err, w.Close(), file.Sync(), file.Close())
}

// saveImage writes the archive of an image of so many MB, as docker save would.
func (r *run) saveImage(archive, tag string, size int, seed byte) error {
	files := filepath.Join(r.Dir, "layer.tar")
	defer os.Remove(files)
	if err := writeFiles(files, size, seed); err != nil {
		return err
	}
	layer, layerErr := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return os.Open(files) })
	base, baseErr := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: "amd64", RootFS: v1.RootFS{Type: "layers"}})
	named, tagErr := name.NewTag(tag)
	if err := errors.Join(layerErr, baseErr, tagErr); err != nil {
		return err
	}
	image, err := mutate.AppendLayers(base, layer)
	if err != nil {
		return err
	}
	return tarball.WriteToFile(archive, named, image)
}

func (r *run) importImages(ctx context.Context, m *machine, size int) error {
	r.step.Update(fmt.Sprintf("import %d MB", size))
	var took pair[time.Duration]
	for i, line := range []string{
		"mkdir -p /var/lib/cairn/images; mv /var/tmp/image.tar /var/lib/cairn/images; until ctr -n k8s.io images check --quiet | grep -q large:0; do sleep 0.2; done",
		"ctr -n k8s.io images import /var/tmp/image.tar; rm /var/tmp/image.tar",
	} {
		err := r.saveImage(m.path("/var/tmp/image.tar"), fmt.Sprint("cairn.local/large:", i), size, byte(i))
		if err == nil {
			_, err = m.timed(ctx, "sync")
		}
		if err == nil {
			took[i], err = m.timed(ctx, "set -e; "+line)
		}
		if err != nil {
			return err
		}
	}
	r.addSeconds(fmt.Sprintf("an image of %d MB: from its file in the images directory until it is unpacked", size), bench.Budget{}, took[0], took[1])
	return nil
}

func (r *run) backUpAndRestore(ctx context.Context, m *machine, o owner, size int) error {
	r.step.Update(fmt.Sprintf("back up and restore %d MB", size))
	key, err := age.GenerateX25519Identity()
	if err != nil {
		return err
	}
	if err := errors.Join(
		o.apply(ctx, fmt.Sprintf(keeper, r.Built.HelloTag)), o.run(ctx, "kubectl rollout status --timeout=3m deployment/sales"),
		os.WriteFile(m.path("/var/tmp/key"), []byte(key.String()), 0o600), writeFiles(m.path("/var/tmp/files.tar"), size, 0),
	); err != nil {
		return err
	}
	volume, err := m.power.run(ctx, "kubectl get pv -o 'jsonpath={.items[0].spec.local.path}{.items[0].spec.hostPath.path}'")
	if err != nil {
		return fmt.Errorf("find the volume: %w: %s", err, volume)
	}
	var took [5]time.Duration
	for i, line := range []string{
		"tar -x -f /var/tmp/files.tar -C VOLUME; sync",
		"tar -c -f /var/tmp/copy.tar -C VOLUME .; sync",
		"cairnctl backup --output-file /var/tmp/backup.age --recipient " + key.Recipient().String(),
		"rm -r /var/tmp/files.tar /var/tmp/copy.tar VOLUME/*; sync",
		"cairnctl restore /var/tmp/backup.age --key-file /var/tmp/key --yes --force",
	} {
		if took[i], err = m.timed(ctx, "set -e; "+strings.ReplaceAll(line, "VOLUME", strings.TrimSpace(volume))); err != nil {
			return err
		}
	}
	last := size*filesPerMB - 1
	restart, err := m.restartUntil(ctx, fmt.Sprintf("kubectl exec deployment/sales -- /bin/busybox grep -q roll /data/%d/%d", last/1000, last))
	if err != nil {
		return err
	}
	r.addSeconds(fmt.Sprintf("a volume of %d MB: backup", size), bench.Budget{}, took[2], took[1])
	r.addSeconds(fmt.Sprintf("a volume of %d MB: restore", size), bench.Budget{}, took[4]+restart, took[0])
	return nil
}

// restartUntil starts a machine again that is about to restart. It returns the time until a command line succeeds there.
func (m *machine) restartUntil(ctx context.Context, line string) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, podsLimit)
	defer cancel()
	begin := time.Now()
	select {
	case <-m.power.done:
	case <-ctx.Done():
		return 0, m.why(errors.New("it does not restart"))
	}
	if err := m.start(ctx); err != nil {
		return 0, err
	}
	err := m.wait(ctx, "the data is back", func(ctx context.Context) (bool, error) {
		_, err := m.timed(ctx, line+" || { sleep 0.5; false; }")
		return err == nil, err
	})
	return time.Since(begin), err
}
