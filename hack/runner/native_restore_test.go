package runner

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/problem"
)

// These tests follow the recovery procedures of backup.md and store.md. A machine that is lost loses its whole state, and the test
// keeps only what the manual tells an owner to keep: the backup and its key.

// owner is a workstation with backups and their key.
type owner struct {
	t         *testing.T
	dir       string
	recipient string
	key       []byte
}

func newOwner(t *testing.T) *owner {
	id, err := age.GenerateX25519Identity()
	must(t, err)
	o := &owner{t: t, dir: t.TempDir(), recipient: id.Recipient().String(), key: []byte(id.String() + "\n")}
	must(t, os.WriteFile(filepath.Join(o.dir, "backup.key"), o.key, 0o600))
	return o
}

// fetch runs a command line on m as ssh would, and returns its standard output.
func (o *owner) fetch(m *Native, line string) []byte {
	o.t.Helper()
	var out, errs bytes.Buffer
	cmd := m.node.Command(within(o.t, patience(m)), "/bin/sh", "-c", line)
	cmd.Stdout, cmd.Stderr = &out, &errs
	if err := cmd.Run(); err != nil {
		o.t.Fatalf("%s: %v\n%s", line, err, &errs)
	}
	o.t.Logf("%s:\n%s", line, &errs)
	return out.Bytes()
}

func (o *owner) backUp(m *Native) []byte {
	o.t.Helper()
	return o.fetch(m, "cairnctl backup --output-file - --recipient "+o.recipient)
}

// verify runs cairnctl on the workstation.
func (o *owner) verify(backup []byte, pattern string) {
	o.t.Helper()
	cmd := exec.Command(filepath.Join(builtImage(o.t).Tree, "usr/bin/cairnctl"), "backup", "verify", "-", "--key-file", "backup.key")
	cmd.Dir, cmd.Stdin = o.dir, bytes.NewReader(backup)
	if out, err := cmd.CombinedOutput(); err != nil || !regexp.MustCompile(pattern).Match(out) {
		o.t.Fatalf("backup verify: %v\n%s\nwant %s", err, out, pattern)
	}
}

// put copies a file to a machine.
func (f *fleet) put(name, path string, data []byte) {
	f.t.Helper()
	must(f.t, os.WriteFile(filepath.Join(f.dir, name, path), data, 0o600))
}

// destroy cuts a machine's power and takes its disk away.
func (f *fleet) destroy(name string) {
	f.t.Helper()
	f.kill(name)
	must(f.t, os.RemoveAll(filepath.Join(f.dir, name)))
}

// blank starts a new machine and waits until it is healthy. Without a configuration it has begun an empty cluster of its own then.
func (f *fleet) blank(s fleetSpec) *Native {
	f.t.Helper()
	m := f.mustStart(s)
	showsHealthy(f.t, m)
	return m
}

// rebooted waits until a machine has gone down for a reboot, and starts it again.
func (f *fleet) rebooted(name string) *Native {
	f.t.Helper()
	m := f.machine(name)
	if _, _, err := m.Console().Wait(within(f.t, patience(m)), regexp.MustCompile(`^`+name+` ended: code 3$`), 0); err != nil {
		f.t.Fatalf("%s does not reboot: %v", name, err)
	}
	return f.mustStart(f.specs[name])
}

const restoreLine = "cairnctl restore /var/tmp/monday.age --key-file /var/tmp/backup.key --yes"

// restore copies a backup to a machine, restores it there, and returns the machine after its reboot.
func (o *owner) restore(f *fleet, name string, backup []byte, flags string) *Native {
	o.t.Helper()
	o.bring(f, name, backup)
	o.t.Logf("%s:\n%s", name, answers(o.t, f.machine(name), restoreLine+flags, "The machine reboots now"))
	return f.rebooted(name)
}

func (o *owner) bring(f *fleet, name string, backup []byte) {
	f.put(name, "/var/tmp/monday.age", backup)
	f.put(name, "/var/tmp/backup.key", o.key)
}

// refuses runs a command line that must fail with a message, and leave all processes as they are.
func refuses(t *testing.T, m Machine, line, pattern string) {
	t.Helper()
	state := func() (text string) {
		st, err := machineStatus(within(t, patience(m)), m)
		must(t, err)
		for _, p := range st.Processes {
			text += fmt.Sprintln(p.Name, p.PID)
		}
		return text + does(t, m, "find /var/lib/cairn -maxdepth 2 -name '*restore*'")
	}
	before := state()
	fails(t, m, line, pattern)
	if after := state(); after != before {
		t.Fatalf("%s changed the machine from\n%s\nto\n%s", line, before, after)
	}
}

// onClaim returns a claim, and a Deployment of that name which mounts it at /data.
func onClaim(name, image, node string) string {
	affinity := ""
	if node != "" {
		affinity = "nodeSelector: {kubernetes.io/hostname: " + node + "}"
	}
	return fmt.Sprintf(`apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %[1]s}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      %[3]s
      terminationGracePeriodSeconds: 2
      containers: [{name: main, image: %[2]q, volumeMounts: [{name: data, mountPath: /data}]}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: %[1]s}}]`, name, image, affinity)
}

const (
	createSecret = "kubectl create secret generic card-reader --from-literal=pin=4711"
	readSecret   = "kubectl get secret card-reader -o go-template='{{.data.pin | base64decode}}'"
)

// TestNativeRestore loses the only server of a shop while its database is busy, and brings it back on a blank machine.
func TestNativeRestore(t *testing.T) {
	lane.Gate(t, lane.Native)
	t.Parallel()
	images := map[string][]byte{"/var/lib/cairn/images/postgres.tar": postgresImage(t)} // in the place of a registry
	spec := first("office", "10.88.0.141")
	spec.files = images
	spec.config += "write_files: [{path: /etc/shop-id, content: '0421'}]\n"
	f, o := newFleet(t, spec, agent("counter", "10.88.0.142", "https://10.88.0.141:6443")), newOwner(t)
	f.startAll()
	m := f.machine("office")
	oldKubeconfig := f.access(within(t, 4*time.Minute), t, "office")
	waitReady(within(t, 4*time.Minute), t, oldKubeconfig, "office", "counter")

	chart, err := exec.Command("tar", "-cz", "-C", "testdata", "chart").Output()
	must(t, err)
	f.put("office", "/var/lib/cairn/server/static/prices.tgz", chart)
	does(t, m, "cat > "+manifests+"shop.yaml", onClaim("db", postgresTag, "office"), onClaim("receipts", builtImage(t).HelloTag, "office"),
		`{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: prices, namespace: default},
  spec: {chart: "https://%{KUBERNETES_API}%/static/prices.tgz", set: {bread: cheap}}}`)
	does(t, m, createSecret)
	shows(t, m, "helm list", `prices.*deployed`)
	shows(t, m, sql("select 1"), `^1$`)
	answers(t, m, sql("create table sales as select generate_series(1, 50000) as id, 3 as price; select count(*) from sales"), `^50000$`)
	// Each transaction keeps the sum. A copy of files from different moments would not.
	does(t, m, sql(`create procedure trade() language plpgsql as 'declare n int := 0; begin loop n := n % 25000 + 1;
		update sales set price = price + 1 where id = n; update sales set price = price - 1 where id = n + 25000; commit; end loop; end'`))
	does(t, m, sql("create index on sales (id)"))
	does(t, m, sql("call trade()")+" >/dev/null 2>&1 &")
	shows(t, m, sql("select max(price) > 3 from sales"), `^t$`)

	// PostgreSQL would not miss most of its files.
	doesInPod(t, m, "deploy/receipts", `cd /data; mkdir -p a/b empty; for i in $(seq 50); do echo $i > a/b/$i; done; : > nothing; echo 1 > .hidden; ln -s a/b/1 link`)
	const listFiles = `cd /var/lib/cairn; find storage/*_receipts server/manifests server/static | sort | while read f; do
		stat -c '%n %F' $f; [ ! -f $f ] || sha256sum $f; done; find storage/*_receipts | sort | xargs stat -c '%n %a %u'`
	files := does(t, m, listFiles)

	backup := o.backUp(m)
	o.verify(backup, `(?s)can be restored.*Secrets +\d+, all decrypted.*1 in manifests, 1 in static.*Claim +default/db`)
	does(t, m, sql("select 1")) // the database runs again
	snapshot := o.fetch(m, "cairnctl store snapshot --output-file /tmp/monday.db >&2 && cat /tmp/monday.db")
	f.destroy("office")

	m = f.blank(fleetSpec{name: "office", address: "10.88.0.141", files: images})
	t.Run("refusals", func(t *testing.T) {
		o.bring(f, "office", snapshot)
		refuses(t, m, "cairnctl store restore /var/tmp/monday.age --yes", `snapshot of another cluster`)
		refuses(t, m, restoreLine, `bare snapshot`)
		o.bring(f, "office", backup[:len(backup)-1])
		refuses(t, m, restoreLine, `nothing was changed.*damaged or cut short`)
		newOwner(t).bring(f, "office", backup)
		refuses(t, m, restoreLine, `does not decrypt`)
	})
	begin := time.Now()
	m = o.restore(f, "office", backup, "")
	shows(t, m, sql("select count(*), sum(price), max(price) > 3 from sales"), `^50000\|150000\|t$`)
	t.Logf("the rows are back %.0f s after the command, from a backup of %d bytes", time.Since(begin).Seconds(), len(backup))
	shows(t, m, readSecret, `^4711$`)
	shows(t, m, "helm list; helm get values prices", `(?s)prices.*deployed.*bread: cheap`)
	answers(t, m, "cat /etc/shop-id", `^0421$`)
	if diff := cmp.Diff(files, does(t, m, listFiles)); diff != "" {
		t.Errorf("the restored files (-before +after):\n%s", diff)
	}
	if _, err := oldKubeconfig.CoreV1().Secrets(namespace).Get(within(t, time.Minute), "card-reader", metav1.GetOptions{}); err != nil {
		t.Errorf("with the kubeconfig from before: %v", err)
	}
	// The backup also says that the agent is Ready. Only a new pod proves it.
	does(t, m, "kubectl apply -f -", onClaim("sales", builtImage(t).HelloTag, "counter"))
	doesInPod(t, m, "deploy/sales", "echo 12 rolls > /data/sold")
	showsHealthy(t, f.machine("counter"))
	showsHealthy(t, m)
}

// TestNativeRestoreAgent loses an agent with a volume, and brings it back on a blank machine.
func TestNativeRestoreAgent(t *testing.T) {
	lane.Long(t, 3, lane.Native)
	f, o := newFleet(t, first("office", "10.88.0.141"), agent("counter", "10.88.0.142", "https://10.88.0.141:6443")), newOwner(t)
	f.startAll()
	m := f.machine("office")
	waitReady(within(t, 4*time.Minute), t, f.access(within(t, 4*time.Minute), t, "office"), "office", "counter")
	does(t, m, "kubectl apply -f -", onClaim("receipts", builtImage(t).HelloTag, "counter"))
	doesInPod(t, m, "deploy/receipts", "echo 12 rolls > /data/sold")
	shows(t, f.machine("counter"), "cat /var/lib/cairn/node/volumes.json", `"backup": true`)
	answers(t, m, "cairnctl backup --recipient "+o.recipient, `Left out: claims on other machines.*default/receipts on counter`)
	backup := o.backUp(f.machine("counter"))
	o.verify(backup, `(?s)agent's backup.*Claim +default/receipts`)
	f.destroy("counter")
	showsProblem(t, f.mustStart(f.specs["counter"]), problem.VolumeMissing, "default/receipts")
	counter := o.restore(f, "counter", backup, "")
	shows(t, m, inPod("deploy/receipts", "cat /data/sold"), `^12 rolls$`)
	showsHealthy(t, counter)
}

// TestNativeRestoreElsewhere restores a server under another name and address from a backup beside the seed, and then goes back
// to a backup on the running server.
func TestNativeRestoreElsewhere(t *testing.T) {
	lane.Long(t, 3, lane.Native)
	const passphrase = "oven tulip gravel monday"
	f, o := newFleet(t), newOwner(t)
	f.useRoomyDisk()
	m := f.blank(fleetSpec{name: "bakery", address: "10.88.0.143", config: "cairn: {labels: {shop: bakery}, backup: {passphrase: " + passphrase + "}}"})
	does(t, m, createSecret)
	does(t, m, "kubectl apply -f -", onClaim("sales", builtImage(t).HelloTag, ""))
	doesInPod(t, m, "deploy/sales", "echo 12 rolls > /data/sold")
	backup := o.fetch(m, "cairnctl backup --output-file -")

	seeded := func(key string) fleetSpec {
		return fleetSpec{name: "cellar", address: "10.88.0.144", files: map[string][]byte{
			"/run/cairn/sys/seed/backup.age": backup, "/run/cairn/sys/seed/backup.key": []byte(key + "\r\n"),
		}}
	}
	showsProblem(t, f.mustStart(seeded(passphrase)), problem.SeedBackupNotRestored, "10.88.0.143")
	f.kill("cellar")
	f.destroy("bakery")
	showsProblem(t, f.mustStart(seeded("a wrong passphrase")), problem.SeedBackupNotRestored, "decrypt")
	f.kill("cellar")
	f.mustStart(seeded(passphrase))
	m = f.rebooted("cellar")
	shows(t, m, inPod("deploy/sales", "cat /data/sold"), `^12 rolls$`)
	shows(t, m, readSecret, `^4711$`)
	shows(t, m, "kubectl get nodes --no-headers -L shop -o wide", `^cellar +Ready.*10.88.0.144.*bakery$`)
	shows(t, m, "ls -A /run/cairn/sys/seed", `^$`)
	showsHealthy(t, m)

	f.specs["cellar"] = fleetSpec{name: "cellar", address: "10.88.0.144"}
	backup = o.backUp(m)
	does(t, m, inPod("deploy/sales", "echo mistake > /data/sold"))
	does(t, m, "kubectl delete secret card-reader")
	m = o.restore(f, "cellar", backup, "")
	shows(t, m, inPod("deploy/sales", "cat /data/sold"), `^12 rolls$`)
	shows(t, m, readSecret, `^4711$`)
	shows(t, m, "cat /var/lib/cairn/storage/.trash/*/*/sold", `^mistake$`)
}

// TestNativeRestoreThree runs each procedure for several servers.
func TestNativeRestoreThree(t *testing.T) {
	lane.Long(t, 6, lane.Native)
	const url, join = "https://10.88.0.145:6443", " --join 10.88.0.146"
	names := []string{"north", "south", "west"}
	f, o := newFleet(t, first("north", "10.88.0.145"), server("south", "10.88.0.146", url), server("west", "10.88.0.147", url)), newOwner(t)
	// isWhole checks that there is one cluster of three, with the Secret, and without what was written after the backup.
	isWhole := func(procedure string) {
		t.Helper()
		t.Log(procedure)
		f.waitVoters(within(t, 6*time.Minute), t, "south", names...)
		for _, name := range names {
			shows(t, f.machine(name), readSecret, `^4711$`)
			showsError(t, f.machine(name), "kubectl get configmap later", `NotFound`)
			showsHealthy(t, f.machine(name))
		}
	}
	f.startAll()
	waitReady(within(t, 6*time.Minute), t, f.access(within(t, 6*time.Minute), t, "north"), names...)
	does(t, f.machine("north"), createSecret)
	isWhole("a new cluster")
	backup := o.backUp(f.machine("south"))

	does(t, f.machine("north"), "kubectl create configmap later")
	o.restore(f, "south", backup, "")
	showsError(t, f.machine("north"), "cairnctl store status", `Quorum +no`) // nobody serves the old state
	o.restore(f, "north", backup, join)
	o.restore(f, "west", backup, join)
	isWhole("going back to a backup")

	for _, name := range names {
		f.destroy(name)
	}
	for _, name := range names {
		f.blank(fleetSpec{name: name, address: f.specs[name].address})
	}
	shows(t, o.restore(f, "south", backup, ""), readSecret, `^4711$`)
	o.bring(f, "north", backup)
	refuses(t, f.machine("north"), restoreLine, `split the cluster.*--join 10.88.0.146`)
	o.restore(f, "north", backup, join)
	o.restore(f, "west", backup, join)
	isWhole("restoring on three blank machines")

	does(t, f.machine("west"), "cairnctl store snapshot --output-file /tmp/monday.db && kubectl create configmap later")
	does(t, f.machine("north"), "cairnctl stop store")
	does(t, f.machine("south"), "cairnctl stop store")
	answers(t, f.machine("west"), "cairnctl store restore /tmp/monday.db --yes", `Restored \d+ keys`)
	does(t, f.machine("north"), "cairnctl store rejoin --yes")
	does(t, f.machine("south"), "cairnctl store rejoin --yes")
	isWhole("going back to a snapshot")

	f.destroy("north")
	f.kill("west")
	showsError(t, f.machine("south"), "cairnctl store status", `Quorum +no`)
	answers(t, f.machine("south"), "cairnctl store recover --yes", `Starting control`)
	f.mustStart(server("north", "10.88.0.145", "https://10.88.0.146:6443"))
	showsStatus(t, f.mustStart(f.specs["west"]), `(?m)^store +starting`)
	answers(t, f.machine("west"), "cairnctl store rejoin --yes", `Starting control`)
	isWhole("recovering from a lost quorum")
}

// TestNativeRestoreSurvivors loses both servers. Their witness survives, and so does an agent that joined after the backup. The
// owner's key stays on the workstation.
func TestNativeRestoreSurvivors(t *testing.T) {
	lane.Long(t, 3, lane.Native)
	const url = "https://10.88.0.131:6443"
	witness := fleetSpec{name: "scale", address: "10.88.0.133", config: fmt.Sprintf("cairn: {role: witness, server_url: %q, token: %s}", url, fleetToken)}
	f, o := newFleet(t, first("left", "10.88.0.131"), server("right", "10.88.0.132", url), witness), newOwner(t)
	f.startAll()
	f.waitVoters(within(t, 6*time.Minute), t, "left", "left", "right", "scale")
	id, err := age.ParseX25519Identity(strings.TrimSpace(string(o.key)))
	must(t, err)
	decrypted, err := age.Decrypt(bytes.NewReader(o.backUp(f.machine("left"))), id)
	must(t, err)
	backup, err := io.ReadAll(decrypted)
	must(t, err)
	f.blank(agent("latecomer", "10.88.0.134", url))
	mayRestart(t, "latecomer", "node") // the restored cluster does not know it, so it joins again
	f.destroy("left")
	f.destroy("right")

	for _, name := range []string{"left", "right"} {
		f.blank(fleetSpec{name: name, address: f.specs[name].address})
		f.put(name, "/var/tmp/decrypted", backup)
	}
	answers(t, f.machine("left"), "cairnctl restore - --yes < /var/tmp/decrypted", `scale: cairnctl store rejoin`)
	m := f.rebooted("left")
	answers(t, f.machine("right"), "cairnctl restore - --yes --join "+url+" < /var/tmp/decrypted", `reboots now`)
	f.rebooted("right")
	does(t, f.machine("scale"), "cairnctl store rejoin --yes")
	f.waitVoters(within(t, 6*time.Minute), t, "left", "left", "right", "scale")
	shows(t, m, "kubectl get nodes latecomer --no-headers", `^latecomer +Ready`)
	showsHealthy(t, f.machine("latecomer"))
}

// TestNativeLargeBackup backs up and restores 1 GB of volumes within the memory that a small board has to spare.
func TestNativeLargeBackup(t *testing.T) {
	lane.Long(t, 3, lane.Native)
	const memoryLimit = 100 << 20
	f := newFleet(t)
	m := f.blank(fleetSpec{name: "archive", address: "10.88.0.148"})
	measured := func(m *Native, line string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
		defer cancel()
		begin := time.Now()
		out, err := m.Run(ctx, "/bin/busybox time -f 'peak %M' "+line+" 2>&1")
		peak := regexp.MustCompile(`peak (\d+)`).FindStringSubmatch(out)
		if err != nil || peak == nil {
			t.Fatalf("%s: %v\n%s", line, err, out)
		}
		kibibytes, _ := strconv.Atoi(peak[1]) // the pattern allows only digits
		t.Logf("%s: %.1f s, %.1f MiB of memory\n%s", line, time.Since(begin).Seconds(), float64(kibibytes)/1024, out)
		if kibibytes<<10 > memoryLimit {
			t.Errorf("%s used %d KiB of memory; want at most %d", line, kibibytes, memoryLimit>>10)
		}
	}
	does(t, m, "kubectl apply -f -", onClaim("videos", builtImage(t).HelloTag, ""))
	shows(t, m, inPod("deploy/videos", "echo ready"), `^ready$`)
	dir := does(t, m, "cd /var/lib/cairn/storage/*videos && head -c 600000000 /dev/urandom > large && pwd")
	small := make([]byte, 20000)
	for i := range 20000 {
		_, _ = rand.Read(small) // it never fails
		f.put("archive", filepath.Join(dir, strconv.Itoa(i)), small)
	}
	const digest = "cd /var/lib/cairn/storage/*videos && ls | xargs cat | md5sum"
	want := does(t, m, digest)
	passphrase := []byte("oven tulip gravel monday")
	f.put("archive", "/var/tmp/backup.key", passphrase)
	measured(m, "cairnctl backup --passphrase-file /var/tmp/backup.key --output-file /var/tmp/monday.age")
	measured(m, "cairnctl backup verify --key-file /var/tmp/backup.key /var/tmp/monday.age")
	kept := filepath.Join(f.dir, "monday.age")
	must(t, os.Rename(filepath.Join(f.dir, "archive/var/tmp/monday.age"), kept))
	f.destroy("archive")

	m = f.blank(f.specs["archive"])
	must(t, os.Rename(kept, filepath.Join(f.dir, "archive/var/tmp/monday.age")))
	f.put("archive", "/var/tmp/backup.key", passphrase)
	measured(m, restoreLine)
	if got := does(t, f.rebooted("archive"), "until test -d /var/lib/cairn/storage/*videos; do sleep 1; done; "+digest); got != want {
		t.Errorf("the restored volume's digest is %s; want %s", got, want)
	}
}
