package runner

import (
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/cairn-os/cairn/hack/lane"
	"github.com/cairn-os/cairn/pkg/upgrade/migrate"
)

// testdata/formats has /var/lib/cairn of a server that ran an earlier commit, for each format, and a backup. Never write them anew. Each
// server is called n12. It has the Secret s, and the pod v, whose volume has the file sales. Its CAs end in January 2037; it renews its
// other certificates when it starts.
const (
	formatSamples    = "testdata/formats"
	samplePassphrase = "oven tulip gravel monday"
	sampleNode       = "n12"

	// Each was made with `cairnctl token create`, and never expires.
	tokenOfFormat1 = "K109f6951b950d909038f11788b60e381807ff437ca1aa1c1308f2d55b1eeb14e29::3vi4gk:r6sen5lmvrpwoilio3tbri2wwfvgretu"
	tokenOfFormat2 = "K1026403ec08435f05c9f553bfcec3a2445fb60df699c00ffc65fa76c44f02eab88::jrzo4w:k5ewfwbucy2zbgneauoqle2smknmyftx"

	clusterFormat = "kubectl -n kube-system get configmap cairn-format -o jsonpath={.data.format}"
)

// TestNativeFormat1 starts a server on the data of commit 532d9e2.
func TestNativeFormat1(t *testing.T) {
	lane.Gate(t, lane.Native)
	t.Parallel()
	const oldFile = "/var/lib/cairn/config.d/old.yaml"
	spec := sampleSpec("old-1", "10.88.0.221")
	f := newFleet(t, spec)
	f.unpackSample(spec.name, "532d9e2-server.tar.zst")
	f.put(spec.name, oldFile, []byte("cairn: {network: {authorities: []}}\n"))
	accountKey := publicX(t, filepath.Join(f.dir, spec.name, "var/lib/cairn/server/tls/service-account.key"))

	m := f.mustStart(spec)
	f.hasSample(spec, tokenOfFormat1, "10.88.0.222")
	answers(t, m, "kubectl get --raw /openid/v1/jwks", `"x":"`+accountKey+`"`)
	answers(t, m, "cat "+oldFile, "ca_certs")
	fails(t, m, "ls /var/lib/cairn/server/tls/service-account.key", "No such file")
	shows(t, m, "kubectl -n kube-system get secrets -o json"+countLines(`"secret":`), "^0$")

	// The sample's agent is switched off, and has not been upgraded.
	const objects = "kubectl -n kube-system get configmaps,roles,rolebindings,addons,validatingadmissionpolicies -o name"
	answers(t, m, objects, "configmap/cairn-batteries")
	does(t, m, "kubectl delete node n13")
	shows(t, m, clusterFormat, "^"+migrate.Current.String()+"$")
	lacks(t, does(t, m, objects), "batteries|pod-cidrs")
}

// TestNativeFormat2 starts a server on the data of 0.1.0.
func TestNativeFormat2(t *testing.T) {
	lane.Gate(t, lane.Native)
	t.Parallel()
	spec := sampleSpec("old-2", "10.88.0.223")
	f := newFleet(t, spec)
	f.unpackSample(spec.name, "6367ad5-server.tar.zst")
	m := f.mustStart(spec)
	f.hasSample(spec, tokenOfFormat2, "10.88.0.224")
	shows(t, m, clusterFormat, "^"+migrate.Current.String()+"$")
}

// TestNativeFirstBackup restores a backup of 0.1.0 on a blank machine.
func TestNativeFirstBackup(t *testing.T) {
	lane.Gate(t, lane.Native)
	t.Parallel()
	backup, err := os.ReadFile(filepath.Join(formatSamples, "6367ad5-backup.age"))
	must(t, err)
	spec := sampleSpec("old-backup", "10.88.0.225")
	f := newFleet(t, spec)
	f.blank(spec)
	o := &owner{t: t, key: []byte(samplePassphrase + "\n")}
	wantSampleData(t, o.restore(f, spec.name, backup, ""))
}

// TestNativeLaterFormat gives a machine data that a later release has converted.
func TestNativeLaterFormat(t *testing.T) {
	lane.Gate(t, lane.Native)
	t.Parallel()
	spec := first("old-later", "10.88.0.226")
	spec.files = map[string][]byte{"/var/lib/cairn/format": []byte((migrate.Current + 1).String())}
	m := newFleet(t, spec).mustStart(spec)
	if _, _, err := m.Console().Wait(within(t, patience(m)), regexp.MustCompile(migrate.ErrLater.Error()), 0); err != nil {
		t.Fatalf("the machine does not refuse its data: %v", err)
	}
	lacks(t, m.Console().Tail(100), "cairnctl reset")
}

// sampleSpec is a machine with the node name of the samples, at another address than they had. Its comment keeps StartNative
// from naming a pod network.
func sampleSpec(name, address string) fleetSpec {
	return fleetSpec{name: name, address: address, config: "hostname: " + sampleNode + "\n# flannel is not named\n"}
}

// unpackSample gives a machine that has not started the data of a sample. The store makes its reserves of disk space again.
func (f *fleet) unpackSample(name, sample string) {
	f.t.Helper()
	dir := filepath.Join(f.dir, name, "var")
	must(f.t, os.MkdirAll(dir, 0o755))
	if out, err := exec.Command("tar", "-xf", filepath.Join(formatSamples, sample), "-C", dir, "--exclude=*/store/reserve*").CombinedOutput(); err != nil {
		f.t.Fatalf("unpack %s: %v\n%s", sample, err, out)
	}
}

// hasSample expects a server to have the data of the samples, and to admit a new agent by a token that it made earlier.
func (f *fleet) hasSample(s fleetSpec, token, agentAddress string) {
	f.t.Helper()
	till := fleetSpec{name: s.name + "-till", address: agentAddress, config: fmt.Sprintf("cairn: {server_url: 'https://%s:6443', token: %q}\n", s.address, token)}
	f.mustStart(till)
	wantSampleData(f.t, f.machine(s.name))
	shows(f.t, f.machine(s.name), "kubectl get node "+till.name, ` Ready `)
}

func wantSampleData(t *testing.T, m Machine) {
	t.Helper()
	shows(t, m, "kubectl get secret s -o go-template='{{.data.p | base64decode}}'", `^hunter2$`)
	shows(t, m, inPod("v", "cat /d/sales"), `^sale-1$`)
	shows(t, m, "cat /var/lib/cairn/node/pod-network.json", `"backend":"vxlan"`) // the default of their time
	showsHealthy(t, m)
}

// publicX returns a coordinate of a key's public half, as a JSON Web Key has it.
func publicX(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	must(t, err)
	block, _ := pem.Decode(data)
	key, err := x509.ParseECPrivateKey(block.Bytes)
	must(t, err)
	point, err := key.Public().(*ecdsa.PublicKey).Bytes()
	must(t, err)
	return base64.RawURLEncoding.EncodeToString(point[1:33])
}
