package runner

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/hack/thirdparty"
	"github.com/cairn-os/cairn/pkg/problem"
)

// ledgerTill is the pod that sells. It prints the number of each sale whose commit was acknowledged.
const ledgerTill = `apiVersion: v1
kind: Pod
metadata: {name: till}
spec:
  nodeName: ledger-till
  restartPolicy: Never
  containers:
  - name: till
    image: ghcr.io/cloudnative-pg/postgresql:17-minimal-trixie
    env:
    - {name: DB, value: %q}
    - {name: PGPASSWORD, valueFrom: {secretKeyRef: {name: db-app, key: password}}}
    command:
    - /bin/sh
    - -c
    - |
      until psql "$DB" -qc 'create table if not exists sales (id int primary key)' 2>/dev/null; do sleep 1; done
      while n=$((n+1)); sleep 0.5; do psql "$DB" -qc "insert into sales values ($n)" 2>/dev/null && echo $n; done`

// ledger is a shop with three servers that run the database of postgresql.md, and a till.
type ledger struct {
	*fleet
	servers []string // those that are on
	mirror  string   // the part of a config file that leads to the images
}

// TestNativeCloudNativePG follows the manual's page postgresql.md with the real operator and Debian's PostgreSQL. A till sells all the
// time. After each fault the database must have every sale that it has acknowledged.
func TestNativeCloudNativePG(t *testing.T) {
	lane.Release(t, 15, lane.Native)
	l := newLedger(t)
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"backup", l.testBackup},
		{"drain", l.testDrain},
		{"the primary dies with the operator", l.testPrimaryDies},
		{"no quorum", l.testNoQuorum},
		{"power cut of all servers", l.testPowerCut},
		{"a standby is replaced", l.testReplace},
	} {
		if !t.Run(step.name, func(t *testing.T) {
			before := len(l.sales(t))
			step.run(t)
			l.checkSales(t, before)
		}) {
			return
		}
	}
}

func newLedger(t *testing.T) *ledger {
	const release = "cnpg-1.31.0.yaml"
	built, program := buildRecipe(t, thirdparty.CloudNativePG), "operator/manager_"+runtime.GOARCH
	l := &ledger{fleet: newFleet(t), servers: []string{"ledger-1", "ledger-2", "ledger-3"}}
	l.mirror = startMirror(t, "ghcr.io", map[string]v1.Image{
		"cloudnative-pg/postgresql:17-minimal-trixie": debianPostgres(t),
		"cloudnative-pg/cloudnative-pg:1.31.0": imageWith(t, fstest.MapFS{
			program: programFile(t, built, "manager"), "manager": {Data: []byte(program), Mode: fs.ModeSymlink | 0o777},
		}),
	})
	operator, err := os.ReadFile(filepath.Join(built, "source/cloudnative-pg", release))
	must(t, err)
	const url = "https://10.88.0.101:6443"
	l.add(first("ledger-1", "10.88.0.101"))
	l.add(server("ledger-2", "10.88.0.102", url))
	l.add(server("ledger-3", "10.88.0.103", url))
	l.add(agent("ledger-till", "10.88.0.105", url))
	t.Cleanup(func() { l.explain(t) })
	l.waitVoters(within(t, 4*time.Minute), t, "ledger-1", l.servers...)

	l.put("ledger-1", "/var/tmp/"+release, operator)
	does(t, l.api(), "cat > /var/tmp/kustomization.yaml", manualExample(t, "postgresql.md", "kustomization.yaml"))
	does(t, l.api(), "cd /var/tmp; kubectl kustomize . > /var/lib/cairn/server/manifests/cnpg.yaml")
	does(t, l.api(), "cat > /var/lib/cairn/server/manifests/db.yaml", manualExample(t, "postgresql.md", "db.yaml"))
	shows(t, l.api(), "kubectl get pods", "db-1")
	l.awaitWhole(t)
	_, connection, _ := strings.Cut(manualExample(t, "postgresql.md", "connection"), "\n")
	does(t, l.api(), "kubectl apply -f -", fmt.Sprintf(ledgerTill, connection))
	shows(t, l.api(), "kubectl logs till", `\d`)
	answers(t, l.api(), l.sql(t, "show synchronous_standby_names"), `^ANY 1 `)
	t.Log(shows(t, l.api(), "kubectl top pods -A", `(?s)(cnpg-controller.*){2}(db-\d.*){3}`))
	t.Logf("the status of a server has %v", showsHealthy(t, l.api()))
	return l
}

// add powers a new machine on.
func (l *ledger) add(s fleetSpec) {
	s.config += l.mirror
	l.mustStart(s)
}

// cut cuts a server's power.
func (l *ledger) cut(name string) {
	l.servers = slices.DeleteFunc(l.servers, func(s string) bool { return s == name })
	l.kill(name)
}

// api returns a server that is on.
func (l *ledger) api() host { return l.at(l.servers[0]) }

// explain logs the state of the database if the test has failed.
func (l *ledger) explain(t *testing.T) {
	if !t.Failed() || len(l.servers) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	out, _ := l.api().Run(ctx, `exec 2>&1; kubectl get addons,clusters,pods -A -o wide; kubectl events | tail -n 40
kubectl -n cnpg-system logs -l app.kubernetes.io/name=cloudnative-pg --prefix; kubectl logs -l cnpg.io/cluster=db --prefix`) // a part helps too
	showEnd(t, "the database", out)
}

// awaitWhole waits until both standbys are connected to the primary, and the operator could promote either.
func (l *ledger) awaitWhole(t *testing.T) {
	t.Helper()
	shows(t, l.api(), "kubectl get cluster db", ` 3 +3 +Cluster in healthy state`)
	shows(t, l.api(), "kubectl exec svc/db-rw -c postgres -- psql -Atc 'select sync_state from pg_stat_replication'", `^quorum\nquorum$`)
	shows(t, l.api(), "kubectl get failoverquorum db -o jsonpath={.status.standbyNumber}", `^1$`)
}

// primary returns the primary's pod and its machine.
func (l *ledger) primary(t *testing.T) (pod, machine string) {
	t.Helper()
	pod = shows(t, l.api(), "kubectl get cluster db -o jsonpath={.status.currentPrimary}", `^db-\d+$`)
	return pod, shows(t, l.api(), "kubectl get pod "+pod+" -o jsonpath={.spec.nodeName}", `^ledger-\d$`)
}

// sql returns the command line that runs a query on the primary.
func (l *ledger) sql(t *testing.T, query string) string {
	t.Helper()
	pod, _ := l.primary(t)
	return fmt.Sprintf(`kubectl exec %s -c postgres -- psql app -Atc "%s"`, pod, query)
}

// sale is an acknowledged commit.
type sale struct {
	at time.Time
	id string
}

const tillLog = "crictl logs --timestamps $(crictl ps -q --name '^till$')"

// sales returns all sales so far. It needs no server.
func (l *ledger) sales(t *testing.T) (all []sale) {
	t.Helper()
	for line := range strings.Lines(does(t, l.at("ledger-till"), tillLog)) {
		stamp, id, _ := strings.Cut(strings.TrimSpace(line), " ")
		at, err := time.Parse(time.RFC3339Nano, stamp)
		must(t, err)
		all = append(all, sale{at, id})
	}
	return all
}

// awaitSales waits for count more sales.
func (l *ledger) awaitSales(t *testing.T, count int) {
	t.Helper()
	shows(t, l.at("ledger-till"), fmt.Sprintf("%s | awk 'END {print (NR >= %d)}'", tillLog, len(l.sales(t))+count), "^1$")
}

// checkSales checks that the till sells, and that the primary has all its sales. It logs the longest pause after the first skip sales.
func (l *ledger) checkSales(t *testing.T, skip int) {
	t.Helper()
	l.awaitSales(t, 5)
	sales := l.sales(t)
	rows := strings.Fields(shows(t, l.api(), l.sql(t, "select id from sales"), `\d`))
	var pause time.Duration
	for i, s := range sales {
		if !slices.Contains(rows, s.id) {
			t.Errorf("sale %s was acknowledged at %s, and is lost", s.id, s.at)
		}
		if i >= skip {
			pause = max(pause, s.at.Sub(sales[i-1].at))
		}
	}
	t.Logf("%d sales acknowledged, %d rows; the longest pause was %.1f s", len(sales), len(rows), pause.Seconds())
}

// testBackup backs up the primary's machine, which pauses the primary. That must not cause a failover.
func (l *ledger) testBackup(t *testing.T) {
	pod, machine := l.primary(t)
	o := newOwner(t)
	o.verify(o.fetch(l.machine(machine), "cairnctl backup --output-file - -r "+o.recipient), `Claim +default/`+pod)
	l.awaitSales(t, 5)
	if now, _ := l.primary(t); now != pod {
		t.Errorf("the primary was %s before the backup, and is %s", pod, now)
	}
}

// testDrain cordons the primary's machine and evicts its pods, as an upgrade does. The disruption budgets must allow that.
func (l *ledger) testDrain(t *testing.T) {
	_, machine := l.primary(t)
	does(t, l.api(), "kubectl drain "+machine+" --ignore-daemonsets --delete-emptydir-data --timeout 3m")
	l.awaitSales(t, 5)
	does(t, l.api(), "kubectl uncordon "+machine)
	l.awaitWhole(t)
}

// testPrimaryDies is the worst case: the machine has the primary, the operator's leader and an API server.
func (l *ledger) testPrimaryDies(t *testing.T) {
	holder := shows(t, l.api(), "kubectl -n cnpg-system get leases -o jsonpath={..holderIdentity}", `^cnpg-controller\S+_\S+$`)
	leader, _, _ := strings.Cut(holder, "_")
	victim := does(t, l.api(), "kubectl -n cnpg-system get pod "+leader+" -o jsonpath={.spec.nodeName}")
	others := "-l node-role.kubernetes.io/control-plane,kubernetes.io/hostname!=" + victim
	does(t, l.api(), "kubectl cordon "+others) // the operator moves the primary to the machine that is left
	shows(t, l.api(), "kubectl get pods -l cnpg.io/instanceRole=primary -o jsonpath={..nodeName}", "^"+victim+"$")
	does(t, l.api(), "kubectl uncordon "+others)
	l.awaitWhole(t)
	l.awaitSales(t, 5)

	l.cut(victim)
	l.awaitSales(t, 5)
	t.Log(does(t, l.api(), "kubectl events --for cluster/db | tail -n 8"))
	t.Log(showsStatus(t, l.api(), "default/db"))
}

// testNoQuorum separates the stores of the two servers that are left. The primary has then lost the API and a standby, for longer than
// its Lease lasts.
func (l *ledger) testNoQuorum(t *testing.T) {
	for _, name := range l.servers {
		must(t, l.machine(name).node.Link().FirewallPort(2380))
	}
	showsError(t, l.api(), "kubectl get cluster db --request-timeout 5s", "")
	l.awaitSales(t, 60)
	for _, name := range l.servers {
		must(t, l.machine(name).node.Link().OpenPort(2380))
	}
}

// testPowerCut brings the primary's machine back alone at first. The former primary returns with the rest, and must become a standby.
func (l *ledger) testPowerCut(t *testing.T) {
	_, early := l.primary(t)
	for _, name := range l.servers {
		l.kill(name)
	}
	showsProblem(t, l.mustStart(l.specs[early]), problem.RunsOffline)
	l.servers = []string{"ledger-1", "ledger-2", "ledger-3"}
	on := time.Now()
	for _, name := range l.servers {
		if name != early {
			l.mustStart(l.specs[name])
		}
	}
	l.awaitSales(t, 1)
	t.Logf("the till sells %.0f s after the other servers' power-on", time.Since(on).Seconds())
	l.awaitWhole(t)
}

// testReplace loses a standby's machine for good, and follows the manual.
func (l *ledger) testReplace(t *testing.T) {
	standby := strings.Fields(shows(t, l.api(), "kubectl get pods -l cnpg.io/instanceRole=replica --no-headers -o custom-columns=:metadata.name,:spec.nodeName", "^db-"))
	pod, machine := standby[0], standby[1]
	l.cut(machine)
	l.awaitSales(t, 30)
	does(t, l.api(), "kubectl delete node "+machine)
	l.add(server("ledger-4", "10.88.0.104", l.machine(l.servers[0]).API()))
	shows(t, l.api(), "kubectl get pod "+pod, "Pending")
	does(t, l.api(), "kubectl annotate pod "+pod+" alpha.cnpg.io/unrecoverable=true")
	shows(t, l.api(), "kubectl get pods -l cnpg.io/cluster=db -o wide", `1/1 +Running .* ledger-4 `)
	l.awaitWhole(t)
	t.Logf("the status of a server has %v", showsHealthy(t, l.api()))
}
