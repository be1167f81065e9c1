#cloud-config
name: A bakery's server
hostname: bakery-{{ trunc 4 .MachineID }}
users:
  - name: kairos
    passwd: kairos
    groups: [admin]
    ssh_authorized_keys:
      - github:ana
install:
  auto: true
  device: auto
  reboot: true
  encrypted_partitions:
    - COS_PERSISTENT
  grub_options:
    extra_cmdline: rd.neednet=1 usbcore.autosuspend=-1
k3s:
  enabled: true
  args:
    - --disable=traefik,servicelb
    - --node-label shop=bakery
    - --write-kubeconfig-mode 0644
  env:
    K3S_TOKEN: mQ9sLtB4vNc81kR7pXw2
bundles:
  - targets:
      - run://registry.example.com/bundles:monitoring
stages:
  initramfs:
    - name: Scales
      modules: [cdc_acm]
  boot:
    - name: Namespace
      files:
        - path: /var/lib/rancher/k3s/server/manifests/shop.yaml
          permissions: 0644
          content: |
            apiVersion: v1
            kind: Namespace
            metadata: {name: shop}
      systemctl:
        enable: [cups]
  after-install-chroot:
    - commands: [touch /etc/installed]
