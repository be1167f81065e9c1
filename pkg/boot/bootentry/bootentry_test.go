package bootentry

import (
	"testing"

	"github.com/cairn-os/cairn/pkg/boot/partition"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/efi"
)

func TestEntryCountsLargeSectors(t *testing.T) {
	got := entry(blockdev.Partition{Number: 1, UUID: "guid", Start: 2 * partition.MiB, Size: 128 * partition.MiB}, 4096)
	want := efi.Entry{Description: "Cairn", File: `\EFI\BOOT\BOOTX64.EFI`, Partition: efi.Partition{Number: 1, Start: 512, Size: 32768, GUID: "guid"}}
	if got != want {
		t.Errorf("entry() = %+v; want %+v", got, want)
	}
}

func TestSpareLoader(t *testing.T) {
	devices := []blockdev.Device{
		{Name: "sda"}, {PartName: partition.System, PartUUID: "sys"}, {PartName: partition.BootA, PartUUID: "a"}, {PartName: partition.BootB, PartUUID: "b"},
	}
	for guid, want := range map[string]string{"": "", "sys": "", "a boot manager's": "", "a": partition.BootA, "b": partition.BootB} {
		if got := spareLoader(efi.Entry{Partition: efi.Partition{GUID: guid}}, devices); got != want {
			t.Errorf("spareLoader(%q) = %q; want %q", guid, got, want)
		}
	}
}
