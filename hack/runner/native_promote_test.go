package runner

import (
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/problem"
)

// TestNativePromote loses the only server of a shop that has no spare machine, and makes a till the server by one command.
func TestNativePromote(t *testing.T) {
	lane.Long(t, 4, lane.Native)
	const (
		url        = "https://10.88.0.62:6443"
		promote    = "cairnctl restore --promote /var/tmp/usb --key-file /var/tmp/backup.key --yes"
		containers = "crictl ps -q --name main"
	)
	cashier, kiosk := agent("cashier", "10.88.0.63", url), agent("kiosk", "10.88.0.64", url)
	cashier.config = strings.Replace(cashier.config, "}", ", labels: {lane: one}}", 1)
	attic := first("attic", "10.88.0.62")
	attic.config = strings.Replace(attic.config, "}", ", labels: {database: here}, cluster: {virtual_ip: 10.88.0.68, disable: [traefik]}}", 1)
	f, o := newFleet(t, attic, cashier, kiosk), newOwner(t)
	f.useRoomyDisk()
	f.startAll()
	server, till, other := f.at("attic"), f.at("cashier"), f.at("kiosk")
	ctx := within(t, 4*time.Minute)
	waitReady(ctx, t, f.access(ctx, t, "attic"), "attic", "cashier", "kiosk")
	hello := builtImage(t).HelloTag
	sales := strings.Replace(onClaim("sales", hello, "attic"), "kubernetes.io/hostname: attic", "database: here", 1)
	does(t, server, "cat > "+manifests+"shop.yaml", sales, onClaim("receipts", hello, "cashier"), onClaim("scans", hello, "kiosk"))
	does(t, server, createSecret)
	doesInPod(t, server, "deploy/sales", "echo 12 rolls > /data/sold")
	doesInPod(t, server, "deploy/receipts", "echo before the backup > /data/last")
	doesInPod(t, server, "deploy/scans", "true")
	does(t, server, "kubectl taint node attic dedicated=server:NoSchedule")
	shows(t, server, "cat /var/lib/cairn/node/volumes.json", `"claim": "sales"`)
	backup := o.backUp(f.machine("attic"))

	doesInPod(t, server, "deploy/receipts", "echo after the backup > /data/last")
	does(t, server, "kubectl apply -f -", onClaim("coupons", hello, "cashier"))
	doesInPod(t, server, "deploy/coupons", "echo 5 percent > /data/today")
	shows(t, till, "cat /var/lib/cairn/node/volumes.json", `"claim": "coupons"`)
	f.blank(agent("self-scan", "10.88.0.65", url))
	mayRestart(t, "self-scan", "node") // the restored cluster does not know it, so it joins again
	does(t, till, "mkdir /var/tmp/usb && ctr images tag "+hello+" shop.example.com/only-here:1")
	f.put("cashier", "/var/tmp/backup.key", o.key)
	f.put("cashier", "/var/tmp/usb/cairn-attic-20270101T120000Z.age", backup)
	f.put("cashier", "/var/tmp/usb/cairn-cashier-20270102T120000Z.age", o.backUp(f.machine("cashier")))
	refuses(t, f.machine("cashier"), promote, `runs at 10.88.0.62.*split the cluster`)
	shows(t, other, "zcat "+offlineRecord, `"claimName":"scans"`)

	// The server dies, and a till starts without it.
	f.kill("attic")
	f.kill("kiosk")
	showsProblem(t, f.mustStart(kiosk), problem.RunsOffline)
	running := shows(t, other, containers, `^\w+$`)
	showsProblem(t, till, problem.ServersUnreachable, "cairnctl restore --promote")

	begin := time.Now()
	said := answers(t, till, promote+" --output json 2>&1", `(?s)Passing over cairn-cashier.*not encrypted.*default/coupons is newer.*"promoted": true`)
	lacks(t, said, "receipts is newer")
	f.rebooted("cashier")
	shows(t, till, inPod("deploy/sales", "cat /data/sold"), `^12 rolls$`)
	t.Logf("the sales are back %v after the command", time.Since(begin).Round(time.Second))
	shows(t, till, inPod("deploy/receipts", "cat /data/last"), `^after the backup$`)
	shows(t, till, readSecret, `^4711$`)
	answers(t, till, "crictl images", `only-here`)
	doesInPod(t, till, "deploy/scans", "true")
	if now := does(t, other, containers); now != strings.TrimSpace(running) {
		t.Errorf("the other till ran the container %s, and runs %s", running, now)
	}
	shows(t, till, "kubectl get nodes --no-headers -L lane", `^cashier +Ready +control-plane.* one\nkiosk +Ready.*\nself-scan +Ready.*$`)
	shows(t, till, "ip -4 address", `10\.88\.0\.68`)
	answers(t, till, "cairnctl token show config", fleetToken)
	does(t, till, "cairnctl volumes restore default/coupons")
	shows(t, till, "kubectl get pvc coupons", `Bound`)
	answers(t, till, "cat /var/lib/cairn/storage/*_coupons/today", `^5 percent$`)
	for _, h := range []host{till, other, f.at("self-scan")} {
		showsHealthy(t, h)
	}
	fails(t, till, promote, `this machine is a server`)

	// After a power cut, the old server starts too.
	f.kill("cashier")
	f.mustStart(cashier)
	f.mustStart(attic)
	f.rebooted("attic")
	showsStatus(t, server, `cashier has replaced this server`)
	does(t, till, "kubectl rollout restart deploy/scans && kubectl rollout status deploy/scans --timeout 3m")
	shows(t, till, inPod("deploy/sales", "cat /data/sold"), `^12 rolls$`)
	showsHealthy(t, till)
}
