hostname: till-07
ssh_authorized_keys:
  - ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ5ZHTmHtSYkLbEHXXFXZUQhzzMS8jOtBJTVdRV/Zc6t till@store
write_files:
  - path: /etc/motd
    content: |
      hello
        world
    owner: root:root
    permissions: "0600"
  - path: /etc/packed
    content: H4sIAAAAAAAAA8tIzcnJBwCGphA2BQAAAA==
    encoding: gz+b64
init_cmd:
  - echo init
boot_cmd:
  - echo boot
run_cmd:
  - 'echo a: b'
cairn:
  role: server
  server_url: https://[2001:db8::2]
  token: "0421"
  agent_token: agents-only-secret-of-the-shop
  password: $6$salt$IxDD3jeSOb5eB1CX5LBsqZFVkJdido3OUILO5Ifz5iwMuTS4XMS130MTSuDDl3aCI6WouIL9AjRbLCelDCy.g.
  cluster:
    pod_cidr:
      - 10.64.0.0/16
      - fd00:64::/56
    service_cidr:
      - 10.65.0.0/16
      - fd00:65::/112
    flannel: host-gw
    tls_sans:
      - till.example.com
      - 192.0.2.100
    virtual_ip: 192.0.2.100
    node_ip:
      - 192.0.2.7
    node_interface: eth0
    external_ip:
      - 198.51.100.7
    zone: backroom
    disable:
      - coredns
      - traefik
    certificate_life: 10m
    audit: true
    profile: cis
    pod_security: restricted
    kube_apiserver_args:
      - v=2
      - profiling
    kube_controller_manager_args:
      - node-monitor-period=5s
    kube_scheduler_args:
      - v=3
    kubelet_args:
      - eviction-hard=memory.available<50Mi,nodefs.available<5%
    kube_proxy_args:
      - v=4
  labels:
    example.com/x: ""
    open: "true"
    store: "0421"
  taints:
    - role=till:NoSchedule
    - gpu:NoExecute
  sysctls:
    net.ipv4.ip_forward: "1"
  modules:
    - wireguard
    - loop max_loop=16
  kernel_args:
    - quiet
  serial_console: ttyS1,9600
  dns_nameservers:
    - 10.0.0.2
    - 2001:db8::1
  ntp_servers:
    - pool.ntp.org
  time_zone: Europe/Berlin
  environment:
    HTTPS_PROXY: http://10.0.0.9:3128
  network:
    interfaces:
      bond0:
        bond:
          - eth1
          - eth2
        bond_mode: active-backup
        dhcp: true
      br0:
        bridge:
          - eth3
        dhcp: true
        no_ipv6: true
      eth0:
        addresses:
          - 192.0.2.7/24
        gateway: 192.0.2.1
        mtu: 1400
        routes:
          - to: 10.0.0.0/8
            via: 192.0.2.2
            metric: 5
      uplink:
        mac: "52:54:00:12:34:56"
        dhcp: true
      usb:
        driver: r8152
        dhcp: true
    nameservers:
      - 9.9.9.9
    search:
      - store.example.com
    firewall:
      disabled: true
      open:
        - tcp/9100
        - udp/5000-5100
  wifi:
    - name: shop
      passphrase: correct horse
    - name: office
      enterprise:
        method: ttls
        inner: mschapv2
        identity: till
        anonymous_identity: anonymous
        password: hunter2
        ca_file: /var/lib/w/ca.pem
        server_name: radius.example.com
    - name: store
      enterprise:
        method: tls
        identity: till
        ca_file: /var/lib/w/ca.pem
        server_name: radius.example.com
        cert_file: /var/lib/w/cert.pem
        key_file: /var/lib/w/key.pem
  wifi_country: DE
  zram: 25%
  encryption:
    tpm: true
    tang:
      - url: http://192.0.2.5
        thumbprint: AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA
  datastore:
    endpoint: mysql://shop:p@ss(word)@tcp(10.0.0.3:3306)/shop
    ca_file: /var/lib/db/ca.pem
    cert_file: /var/lib/db/cert.pem
    key_file: /var/lib/db/key.pem
  backup:
    schedule: 0 3 * * *
    retention: 7
    s3:
      endpoint: https://s3.example.com
      bucket: shops
      folder: shop-17
      region: eu-1
      access_key: access
      secret_key: secret-of-s3
      session_token: session
      ca_file: /var/lib/s3/ca.pem
      bucket_lookup: path
      proxy: http://192.0.2.9:3128
    passphrase: oven tulip gravel monday
  upgrade:
    source: https://till:hunter2@updates.example.com/cairn
    channel: edge
    auto: true
    interval: 12h
    window:
      days:
        - mon
        - thu
      start: "22:30"
      duration: 3h
    rate_limit: 1.5Mbit
  health:
    deadline: 15m
    settle: 1m
    critical_pods:
      - namespace: shop
        selector: app=till,tier in (front, back)
      - namespace: kube-system
    probes:
      - name: till
        http:
          url: https://127.0.0.1/healthz
          status: 204
          host: till.example.com
          insecure: true
        timeout: 10s
      - name: printer
        tcp: 192.0.2.20:9100
      - name: disk
        exec:
          - /usr/bin/test
          - -d
          - /var/lib/shop
    support_text: |
      Störung? Call us, all day and night:
      0800 555 0199
  registries:
    mirrors:
      docker.io:
        endpoint:
          - https://mirror.example.com
        rewrite:
          (.*): hub/$1
    configs:
      a.example.com:
        auth:
          auth: dGlsbDpodW50ZXIy
        tls:
          insecure_skip_verify: true
      b.example.com:
        auth:
          identity_token: identity
      mirror.example.com:
        auth:
          username: till
          password: hunter2
        tls:
          ca_file: /var/lib/r/ca.pem
          cert_file: /var/lib/r/cert.pem
          key_file: /var/lib/r/key.pem
  share_images: true
  netboot:
    enabled: true
    dhcp_range: 192.0.2.200-192.0.2.220
