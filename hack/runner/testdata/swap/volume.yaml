apiVersion: v1
kind: Pod
metadata: {name: reader}
spec:
  nodeName: till
  terminationGracePeriodSeconds: 1
  volumes: [{name: sockets, csi: {driver: csi.spiffe.io, readOnly: true}}]
  containers: [{name: reader, image: "cairn.local/hello:1", volumeMounts: [{name: sockets, mountPath: /sockets, readOnly: true}]}]
