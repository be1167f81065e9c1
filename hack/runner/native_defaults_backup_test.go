package runner

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/problem"
)

// TestNativeDefaultBackup loses a shop whose owner has set nothing but a key and a drive, while its database writes. A blank machine
// starts with the old config file, and the owner follows its status.
func TestNativeDefaultBackup(t *testing.T) {
	lane.Long(t, 4, lane.Native)
	device, o, hello := newDrive(t, "400M"), newOwner(t), builtImage(t).HelloTag
	const backupConfig = "cairn: {backup: {folder: %s, recipients: [%s]}}\n"
	spec := fleetSpec{name: "grocer", address: "10.88.0.185", config: fmt.Sprintf(backupConfig, "/var/lib/usb", o.recipient) + fmt.Sprintf(`run_cmd:
  - "mkdir -p /var/lib/usb; [ -b %[1]s ] || mknod %[1]s b $(tr : ' ' < /sys/block/%[2]s/dev); mount %[1]s /var/lib/usb"
`, device, filepath.Base(device))}
	spec.files = map[string][]byte{"/var/lib/cairn/images/postgres.tar": postgresImage(t)} // in the place of a registry
	f := newFleet(t, spec)
	m := f.blank(spec)

	does(t, m, "kubectl apply -f -", onClaim("db", postgresTag, ""), onClaim("cache", hello, ""))
	does(t, m, "kubectl annotate pvc cache cairn-os.io/backup=false")
	does(t, m, "cat > /var/lib/cairn/pod-manifests/scale.yaml", fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: scale, namespace: kube-system}
spec:
  containers: [{name: main, image: %q, volumeMounts: [{name: menu, mountPath: /menu}]}]
  volumes: [{name: menu, hostPath: {path: /data/menu, type: DirectoryOrCreate}}]`, hello))
	shows(t, m, sql("select 1"), `^1$`)
	does(t, m, sql("create table sales as select generate_series(1, 50000) as id; create table visits (id serial)"))
	does(t, m, sql("create procedure serve() language plpgsql as 'begin loop insert into visits default values; commit; end loop; end'"))
	does(t, m, sql("call serve()")+" >/dev/null 2>&1 &")
	shows(t, m, sql("select count(*) > 0 from visits"), `^t$`)

	const leftOut = `opted out: default/cache.*host paths that pods mount: /data/menu.*/data and /home`
	recipient := o.recipient[:12]
	t.Log(showsStatus(t, m, `(?s)^Healthy.*the next one is at.*claims default/db\n.*static pods scale.yaml.*encrypted to `+recipient+`.*`+leftOut))
	sent := answers(t, m, "cairnctl backup send --rate-limit 2MB", `(?s)^Sent .*`+leftOut+`.*Encrypted to `+recipient)
	t.Log(sent)
	last := strings.TrimSuffix(strings.Fields(sent)[1], ",")
	f.destroy(spec.name)

	t.Log("a blank server starts with the old config file")
	m = f.mustStart(spec)
	t.Log(showsProblem(t, m, problem.BackupSetAside, last))
	drive := t.TempDir()
	must(t, syscall.Mount(device, drive, "ext4", 0, ""))
	t.Cleanup(func() { must(t, syscall.Unmount(drive, syscall.MNT_DETACH)) })
	must(t, os.WriteFile(filepath.Join(o.dir, "config.yaml"), fmt.Appendf(nil, "hostname: grocer\n"+backupConfig, drive, o.recipient), 0o600))
	workstation := exec.Command(filepath.Join(builtImage(t).Tree, "usr/bin/cairnctl"), "backup", "fetch", "--config", "config.yaml")
	workstation.Dir = o.dir
	out, err := workstation.CombinedOutput()
	fetched, missing := os.ReadFile(filepath.Join(o.dir, last))
	if err != nil || missing != nil {
		t.Fatalf("backup fetch on a workstation: %v\n%s\nwant %s", err, out, last)
	}
	o.verify(fetched, `(?s)`+leftOut+`.*Encrypted to `+recipient+`.*Claim +default/db.*Static pod +scale.yaml`)

	path := answers(t, m, "cairnctl backup fetch 2>/dev/null", `^/var/tmp/`+last+`$`)
	f.put(spec.name, "/var/tmp/backup.key", o.key)
	t.Log(answers(t, m, "cairnctl restore "+path+" --key-file /var/tmp/backup.key --yes 2>&1", `(?s)`+leftOut+`.*The machine reboots now`))
	m = f.rebooted(spec.name)
	shows(t, m, sql("select count(*) from sales"), `^50000$`)
	answers(t, m, sql("select count(*) > 0 and count(*) = max(id) from visits"), `^t$`) // no committed row is missing before the last
	shows(t, m, "crictl pods --state ready --name scale", `scale-grocer`)
	showsProblem(t, m, problem.VolumeMissing, "default/cache")
	does(t, m, "cairnctl volumes create-empty default/cache")

	t.Log("the restored server's backups count again, also when its former files are deleted")
	does(t, m, "rm -r /var/lib/cairn/replaced")
	showsStatus(t, m, `(?s)^Healthy.*the last backup left this machine.*the next one is at`)
	does(t, m, "rm /var/lib/cairn/node/backup.json") // as on a server that has just joined: only the mark on the drive tells
	showsStatus(t, m, `(?s)^Healthy.*the last backup left this machine.*the next one is at`)
}
