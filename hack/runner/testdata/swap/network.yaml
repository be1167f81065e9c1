# A routed pod network by the CNI project's plugin ptp. It installs itself as Calico does, and mounts the same folders of the machine.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: network, namespace: kube-system}
spec:
  selector: {matchLabels: {app: network}}
  template:
    metadata: {labels: {app: network}}
    spec:
      hostNetwork: true
      tolerations: [{operator: Exists}]
      containers:
      - name: install
        image: quay.io/own/ptp:1
        env: [{name: ADDRESS, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}]
        command: [/bin/busybox, sh, -ec]
        args:
        - |
          for n in 161 162; do [ 10.88.0.$n = $ADDRESS ] || ip route replace 10.42.$n.0/24 via 10.88.0.$n; done
          cp /ptp /host/bin
          echo '{"cniVersion": "1.0.0", "name": "own", "plugins": [{"type": "ptp",
            "ipam": {"type": "host-local", "subnet": "10.42.'${ADDRESS##*.}'.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}' > /host/conf/10-own.conflist
          exec sleep 1d
        securityContext: {privileged: true}
        volumeMounts:
        - {name: bin, mountPath: /host/bin}
        - {name: conf, mountPath: /host/conf}
        - {name: modules, mountPath: /host/modules}
        - {name: run, mountPath: /host/run, mountPropagation: Bidirectional}
        - {name: lib, mountPath: /host/lib}
        - {name: lock, mountPath: /host/lock}
        - {name: fs, mountPath: /host/fs, mountPropagation: Bidirectional}
        - {name: bpf, mountPath: /host/bpf}
        - {name: log, mountPath: /host/log}
      volumes:
      - {name: bin, hostPath: {path: /opt/cni/bin, type: DirectoryOrCreate}}
      - {name: conf, hostPath: {path: /etc/cni/net.d}}
      - {name: modules, hostPath: {path: /lib/modules}}
      - {name: run, hostPath: {path: /var/run/calico, type: DirectoryOrCreate}}
      - {name: lib, hostPath: {path: /var/lib/calico, type: DirectoryOrCreate}}
      - {name: lock, hostPath: {path: /run/xtables.lock, type: FileOrCreate}}
      - {name: fs, hostPath: {path: /sys/fs, type: DirectoryOrCreate}}
      - {name: bpf, hostPath: {path: /sys/fs/bpf, type: Directory}}
      - {name: log, hostPath: {path: /var/log/calico/cni}}
