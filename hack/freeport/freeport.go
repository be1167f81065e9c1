// Package freeport reserves TCP ports of 127.0.0.1 for servers that start later, or that stop and start again.
//
// A port that was only found free can be gone a moment later: the kernel gives it to the next listener on port 0, or to an outgoing
// connection. So the port stays bound to a socket that never listens. The kernel then chooses it for nobody, and refuses connections
// to it. A server can still listen on it if it sets SO_REUSEADDR, as Go's listeners, QEMU and the databases do (socket(7)).
package freeport

import (
	"errors"
	"fmt"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"
)

// Reserve returns an address on which nobody listens. It stays reserved until this process ends, and takes one file descriptor.
func Reserve() (netip.AddrPort, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("reserve a port: %w", err)
	}
	address, err := bind(fd)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("reserve a port: %w", errors.Join(err, unix.Close(fd)))
	}
	return address, nil
}

// For is Reserve for a test, which it ends if there is no port.
func For(t testing.TB) netip.AddrPort {
	t.Helper()
	address, err := Reserve()
	if err != nil {
		t.Fatal(err)
	}
	return address
}

// bind binds a socket to a port that the kernel chooses, and lets others share that port.
func bind(fd int) (netip.AddrPort, error) {
	if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		return netip.AddrPort{}, err
	}
	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err != nil {
		return netip.AddrPort{}, err
	}
	name, err := unix.Getsockname(fd)
	if err != nil {
		return netip.AddrPort{}, err
	}
	bound, ok := name.(*unix.SockaddrInet4)
	if !ok {
		return netip.AddrPort{}, fmt.Errorf("the socket has the address %v, which is not IPv4", name)
	}
	return netip.AddrPortFrom(netip.AddrFrom4(bound.Addr), uint16(bound.Port)), nil
}
