package runner

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/backup/recovery"
	"github.com/cairn-os/cairn/pkg/problem"
)

// ledgerSet is a StatefulSet with three claims, on a node with the label shop=7. The claim cache has opted out of backups.
const ledgerSet = `apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {shop: "7"}
      terminationGracePeriodSeconds: 1
      containers:
      - name: db
        image: cairn.local/hello:1
        volumeMounts: [{name: data, mountPath: /data}, {name: wal, mountPath: /wal}, {name: cache, mountPath: /cache}]
  volumeClaimTemplates:
  - {metadata: {name: data}, spec: &spec {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
  - {metadata: {name: wal}, spec: *spec}
  - {metadata: {name: cache, annotations: {cairn-os.io/backup: "false"}}, spec: *spec}`

// TestNativeRecoverVolumes loses the one of three servers that has the volumes, and follows the status. Then that server returns.
func TestNativeRecoverVolumes(t *testing.T) {
	lane.Long(t, 6, lane.Native)
	const url = "https://10.88.0.53:6443"
	device, o := newDrive(t, "200M"), newOwner(t)
	withDrive := func(s fleetSpec) fleetSpec { // all servers see one drive, as they would a file server
		s.config = strings.Replace(s.config, "}", ", backup: {folder: /var/lib/nas, schedule: manual, recipients: ["+o.recipient+"]}}", 1) + fmt.Sprintf(`run_cmd:
  - "mkdir -p /var/lib/nas; [ -b %[1]s ] || mknod %[1]s b $(tr : ' ' < /sys/block/%[2]s/dev); mount %[1]s /var/lib/nas"
`, device, filepath.Base(device))
		return s
	}
	f := newFleet(t, withDrive(first("rec-1", "10.88.0.53")), withDrive(server("rec-2", "10.88.0.54", url)),
		withDrive(server("rec-3", "10.88.0.55", url)), agent("rec-till", "10.88.0.58", url))
	f.useRoomyDisk()
	f.startAll()
	one, two, three, till := f.machine("rec-1"), f.machine("rec-2"), f.at("rec-3"), f.machine("rec-till")
	f.waitVoters(within(t, 5*time.Minute), t, "rec-1", "rec-1", "rec-2", "rec-3")
	openTill(t, one, "rec-3")
	does(t, one, "kubectl apply -f -", ledgerSet)
	doesInPod(t, one, "db-0", "echo monday > /data/sales; echo 17 > /wal/log; echo warm > /cache/page")
	shows(t, three, "grep -c '\"backup\": true' /var/lib/cairn/node/volumes.json", "^3$")
	does(t, three, "cairnctl backup send")
	doesInPod(t, one, "db-0", "echo tuesday > /data/sales; sync")
	damaged := strings.TrimSuffix(strings.Fields(does(t, three, "cairnctl backup send"))[1], ",")
	does(t, three, "cd /var/lib/nas; truncate -s $(($(wc -c < "+damaged+") - 10)) "+damaged)
	for _, name := range []string{"rec-1", "rec-2", "rec-till"} {
		labelShop(t, one, name)
	}
	f.put("rec-2", "/var/tmp/backup.key", o.key)
	const key = " --key-file /var/tmp/backup.key"
	fails(t, two, "cairnctl volumes recover rec-3 --yes"+key, "rec-3 is not dead")
	fails(t, two, "cairnctl volumes recover default/sales --yes"+key, "default/sales is not lost")

	f.kill("rec-3")
	for _, pod := range []string{"db-0", "till-"} {
		t.Log(showsProblem(t, one, problem.PodOnDeadNode, "^Pod default/"+pod, "`cairnctl volumes recover rec-3`"))
	}
	refuses(t, two, "cairnctl restore /var/lib/nas/"+damaged+" --volumes-only --yes"+key, "quorum.*cairnctl volumes recover")
	refuses(t, two, "cairnctl volumes recover rec-3 --yes", "--key-file")
	refuses(t, two, "cairnctl volumes recover rec-3"+key, "(?s)default/data-db-0 gets its files of .* old.*nothing was changed")

	t.Log("One claim goes to an agent.")
	t.Log(answers(t, two, "cairnctl volumes recover default/sales --to rec-till --yes"+key+" 2>&1",
		"(?s)skipping "+damaged+".*default/sales has its files of .* on rec-till"))
	showsSales(t, one)
	answers(t, till, "ls -A /var/lib/cairn/storage", `^pvc-\S+_default_sales$`)

	t.Log("One command brings the rest back.")
	began := time.Now()
	var result recovery.Result
	must(t, json.Unmarshal(o.fetch(two, "cairnctl --node rec-1 volumes recover rec-3 --yes --output json"+key), &result))
	t.Logf("the command took %v: %+v", time.Since(began).Round(time.Second), result)
	if len(result.Volumes) != 3 || result.Volumes[0].Backup != "" || result.Volumes[1].Time.IsZero() || result.Volumes[1].To != "rec-1" {
		t.Errorf("recovered %+v; want an empty cache, and two volumes from a backup on rec-1", result)
	}
	const files = "cat /data/sales /wal/log; ls /cache"
	answers(t, one, inPod("db-0", files), "^monday\n17$")
	answers(t, two, "cairnctl volumes recover rec-3", "^No volume is on that node")
	showsHealthy(t, one)
	for _, m := range []*Native{one, two, till} {
		select {
		case <-m.Done():
			t.Fatalf("%s has rebooted", m.Name())
		default:
		}
	}

	t.Log("The dead server returns.")
	f.mustStart(f.specs["rec-3"])
	superseded := showsProblem(t, three, problem.VolumeSuperseded, "default/data-db-0")
	shows(t, three, "crictl ps --name '^(db|till)$' -q | wc -l", "^0$")
	showsHealthy(t, three)
	answers(t, one, inPod("db-0", files), "^monday\n17$")
	does(t, three, strings.Split(superseded.Remedy, "`")[1])
	does(t, one, "kubectl apply -f -", tillWith("old", "data-db-0-old"))
	shows(t, one, inPod("deploy/old", "cat /data/sales"), "^tuesday$")

	t.Log("A machine that runs has lost a directory.")
	does(t, till, "rm -r /var/lib/cairn/storage/pvc-*")
	showsProblem(t, till, problem.VolumeMissing, "`cairnctl volumes recover default/sales`")
	fails(t, two, "cairnctl volumes recover default/sales --yes"+key, "add --to rec-till") // only another machine's backup has it
	does(t, two, "cairnctl volumes recover default/sales --to rec-till --yes"+key)
	showsSales(t, one)
}
