package runner

import (
	"archive/tar"
	"bytes"
	"fmt"
	"os"
	"testing"
	"testing/fstest"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

const postgresTag = "cairn.local/postgres:17"

// postgresImage returns debianPostgres as "docker save" writes it.
func postgresImage(t *testing.T) []byte {
	t.Helper()
	var file bytes.Buffer
	must(t, tarball.Write(name.MustParseReference(postgresTag), debianPostgres(t), &file))
	return file.Bytes()
}

// debianPostgres returns a container image with Debian's PostgreSQL. Its user is the one that CloudNativePG expects.
func debianPostgres(t *testing.T) v1.Image {
	t.Helper()
	tree := debianTree(t, "postgresql-17", "dash", "coreutils",
		"postgresql-common-", "postgresql-client-common-", "libllvm19-", "locales-", "locales-all-", "debconf-", "ssl-cert-")
	var layer, withoutJIT bytes.Buffer
	w := tar.NewWriter(&layer)
	must(t, w.AddFS(os.DirFS(tree)))
	must(t, w.AddFS(fstest.MapFS{"etc/passwd": {Data: []byte("postgres:x:26:26::/data:/bin/sh\n"), Mode: 0o644}}))
	must(t, w.Close())
	w = tar.NewWriter(&withoutJIT) // with this file but without LLVM, costly queries fail, such as that of pg_rewind
	must(t, w.AddFS(fstest.MapFS{"usr/lib/postgresql/17/lib/.wh.llvmjit.so": {}}))
	must(t, w.Close())
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: "amd64", RootFS: v1.RootFS{Type: "layers"}, Config: v1.Config{
		User: "26:26", Env: []string{"PATH=/usr/lib/postgresql/17/bin:/usr/bin", "PGDATA=/data/pg", "PGHOST=127.0.0.1"},
		Entrypoint: []string{"/bin/sh", "-c", "test -d $PGDATA || initdb --data-checksums --no-sync && exec postgres -k ''"},
	}})
	must(t, err)
	image, err = mutate.AppendLayers(image,
		static.NewLayer(layer.Bytes(), types.DockerUncompressedLayer), static.NewLayer(withoutJIT.Bytes(), types.DockerUncompressedLayer))
	must(t, err)
	return image
}

// sql returns the command line that runs a query in the Deployment db.
func sql(query string) string { return fmt.Sprintf(`kubectl exec deploy/db -- psql -Atqc "%s"`, query) }
