// Package virtualip gives this machine a further address for a while, and tells its neighbours. The server that leads the controllers
// holds cairn.cluster.virtual_ip this way, so the address moves when that server dies.
package virtualip

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	// lifetime is after how many seconds the kernel drops the address by itself, should this process hang or be killed.
	lifetime = 10
	renewal  = 3 * time.Second
	// announcements is with how many renewals the neighbours are told: until the server before has dropped the address for sure.
	announcements = 5
)

// Hold keeps ip on the interface whose network contains it, until ctx ends. It announces it by gratuitous ARP (RFC 5227), or by an
// unsolicited neighbour advertisement (RFC 4861, 7.2.6).
func Hold(ctx context.Context, ip netip.Addr) (err error) {
	link, err := linkTo(ip)
	if err != nil {
		return fmt.Errorf("cairn.cluster.virtual_ip %v: %w", ip, err)
	}
	name := link.Attrs().Name
	if ip.Is6() { // the kernel announces new addresses then
		if err := os.WriteFile(filepath.Join("/proc/sys/net/ipv6/conf", name, "ndisc_notify"), []byte("1"), 0); err != nil {
			return err
		}
	}
	// It is deprecated from the start, so the machine never takes it as its own address.
	address := &netlink.Addr{IPNet: netlink.NewIPNet(ip.AsSlice()), ValidLft: lifetime, Flags: unix.IFA_F_NODAD}
	defer func() { err = errors.Join(err, netlink.AddrDel(link, address)) }()
	for n := 0; ; n++ {
		if err := netlink.AddrReplace(link, address); err != nil {
			return fmt.Errorf("add %v to %s: %w", ip, name, err)
		}
		if ip.Is4() && n < announcements {
			if out, err := exec.CommandContext(ctx, "arping", "-U", "-c", "1", "-I", name, ip.String()).CombinedOutput(); err != nil {
				return fmt.Errorf("announce %v: %w: %s", ip, err, out)
			}
		}
		if retry.Pause(ctx, renewal) != nil {
			return nil
		}
	}
}

func linkTo(ip netip.Addr) (netlink.Link, error) {
	all, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil {
		return nil, err
	}
	for _, a := range all {
		if ones, bits := a.Mask.Size(); ones == bits || !a.Contains(ip.AsSlice()) {
			continue
		}
		if a.IP.Equal(ip.AsSlice()) {
			return nil, errors.New("it is this machine's own address; choose one that no device has")
		}
		return netlink.LinkByIndex(a.LinkIndex)
	}
	return nil, errors.New("it is in none of this machine's networks; choose a free address of the servers' network")
}
