package runner

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/sweep"
	"github.com/cairn-os/cairn/pkg/boot/bootloader"
	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/upgrade"
	"github.com/cairn-os/cairn/pkg/upgrade/chunk"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// sample records what the update engine and the boot selector's backend write to a machine's disk, without the machine and so
// at the speed of this one: the release that runs is brought to the other slot too and confirmed there, and a way back comes
// to nothing. What a kernel does in between, the order of the writes before a flush, the sweep takes to be any.
func sample(t *testing.T) *recording {
	t.Helper()
	begin, dir, built := time.Now(), t.TempDir(), builtImage(t)
	m := newTestVM(t, built, VMOptions{Config: fmt.Appendf(nil, lonelyAgent, "http://10.0.2.2:1")})
	keep(t, dir, m, built, built)
	d, err := sweep.NewRecorder(m.Disk(), filepath.Join(dir, writesFile))
	must(t, err)
	system, err := d.System()
	must(t, err)
	selector := bootloader.New(system)
	log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	kept, err := history.Open(t.TempDir(), log)
	must(t, err)
	own := newOwnRelease(t, built)
	_, err = upgrade.Engine{
		Directory: own, Slots: recordedSlots{d}, Selector: selector, History: kept, Log: log,
		Running: upgrade.Running{Info: built.Release, Target: own.manifest.Target, Slot: slot.A},
	}.Run(t.Context(), upgrade.Request{NoReboot: true})
	must(t, err)
	armed, err := selector.Read()
	must(t, err)
	for _, stage := range []slot.Stage{slot.StageEarly, slot.StageSystem, slot.StageServices} { // of the trial boot
		must(t, selector.WriteReport(armed.Report(stage)))
	}
	_, err = selector.Confirm(slot.B)
	must(t, err)
	_, err = selector.Arm(slot.A, slot.DefaultTries)
	must(t, err)
	_, err = selector.RollBack()
	must(t, errors.Join(err, d.Close()))
	t.Logf("recorded in %.1f s", time.Since(begin).Seconds())
	return openRecording(t, dir)
}

// ownRelease offers what runs already as a new version. Only the last chunk of the root has to be downloaded: in the slot the
// verity tree follows it, so it is split in another way there.
type ownRelease struct {
	manifest release.Manifest
	files    map[string][]byte
}

func newOwnRelease(t *testing.T, built *image.Output) ownRelease {
	t.Helper()
	o := ownRelease{release.Manifest{Info: built.Release, Target: "amd64", Config: release.ConfigSchema}, map[string][]byte{}}
	o.manifest.Version = nextVersion
	codec, err := chunk.NewCodec()
	if err != nil {
		t.Fatal(err)
	}
	defer codec.Close()
	for _, i := range []struct {
		name, path, rootHash string
		tree                 bool
	}{{release.BootImage, built.Boot, "", false}, {release.RootImage, built.Root, built.RootHash, true}} {
		content, err := os.ReadFile(i.path)
		if err != nil {
			t.Fatal(err)
		}
		im := release.Image{
			Name: i.name, Size: int64(len(content)), Data: int64(len(content)), SHA256: fmt.Sprintf("%x", sha256.Sum256(content)),
			Index: release.IndexPath(o.manifest.Target, nextVersion, i.name), RootHash: i.rootHash,
		}
		if i.tree {
			im.Data = (built.RootBlocks + 1) * 4096 // with the superblock of the verity tree
		}
		index, err := chunk.MakeIndex(bytes.NewReader(content[:im.Data]), chunk.DefaultParams())
		if err != nil {
			t.Fatal(err)
		}
		last := index.Chunks[len(index.Chunks)-1]
		stored, err1 := codec.Compress(content[im.Data-int64(last.Size) : im.Data])
		text, err2 := index.Encode()
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}
		o.files[im.Index], o.files[last.ID.Path()] = text, stored
		o.manifest.Images = append(o.manifest.Images, im)
	}
	return o
}

// Floor implements upgrade.Directory.
func (ownRelease) Floor() string { return "" }

// Close implements upgrade.Directory.
func (ownRelease) Close() {}

// Channel implements upgrade.Directory.
func (o ownRelease) Channel(context.Context) (release.Channel, error) {
	return release.Channel{Version: o.manifest.Version}, nil
}

// Manifest implements upgrade.Directory.
func (o ownRelease) Manifest(context.Context, string) (release.Manifest, error) {
	return o.manifest, nil
}

// Target implements upgrade.Directory.
func (o ownRelease) Target(ctx context.Context, path string, limit int64) ([]byte, error) {
	return o.Get(ctx, path, limit)
}

// Get implements upgrade.Directory.
func (o ownRelease) Get(_ context.Context, path string, _ int64) ([]byte, error) {
	data, ok := o.files[path]
	if !ok {
		return nil, fmt.Errorf("%s: %w", path, fs.ErrNotExist)
	}
	return data, nil
}

// recordedSlots are the slots on a disk that is recorded.
type recordedSlots struct{ disk *sweep.Recorder }

// Open implements upgrade.Slots.
func (r recordedSlots) Open(s slot.Slot, image string, _ bool) (upgrade.Device, error) {
	name := map[slot.Slot]map[string]string{
		slot.A: {release.BootImage: partition.BootA, release.RootImage: partition.RootA},
		slot.B: {release.BootImage: partition.BootB, release.RootImage: partition.RootB},
	}[s][image]
	p, ok := partition.Find(partition.Table(true), name)
	if !ok {
		return nil, errors.New("no partition for " + image)
	}
	return &recordedPartition{io.NewSectionReader(r.disk, p.Start, p.Size), r.disk, p.Start}, nil
}

type recordedPartition struct {
	*io.SectionReader
	disk  *sweep.Recorder
	start int64
}

func (p *recordedPartition) WriteAt(b []byte, at int64) (int, error) {
	return p.disk.WriteAt(b, p.start+at)
}
func (p *recordedPartition) Sync() error   { return p.disk.Sync() }
func (p *recordedPartition) Forget() error { return nil }
func (p *recordedPartition) Close() error  { return nil }
