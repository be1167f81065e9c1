{{- $v := .Values }}
{{- $d := $v.deployment }}
{{- $annotations := dict }}
{{- with get $v.ports (($v.metrics.prometheus).entryPoint | default "") }}
{{- $annotations = dict "prometheus.io/scrape" "true" "prometheus.io/path" "/metrics" "prometheus.io/port" (int .port | toString) }}
{{- end }}
{{- $ping := dict "httpGet" (dict "path" "/ping" "port" $v.ports.traefik.port) }}
{{- if $d.enabled }}
apiVersion: apps/v1
kind: {{ $d.kind }}
metadata:
  name: traefik
  labels: {{ include "labels" (list $ $d.labels) }}
  annotations: {{ toJson $d.annotations }}
spec:
  {{- if eq $d.kind "Deployment" }}
  {{- if not $v.autoscaling.enabled }}
  replicas: {{ int $d.replicas }}
  {{- end }}
  strategy: {{ toJson $v.updateStrategy }}
  {{- else }}
  updateStrategy: {{ toJson $v.updateStrategy }}
  {{- end }}
  revisionHistoryLimit: {{ int $d.revisionHistoryLimit }}
  minReadySeconds: {{ int $d.minReadySeconds }}
  selector: {matchLabels: {app.kubernetes.io/name: traefik}}
  template:
    metadata:
      labels: {{ include "labels" (list $ $d.podLabels) }}
      annotations: {{ merge (dict) $d.podAnnotations $annotations | toJson }}
    spec:
      serviceAccountName: traefik
      priorityClassName: {{ quote $v.priorityClassName }}
      terminationGracePeriodSeconds: {{ int $d.terminationGracePeriodSeconds }}
      hostNetwork: {{ $v.hostNetwork }}
      dnsPolicy: {{ $d.dnsPolicy | default "ClusterFirstWithHostNet" }}
      {{- $optional := pick $v "nodeSelector" "affinity" "tolerations" "topologySpreadConstraints" }}
      {{- $_ := set $optional "securityContext" $v.podSecurityContext }}
      {{- range $key, $value := merge $optional (pick $d "initContainers" "imagePullSecrets" "dnsConfig" "hostAliases") }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      containers:
      - name: traefik
        image: {{ quote $v.imageName }}
        imagePullPolicy: {{ $v.image.pullPolicy }}
        args: {{ toJson $v.arguments }}
        terminationMessagePolicy: FallbackToLogsOnError
        {{- range $key, $value := merge (pick $v "env" "envFrom" "resources" "securityContext") (pick $d "lifecycle") }}
        {{- if $value }}
        {{ $key }}: {{ toJson $value }}
        {{- end }}
        {{- end }}
        readinessProbe: {{ merge (dict) $v.readinessProbe $ping | toJson }}
        livenessProbe: {{ merge (dict) $v.livenessProbe $ping | toJson }}
        ports:
        {{- range $name, $p := $v.ports }}
        {{- /* The firewall opens each port that a pod in the machine's network declares. */}}
        {{- if or (not $v.hostNetwork) $p.expose.default $p.hostPort }}
        {{- $port := dict "name" $p.name "containerPort" $p.port "protocol" $p.protocol }}
        - {{ merge $port (pick $p "hostPort" "hostIP") | toJson }}
        {{- if ($p.http3).enabled }}
        - {{ merge (dict "name" (printf "%.12s-h3" $p.name) "protocol" "UDP") $port | toJson }}
        {{- end }}
        {{- end }}
        {{- end }}
        volumeMounts:
        - {name: {{ quote $v.persistence.name }}, mountPath: {{ quote $v.persistence.path }}, subPath: {{ quote $v.persistence.subPath }} }
        - {name: tmp, mountPath: /tmp}
        - {name: cairn-plugins, mountPath: /plugins-storage}
        {{- if $v.providers.file.enabled }}
        - {name: cairn-file-provider, mountPath: /etc/traefik/dynamic}
        {{- end }}
        {{- range $v.volumes }}
        - {name: {{ replace "." "-" .name | quote }}, mountPath: {{ quote .mountPath }}, readOnly: true}
        {{- end }}
        {{- range $v.additionalVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
      {{- range $d.additionalContainers }}
      - {{ toJson . }}
      {{- end }}
      volumes:
      - name: {{ quote $v.persistence.name }}
        {{- if $v.persistence.enabled }}
        persistentVolumeClaim: {claimName: {{ $v.persistence.existingClaim | default "traefik" | quote }} }
        {{- else }}
        emptyDir: {}
        {{- end }}
      - {name: tmp, emptyDir: {}}
      - {name: cairn-plugins, emptyDir: {}}
      {{- if $v.providers.file.enabled }}
      - {name: cairn-file-provider, configMap: {name: traefik-file-provider}}
      {{- end }}
      {{- range $v.volumes }}
      - name: {{ replace "." "-" .name | quote }}
        {{- if eq .type "secret" }}
        secret: {secretName: {{ quote .name }} }
        {{- else }}
        configMap: {name: {{ quote .name }} }
        {{- end }}
      {{- end }}
      {{- range $d.additionalVolumes }}
      - {{ toJson . }}
      {{- end }}
{{- end }}
{{- if and $v.persistence.enabled (not $v.persistence.existingClaim) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: traefik
  annotations: {{ merge (dict "helm.sh/resource-policy" "keep") $v.persistence.annotations | toJson }}
spec:
  accessModes: [{{ $v.persistence.accessMode }}]
  resources: {requests: {storage: {{ $v.persistence.size }} }}
  {{- with $v.persistence.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
{{- end }}
{{- if $v.providers.file.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: traefik-file-provider}
data:
  {{- $content := $v.providers.file.content | default "" }}
  config.yml: {{ ternary $content (toYaml $content) (kindIs "string" $content) | quote }}
{{- end }}
{{- if $v.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: traefik}
spec:
  selector: {matchLabels: {app.kubernetes.io/name: traefik}}
  {{- range $key, $value := omit $v.podDisruptionBudget "enabled" }}
  {{- if $value }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
{{- end }}
{{- if $v.autoscaling.enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: traefik}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: traefik}
  {{- range $key, $value := omit $v.autoscaling "enabled" }}
  {{- if $value }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
{{- end }}
