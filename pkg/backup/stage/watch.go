package stage

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/cluster/balancer"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// RebootTime is longer than a server is without its network while it reboots.
const RebootTime = 2 * time.Minute

// checkServersOff returns ErrSplit if the machine of a server answers within r.Watch, with or without Kubernetes.
func (r Restore) checkServersOff(ctx context.Context, members []backup.Member, agent Machine) error {
	if r.Watch == 0 {
		return nil
	}
	servers, _ := balancer.Kept(filepath.Join(r.Root, layout.NodeDir, balancer.FileName)) // the other list remains
	if len(servers) == 0 {
		servers = agent.Membership.Servers
	}
	var hosts []string
	for _, address := range servers {
		host, _, _ := net.SplitHostPort(address) // all were checked
		hosts = append(hosts, host)
	}
	for _, m := range members {
		if !m.Witness {
			hosts = append(hosts, m.Hosts...)
		}
	}
	slices.Sort(hosts)
	hosts = slices.DeleteFunc(slices.Compact(hosts), r.Network.IsOwn)
	fmt.Fprintf(r.Progress, "Watching for %v that no server only reboots.\n", r.Watch)
	watching, cancel := context.WithTimeout(ctx, r.Watch)
	defer cancel()
	on := make(chan string, len(hosts))
	for _, host := range hosts {
		go func() {
			if retry.Poll(watching, time.Second, func(ctx context.Context) bool { return r.Network.IsOn(ctx, host) }) == nil {
				on <- host
			}
		}()
	}
	select {
	case host := <-on:
		return fmt.Errorf("a machine is on at %s, the address of a server, and %w. Have it switched off, or ask somebody with the level admin", host, ErrSplit)
	case <-watching.Done():
		return ctx.Err() // a watch that was interrupted proves nothing
	}
}

// isOn reports whether a machine accepts or refuses a connection to the API's port.
func isOn(ctx context.Context, host string) bool {
	if a, err := netip.ParseAddr(host); err == nil && a.IsLoopback() { // the store of a single server may name that
		return false
	}
	conn, err := (&net.Dialer{Timeout: 2 * time.Second}).DialContext(ctx, "tcp", layout.Address(host, layout.APIPort))
	if err != nil {
		return errors.Is(err, syscall.ECONNREFUSED)
	}
	conn.Close()
	return true
}
