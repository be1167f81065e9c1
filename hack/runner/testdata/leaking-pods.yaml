# Each object fails in a way that makes Kubernetes quote a secret. Each secret has "planted" in it, or is 73914628.
apiVersion: v1
kind: Secret
metadata: {name: db}
stringData: {PW: variable-planted, values.yaml: "pin: '73914628'", username: shop, password: repository-planted}
---
apiVersion: v1
kind: Pod
metadata: {name: command}
spec:
  containers:
  - {name: c, image: cairn.local/hello:1, envFrom: [{secretRef: {name: db}}], command: ['redis-server --requirepass "$(PW)"']}
---
apiVersion: v1
kind: Pod
metadata: {name: probes}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: output
    image: cairn.local/hello:1
    envFrom: [{secretRef: {name: db}}]
    command: [/bin/busybox, sleep, "9999"]
    readinessProbe: {periodSeconds: 2, exec: {command: [/bin/busybox, sh, -c, 'echo "no login"; echo "as $PW"; exit 1']}}
  - name: missing
    image: cairn.local/hello:1
    command: [/bin/busybox, sleep, "9999"]
    readinessProbe: {periodSeconds: 2, exec: {command: [redis-cli -a probe-planted]}}
  - name: slow
    image: cairn.local/hello:1
    command: [/bin/busybox, sleep, "9999"]
    readinessProbe: {periodSeconds: 5, exec: {command: [/bin/busybox, sh, -c, "/bin/busybox sleep 3 # slow-planted"]}}
  - name: url
    image: cairn.local/hello:1
    command: [/bin/busybox, sleep, "9999"]
    readinessProbe: {periodSeconds: 2, httpGet: {port: 9, path: "/ok?key=url-planted"}}
---
apiVersion: v1
kind: Pod
metadata: {name: hooks}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: exec
    image: cairn.local/hello:1
    envFrom: [{secretRef: {name: db}}]
    command: [/bin/busybox, sleep, "9999"]
    lifecycle:
      postStart: {exec: {command: [/bin/busybox, sh, -c, "echo first\necho $PW\necho hook-planted >&2; exit 1"]}}
      preStop: {exec: {command: [/bin/busybox, sh, -c, "echo $PW >&2; exit 1 # stop-planted"]}}
  - name: url
    image: cairn.local/hello:1
    command: [/bin/busybox, sleep, "9999"]
    lifecycle: {postStart: {httpGet: {port: 9, path: "/start/path-planted"}}}
---
apiVersion: v1
kind: Pod
metadata: {name: last-words}
spec:
  containers:
  - name: c
    image: cairn.local/hello:1
    envFrom: [{secretRef: {name: db}}]
    command: [/bin/busybox, sh, -c, "echo $PW; exit 1"]
    terminationMessagePolicy: FallbackToLogsOnError
---
apiVersion: v1
kind: Secret
metadata: {name: binary}
data: {PW: bnVsLXBsYW50ZWQAeA==}
---
apiVersion: v1
kind: Pod
metadata: {name: nul}
spec:
  containers:
  - {name: c, image: cairn.local/hello:1, envFrom: [{secretRef: {name: binary}}]}
---
apiVersion: v1
kind: Event
metadata: {name: operator}
involvedObject: {kind: Pod, namespace: default, name: command}
source: {component: some-operator}
type: Warning
reason: Failed
message: cannot log in with event-planted
