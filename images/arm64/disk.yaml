# What the disk image for 64-bit ARM is made with. UEFI starts GRUB from it, and
# so does a Raspberry Pi through U-Boot.

# See ../amd64/disk.yaml. No console is named: each board has another serial
# port, and the kernel takes the firmware's, and the screen. cma: the Pi's device
# trees would reserve 64 MiB for graphics.
cmdline: >-
  panic=10 cma=16M
  reserve_mem=256K:64M:oops ramoops.mem_name=oops ramoops.record_size=16384
  ramoops.console_size=65536 ramoops.ftrace_size=0 ramoops.pmsg_size=0
  ramoops.ecc=1

raspberry_pi:
  packages: [raspi-firmware, u-boot-rpi, dosfstools-, dpkg-]
  # Files of these packages, by their names on CAIRN_SYS.
  files:
    bootcode.bin: usr/lib/raspi-firmware/bootcode.bin # Pi 3, Zero 2 W
    start.elf: usr/lib/raspi-firmware/start.elf
    fixup.dat: usr/lib/raspi-firmware/fixup.dat
    start4.elf: usr/lib/raspi-firmware/start4.elf # Pi 4, 400, CM4
    fixup4.dat: usr/lib/raspi-firmware/fixup4.dat
    u-boot.bin: usr/lib/u-boot/rpi_arm64/u-boot.bin
    licenses/firmware.txt: usr/share/doc/raspi-firmware/copyright
    licenses/u-boot.txt: usr/share/doc/u-boot-rpi/copyright
  # The kernel's device trees, by the firmware's names of the boards.
  boards:
    Raspberry Pi 3 Model A Plus: broadcom/bcm2837-rpi-3-a-plus.dtb
    Raspberry Pi 3 Model B: broadcom/bcm2837-rpi-3-b.dtb
    Raspberry Pi 3 Model B Plus: broadcom/bcm2837-rpi-3-b-plus.dtb
    Raspberry Pi Zero 2 W: broadcom/bcm2837-rpi-zero-2-w.dtb
    Raspberry Pi 4 Model B: broadcom/bcm2711-rpi-4-b.dtb
    Raspberry Pi 400: broadcom/bcm2711-rpi-400.dtb
    Raspberry Pi Compute Module 4: broadcom/bcm2711-rpi-cm4-io.dtb
