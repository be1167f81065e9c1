# What Cairn needs of Debian's kernels.
#
# Each option that a *.config file switches on must be on in Debian's kernel too, built in or as a module. So must each
# option under "required". Otherwise the build fails, unless the option is listed under "differences".
# Of an option in a *.config file that the kernel does not know at all, the build only warns: an update of Linux can drop
# or rename one. TestRealRecipe of pkg/build/drivers fails on it.
# images/drivers.yaml says which modules go into an image.

# Options that the small kernel does without, by who needs them. Their modules belong into the base set.
required:
  Cilium, by its page "System Requirements":
    - CONFIG_DEBUG_INFO_BTF
    - CONFIG_BPF_EVENTS
    - CONFIG_PERF_EVENTS
    - CONFIG_SCHEDSTATS
    - CONFIG_CRYPTO_SHA1
    - CONFIG_CRYPTO_USER_API_HASH
    - CONFIG_GENEVE
    - CONFIG_FIB_RULES
    - CONFIG_NETKIT
    - CONFIG_XFRM_OFFLOAD
    - CONFIG_XFRM_STATISTICS
    - CONFIG_INET_IPCOMP
    - CONFIG_CRYPTO_GCM
    - CONFIG_CRYPTO_SEQIV
    - CONFIG_CRYPTO_CBC
  Calico with iptables:
    - CONFIG_IP_NF_MATCH_RPFILTER
    - CONFIG_NETFILTER_XT_MATCH_BPF
    - CONFIG_NETFILTER_XT_MATCH_IPVS
    - CONFIG_NETFILTER_XT_MATCH_SCTP
    - CONFIG_NETFILTER_XT_MATCH_U32
  Tailscale, whose image uses the legacy tables of iptables:
    - CONFIG_IP_NF_FILTER
    - CONFIG_IP_NF_MANGLE
    - CONFIG_IP_NF_NAT
    - CONFIG_IP_NF_RAW
    - CONFIG_IP6_NF_FILTER
    - CONFIG_IP6_NF_NAT
  kube-vip: [CONFIG_IP_VS, CONFIG_IP_VS_RR]
  Longhorn: [CONFIG_XFS_FS, CONFIG_NVME_TCP, CONFIG_VFIO_PCI, CONFIG_UIO_PCI_GENERIC, CONFIG_BLK_DEV_UBLK]
  Rook: [CONFIG_BLK_DEV_RBD, CONFIG_BLK_DEV_NBD, CONFIG_CEPH_FS]
  the disk that somebody plugs in: [CONFIG_BTRFS_FS, CONFIG_MD_RAID1, CONFIG_DM_THIN_PROVISIONING]
  an NFS server in a pod: [CONFIG_NFSD]
  LTE modems and DSL: [CONFIG_PPP, CONFIG_PPP_ASYNC, CONFIG_PPPOE]

# Where Debian chose otherwise, and what makes up for it: an argument on the kernel command line, or one of the sysctls
# that init sets. "only" names the targets or the kernels that differ.
differences:
  - {options: [CONFIG_PANIC_ON_OOPS], argument: oops=panic}
  - {options: [CONFIG_BOOTPARAM_HARDLOCKUP_PANIC], argument: nmi_watchdog=panic}
  - {options: [CONFIG_TRANSPARENT_HUGEPAGE_MADVISE], argument: transparent_hugepage=madvise}
  - {options: [CONFIG_PSI_DEFAULT_DISABLED], argument: psi=0}
  - {options: [CONFIG_SLAB_MERGE_DEFAULT], argument: slab_nomerge}
  - {options: [CONFIG_HIBERNATION], argument: nohibernate}
  - {options: [CONFIG_CRYPTO_MANAGER_DISABLE_TESTS], argument: cryptomgr.notests}
  - {options: [CONFIG_BLK_DEV_LOOP_MIN_COUNT], argument: loop.max_loop=0}
  - {options: [CONFIG_PSTORE_COMPRESS], argument: pstore.compress=none}
  - {options: [CONFIG_EFI_VARS_PSTORE_DEFAULT_DISABLE], argument: efi_pstore.pstore_disable=1}
  - options: [CONFIG_LSM]
    argument: lsm=landlock,lockdown,yama,apparmor,bpf # lockdown acts only with Secure Boot

  - {options: [CONFIG_IO_URING], sysctl: kernel.io_uring_disabled}
  - {options: [CONFIG_LDISC_AUTOLOAD], sysctl: dev.tty.ldisc_autoload}
  - {options: [CONFIG_DEFAULT_MMAP_MIN_ADDR], sysctl: vm.mmap_min_addr}
  - {options: [CONFIG_MAGIC_SYSRQ_DEFAULT_ENABLE], sysctl: kernel.sysrq}
  - {options: [CONFIG_DEFAULT_HUNG_TASK_TIMEOUT], sysctl: kernel.hung_task_timeout_secs}

  - {options: [CONFIG_PANIC_TIMEOUT], why: disk.yaml has panic=10 for every kernel}
  - {options: [CONFIG_CFG80211_DEFAULT_PS], why: init switches the radio's power saving off}
  - {options: [CONFIG_IKCONFIG, CONFIG_IKCONFIG_PROC], why: the root has /boot/config-VERSION}
  - {options: [CONFIG_CFG80211_CERTIFICATION_ONUS], why: the root has the signature of the countries' rules}
  - {options: [CONFIG_BPF_JIT_ALWAYS_ON], why: "the JIT is on, and only root can switch it off"}
  - {options: [CONFIG_DEVMEM, CONFIG_PROC_KCORE, CONFIG_DEBUG_FS], why: only privileged pods reach them}
  - {options: [CONFIG_NO_HZ_IDLE], why: NO_HZ_FULL includes it}
  - {options: [CONFIG_ARM64_VA_BITS_48], why: "it has 52 bits, and programs get 48 unless they ask for more"}
  - {options: [CONFIG_USB_DWC2_HOST], why: the driver has both roles}
  - {options: [CONFIG_USB_UHCI_HCD], only: [arm64, armv7], why: a controller of PCs}
  - options: [CONFIG_KERNEL_ZSTD, CONFIG_KERNEL_GZIP, CONFIG_EFI_ZBOOT, CONFIG_MODULE_COMPRESS_ZSTD, CONFIG_DEBUG_INFO_NONE]
    why: they only shape the files of the small kernel
  - {options: [CONFIG_EROFS_FS_PCPU_KTHREAD, CONFIG_DM_INIT], why: Cairn works without them}

  # What is lost. The manual's page on drivers tells the owner.
  - options: [CONFIG_PSTORE_CONSOLE]
    why: a crash leaves its log, but a hang that the watchdog ended leaves none
  - options: [CONFIG_SENSORS_RASPBERRYPI_HWMON]
    why: a Raspberry Pi does not report a weak power supply
  - options: [CONFIG_PSTORE, CONFIG_PSTORE_RAM]
    only: [armv7]
    why: a crash leaves no log
  - options: [CONFIG_DEBUG_INFO_BTF]
    only: [armv7]
    why: Cilium does not exist for 32 bits
  - options: [CONFIG_I6300ESB_WDT]
    only: [armv7]
    why: a virtual machine has no watchdog; the Raspberry Pi has its own
  - options: [CONFIG_SCHED_MC, CONFIG_CPU_IDLE, CONFIG_CPU_IDLE_GOV_MENU, CONFIG_ARM_PSCI_CPUIDLE]
    only: [armv7]
    why: the Raspberry Pi 2 has one cluster of cores, and no idle states

  - options:
      - CONFIG_NFS_V4_1
      - CONFIG_PROC_SYSCTL
      - CONFIG_SLUB_CPU_PARTIAL
      - CONFIG_ITCO_VENDOR_SUPPORT
      - CONFIG_CRYPTO_SHA256_SSSE3
      - CONFIG_CRYPTO_CRC32C_INTEL
      - CONFIG_CRYPTO_SHA2_ARM64_CE
      - CONFIG_CRYPTO_SHA256_ARM64
      - CONFIG_CRYPTO_SHA256_ARM
      - CONFIG_BOUNCE
      - CONFIG_RODATA_FULL_DEFAULT_ENABLED
      - CONFIG_ARM64_PAN
      - CONFIG_ARM64_USE_LSE_ATOMICS
    only: [backports]
    why: Linux 7 no longer has these options
  - {options: [CONFIG_PREEMPT_VOLUNTARY], only: [backports], why: Linux 7 preempts lazily instead}
  - {options: [CONFIG_X86_INTEL_TSX_MODE_OFF], only: [backports], argument: tsx=off}
  - {options: [CONFIG_GPIO_CDEV_V1], only: [backports], why: pods need libgpiod 2}
