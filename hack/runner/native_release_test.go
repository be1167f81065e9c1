package runner

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/build/image"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/migrate"
)

// TestNativeFromFirstRelease takes a server and an agent of 0.1.0 to today's source, the server first, and both back.
func TestNativeFromFirstRelease(t *testing.T) {
	lane.Release(t, 15, lane.Native)
	s := startEarlierShop(t, "6367ad5", "0.1.0")
	for _, name := range []string{earlierServer, earlierTill} {
		upgradeTo(t, s.at(name), builtImage(t).Release.Version)
		s.isWhole(t)
		shows(t, s.at(earlierServer), inPod("deploy/sales", "cat /data/sales"), `^sale-1$`)
	}
	s.admitsByOldToken(t)
	for _, name := range []string{earlierTill, earlierServer} {
		rollBackTo(t, s.at(name), s.version)
		s.isWhole(t)
	}
}

// TestNativeFromFirstFormat does the same for commit 532d9e2, which a confirmed server cannot return to. So a failed trial comes first.
func TestNativeFromFirstFormat(t *testing.T) {
	lane.Release(t, 20, lane.Native)
	const oldFile, sickFile = "/var/lib/cairn/config.d/old.yaml", "/var/lib/cairn/config.d/sick.yaml"
	s := startEarlierShop(t, "532d9e2", olderVersion)
	server, today := s.at(earlierServer), builtImage(t).Release.Version
	does(t, server, "cat > "+oldFile, "cairn: {network: {authorities: []}}")

	does(t, server, "cat > "+sickFile, "cairn: {health: {deadline: 1m, probes: [{name: sick, exec: [/bin/sh, -c, 'test ! -e "+sickFile+"']}]}}")
	awaitIdle(t, server)
	does(t, server, "cairnctl upgrade --to "+today)
	back := awaitUpgrades(t, server, "it has rolled back", func(st upgradeStatus) error { // that build's JSON has no outcome
		return unless(len(st.Held) > 0 && st.Running.Version == s.version, "it runs %s, and holds %v", st.Running.Version, st.Held)
	})
	wantHeld(t, back, today, history.Health)
	s.isWhole(t)
	answers(t, server, "cat "+oldFile, "authorities")
	does(t, server, "rm "+sickFile+"; cairnctl upgrade quarantine --clear "+today)

	for _, name := range []string{earlierServer, earlierTill} {
		upgradeTo(t, s.at(name), today)
		s.isWhole(t)
	}
	s.admitsByOldToken(t)
	shows(t, server, inPod("deploy/sales", "cat /data/sales"), `^sale-1$`)
	shows(t, server, "cat "+oldFile, "ca_certs")
	shows(t, server, clusterFormat, "^"+migrate.Current.String()+"$")
	answers(t, server, "cairnctl upgrade history", `(?s)confirmed.*rolled back`)
	showsHealthy(t, server)
}

const (
	earlierServer, earlierTill = "old-shop", "old-till"
	earlierURL                 = "https://10.88.0.227:6443"
)

// earlierShop is a server and an agent that an earlier commit has set up, with what that one has issued.
type earlierShop struct {
	*fleet
	version               string
	kubeconfig            *Cluster
	joinToken, tillUID    string
	accountToken, saleURL string
}

func startEarlierShop(t *testing.T, commit, version string) earlierShop {
	t.Helper()
	built, older := builtImage(t), buildEarlier(t, commit, version)
	r := newBridgeReleases(t, older, built)
	specs := []fleetSpec{first(earlierServer, "10.88.0.227"), agent(earlierTill, "10.88.0.228", earlierURL)}
	for i := range specs {
		specs[i].upgrades(t, older, fmt.Sprintf("upgrade: {source: %q}, health: {settle: 5s}", r.url))
	}
	s := earlierShop{fleet: newFleet(t, specs...), version: version}
	s.startAll()
	s.keepOn()
	m := s.at(earlierServer)
	s.kubeconfig = s.access(within(t, 5*time.Minute), t, earlierServer)
	waitReady(within(t, 5*time.Minute), t, s.kubeconfig, earlierServer, earlierTill)
	does(t, m, createSecret)
	does(t, m, "kubectl apply -f -", onClaim("sales", built.HelloTag, earlierTill))
	doesInPod(t, m, "deploy/sales", "echo sale-1 > /data/sales")
	does(t, m, "kubectl expose deployment sales --port 8080")
	s.saleURL = "http://" + does(t, m, "kubectl get service sales -o jsonpath={.spec.clusterIP}") + ":8080/"
	s.joinToken = strings.TrimSpace(does(t, m, "cairnctl token create --ttl 0"))
	s.accountToken, s.tillUID = does(t, m, "kubectl create token default --duration 3h"), does(t, m, tillUID)
	return s
}

const tillUID = "kubectl get node " + earlierTill + " -o jsonpath={.metadata.uid}"

// isWhole expects the agent to be the same member, its pod to serve with its data, and the old credentials to work.
func (s earlierShop) isWhole(t *testing.T) {
	t.Helper()
	m := s.at(earlierServer)
	waitReady(within(t, 5*time.Minute), t, s.kubeconfig, earlierServer, earlierTill)
	shows(t, m, readSecret, `^4711$`)
	shows(t, m, tillUID, "^"+s.tillUID+"$")
	// The Node may be Ready from before. A new lease shows that the agent reaches this server.
	const lease = "kubectl -n kube-node-lease get lease " + earlierTill + " -o jsonpath={.spec.renewTime}"
	shows(t, m, fmt.Sprintf(`test "$(%s)" != %q`, lease, does(t, m, lease)), "")
	shows(t, m, "kubectl --kubeconfig /dev/null --server https://127.0.0.1:6443 --insecure-skip-tls-verify --token "+s.accountToken+" auth whoami", "default:default")
	shows(t, m, "wget -qO- -T 5 "+s.saleURL, HelloText)
	shows(t, s.at(earlierTill), "cat /var/lib/cairn/storage/*/sales", `^sale-1$`)
}

func (s earlierShop) admitsByOldToken(t *testing.T) {
	t.Helper()
	s.mustStart(fleetSpec{name: "old-new", address: "10.88.0.229", config: fmt.Sprintf("cairn: {server_url: %q, token: %q}\n", earlierURL, s.joinToken)})
	waitReady(within(t, 5*time.Minute), t, s.kubeconfig, "old-new")
}

func buildEarlier(t *testing.T, commit, version string) *image.Output {
	t.Helper()
	dir := t.TempDir()
	const script = `builder=$PWD/testdata/earlier-release.sh && git clone -q ../.. "$1" && cd "$1" && sh "$builder" "$2" "$3"`
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", script, "sh", dir, commit, version).CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", commit, err, out)
	}
	older, err := image.Load(filepath.Join(dir, "out/amd64"))
	must(t, err)
	return older
}
