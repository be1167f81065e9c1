# The manifest that was copied over older.yaml. The server prunes from the bottom to the top, and Namespaces last.
apiVersion: v1
kind: Namespace
metadata: {name: empty}
---
apiVersion: v1
kind: Namespace
metadata: {name: archive}
---
apiVersion: v1
kind: Namespace
metadata: {name: reports}
---
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata: {name: ledger}
spec: {chartContent: $CHART, values: {claim: true}}
---
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata: {name: reports}
spec: {chartContent: $CHART, targetNamespace: reports}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: sales}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: scratch, annotations: {cairn-os.io/prune: "true"}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: till}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: sales, persistentVolumeClaim: {claimName: sales}}]
  containers: [{name: till, image: "cairn.local/hello:1", volumeMounts: [{name: sales, mountPath: /data}]}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 1
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Delete}
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: db, image: "cairn.local/hello:1"}]}
  volumeClaimTemplates:
  - metadata: {name: rows}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
