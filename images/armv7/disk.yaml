# What the disk image for 32-bit ARM is made with. U-Boot starts GRUB from it.
# ../arm64/disk.yaml explains the keys.

cmdline: >-
  panic=10 watchdog.stop_on_reboot=0 cma=16M
  reserve_mem=256K:256M:oops ramoops.mem_name=oops ramoops.record_size=16384
  ramoops.console_size=65536 ramoops.ftrace_size=0 ramoops.pmsg_size=0
  ramoops.ecc=1

raspberry_pi:
  firmware: [bootcode.bin, start.elf, fixup.dat]
  u_boot: rpi_2
  boards:
    Raspberry Pi 2 Model B: bcm2836-rpi-2-b.dtb
