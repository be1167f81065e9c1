package runner

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
)

// TestNativeOlderManifest puts an older manifest back during a power cut. No data may go with it.
func TestNativeOlderManifest(t *testing.T) {
	lane.Long(t, 3, lane.Native)
	chart := packedChart(t, "ledger")
	read := func(name string) string {
		text, err := os.ReadFile("testdata/keep/" + name)
		must(t, err)
		return strings.ReplaceAll(string(text), "$CHART", chart)
	}
	const (
		write  = "cat > " + manifests + "shop.yaml"
		addons = "kubectl -n kube-system get addons"
		claims = "kubectl get pvc -A -o jsonpath='{range .items[?(@.metadata.name!=\"scratch\")]}{.metadata.name} {.metadata.uid} {.metadata.deletionTimestamp};{end}'"
		claim  = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: years}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}"
	)
	spec := first("keep-shop", "10.88.0.150")
	spec.config += fmt.Sprintf("write_files: [{path: /var/lib/cairn/server/manifests/shop.yaml, content: %q}]\n", read("older.yaml"))
	f := newFleet(t, spec)
	m := f.mustStart(spec)
	shows(t, m, "kubectl get service ledger", "ClusterIP")
	does(t, m, write, read("newer.yaml"))
	doesInPod(t, m, "till", "echo 12 rolls > /data/sales.db")
	does(t, m, "kubectl -n archive create -f -", claim)
	shows(t, m, "kubectl get pvc rows-db-0 -o jsonpath={..ownerReferences}", "StatefulSet")
	shows(t, m, "helm list -A", `(?s)ledger\s+default\s+2\s[^\n]*deployed.*reports\s+reports\s+1\s[^\n]*deployed`)
	before := does(t, m, claims)
	sameClaims := func(t *testing.T) {
		t.Helper()
		if now := does(t, m, claims); now != before {
			t.Fatalf("the claims are\n%s\nwant\n%s", now, before)
		}
	}

	f.kill(spec.name)
	must(t, os.Remove(filepath.Join(f.dir, spec.name, manifests, "shop.yaml"))) // so write_files writes it again
	m = f.mustStart(spec)
	// What holds no data is pruned as before.
	for _, object := range []string{"namespace/empty", "pod/till", "pvc/scratch", "configmap/ledger"} {
		showsError(t, m, "kubectl get "+object, "NotFound")
	}
	sameClaims(t)
	shows(t, m, "cat /var/lib/cairn/storage/*_default_sales/sales.db", "^12 rolls$")
	shows(t, m, "helm list -n reports", "deployed")
	shows(t, m, addons+" shop", "Applied +StatefulSet default/db, PersistentVolumeClaim default/sales, HelmChart default/reports, Namespace reports, Namespace archive$")
	shows(t, m, addons+" cairn-chart.default.ledger", "PersistentVolumeClaim default/ledger$")
	shows(t, m, "kubectl -n kube-system events --for addon/shop", "kubectl -n default delete persistentvolumeclaim sales")
	t.Log(does(t, m, addons+" && kubectl -n kube-system describe addon shop"))

	t.Run("the newer file comes back", func(t *testing.T) {
		does(t, m, write, read("newer.yaml"))
		shows(t, m, addons+" shop", "Applied$")
		showsError(t, m, addons+" cairn-chart.default.ledger", "NotFound")
		shows(t, m, inPod("till", "cat /data/sales.db"), "^12 rolls$")
		shows(t, m, "kubectl get configmap ledger -o name", "^configmap/ledger$")
		sameClaims(t)
	})
	t.Run("other ways to lose a claim", func(t *testing.T) {
		does(t, m, write, strings.NewReplacer("replicas: 1", "replicas: 0", "claim: true", "claim: true, hook: true").Replace(read("newer.yaml")))
		shows(t, m, addons+" shop", "Failed +StatefulSet db: not applied")
		shows(t, m, "kubectl get helmchart ledger -o jsonpath={.status}", "would delete the hook PersistentVolumeClaim default/ledger")
		does(t, m, write, read("newer.yaml"))
		shows(t, m, addons+" shop", "Applied$")
		sameClaims(t)
	})
	t.Run("a failed installation", func(t *testing.T) {
		install := func(name, values, condition string) {
			does(t, m, "kubectl apply -f -", fmt.Sprintf("apiVersion: helm.cattle.io/v1\nkind: HelmChart\nmetadata: {name: %s}\n"+
				"spec: {failurePolicy: reinstall, chartContent: %s, values: {%s}}", name, chart, values))
			does(t, m, "kubectl wait --timeout 150s helmchart/"+name+" --for condition="+condition)
		}
		const uid = "kubectl get pvc stock -o jsonpath={.metadata.uid}"
		install("stock", "claim: true, port: 99999", "Failed")
		created := does(t, m, uid)
		install("stock", "claim: true", "Deployed")
		shows(t, m, uid, created)
		install("menu", "port: 99999", "Failed") // it holds no data, so it starts again at revision 1
		install("menu", "port: 80", "Deployed")
		shows(t, m, "helm list", `menu\s+default\s+1\s.*deployed`)
		does(t, m, "kubectl delete helmchart stock menu")
		showsError(t, m, uid, "NotFound")
	})
	t.Run("the owner deletes what was kept", func(t *testing.T) {
		does(t, m, write, "# closed")
		shows(t, m, addons+" shop", "Applied +StatefulSet.*HelmChart default/ledger")
		sameClaims(t)
		does(t, m, addons+` shop -o jsonpath='{range .status.kept[*]}{.remove}{"\n"}{end}' | sh -e`)
		shows(t, m, "kubectl get pvc -A; helm list -Aq", "^No resources found$")
		showsError(t, m, addons+" shop", "NotFound")
	})
}
