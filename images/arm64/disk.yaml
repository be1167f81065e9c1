# What the disk image for 64-bit ARM is made with. UEFI starts GRUB from it, and
# so does a Raspberry Pi through U-Boot.

# See ../amd64/disk.yaml. No console is named: each board has another serial
# port, and the kernel takes the firmware's, and the screen. cma: the Pi's device
# trees would reserve 64 MiB for graphics. brcmfmac: wpa_supplicant does the
# handshake, because the radio's own fails with many access points
# (raspberrypi/linux#4976).
cmdline: >-
  panic=10 watchdog.stop_on_reboot=0 cma=16M
  brcmfmac.feature_disable=0x282000
  reserve_mem=256K:256M:oops ramoops.mem_name=oops ramoops.record_size=16384
  ramoops.console_size=65536 ramoops.ftrace_size=0 ramoops.pmsg_size=0
  ramoops.ecc=1

raspberry_pi:
  firmware: [bootcode.bin, start.elf, fixup.dat, start4.elf, fixup4.dat]
  u_boot: rpi_arm64
  # The kernel's device trees, by the firmware's names of the boards.
  boards:
    Raspberry Pi 3 Model A Plus: broadcom/bcm2837-rpi-3-a-plus.dtb
    Raspberry Pi 3 Model B: broadcom/bcm2837-rpi-3-b.dtb
    Raspberry Pi 3 Model B Plus: broadcom/bcm2837-rpi-3-b-plus.dtb
    Raspberry Pi Zero 2 W: broadcom/bcm2837-rpi-zero-2-w.dtb
    Raspberry Pi 4 Model B: broadcom/bcm2711-rpi-4-b.dtb
    Raspberry Pi 400: broadcom/bcm2711-rpi-400.dtb
    Raspberry Pi Compute Module 4: broadcom/bcm2711-rpi-cm4-io.dtb
  # GRUB adds the stepping to the name of a Pi 5: see ../grub.cfg.
  backports:
    Raspberry Pi 5 Model B C1: broadcom/bcm2712-rpi-5-b.dtb
    Raspberry Pi 5 Model B D0: broadcom/bcm2712-d-rpi-5-b.dtb
