// Package podaddress gives a pod the same addresses after a reboot. What other nodes know of its Services then stays true, even if no
// server can tell them anything new.
//
// The process node reserves the addresses in the directory of the CNI plugin host-local, so that no other pod gets them. The plugin's
// wrapper claims them for their pod.
package podaddress

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/layout"
)

const (
	// Dir is host-local's dataDir. It is in memory: after a reboot no address is in use.
	Dir = layout.RunDir + "/cni"
	// Network is the name of the pod network. host-local has a folder of that name, with a file for each address in use.
	Network = "cairn"
	// reserved is in such a file in the place of a sandbox's ID.
	reserved = "reserved"
	// ownersFile holds a ByPod.
	ownersFile = "reserved.json"
)

// ByPod has the addresses of pods, by their UIDs.
type ByPod map[string][]netip.Addr

// lock excludes all other users of this package until the file is closed, or the process ends.
func lock(dir string) (*os.File, error) {
	if err := os.MkdirAll(filepath.Join(dir, Network), 0o755); err != nil {
		return nil, err
	}
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func owners(dir string) (all ByPod) {
	data, _ := os.ReadFile(filepath.Join(dir, ownersFile)) // without it, pods get any address
	_ = json.Unmarshal(data, &all)
	return all
}

func lease(dir string, a netip.Addr) string { return filepath.Join(dir, Network, a.String()) }

// release ends the reservation of an address, and reports whether the address is free then.
func release(dir string, a netip.Addr) bool {
	holder, err := os.ReadFile(lease(dir, a))
	return errors.Is(err, fs.ErrNotExist) || string(holder) == reserved && os.Remove(lease(dir, a)) == nil
}

// Reserve keeps these addresses for their pods, and ends all other reservations. An address that is in use stays with its sandbox.
func Reserve(dir string, pods ByPod) error {
	held, err := lock(dir)
	if err != nil {
		return err
	}
	defer held.Close()
	for _, addresses := range owners(dir) {
		for _, a := range addresses {
			release(dir, a)
		}
	}
	data, err := json.Marshal(pods)
	if err != nil {
		return err
	}
	errs := []error{os.WriteFile(filepath.Join(dir, ownersFile), data, 0o600)}
	for _, addresses := range pods {
		for _, a := range addresses {
			if release(dir, a) {
				errs = append(errs, os.WriteFile(lease(dir, a), []byte(reserved), 0o600))
			}
		}
	}
	return errors.Join(errs...)
}

// Claim returns host-local's configuration for an ADD with the given CNI_ARGS. If the pod has reserved addresses, it frees them and asks
// for them there. The caller closes held when host-local has ended; it is nil for another network.
func Claim(dir string, config []byte, args string) (changed []byte, held *os.File, err error) {
	var network struct {
		Name string
		IPAM struct {
			DataDir string
			Ranges  [][]struct{ Subnet netip.Prefix }
		}
	}
	if json.Unmarshal(config, &network) != nil || network.Name != Network || network.IPAM.DataDir != dir {
		return config, nil, nil
	}
	if held, err = lock(dir); err != nil {
		return nil, nil, err
	}
	_, uid, _ := strings.Cut(args, "K8S_POD_UID=")
	uid, _, _ = strings.Cut(uid, ";")
	var asked []netip.Addr
	for _, a := range owners(dir)[uid] {
		inShare := slices.ContainsFunc(slices.Concat(network.IPAM.Ranges...), func(r struct{ Subnet netip.Prefix }) bool { return r.Subnet.Contains(a) })
		if inShare && release(dir, a) { // the node may have another share by now
			asked = append(asked, a)
		}
	}
	if len(asked) == 0 {
		return config, held, nil
	}
	var all map[string]any
	decoder := json.NewDecoder(bytes.NewReader(config))
	decoder.UseNumber()
	if err := decoder.Decode(&all); err != nil {
		return nil, held, err
	}
	all["runtimeConfig"] = map[string]any{"ips": asked}
	changed, err = json.Marshal(all)
	return changed, held, err
}
