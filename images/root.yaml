# The root file system of all targets: what it takes from Debian, and what of
# that it leaves behind. Our own programs and overlay/ come on top.

packages:
  - libc6           # the C library of everything below
  - busybox         # shell and small tools, for people who look into a machine
  - mount           # kubelet calls mount and umount; busybox's lack options it uses
  - e2fsprogs       # checks, makes and grows the data partition
  - dosfstools      # checks the boot partitions
  - nftables        # kube-proxy and the CNI plugins call nft
  - crun            # starts containers, with a fraction of runc's processor time
  - apparmor        # containerd loads the profile of pods with its parser
  - dropbear-bin    # ssh
  - ca-certificates # trust for registries and update servers
  - netbase         # /etc/protocols and /etc/services
  - tzdata          # time zones, of CronJobs too
  - nfs-common      # volumes: kubelet calls mount.nfs
  - cifs-utils      # ... and mount.cifs
  - open-iscsi      # ... Longhorn and CSI drivers call the node's iscsiadm
  - cryptsetup-bin  # ... Longhorn, for encrypted volumes
  - dmsetup         # ... and Longhorn's second engine
  - kmod            # the kernel calls modprobe; busybox's knows no soft dependencies
  - openssh-sftp-server # scp and sftp; dropbear has none
  - firmware-realtek # most small boards' network chips want it
  - ipxe            # what new machines load from this one
  - wpasupplicant   # Wi-Fi
  - wireless-regdb  # ... and which channels a country allows
  - openssl-provider-legacy # ... and the old ciphers inside of PEAP
  - qemu-guest-agent # tells a hypervisor the machine's addresses

# Dependencies of maintainer scripts, which never run, and tools of no use here.
without:
  - debconf
  - adduser
  - dpkg
  - init-system-helpers
  - keyutils
  - libevent-core-2.1-7t64
  - libffi8
  - libnfsidmap1
  - libpam0g
  - libwbclient0
  - libwrap0
  - logsave
  - openssh-client
  - openssl
  - perl-base
  - python3
  - readline-common
  - rpcbind
  - sensible-utils
  - ucf
  - udev

# Patterns of paths, as of Go's path.Match; a folder goes with all it holds.
# The build only warns of a pattern that matches nothing, because any update of a
# package can cause that. TestBuildTwice of pkg/build/rootfs fails on it.
remove:
  - etc/apparmor.d/[^a]* # what stays is the ABI that containerd's profile names
  - etc/apparmor.d/abi/[^3]*
  - etc/apparmor.d/abstractions
  - etc/ca-certificates
  - etc/cifs-utils
  - etc/cron.d
  - etc/default
  - etc/e2scrub.conf
  - etc/ethertypes
  - etc/gss
  - etc/ifplugd
  - etc/init.d
  - etc/ld.so.conf.d     # the loader knows these folders by itself
  - etc/network
  - etc/nfs.conf.d
  - etc/nftables.conf
  - etc/qemu
  - etc/request-key.d    # Kerberos for volumes, with what belongs to it below
  - etc/rpc
  - etc/wpa_supplicant
  - usr/bin/*cifsacl
  - usr/bin/cifscreds
  - usr/bin/smb*         # Python
  - usr/include
  - usr/lib/*-linux-*/cifs-utils
  - usr/lib/*-linux-*/engines-3
  - usr/bin/aa-*
  - usr/lib/*-linux-*/gconv
  - usr/lib/*-linux-*/glib-2.0 # the guest agent needs only GLib's core
  - usr/lib/*-linux-*/libgio-*
  - usr/lib/*-linux-*/libgobject-*
  - usr/lib/*-linux-*/libgthread-*
  - usr/lib/*-linux-*/liburing-ffi.*
  - usr/lib/*-linux-*/krb5
  - usr/lib/*-linux-*/security
  - usr/lib/NetworkManager
  - usr/lib/apparmor
  - usr/lib/dropbear
  - usr/lib/firmware/realtek # sound
  - usr/lib/firmware/rtl_bt
  - usr/lib/firmware/rtlwifi
  - usr/lib/firmware/rtw89
  - usr/lib/ipxe/*       # each target keeps its own
  - usr/lib/open-iscsi
  - usr/lib/pm-utils
  - usr/lib/systemd
  - usr/lib/tmpfiles.d
  - usr/lib/udev
  - usr/libexec/e2fsprogs
  - usr/libexec/nfsrahead
  - usr/sbin/blkmapd
  - usr/sbin/blkdeactivate # a script for bash
  - usr/sbin/cifs.*
  - usr/sbin/aa-*
  - usr/sbin/apparmor_status
  - usr/sbin/dosfsck     # names kept from old releases
  - usr/sbin/dosfslabel
  - usr/sbin/e2scrub*    # scripts for bash
  - usr/sbin/integritysetup
  - usr/sbin/iscsi_discovery # the same
  - usr/sbin/iscsistart
  - usr/sbin/mkdosfs
  - usr/sbin/mountstats  # Python
  - usr/sbin/nfs[^s]*
  - usr/sbin/rpc*        # NFS 3 needs the option nolock without them
  - usr/sbin/sm-notify
  - usr/sbin/start-statd
  - usr/sbin/update-ca-certificates
  - usr/sbin/veritysetup
  - usr/sbin/wpa_action
  - usr/share/apport
  - usr/share/bash-completion
  - usr/share/bug
  - usr/share/dbus-1
  - usr/share/doc/*/[^c]* # what stays of docs is the copyright
  - usr/share/doc/*/c[^o]*
  - usr/share/doc/openssh-sftp-server # a link to the client's, which is left out
  - usr/share/finalrd
  - usr/share/initramfs-tools
  - usr/share/lintian
  - usr/share/locale
  - usr/share/man
  - usr/share/metainfo
  - usr/share/nfs-common
  - usr/share/zoneinfo/localtime
  - var/*                # the data partition is mounted over it

# Single files of further packages.
files:
  # Longhorn calls the node's. The kubelet checks a volume with fsck before it mounts it.
  util-linux: [usr/bin/findmnt, usr/bin/lsblk, usr/sbin/blkid, usr/sbin/fsck]

# Programs of busybox that get no name of their own: package tools, those that
# change what is read-only here, and those that would shadow init's part.
applets_without:
  - adduser
  - addgroup
  - ar
  - delgroup
  - deluser
  - dpkg
  - dpkg-deb
  - halt
  - init
  - linuxrc
  - loadkmap
  - passwd
  - poweroff
  - reboot
  - rpm
  - rpm2cpio
  - run-init
  - su
  - sulogin
  - switch_root

# Empty folders: mount points, mostly.
directories:
  - boot
  - data
  - dev
  - etc/rancher/k3s
  - home
  - media
  - mnt
  - opt
  - proc
  - root
  - run
  - srv
  - sys
  - tmp
  - usr/local
  - var

links:
  usr/sbin/halt: init
  usr/sbin/poweroff: init
  usr/sbin/reboot: init
  usr/sbin/shutdown: init # the guest agent calls it
  etc/mtab: ../proc/self/mounts
  usr/lib/firmware/regulatory.db: regulatory.db-upstream
  usr/lib/firmware/regulatory.db.p7s: regulatory.db.p7s-upstream # Debian's kernel wants the signature

# Modes other than 0644, or 0755 for programs and folders.
modes:
  etc/shadow: 0o600
  root: 0o700
