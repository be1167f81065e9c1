package runner

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	sites "github.com/cairn-os/cairn/pkg/fleet"
)

// TestNativeRestoreFromHub kills the only server of a shop behind a NAT, and restores the shop on a till by the command that the hub names.
func TestNativeRestoreFromHub(t *testing.T) {
	lane.Long(t, 8, lane.Native)
	shop, device, o := openShop(t, "creamery-router", "10.88.0.245", ""), newDrive(t, "200M"), newOwner(t)
	f := newFleet(t)
	f.useRoomyDisk()
	hub := startHub(f, "central-office", "10.88.0.244")
	token := does(t, hub, "cairnctl fleet token create --name creamery")
	machine := func(name, address, keys string) *Native { // both see one drive, as they would a file server
		s := siteServer(name, shop, hub, token, keys+", backup: {folder: /var/lib/nas, schedule: manual, recipients: ["+o.recipient+"]}")
		s.address = address
		s.config += fmt.Sprintf(`
run_cmd:
  - "mkdir -p /var/lib/nas; [ -b %[1]s ] || mknod %[1]s b $(tr : ' ' < /sys/block/%[2]s/dev); mount %[1]s /var/lib/nas"
`, device, filepath.Base(device))
		return f.mustStart(s)
	}
	server := machine("creamery", "192.168.1.10", "agent_token: "+agentToken+", labels: {database: here}")
	till := machine("creamery-till", "192.168.1.11", "server_url: 'https://192.168.1.10:6443', token: "+agentToken)
	shows(t, server, "kubectl get node creamery-till --no-headers", ` Ready`)
	sales := strings.Replace(onClaim("sales", builtImage(t).HelloTag, "creamery"), "kubernetes.io/hostname: creamery", "database: here", 1)
	does(t, server, "kubectl apply -f -", sales)
	doesInPod(t, server, "deploy/sales", "echo 12 rolls > /data/sold")
	shows(t, server, "cat /var/lib/cairn/node/volumes.json", `"claim": "sales"`)
	does(t, server, "cairnctl backup send")
	key := awaitSite(within(t, patience(hub)), t, hub, "creamery", func(s sites.SiteStatus) bool { return len(s.Admission.Agents) == 1 }).Spec.Key
	lacks(t, does(t, till, "cairnctl status --output json || true"), `"hub":`)

	f.put("central-office", "/var/tmp/backup.key", o.key)
	const promote = "cairnctl --site creamery --node creamery-till restore --promote --yes"
	const withKey = promote + " --key-file /var/tmp/backup.key"
	fails(t, hub, withKey, `a machine is on at 192\.168\.1\.10`)

	f.kill("creamery")
	awaitSite(within(t, 3*time.Minute+patience(hub)), t, hub, "creamery", func(s sites.SiteStatus) bool { return s.State == sites.Offline && s.Agents != nil })
	fails(t, hub, "cairnctl fleet status", `(?s)^1 site: 1 offline.*NoServerConnected +error +[^\n]*creamery`)
	fails(t, hub, "cairnctl fleet status creamery", `(?s)OFFLINE.*by themselves: creamery-till.*`+promote)
	t.Log(does(t, hub, "cairnctl fleet status creamery || true"))
	fails(t, hub, withKey+" --force", `needs the level admin`)

	answers(t, hub, withKey, `The machine reboots now`)
	f.rebooted("creamery-till")
	shows(t, f.at("creamery-till"), inPod("deploy/sales", "cat /data/sold"), `^12 rolls$`)
	restored := awaitSite(within(t, patience(hub)), t, hub, "creamery", func(s sites.SiteStatus) bool { return s.State != sites.Offline && s.Agents == nil })
	if restored.Spec.Key != key {
		t.Errorf("the site's key is %s; want %s", restored.Spec.Key, key)
	}
	answers(t, hub, "cairnctl fleet waiting", `^No site waits`)
	shows(t, hub, "cairnctl --site creamery cluster status || true", `creamery-till`)
}
