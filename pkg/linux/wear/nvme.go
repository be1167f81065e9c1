package wear

import (
	"fmt"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// adminCommand is struct nvme_passthru_cmd of <linux/nvme_ioctl.h>.
type adminCommand struct {
	opcode    uint8
	_         [3]byte
	namespace uint32
	_         [16]byte
	address   uint64
	_         uint32
	length    uint32
	dword10   uint32
	_         [28]byte
}

const (
	ioctlAdminCommand = 0xc0484e41 // NVME_IOCTL_ADMIN_CMD

	// These are from the NVM Express Base Specification, "Get Log Page" and "SMART / Health Information".
	opcodeGetLogPage    = 0x02
	allNamespaces       = 0xffffffff
	healthLogID         = 0x02
	healthLogSize       = 512
	criticalWarningByte = 0
	spareBelowThreshold = 1 << 0
	percentageUsedByte  = 5
)

// readNVMe asks a controller, such as /dev/nvme0, for its health log. sysfs does not have these values.
func readNVMe(controller string) (*Estimate, error) {
	f, err := os.Open(controller)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	// The command holds the address as a number, so the memory must be some that Go never moves.
	log, err := unix.Mmap(-1, 0, healthLogSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return nil, fmt.Errorf("read the health log: %w", err)
	}
	defer unix.Munmap(log)
	command := adminCommand{
		opcode: opcodeGetLogPage, namespace: allNamespaces, address: uint64(uintptr(unsafe.Pointer(&log[0]))), length: healthLogSize,
		dword10: (healthLogSize/4-1)<<16 | healthLogID,
	}
	status, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), ioctlAdminCommand, uintptr(unsafe.Pointer(&command)))
	switch {
	case errno != 0:
		return nil, fmt.Errorf("read the health log: %w", errno)
	case status != 0:
		return nil, fmt.Errorf("read the health log: the controller answers with status %#x", status)
	}
	return parseHealthLog(log), nil
}

func parseHealthLog(log []byte) *Estimate {
	return &Estimate{UsedPercent: int(log[percentageUsedByte]), ReserveLow: log[criticalWarningByte]&spareBelowThreshold != 0}
}
