package peertest

import (
	"os"

	"golang.org/x/sys/unix"
)

// Deafen makes a socket drop every packet, before TCP can acknowledge it. Its peer sees what it would of a machine without power.
func Deafen(fd int) error {
	dropAll := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: 0}}
	return os.NewSyscallError("SO_ATTACH_FILTER", unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &dropAll))
}
