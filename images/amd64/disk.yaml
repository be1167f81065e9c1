# What the disk image of a PC is made with. The partitions are those of
# pkg/boot/partition.

# A BIOS finds GRUB in a partition of its own.
bios: true

# Added to each slot's kernel command line, which GRUB takes as data: no quotes
# and no backslashes. panic: a crashed kernel starts again, which counts as a
# failed try of a slot on trial. The last console is the one init talks on;
# cairn.serial_console replaces both. stop_on_reboot: the kernel would stop the
# watchdog before the steps of a restart that can hang.
#
# reserve_mem and ramoops: memory for the last words of a kernel, which a warm
# reboot leaves as they are. The next kernel must find the memory in the same
# place. It takes the highest free one, below whatever its own initramfs and
# tables are, which differ from version to version; with so coarse an alignment
# that difference does not move it. It also lies below what UEFI, U-Boot and GRUB
# overwrite at each start: up to 220 MiB at the top of the memory, measured in
# QEMU. 12 crashes of 16 KiB and 64 KiB of console, with a checksum that repairs
# the bits that a reset lets fall over.
cmdline: >-
  panic=10 watchdog.stop_on_reboot=0
  reserve_mem=256K:256M:oops ramoops.mem_name=oops ramoops.record_size=16384
  ramoops.console_size=65536 ramoops.ftrace_size=0 ramoops.pmsg_size=0
  ramoops.ecc=1 console=tty0 console=ttyS0,115200

# Updates that the kernel loads into the processor first of all. Intel's do not
# compress and have 15 MB, so only those of its small processors are here: Atom,
# Celeron and Pentium J and N, N100. Their boards rarely get new firmware.
microcode:
  packages: [amd64-microcode, intel-microcode, iucode-tool-]
  files:
    AuthenticAMD: [usr/lib/firmware/amd-ucode/*.bin]
    GenuineIntel:
      - usr/lib/firmware/intel-ucode/06-37-*     # Bay Trail
      - usr/lib/firmware/intel-ucode/06-[459]c-* # Braswell, Apollo Lake, Jasper Lake
      - usr/lib/firmware/intel-ucode/06-7a-*     # Gemini Lake
      - usr/lib/firmware/intel-ucode/06-96-*     # Elkhart Lake
      - usr/lib/firmware/intel-ucode/06-be-*     # Alder Lake-N
