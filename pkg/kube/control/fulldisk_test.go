package control

import (
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/problem"
)

// TestStartsWithoutInodes gives a server a new name for its certificate and an audit log, when its disk takes no more files.
func TestStartsWithoutInodes(t *testing.T) {
	disk := t.TempDir()
	if err := unix.Mount("small", disk, "tmpfs", 0, "size=4m,nr_inodes=100"); err != nil {
		t.Skipf("needs root to mount a small disk: %v", err)
	}
	t.Cleanup(func() { must(t, unix.Unmount(disk, 0)) })
	o := localOptions(t.TempDir(), "shop-1", "", netip.MustParseAddr("127.0.1.1"), netip.MustParseAddr("192.0.2.1"), 6443)
	o.DataDir, o.AuditDir, o.Audit, o.Problems = filepath.Join(disk, "data"), filepath.Join(disk, "audit"), true, &problem.Board{}
	files := func() *certificateFiles {
		return &certificateFiles{options: o, log: slog.New(slog.DiscardHandler), stale: true}
	}
	must(t, files().create())
	filler := filepath.Join(disk, "filler")
	must(t, os.Mkdir(filler, 0o700))
	for n := 0; os.WriteFile(filepath.Join(filler, fmt.Sprint(n)), nil, 0o600) == nil; n++ {
	}

	o.SANs = append(o.SANs, "shop.example")
	again := files()
	must(t, again.create())
	inMemory, err := prepareAudit(o)
	must(t, err)
	o.auditInMemory = inMemory
	want := []problem.Code{problem.AuditLogInMemory, problem.CertificatesNotRenewed}
	if got := o.Problems.List().Codes(); !slices.Equal(got, want) || !slices.Contains(auditArguments(o), "--audit-log-path="+o.runtime(auditFile)) {
		t.Errorf("problems %v, arguments %v; want %v, and the log in memory", got, auditArguments(o), want)
	}

	must(t, os.RemoveAll(filler))
	must(t, again.ensure())
	if o.Problems.List().Has(problem.CertificatesNotRenewed) {
		t.Error("the certificates are still a problem when there is room")
	}
}
