# A shop on the machines lane-1, lane-2 and a server. Each machine has a till, which sells once a second and checks each answer.
apiVersion: v1
kind: ConfigMap
metadata: {name: prices}
data: {BREAD: "310"}
---
apiVersion: v1
kind: Secret
metadata: {name: terminal}
stringData: {pin: pin-4711}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ledger}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: ledger}
spec:
  selector: {matchLabels: {app: ledger}}
  template:
    metadata: {labels: {app: ledger}}
    spec:
      nodeSelector: {kubernetes.io/hostname: lane-1}
      terminationGracePeriodSeconds: 6
      containers:
      - name: ledger
        image: cairn.local/hello:1
        envFrom: [{configMapRef: {name: prices}}, {configMapRef: {name: absent, optional: true}}]
        # It ignores SIGTERM, and notes if another ledger writes beside it.
        command:
        - /bin/busybox
        - sh
        - -c
        - |
          echo "$BREAD $(/bin/busybox cat /terminal/pin)" > /data/price
          /bin/busybox httpd -p 8080 -h /data
          read -r me < /proc/sys/kernel/random/uuid
          while echo "$me" > /data/writer && /bin/busybox sleep 1; do
            [ "$(/bin/busybox cat /data/writer)" = "$me" ] || echo "$me" >> /data/twice
          done
        volumeMounts: [{name: data, mountPath: /data}, {name: terminal, mountPath: /terminal}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: ledger}}, {name: terminal, secret: {secretName: terminal}}]
---
apiVersion: v1
kind: Service
metadata: {name: ledger}
spec: {type: LoadBalancer, selector: {app: ledger}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: till}
spec:
  selector: {matchLabels: {app: till}}
  template:
    metadata: {labels: {app: till}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: www, emptyDir: {}}]
      containers:
      - name: till
        image: cairn.local/hello:1
        volumeMounts: [{name: www, mountPath: /www}]
        command:
        - /bin/busybox
        - sh
        - -c
        - |
          get() { /bin/busybox wget -q -T 1 -O - "http://$1" 2>&1; }
          echo bread > /www/menu
          /bin/busybox httpd -p 8080 -h /www
          while /bin/busybox sleep 1; do
            got="$(get own:8080/menu) $(get any:8080/menu) $(get any:8080/menu) $(get ledger:8080/price) $(get ledger:8080/sales)"
            if [ "$got" = "bread bread bread 310 pin-4711 yesterday" ]; then echo sold; else echo failed: $got; fi
          done
---
apiVersion: v1
kind: Service
metadata: {name: own}
spec: {selector: {app: till}, internalTrafficPolicy: Local, ports: [{port: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: any}
spec: {selector: {app: till}, ports: [{port: 8080}]}
---
# These two wait for a server: lane-2 keeps no Secrets, and nothing binds the queue to its machine.
apiVersion: v1
kind: Pod
metadata: {name: cards}
spec:
  nodeName: lane-2
  terminationGracePeriodSeconds: 1
  containers: [{name: cards, image: cairn.local/hello:1, envFrom: [{secretRef: {name: terminal}}], volumeMounts: [{name: spool, mountPath: /spool}]}]
  volumes: [{name: spool, emptyDir: {}}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: queue}
spec:
  selector: {matchLabels: {app: queue}}
  template:
    metadata: {labels: {app: queue}}
    spec:
      nodeSelector: {kubernetes.io/hostname: lane-2}
      terminationGracePeriodSeconds: 1
      containers: [{name: queue, image: cairn.local/hello:1}]
