package runner

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	certutil "k8s.io/client-go/util/cert"

	"github.com/cairn-os/cairn/hack/freeport"
	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/backup/target"
	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	schedulePassphrase = "oven tulip gravel monday"
	s3AccessKey        = "SHOP0421"
	s3SecretKey        = "mQ9sLtB4vNc81kR7pXw2"
)

// s3Server is rclone with a bucket "shop" on a small disk. Machines reach it by HTTPS, through a proxy that can hold uploads.
type s3Server struct {
	program, disk, address string
	process                *exec.Cmd
	endpoint, ca           string
	// hold makes the second part of each upload hang. held counts those that do.
	hold atomic.Bool
	held atomic.Int32
}

// rcloneProgram returns an installed rclone that has an S3 server, or compiles one.
func rcloneProgram(t *testing.T) string {
	if help, _ := exec.Command("rclone", "serve", "s3", "--help").Output(); strings.Contains(string(help), "--auth-key") {
		return "rclone"
	}
	w := newWorkspace(t, "rclone", "github.com/rclone/rclone@v1.75.2")
	must(t, w.Compile(t.Context(), "build", "-ldflags=-s -w", "./hack/runner/testdata/rclone"))
	return filepath.Join(w.Dir, "rclone")
}

func newS3Server(t *testing.T) *s3Server {
	const host = "10.88.0.1" // on the machines' bridge
	s := &s3Server{program: rcloneProgram(t), disk: t.TempDir()}
	must(t, syscall.Mount("tmpfs", s.disk, "tmpfs", 0, "size=200m"))
	t.Cleanup(func() { must(t, syscall.Unmount(s.disk, syscall.MNT_DETACH)) })
	must(t, os.Mkdir(filepath.Join(s.disk, "shop"), 0o700))
	s.address = freeport.For(t).String()
	s.start(t)
	t.Cleanup(s.stop)

	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: s.address})
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	listener, err := net.Listen("tcp", ":0")
	must(t, err)
	chain, key, err := certutil.GenerateSelfSignedCertKey(host, nil, nil)
	must(t, err)
	pair, err := tls.X509KeyPair(chain, key)
	must(t, err)
	front := &http.Server{ErrorLog: proxy.ErrorLog, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.hold.Load() && r.URL.Query().Get("partNumber") == "2" {
			s.held.Add(1)
			<-t.Context().Done()
			return
		}
		proxy.ServeHTTP(w, r)
	})}
	go func() { _ = front.Serve(tls.NewListener(listener, &tls.Config{Certificates: []tls.Certificate{pair}})) }()
	t.Cleanup(func() { must(t, front.Close()) })
	s.endpoint, s.ca = fmt.Sprintf("%s:%d", host, listener.Addr().(*net.TCPAddr).Port), string(chain)
	return s
}

func (s *s3Server) start(t *testing.T) {
	s.process = exec.Command(s.program, "serve", "s3", s.disk, "--addr", s.address, "--auth-key", s3AccessKey+","+s3SecretKey, "--config", "/dev/null")
	s.process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(t, s.process.Start())
}

func (s *s3Server) stop() {
	_ = s.process.Process.Kill() // it may have been stopped before
	_ = s.process.Wait()
}

// files returns the names in the folder of the backups, as the server's disk has them.
func (s *s3Server) files(t *testing.T) (names []string) {
	paths, err := filepath.Glob(filepath.Join(s.disk, "shop/0421/cairn-*"))
	must(t, err)
	for _, path := range paths {
		names = append(names, filepath.Base(path))
	}
	return names
}

// unfinished counts the multipart uploads that are neither complete nor aborted.
func (s *s3Server) unfinished(t *testing.T) (n int) {
	client, err := minio.New(s.address, &minio.Options{Creds: credentials.NewStaticV4(s3AccessKey, s3SecretKey, "")})
	must(t, err)
	for upload := range client.ListIncompleteUploads(t.Context(), "shop", "0421/", false) {
		if minio.ToErrorResponse(upload.Err).Code != minio.NoSuchUpload {
			must(t, upload.Err)
			n++
		}
	}
	return n
}

// backupsAt returns what `cairnctl backup list` shows on a machine.
func backupsAt(t *testing.T, m Machine) (all []target.File) {
	must(t, json.Unmarshal([]byte(does(t, m, "cairnctl backup list --output json")), &all))
	return all
}

// fetchAndVerify fetches the default backup, proves that it can be restored, and returns its name.
func fetchAndVerify(t *testing.T, m Machine) string {
	t.Helper()
	path := does(t, m, "cairnctl backup fetch 2>/dev/null")
	does(t, m, fmt.Sprintf("echo %s > /tmp/key && cairnctl backup verify %s --key-file /tmp/key && rm %[2]s", schedulePassphrase, path))
	return filepath.Base(path)
}

// applyBackupConfig replaces the file config.d/backup.yaml of a running machine, and applies it.
func applyBackupConfig(t *testing.T, m Machine, text string) {
	t.Helper()
	does(t, m, "cat > /var/lib/cairn/config.d/backup.yaml", text)
	does(t, m, "cairnctl config apply")
}

// TestNativeBackupsToS3 follows a server that k3s's arguments tell to send backups to S3, up to its replacement.
func TestNativeBackupsToS3(t *testing.T) {
	lane.Long(t, 8, lane.Native)
	s3 := newS3Server(t)
	spec := fleetSpec{name: "sched-s3", address: "10.88.0.180", config: fmt.Sprintf(`
write_files: [{path: /etc/s3-ca.pem, content: %q}]
cairn:
  backup: {passphrase: %s}
  k3s_args: [--etcd-s3, "--etcd-s3-endpoint=%s", --etcd-s3-endpoint-ca=/etc/s3-ca.pem, --etcd-s3-bucket=shop, --etcd-s3-folder=0421,
    --etcd-s3-access-key=%s, --etcd-s3-secret-key=%s, --etcd-snapshot-retention=2, "--etcd-snapshot-schedule-cron=@every 10s"]
`, s3.ca, schedulePassphrase, s3.endpoint, s3AccessKey, s3SecretKey)}
	f := newFleet(t, spec)
	m := f.mustStart(spec)
	const well = `(?s)^Healthy.*Backup +the last backup left this machine \d+s ago`
	unchanged := func(before []string) {
		t.Helper()
		if now := s3.files(t); !slices.Equal(now, before) {
			t.Fatalf("the bucket held %q, and holds %q", before, now)
		}
	}

	t.Log("backups arrive on schedule, and retention holds")
	showsStatus(t, m, well)
	shows(t, m, "cairnctl backup list", `^NAME.*(\n.*-[2-9]\.age.*){2}$`)

	t.Log("the server is away")
	s3.stop()
	showsProblem(t, m, problem.BackupFailed, `https://10.88.0.1:\d+/shop/0421`)
	s3.start(t)
	showsStatus(t, m, well)

	t.Log("the power is cut in the middle of an upload")
	s3.hold.Store(true)
	does(t, m, "head -c 20000000 /dev/urandom > /var/tmp/chart && mv /var/tmp/chart /var/lib/cairn/server/static/ && sync")
	must(t, pollSlowly(within(t, patience(m)), "an upload hangs", func(context.Context) error { return unless(s3.held.Load() > 0, "none does") }))
	fails(t, m, "cairnctl backup send", "another backup is on its way")
	before := s3.files(t)
	f.kill(spec.name)
	if n := s3.unfinished(t); n != 1 || len(before) != 2 {
		t.Fatalf("%d unfinished uploads, and %q; want one, and two backups", n, before)
	}

	t.Log("the server is full")
	filler, err := os.Create(filepath.Join(s3.disk, "filler"))
	must(t, err)
	size, _ := io.Copy(filler, rand.Reader) // until the disk is full
	must(t, filler.Truncate(size-10e6))
	s3.hold.Store(false)
	m = f.mustStart(spec)
	showsProblem(t, m, problem.BackupFailed, "upload")
	unchanged(before)
	must(t, filler.Truncate(0))
	must(t, filler.Close())
	showsStatus(t, m, well+`: 2\d\.\d MB`)
	must(t, pollSlowly(within(t, patience(m)), "no upload is left over", func(context.Context) error { return unless(s3.unfinished(t) == 0, "one is") }))

	t.Log("a blank machine replaces the server")
	f.kill(spec.name)
	dead := s3.files(t)
	must(t, os.RemoveAll(filepath.Join(f.dir, spec.name)))
	m = f.mustStart(spec)
	showsProblem(t, m, problem.BackupSetAside, dead[len(dead)-1])
	shows(t, m, "cairnctl backup list", `(?m)^aside-.*-[3-9]\.age .* 0\.\d MB`)
	for _, name := range dead {
		if !slices.Contains(s3.files(t), name) {
			t.Errorf("the new machine has removed %s", name)
		}
	}
	if got := fetchAndVerify(t, m); got != dead[len(dead)-1] {
		t.Errorf("fetched %s; want the last one of %q", got, dead)
	}
}

// newDrive returns a loop device with an empty file system of that size, whose label is BACKUP.
func newDrive(t *testing.T, size string) string {
	image := filepath.Join(t.TempDir(), "drive")
	device, err := child.Output(exec.CommandContext(t.Context(), "sh", "-ec", `truncate -s "$1" "$0"; mkfs.ext4 -q -L BACKUP "$0"; losetup --find --show "$0"`, image, size))
	must(t, err)
	device = strings.TrimSpace(device)
	t.Cleanup(func() { must(t, exec.Command("losetup", "--detach", device).Run()) })
	return device
}

// TestNativeBackupsToDrive sets up backups on a running server, with the manual's commands for a USB drive.
func TestNativeBackupsToDrive(t *testing.T) {
	lane.Long(t, 2, lane.Native)
	device := newDrive(t, "32M")
	manual, err := os.ReadFile("../../overlay/usr/share/doc/cairn/backup-schedule.md")
	must(t, err)
	mount := regexp.MustCompile(`for i in .*LABEL=BACKUP.*`).Find(manual)

	spec := first("sched-usb", "10.88.0.181")
	m := newFleet(t, spec).mustStart(spec)
	const metric = "kubectl get --raw /api/v1/nodes/sched-usb/proxy/metrics | grep ^cairn_backup"
	showsStatus(t, m, `(?s)^Healthy.*Backup +no backup has left this machine`)
	shows(t, m, metric, `^cairn_backup_age_seconds \+Inf$`)

	applyBackupConfig(t, m, "cairn: {backup: {folder: /var/lib/usb, retention: 2, passphrase: "+schedulePassphrase+"}}")
	showsProblem(t, m, problem.BackupFailed, "/var/lib/usb is on the machine's own data disk")
	does(t, m, fmt.Sprintf("mkdir /var/lib/usb && mknod %s b $(tr : ' ' < /sys/block/%s/dev) && %s", device, filepath.Base(device), mount))
	t.Log(showsStatus(t, m, `(?s)^Healthy.*Backup +the last backup left this machine`))
	shows(t, m, metric, `^cairn_backup_age_seconds [\d.]+$`)

	does(t, m, "head -c 40000000 /dev/urandom > /var/lib/cairn/server/static/chart")
	fails(t, m, "cairnctl backup send", "no space left on device")
	shows(t, m, "ls /var/lib/usb", `^cairn-sched-usb-\S+-1\.age\s+lost\+found$`)
	does(t, m, "rm /var/lib/cairn/server/static/chart")
	answers(t, m, "cairnctl backup send", `^Sent .*-[2-9]\.age`)
	if all := backupsAt(t, m); len(all) != 2 || fetchAndVerify(t, m) != all[1].Name {
		t.Errorf("the drive holds %v; want two backups, of which the last is fetched", all)
	}

	// Backups without a volume must not push out the last one that has it.
	does(t, m, "kubectl apply -f -", onClaim("sales", builtImage(t).HelloTag, ""))
	shows(t, m, "cairnctl volumes", `sales.*bound`)
	whole := strings.Fields(does(t, m, "cairnctl backup send"))[1]
	does(t, m, "mv /var/lib/cairn/storage/*_sales /var/tmp")
	answers(t, m, "cairnctl backup send; cairnctl backup send", `(?s)default/sales is not in this backup.*Sent.*Sent`)
	does(t, m, "ls /var/lib/usb/"+strings.TrimSuffix(whole, ","))
}
