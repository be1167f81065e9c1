package runner

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/problem"
)

// salesClaim has a size and an annotation that a restored claim must get back.
const salesClaim = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: sales, annotations: {cairn-os.io/backup: "true"}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 3Gi}}}`

// tillWith returns a Deployment that mounts a claim on the node with the label shop=7.
func tillWith(name, claim string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      nodeSelector: {shop: "7"}
      terminationGracePeriodSeconds: 1
      volumes: [{name: data, persistentVolumeClaim: {claimName: %[2]s}}]
      containers: [{name: till, image: "cairn.local/hello:1", volumeMounts: [{name: data, mountPath: /data}]}]`, name, claim)
}

// volumeOfK3s returns the claim old and its volume, as a takeover brings them.
func volumeOfK3s(node string) string {
	return `apiVersion: v1
kind: PersistentVolume
metadata: {name: pvc-k3s, annotations: {pv.kubernetes.io/provisioned-by: rancher.io/local-path}}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  storageClassName: local-path
  claimRef: {namespace: default, name: old}
  hostPath: {path: /var/lib/rancher/k3s/storage/pvc-k3s_default_old, type: DirectoryOrCreate}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [` + node + `]}]}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: old}
spec: {accessModes: [ReadWriteOnce], volumeName: pvc-k3s, resources: {requests: {storage: 1Gi}}}`
}

// labelShop waits for a node, and gives it the label that tillWith wants.
func labelShop(t *testing.T, server Machine, node string) {
	t.Helper()
	shows(t, server, "kubectl get node "+node+" -o name", "^node/")
	does(t, server, "kubectl label node "+node+" shop=7")
}

// openTill starts a pod with a volume on node, and writes a file there.
func openTill(t *testing.T, server Machine, node string) {
	t.Helper()
	labelShop(t, server, node)
	does(t, server, "kubectl apply -f -", salesClaim, tillWith("till", "sales"))
	doesInPod(t, server, "deploy/till", "echo 12 rolls > /data/sold; sync")
}

func showsSales(t *testing.T, server Machine) {
	t.Helper()
	shows(t, server, inPod("deploy/till", "cat /data/sold"), "^12 rolls$")
}

// rename restarts a machine with another hostname. The fleet keeps calling it name.
func (f *fleet) rename(name, hostname string) *Native {
	f.t.Helper()
	does(f.t, f.machine(name), "echo 'hostname: "+hostname+"' > /var/lib/cairn/config.d/name.yaml; sync")
	f.kill(name)
	return f.mustStart(f.specs[name])
}

// wellAtOnce does not wait: a problem of a volume ends with the command that resolves it.
func wellAtOnce(t *testing.T, m Machine, command string) {
	t.Helper()
	t.Log(does(t, m, command))
	lacks(t, showsStatus(t, m, ""), `\[Volume\w+\]`)
	showsHealthy(t, m)
}

// TestNativeVolumes gives the only server a new hostname, deletes its claim, and takes a directory away.
func TestNativeVolumes(t *testing.T) {
	lane.Long(t, 2, lane.Native)
	f := newFleet(t)
	f.useRoomyDisk()
	m := f.mustStart(first("vol-tried", "10.88.0.160"))
	openTill(t, m, "vol-tried")
	does(t, m, "kubectl run bare --image cairn.local/hello:1")

	m = f.rename("vol-tried", "vol-shop")
	shows(t, m, "kubectl get nodes -o name", "^node/vol-shop$")
	showsSales(t, m)
	shows(t, m, "kubectl get pod bare -o wide", `Running .* vol-shop `)
	showsHealthy(t, m)

	t.Log("The claim is deleted, and a new one has its name.")
	does(t, m, "kubectl delete deploy/till pvc/sales")
	shows(t, m, "cairnctl volumes", `default +sales .* deleted `)
	does(t, m, "kubectl apply -f -", salesClaim, tillWith("till", "sales"))
	shows(t, m, inPod("deploy/till", "ls /data; echo empty"), "^empty$")
	wellAtOnce(t, m, "cairnctl volumes restore default/sales")
	showsSales(t, m)

	t.Log("A volume of k3s lacks its directory.")
	does(t, m, "kubectl apply -f -", volumeOfK3s("vol-shop"))
	shows(t, m, "kubectl get pv pvc-k3s -o jsonpath={.spec.hostPath.type}", "^Directory$")
	does(t, m, "kubectl apply -f -", tillWith("old", "old"))
	shows(t, m, "kubectl get events", "hostPath type check failed")
	showsProblem(t, m, problem.VolumeMissing, "`cairnctl volumes create-empty default/old`")
	wellAtOnce(t, m, "cairnctl volumes create-empty default/old")
	shows(t, m, inPod("deploy/old", "ls /data; echo empty"), "^empty$")

	does(t, m, "kubectl annotate pvc old cairn-os.io/backup=yes")
	shows(t, m, "kubectl get events; cairnctl status", `(?s)NoBackup.*Healthy.*default/old stays in backups`)
}

// TestNativeAgentVolumes follows a volume on an agent through a new hostname, the trash, and the loss of the machine.
func TestNativeAgentVolumes(t *testing.T) {
	lane.Long(t, 4, lane.Native)
	f := newFleet(t, first("vol-hub", "10.88.0.161"), agent("vol-new", "10.88.0.162", "https://10.88.0.161:6443"))
	f.useRoomyDisk()
	f.startAll()
	hub := f.machine("vol-hub")
	openTill(t, hub, "vol-new")

	till := f.rename("vol-new", "vol-till")
	shows(t, hub, "kubectl get nodes -o name | xargs", "^node/vol-hub node/vol-till$")
	showsSales(t, hub)
	showsHealthy(t, till)

	t.Log("The agent brings a deleted claim back, and the manifest still fits it.")
	does(t, hub, "kubectl delete deploy/till pvc/sales")
	shows(t, till, "cairnctl volumes", `default +sales .* deleted `)
	fails(t, till, "cairnctl volumes restore default/sales --claim nowhere/sales", "kubectl create namespace nowhere")
	wellAtOnce(t, till, "cairnctl volumes restore default/sales")
	shows(t, till, "cat /var/lib/cairn/node/volumes.json", `"backup": true`)
	does(t, hub, "kubectl apply -f -", salesClaim, tillWith("till", "sales"))
	showsSales(t, hub)

	t.Log("The directory outlives its volume, and a new claim waits for a decision.")
	does(t, hub, "kubectl delete pv --all --wait=false; kubectl delete deploy/till pvc/sales")
	shows(t, till, "cairnctl volumes", `default +sales .* orphaned`)
	does(t, hub, "kubectl apply -f -", salesClaim, tillWith("till", "sales"))
	showsProblem(t, till, problem.VolumeHasOldFiles, "default/sales.*`cairnctl volumes restore pvc-")
	wellAtOnce(t, till, "cairnctl volumes restore default/sales")
	showsSales(t, hub)

	t.Log("The volume is bound to the wrong machine.")
	refuses(t, hub, "cairnctl volumes move default/sales vol-hub", `(?s)vol-till, which is still in the cluster.*nothing was changed`)
	does(t, hub, "cairnctl volumes move default/sales vol-hub --yes")
	showsProblem(t, hub, problem.VolumeMissing, "default/sales")
	showsProblem(t, till, problem.VolumeMisplaced, "`cairnctl volumes move default/sales vol-till`")
	wellAtOnce(t, hub, "cairnctl volumes move default/sales vol-till --yes")
	showsSales(t, hub)

	t.Log("The agent is lost.")
	f.kill("vol-new")
	does(t, hub, "kubectl delete node vol-till; kubectl label node vol-hub shop=7")
	showsProblem(t, hub, problem.VolumeNodeGone, "vol-till.*create-empty default/sales")
	wellAtOnce(t, hub, "cairnctl volumes create-empty default/sales")
	shows(t, hub, inPod("deploy/till", "ls /data; echo empty"), "^empty$")
}

// TestNativeVolumesOnAnotherDisk has a server as a restore under another name leaves it: a new identity, and its second disk not mounted.
// Then that disk fills up.
func TestNativeVolumesOnAnotherDisk(t *testing.T) {
	lane.Long(t, 2, lane.Native)
	const mount = "mkdir -p /var/mnt/ssd && mount -t tmpfs -o size=10m ssd /var/mnt/ssd && mkdir /var/mnt/ssd/volumes"
	f := newFleet(t)
	m := f.mustStart(first("vol-dead", "10.88.0.163"))
	labelShop(t, m, "vol-dead")
	does(t, m, mount)
	does(t, m, "kubectl apply -f -", `{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: ssd}, provisioner: rancher.io/local-path,
  volumeBindingMode: WaitForFirstConsumer, parameters: {nodePath: /var/mnt/ssd/volumes}}`,
		strings.Replace(salesClaim, "spec: {", "spec: {storageClassName: ssd, ", 1), tillWith("till", "sales"))
	shows(t, m, inPod("deploy/till", "echo runs"), "^runs$")

	does(t, m, "rm /var/lib/cairn/node/identity.pem /var/lib/cairn/node/volumes.json")
	m = f.rename("vol-dead", "vol-spare")
	shows(t, m, "kubectl get nodes -o name", "^node/vol-spare$")
	showsProblem(t, m, problem.VolumeMissing, "default/sales.*Mount the disk with /var/mnt/ssd/volumes")
	does(t, m, mount)
	wellAtOnce(t, m, "cairnctl volumes create-empty default/sales")
	doesInPod(t, m, "deploy/till", "head -c 4000000 /dev/zero > /data/sold")

	does(t, m, "kubectl delete deploy/till pvc/sales sc/ssd")
	t.Log(shows(t, m, "cairnctl volumes", `default +sales +3\.8 MiB .* deleted `))
	does(t, m, "head -c 5800000 /dev/zero > /var/mnt/ssd/filler")
	showsProblem(t, m, problem.VolumeTrashInTheWay, "default/sales")
	does(t, m, "printf 25 > /var/mnt/ssd/volumes/.trash/hours") // a day later
	shows(t, m, "cairnctl volumes; kubectl get events", `(?s)STATE\n\n.*TrashRemovedEarly.*default/sales`)
}
