# CoreDNS as a Deployment, as k3s runs it.
apiVersion: v1
kind: ConfigMap
metadata: {name: coredns, namespace: kube-system}
data:
  Corefile: |
    .:53 {
      errors
      kubernetes cluster.local
      cache 30
      loadbalance
    }
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: coredns, namespace: kube-system}
spec:
  selector: {matchLabels: {app: coredns}}
  template:
    metadata: {labels: {app: coredns}}
    spec:
      nodeName: till
      dnsPolicy: Default
      volumes: [{name: config, configMap: {name: coredns}}]
      containers:
      - {name: coredns, image: "quay.io/own/coredns:1", args: [-conf, /config/Corefile], volumeMounts: [{name: config, mountPath: /config}]}
