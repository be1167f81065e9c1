package conformance

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing/fstest"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/build/debian"
)

// Registry is where the tests pull their images from. The cluster needs a mirror of it that serves Images.
const Registry = "registry.k8s.io"

// tools are the Debian packages with what upstream's images take from Alpine.
var tools = []string{"bash", "bind9-dnsutils", "curl", "iproute2", "libc-bin", "netbase", "netcat-openbsd", "nginx", "socat"}

// recipe is what a Dockerfile in Kubernetes' test/images says.
type recipe struct {
	layers          []v1.Layer
	entrypoint, cmd string // words
}

// Images returns the images that conformance tests start, by their names in Registry, such as "e2e-test-images/busybox:1.37.0-2".
// The tar file pause has the pause image.
func (s *Suite) Images(ctx context.Context, archive *debian.Archive, pause string) (map[string]v1.Image, error) {
	recipes, err := s.recipes(ctx, archive, pause)
	if err != nil {
		return nil, err
	}
	wanted, err := child.Output(exec.CommandContext(ctx, filepath.Join(s.dir, "e2e.test"), "--list-images"))
	if err != nil {
		return nil, err
	}
	images := map[string]v1.Image{}
	for full := range strings.FieldsSeq(wanted) {
		tag, err := name.NewTag(full)
		if err != nil || tag.RegistryStr() != Registry {
			continue
		}
		r, ok := recipes[path.Base(tag.RepositoryStr())]
		if !ok {
			continue // for other tests than these
		}
		image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: archive.Arch(), RootFS: v1.RootFS{Type: "layers"}, Config: v1.Config{
			Entrypoint: strings.Fields(r.entrypoint), Cmd: strings.Fields(r.cmd), Env: []string{"PATH=/usr/local/bin:/usr/bin:/usr/sbin"},
			Labels: map[string]string{"version": tag.TagStr()}, // tests that change a pod's image expect another ID
		}})
		if err != nil {
			return nil, err
		}
		if images[strings.TrimPrefix(full, Registry+"/")], err = mutate.AppendLayers(image, r.layers...); err != nil {
			return nil, err
		}
	}
	return images, nil
}

func (s *Suite) recipes(ctx context.Context, archive *debian.Archive, pauseTar string) (map[string]recipe, error) {
	toolTree, _, err := archive.Tree(ctx, tools...)
	if err != nil {
		return nil, err
	}
	pause, err := tarball.ImageFromPath(pauseTar, nil)
	if err != nil {
		return nil, err
	}
	pauseLayers, err := pause.Layers()
	if err != nil {
		return nil, err
	}
	var p packer
	source := filepath.Join(s.source, "test/images")
	busybox, debian := p.busybox(ctx, archive), p.layer(os.DirFS(toolTree))
	settings := p.layer(fstest.MapFS{
		"etc/os-release": text("NAME=\"Debian in place of Alpine Linux\"\n"), // the test of image volumes looks for this name
		// Busybox's shell would prefer its own nc, which lacks options.
		"usr/bin/sh": link("bash"), "usr/bin/nc": link("nc.openbsd"),
		"var/lib/nginx": sticky, "var/log/nginx": sticky, "run": sticky,
		"etc/nginx/nginx.conf": text("daemon off; events {} http { server { listen 80; root /usr/share/nginx/html; } }\n"),
	})
	agnhost := p.layer(fstest.MapFS{
		"agnhost": p.file(s.dir, "agnhost"), "agnhost-2": link("agnhost"), "uploads": sticky,
		"localhost.crt": p.file(source, "agnhost/porter/localhost.crt"), "localhost.key": p.file(source, "agnhost/porter/localhost.key"),
		"etc/passwd": text(users + "user-defined-in-image:x:1000:1000::/:/bin/sh\n"),
		"etc/group":  text(groups + "user-defined-in-image:x:1000:\ngroup-defined-in-image:x:50000:user-defined-in-image\n"),
	})
	withTools := func(more ...v1.Layer) []v1.Layer { return append([]v1.Layer{busybox, debian, settings}, more...) }
	program := func(path string, f *fstest.MapFile) []v1.Layer {
		return []v1.Layer{busybox, p.layer(fstest.MapFS{path: f})}
	}
	setuid := p.file(s.dir, "nonewprivs")
	setuid.Mode |= fs.ModeSetuid
	all := map[string]recipe{
		"pause":             {pauseLayers, "/pause", ""},
		"busybox":           {[]v1.Layer{busybox}, "", "sh"},
		"glibc-dns-testing": {withTools(), "", "bash"},
		"nginx":             {withTools(), "", "nginx"},
		"agnhost":           {withTools(agnhost), "/agnhost", "pause"},
		"kitten":            {withTools(agnhost, p.layer(os.DirFS(source+"/kitten/html"))), "/agnhost", "test-webserver"},
		"nautilus":          {withTools(agnhost, p.layer(os.DirFS(source+"/nautilus/html"))), "/agnhost", "test-webserver"},
		"nonewprivs":        {program("usr/local/bin/nnp", setuid), "", "nnp"},
		"etcd":              {program("usr/local/bin/etcd", p.file(s.dir, "server")), "", "etcd"},
		"sample-apiserver":  {program("sample-apiserver", p.file(s.dir, "sample-apiserver")), "/sample-apiserver", ""},
	}
	return all, p.err
}

const (
	users  = "root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n"
	groups = "root:x:0:\nnogroup:x:65534:\n"
)

// sticky is a folder in which every user may write.
var sticky = &fstest.MapFile{Mode: fs.ModeDir | fs.ModeSticky | 0o777}

func text(s string) *fstest.MapFile { return &fstest.MapFile{Data: []byte(s), Mode: 0o644} }

func link(target string) *fstest.MapFile {
	return &fstest.MapFile{Data: []byte(target), Mode: fs.ModeSymlink | 0o777}
}

// packer makes layers and collects the errors.
type packer struct{ err error }

func (p *packer) file(dir, name string) *fstest.MapFile {
	data, err := os.ReadFile(filepath.Join(dir, name))
	p.err = errors.Join(p.err, err)
	return &fstest.MapFile{Data: data, Mode: 0o755}
}

func (p *packer) layer(files fs.FS) v1.Layer {
	var packed bytes.Buffer
	w := tar.NewWriter(&packed)
	p.err = errors.Join(p.err, w.AddFS(files), w.Close())
	l, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(packed.Bytes())), nil }, tarball.WithCompressedCaching)
	p.err = errors.Join(p.err, err)
	return l
}

// busybox returns the lowest layer of the images.
func (p *packer) busybox(ctx context.Context, archive *debian.Archive) v1.Layer {
	const program = "usr/bin/busybox"
	tree, _, fetchErr := archive.Tree(ctx, "busybox-static", "bash-static")
	applets, err := child.Output(exec.CommandContext(ctx, filepath.Join(tree, program), "--list"))
	p.err = errors.Join(p.err, fetchErr, err)
	files := fstest.MapFS{"bin": link("usr/bin"), "tmp": sticky, "etc/passwd": text(users), "etc/group": text(groups)}
	for applet := range strings.FieldsSeq(applets) {
		files["usr/bin/"+applet] = link("busybox")
	}
	files[program] = p.file(tree, program)
	// Debian's busybox drops variables with a dash in their names, and upstream's does not. Tests of such variables find sh by PATH.
	// Those that compare busybox's messages call /bin/sh.
	files["usr/local/bin/sh"] = p.file(tree, "usr/bin/bash-static")
	return p.layer(files)
}
