{{- $v := .Values }}
apiVersion: apps/v1
kind: {{ $v.deployment.kind }}
metadata: {name: traefik}
spec:
  {{- if eq $v.deployment.kind "Deployment" }}
  replicas: {{ $v.deployment.replicas }}
  {{- end }}
  selector: {matchLabels: {app.kubernetes.io/name: traefik}}
  template:
    metadata: {labels: {app.kubernetes.io/name: traefik}}
    spec:
      serviceAccountName: traefik
      priorityClassName: system-cluster-critical
      nodeSelector: {{ toJson $v.nodeSelector }}
      affinity: {{ toJson $v.affinity }}
      tolerations: {{ toJson $v.tolerations }}
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532}
      containers:
      - name: traefik
        image: {{ $v.image.registry }}/{{ $v.image.repository }}:{{ $v.image.tag }}
        args:
        - --global.checkNewVersion=false
        - --log.level={{ $v.logs.general.level }}
        {{- if $v.logs.access.enabled }}
        - --accesslog=true
        {{- end }}
        - --ping=true
        {{- range $name, $p := $v.ports }}
        - --entryPoints.{{ $name }}.address=:{{ $p.port }}/{{ $p.protocol | default "TCP" | lower }}
        {{- end }}
        {{- if $v.ports.websecure }}
        - --entryPoints.websecure.http.tls=true
        {{- end }}
        - --providers.kubernetesIngress.ingressEndpoint.publishedService={{ .Release.Namespace }}/traefik
        {{- range $provider, $options := omit $v.providers "kubernetesGateway" }}
        {{- range $name, $value := $options }}
        - --providers.{{ $provider }}.{{ $name }}={{ $value }}
        {{- end }}
        {{- end }}
        {{- if $v.providers.kubernetesGateway.enabled }}
        - --providers.kubernetesGateway.statusAddress.service.name=traefik
        - --providers.kubernetesGateway.statusAddress.service.namespace={{ .Release.Namespace }}
        {{- end }}
        {{- range concat $v.globalArguments $v.additionalArguments }}
        - {{ quote . }}
        {{- end }}
        env: {{ toJson $v.env }}
        resources: {{ toJson $v.resources }}
        readinessProbe: {httpGet: {path: /ping, port: 8080}, periodSeconds: 5, timeoutSeconds: 5}
        livenessProbe: {httpGet: {path: /ping, port: 8080}, timeoutSeconds: 5, failureThreshold: 12}
        securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
        volumeMounts: [{name: data, mountPath: /data}, {name: tmp, mountPath: /tmp}]
      volumes:
      - {name: tmp, emptyDir: {}}
      {{- if not $v.persistence.enabled }}
      - {name: data, emptyDir: {}}
      {{- else }}
      - {name: data, persistentVolumeClaim: {claimName: traefik}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: traefik, annotations: {helm.sh/resource-policy: keep}}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: {{ $v.persistence.size }} }}
  {{- with $v.persistence.storageClass }}
  storageClassName: {{ . }}
  {{- end }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: traefik
  labels: {{ toJson $v.service.labels }}
  annotations: {{ toJson $v.service.annotations }}
spec:
  {{- merge (dict) $v.service.spec (dict "type" $v.service.type "ipFamilyPolicy" "PreferDualStack") | toYaml | nindent 2 }}
  selector: {app.kubernetes.io/name: traefik}
  ports:
  {{- range $name, $p := $v.ports }}
  {{- if ($p.expose).default }}
  - {name: {{ $name }}, port: {{ $p.exposedPort | default $p.port }}, targetPort: {{ $p.port }}, protocol: {{ $p.protocol | default "TCP" }} }
  {{- end }}
  {{- end }}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: traefik
  annotations: {ingressclass.kubernetes.io/is-default-class: "{{ $v.ingressClass.isDefaultClass }}"}
spec: {controller: traefik.io/ingress-controller}
{{- if $v.providers.kubernetesGateway.enabled }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: traefik}
spec: {controllerName: traefik.io/gateway-controller}
{{- end }}
