package podnet

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/boot/firewall"
	"github.com/cairn-os/cairn/pkg/kube/podnet/podaddress"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

const (
	// cniFile is where containerd finds the pod network; the first file of the folder counts.
	cniFile = "10-cairn.conflist"
	// Bridge connects the node's own pods.
	Bridge = "cni0"
	// resultDir is where libcni keeps what it has done for each sandbox.
	resultDir = "/var/lib/cni/results"
	// memoryFile is in the state folder.
	memoryFile = "pod-network.json"
)

// memory is what a node remembers of its network, so that pods start again after a reboot before the cluster answers, and so
// that a later choice can remove what this one made.
type memory struct {
	Backend  string         `json:"backend"`
	Networks []netip.Prefix `json:"networks"`
	Shares   []netip.Prefix `json:"shares"`
	MTU      int            `json:"mtu"`
}

// remembered reads the memory; a node without one has the zero value.
func remembered(stateDir string) (memory, error) {
	path := filepath.Join(stateDir, memoryFile)
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return memory{}, nil
	}
	if err != nil {
		return memory{}, err
	}
	var m memory
	if err := json.Unmarshal(data, &m); err != nil {
		return memory{}, fmt.Errorf("%s: %w", path, err)
	}
	return m, nil
}

// save writes the memory when it differs: it is on a card that wears. A power cut leaves the old one or the new one.
func (m memory) save(stateDir string) error {
	data, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return writeChanged(filepath.Join(stateDir, memoryFile), append(data, '\n'))
}

// writeCNI lets pods start by this network.
func (m memory) writeCNI(dir string, log *slog.Logger) error {
	data, err := cniConfig(m)
	if err != nil {
		return err
	}
	path := filepath.Join(dir, cniFile)
	if old, err := os.ReadFile(path); err == nil && extends(old, data) {
		return nil
	}
	if err := writeChanged(path, data); err != nil {
		return fmt.Errorf("write pod network: %w", err)
	}
	log.Info("pod network written", "backend", m.Backend, "shares", m.Shares, "mtu", m.MTU)
	return nil
}

// extends reports whether a network's file begins with the plug-ins of another. Service meshes add themselves to the end of the list.
func extends(file, base []byte) bool {
	var have, want struct{ Plugins []any }
	if json.Unmarshal(file, &have) != nil || json.Unmarshal(base, &want) != nil || len(have.Plugins) < len(want.Plugins) {
		return false
	}
	return reflect.DeepEqual(have.Plugins[:len(want.Plugins)], want.Plugins)
}

func writeChanged(path string, data []byte) error {
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, data) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return atomicfile.Write(path, data, 0o644)
}

// Restore brings back the node's own end of the network as it was last, before the cluster answers: pods on the node can
// start, reach each other and the world. Other nodes' pods follow when Run finds them. Without a memory, or one of other
// settings, it removes the network's file, so that pods wait for Run. An error is for the log: Run sets everything up again.
func Restore(o Options) error {
	forget := func() error { return os.RemoveAll(filepath.Join(o.CNIConfDir, cniFile)) }
	m, err := remembered(o.StateDir)
	if err != nil || m.Backend == "" {
		return errors.Join(err, forget())
	}
	networks, err := splitPrefixes(o.Settings.PodCIDRs)
	if err != nil {
		return err
	}
	if m.Backend != o.Settings.Flannel || !slices.Equal(m.Networks, networks.list()) {
		o.Log.Info("pod network of the last start has other settings and is not restored", "backend", m.Backend, "networks", m.Networks)
		return forget()
	}
	share, err := splitPrefixes(m.Shares)
	if err != nil {
		return fmt.Errorf("%s: %w", memoryFile, err)
	}
	if err := networks.fence(m.Backend); err != nil {
		return errors.Join(err, forget())
	}
	nft, err := openTable()
	if err == nil {
		err = masquerade(context.Background(), nft, share, networks)
	}
	return errors.Join(err, enableForwarding(networks), m.writeCNI(o.CNIConfDir, o.Log))
}

// cniConfig is a bridge with the addresses of the shares. It masquerades nothing: that is done for all pods together. The ports of
// the machine itself are never redirected to a pod, whatever host port it asks for.
func cniConfig(m memory) ([]byte, error) {
	type object = map[string]any
	var ranges [][]object
	var routes []object
	for _, s := range m.Shares {
		ranges = append(ranges, []object{{"subnet": s}})
	}
	// A pod whose default route is changed by a network of its own still reaches the cluster.
	for _, n := range m.Networks {
		routes = append(routes, object{"dst": n})
	}
	redirected := []string{"meta l4proto { tcp, udp, sctp } th dport != " + firewall.Set(firewall.ReservedPorts())}
	return json.MarshalIndent(object{
		"cniVersion": "1.0.0",
		"name":       podaddress.Network,
		"plugins": []object{
			{
				"type": "bridge", "bridge": Bridge, "isDefaultGateway": true, "forceAddress": true, "hairpinMode": true,
				"ipMasq": false, "mtu": m.MTU,
				"ipam": object{"type": "host-local", "dataDir": podaddress.Dir, "ranges": ranges, "routes": routes},
			},
			{
				"type": "portmap", "backend": "nftables", "capabilities": object{"portMappings": true},
				"conditionsV4": redirected, "conditionsV6": redirected,
			},
			{"type": "bandwidth", "capabilities": object{"bandwidth": true}},
		},
	}, "", "  ")
}

// PodOf returns NAMESPACE/NAME of the pod of this node that has an address. It knows that before the pod starts, and so before the
// cluster does.
func PodOf(ip string) (key string, found bool) {
	lease, _ := os.ReadFile(filepath.Join(podaddress.Dir, podaddress.Network, ip)) // host-local's: the sandbox and its interface
	if len(lease) == 0 {
		return "", false
	}
	text, err := os.ReadFile(filepath.Join(resultDir, podaddress.Network+"-"+strings.Join(strings.Fields(string(lease)), "-")))
	var result struct{ CNIArgs [][2]string }
	if err != nil || json.Unmarshal(text, &result) != nil {
		return "", false
	}
	args := map[string]string{}
	for _, arg := range result.CNIArgs {
		args[arg[0]] = arg[1]
	}
	return args["K8S_POD_NAMESPACE"] + "/" + args["K8S_POD_NAME"], true
}
