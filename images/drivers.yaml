# Which modules of Debian's kernel an image has. Every image has the set "base"; ./build.sh image --with NAME,... adds
# others. ../kernel-config says what Cairn needs of the kernel itself.
#
# A pattern (Go's path.Match) names modules by their path below /usr/lib/modules/VERSION/kernel, without ".ko". A folder
# stands for all that it holds. A module belongs to the set with the longest pattern that names it, and brings the
# modules that it needs. Firmware is named by its Debian package and by patterns below /usr/lib/firmware; root.yaml has
# the firmware that the small kernel needs too.

sets:
  # What a PC or a board needs to start and to serve. A pod can make the kernel load a module by asking for its protocol
  # or file system, so rare ones stay out.
  base:
    modules:
      # processor, chipset, buses, power, clocks, sensors, watchdogs
      - arch/*/crypto/aes*
      - arch/*/crypto/chacha*
      - arch/*/crypto/crc*
      - arch/*/crypto/ghash*
      - arch/*/crypto/sha*
      - arch/*/lib
      - drivers/acpi
      - drivers/bus
      - drivers/char/hw_random
      - drivers/char/tpm
      - drivers/clk
      - drivers/cpufreq
      - drivers/devfreq
      - drivers/dma
      - drivers/extcon
      - drivers/firmware
      - drivers/gpio
      - drivers/hwmon
      - drivers/hwspinlock
      - drivers/i2c
      - drivers/interconnect
      - drivers/iommu
      - drivers/irqchip
      - drivers/leds/leds-gpio
      - drivers/leds/leds-pwm
      - drivers/leds/trigger
      - drivers/mailbox
      - drivers/memory
      - drivers/mfd
      - drivers/misc/eeprom/at24 # some boards have their MAC address in it
      - drivers/misc/pvpanic
      - drivers/misc/rp1 # the Raspberry Pi 5's USB and Ethernet
      - drivers/mux
      - drivers/nvmem
      - drivers/pci/controller
      - drivers/phy
      - drivers/pinctrl
      - drivers/pmdomain
      - drivers/power
      - drivers/pwm
      - drivers/regulator
      - drivers/reset
      - drivers/rtc
      - drivers/soc
      - drivers/spi
      - drivers/thermal
      - drivers/watchdog
      # virtual machines
      - drivers/hv
      - drivers/virtio
      - drivers/*/xen-*front
      # disks
      - block
      - drivers/ata/*ahci*
      - drivers/ata/ata_*
      - drivers/ata/pata_a[mt][di]* # AMD's chipsets
      - drivers/ata/pata_sch
      - drivers/ata/sata_mv
      - drivers/ata/sata_sil*
      - drivers/ata/sata_via
      - drivers/block/loop
      - drivers/block/virtio_blk
      - drivers/block/zram
      - drivers/message/fusion/mpts* # VMware's
      - drivers/misc/cardreader
      - drivers/mmc
      - drivers/nvme/host/nvme
      - drivers/scsi/hv_storvsc
      - drivers/scsi/s[dr]_mod
      - drivers/scsi/sg
      - drivers/scsi/sym53c8xx_2 # Proxmox's
      - drivers/scsi/virtio_scsi
      - drivers/scsi/vmw_pvscsi
      - drivers/ufs
      # volumes: Longhorn, Rook, LVM, RAID
      - drivers/block/nbd
      - drivers/block/rbd
      - drivers/block/ublk_drv
      - drivers/md/dm-crypt
      - drivers/md/dm-mod
      - drivers/md/dm-raid
      - drivers/md/dm-snapshot
      - drivers/md/dm-thin-pool
      - drivers/md/raid*
      - drivers/nvme/host/nvme-tcp
      - drivers/scsi/iscsi_tcp
      - drivers/uio/uio_pci_generic
      - drivers/vfio/pci/vfio-pci
      # file systems
      - fs/binfmt_misc
      - fs/btrfs
      - fs/ceph
      - fs/configfs
      - fs/efivarfs
      - fs/exfat
      - fs/ext4
      - fs/fat
      - fs/fuse
      - fs/isofs
      - fs/nfs/*layout
      - fs/nfs/nfs
      - fs/nfs/nfsv[34]
      - fs/nfsd
      - fs/nls/nls_ascii
      - fs/nls/nls_cp437
      - fs/nls/nls_iso8859-1
      - fs/nls/nls_utf8
      - fs/ntfs3
      - fs/pstore/ramoops
      - fs/smb/client
      - fs/squashfs
      - fs/udf
      - fs/xfs
      # ciphers of disks, VPNs and Wi-Fi; Cilium hashes through a socket
      - crypto/algif_hash
      - crypto/authenc*
      - crypto/blake2b*
      - crypto/ccm
      - crypto/chacha*
      - crypto/cmac
      - crypto/crc*
      - crypto/ctr
      - crypto/deflate
      - crypto/echainiv
      - crypto/essiv
      - crypto/gcm
      - crypto/ghash*
      - crypto/lz4
      - crypto/michael_mic
      - crypto/poly1305*
      - crypto/seqiv
      - crypto/xts
      - crypto/xxhash*
      - crypto/zstd
      # USB, serial and parallel ports, input
      - drivers/char/lp
      - drivers/char/ppdev
      - drivers/hid
      - drivers/input/evdev
      - drivers/input/keyboard
      - drivers/input/misc
      - drivers/input/mouse/psmouse
      - drivers/input/serio
      - drivers/input/touchscreen
      - drivers/parport/parport_pc
      - drivers/parport/parport_serial
      - drivers/tty/mxser
      - drivers/tty/serial
      - drivers/usb/cdns3
      - drivers/usb/chipidea
      - drivers/usb/class
      - drivers/usb/common
      - drivers/usb/dwc[23]
      - drivers/usb/host
      - drivers/usb/misc/onboard*
      - drivers/usb/misc/usb3503
      - drivers/usb/mtu3
      - drivers/usb/musb
      - drivers/usb/phy
      - drivers/usb/serial
      - drivers/usb/storage
      - drivers/usb/typec
      # wired network
      - drivers/net/dsa
      - drivers/net/ethernet
      - drivers/net/hyperv
      - drivers/net/mdio
      - drivers/net/pcs
      - drivers/net/phy
      - drivers/net/usb
      - drivers/net/virtio_net
      - drivers/net/vmxnet3
      - net/dsa
      # the Wi-Fi that root.yaml has firmware for, and the radios of tests
      - drivers/net/wireless/broadcom/brcm80211/brcmfmac
      - drivers/net/wireless/intel/iwlwifi/iwlwifi
      - drivers/net/wireless/intel/iwlwifi/mvm
      - drivers/net/wireless/realtek/rtw88/rtw88_882[12][bc][eu]
      - drivers/net/wireless/virtual/mac80211_hwsim
      # pod networks, VPNs, netfilter, traffic control
      - drivers/net/bonding
      - drivers/net/dummy
      - drivers/net/geneve
      - drivers/net/ifb
      - drivers/net/ipvlan
      - drivers/net/macv*
      - drivers/net/ppp/ppp_*
      - drivers/net/ppp/pppoe
      - drivers/net/tun
      - drivers/net/veth
      - drivers/net/vrf
      - drivers/net/vxlan
      - drivers/net/wireguard
      - net/8021q
      - net/bridge
      - net/ipv4/*_diag
      - net/netlink
      - net/packet
      - net/unix
      - net/ipv[46]/esp?
      - net/ipv[46]/esp?_offload
      - net/ipv[46]/ipcomp*
      - net/ipv[46]/netfilter
      - net/ipv[46]/xfrm*
      - net/ipv4/ip_gre
      - net/ipv4/ipip
      - net/ipv4/tcp_bbr
      - net/ipv6/ip6_tunnel
      - net/netfilter
      - net/sched
      - net/xfrm
    firmware:
      firmware-misc-nonfree: [tigon, moxa, imx/sdma] # network cards, serial adapters, the DMA of NXP boards

  graphics: # screens, and decoding video; without it the screen shows text
    modules: [drivers/accel, drivers/gpu, drivers/video]
    firmware:
      firmware-amd-graphics: ["*"]
      firmware-intel-graphics: [i915, xe]

  cameras: # webcams, capture cards, the video decoders of boards
    modules: [drivers/media, drivers/staging/media]

  sound:
    modules: [sound, drivers/soundwire]
    firmware:
      firmware-intel-sound: ["*"]
      firmware-sof-signed: ["*"]

  bluetooth:
    modules: [drivers/bluetooth, net/bluetooth]
    firmware:
      bluez-firmware: ["*"]
      firmware-iwlwifi: [intel/ibt-*]
      firmware-mediatek: [mediatek/BT_*, mediatek/mt7925/BT_*]
      firmware-realtek: [rtl_bt]

  wifi: # all other radios
    modules: [drivers/net/wireless, drivers/staging/rtl*, drivers/bcma, drivers/ssb]
    firmware_for: [brcmfmac, iwlwifi] # modules of the base set, which drive more cards with this firmware
    firmware:
      firmware-ath9k-htc: ["*"]
      firmware-atheros: [ath10k, ath11k]
      firmware-brcm80211: ["*"]
      firmware-iwlwifi: [iwlwifi-*]
      firmware-mediatek: [mt76*, rt*.bin, mediatek/WIFI_*, mediatek/mt7*]
      firmware-realtek: [rtlwifi, rtw88, rtw89]

  can: # the CAN bus
    modules: [drivers/net/can, net/can]

  modems: # LTE and 5G modems on PCIe; those on USB are in the base set
    modules: [drivers/net/wwan, drivers/net/mhi_net, drivers/bus/mhi, drivers/gnss, net/qrtr]

  industrial: # measuring: ADCs, 1-Wire, data acquisition cards, NFC readers
    modules: [drivers/comedi, drivers/iio, drivers/nfc, drivers/w1, net/nfc]

  virtualization: # virtual machines in pods: KubeVirt, Kata
    modules: [arch/*/kvm, drivers/vfio, drivers/vhost, net/openvswitch, net/vmw_vsock]

  servers: # RAID and SAS controllers, IPMI, network cards of 25 Gbit/s and more
    modules:
      - drivers/char/ipmi
      - drivers/acpi/acpi_ipmi
      - drivers/acpi/nfit
      - drivers/edac
      - drivers/infiniband
      - drivers/md
      - drivers/message
      - drivers/nvme
      - drivers/scsi
      - drivers/target
      - drivers/net/ethernet/broadcom/bnx*
      - drivers/net/ethernet/broadcom/cnic
      - drivers/net/ethernet/brocade
      - drivers/net/ethernet/cavium
      - drivers/net/ethernet/chelsio
      - drivers/net/ethernet/cisco
      - drivers/net/ethernet/emulex
      - drivers/net/ethernet/hisilicon
      - drivers/net/ethernet/huawei
      - drivers/net/ethernet/intel/i40e
      - drivers/net/ethernet/intel/iavf
      - drivers/net/ethernet/intel/ice
      - drivers/net/ethernet/intel/idpf
      - drivers/net/ethernet/marvell/octeon*
      - drivers/net/ethernet/mellanox
      - drivers/net/ethernet/myricom
      - drivers/net/ethernet/neterion
      - drivers/net/ethernet/netronome
      - drivers/net/ethernet/pensando
      - drivers/net/ethernet/qlogic
      - drivers/net/ethernet/sfc
      - drivers/net/ethernet/sun
    firmware:
      firmware-bnx2: ["*"]
      firmware-bnx2x: ["*"]
      firmware-intel-misc: [intel/ice]
      firmware-qlogic: ["*"]

  microcode: # updates for Intel Core and Xeon; amd64/disk.yaml has those for the others
    microcode:
      GenuineIntel: [usr/lib/firmware/intel-ucode/*]

  other: # rare protocols and file systems, laptops' extras, and whatever else Debian has
    modules:
      - "*"
      # cards of the last century
      - drivers/net/ethernet/3com
      - drivers/net/ethernet/8390
      - drivers/net/ethernet/adaptec
      - drivers/net/ethernet/alteon
      - drivers/net/ethernet/dec
      - drivers/net/ethernet/dlink
      - drivers/net/ethernet/natsemi
      - drivers/net/ethernet/packetengines
      - drivers/net/ethernet/*/*_cs
      - drivers/mmc/host/*_cs
      - drivers/usb/host/sl811*
      - drivers/tty/serial/8250/serial_cs
      # they would bring the core of graphics, cameras or sound along
      - drivers/acpi/video
      - drivers/hid/hid-asus
      - drivers/hid/hid-picolcd
      - drivers/hid/hid-prodikeys
      - drivers/input/touchscreen/sur40
      - drivers/mfd/cs42l43*
      - drivers/thermal/intel/int340x_thermal/int3406*

# What no image has: these take a device away from its proper driver, or pass for a watchdog and never reset the machine.
never: [drivers/video/fbdev, drivers/watchdog/mei_wdt]

# What init loads at each boot, because no device asks for it.
load:
  - overlay      # containerd looks for it before it mounts
  - nf_conntrack # its sysctls must exist
  - br_netfilter # ... and these
  - nf_conntrack_netlink # without it network policy cannot label a connection, and every packet waits for its verdict
  # The kernel would ask for these, but each call of modprobe takes three times as long as the loading itself.
  - ext4
  - nf_tables
  - nft_ct
  - nft_chain_nat
  - nft_fib_inet
  - nft_reject_inet
  - nft_masq
  - nft_nat

# What init needs before it has the root. Of "watchdog" and "devices" the initramfs gets what the image has.
initramfs:
  load: [ramoops, loop, vfat, nls_cp437, nls_ascii, dm_verity, erofs]
  # Loaded first, because GRUB may have armed the watchdog.
  watchdog: [drivers/watchdog, drivers/mfd/lpc_ich, drivers/i2c/busses/i2c-i801]
  # Boot disks, keyboards, and hashing at hardware speed. The screen is the firmware's frame buffer, which is built in.
  devices:
    - arch/*/crypto/sha2*
    - drivers/ata
    - drivers/block/virtio_blk
    - drivers/block/xen-blkfront
    - drivers/hid/hid-apple # hid-generic leaves the keyboards of these makers to their drivers
    - drivers/hid/hid-cherry
    - drivers/hid/hid-chicony
    - drivers/hid/hid-generic
    - drivers/hid/hid-hyperv
    - drivers/hid/hid-logitech
    - drivers/hid/hid-microsoft
    - drivers/hid/usbhid/usbhid
    - drivers/input/serio/hyperv-keyboard
    - drivers/message/fusion/mpts*
    - drivers/misc/cardreader
    - drivers/mmc/core
    - drivers/mmc/host
    - drivers/nvme/host/nvme
    - drivers/pci/controller
    - drivers/scsi/3w-*
    - drivers/scsi/aacraid
    - drivers/scsi/arcmsr
    - drivers/scsi/hisi_sas
    - drivers/scsi/hpsa
    - drivers/scsi/hv_storvsc
    - drivers/scsi/isci
    - drivers/scsi/megaraid
    - drivers/scsi/mpi3mr
    - drivers/scsi/mpt3sas
    - drivers/scsi/mvsas
    - drivers/scsi/pm8001
    - drivers/scsi/sd_mod
    - drivers/scsi/smartpqi
    - drivers/scsi/sym53c8xx_2
    - drivers/scsi/virtio_scsi
    - drivers/scsi/vmw_pvscsi
    - drivers/ufs
    - drivers/usb/cdns3
    - drivers/usb/chipidea
    - drivers/usb/dwc[23]
    - drivers/usb/host
    - drivers/usb/misc/onboard*
    - drivers/usb/misc/usb3503
    - drivers/usb/mtu3
    - drivers/usb/musb
    - drivers/usb/storage # usb-storage leaves some card readers to the others
    - drivers/virtio/virtio_mmio
    # What the controllers of a board wait for.
    - drivers/clk
    - drivers/devfreq/imx-bus
    - drivers/dma/*-dma
    - drivers/dma/fsl-edma
    - drivers/extcon
    - drivers/gpio
    - drivers/i2c/busses/i2c-imx
    - drivers/i2c/busses/i2c-imx-lpi2c
    - drivers/i2c/busses/i2c-meson
    - drivers/i2c/busses/i2c-mt65xx
    - drivers/i2c/busses/i2c-mv64xxx
    - drivers/i2c/busses/i2c-omap
    - drivers/i2c/busses/i2c-pxa
    - drivers/i2c/busses/i2c-rk3x
    - drivers/i2c/busses/i2c-tegra
    - drivers/i2c/muxes/i2c-mux-pca954x
    - drivers/interconnect/imx
    - drivers/irqchip
    - drivers/mailbox
    - drivers/mfd/axp20x*
    - drivers/mfd/mt6360-core
    - drivers/mfd/rohm-bd718x7
    - drivers/misc/rp1
    - drivers/nvmem
    - drivers/phy
    - drivers/pinctrl
    - drivers/pmdomain
    - drivers/power/supply/axp20x_usb_power
    - drivers/pwm
    - drivers/regulator
    - drivers/reset
    - drivers/rtc/rtc-hym8563 # it is a clock of some Rockchip boards, too
    - drivers/spi/spi-rockchip
    - drivers/usb/phy
