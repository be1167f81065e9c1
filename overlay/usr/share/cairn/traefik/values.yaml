# The values that a HelmChartConfig named traefik may set, with their defaults.
# They have the names and meanings of Traefik's own chart. A value that is not
# here is left out, and the HelmChartConfig's status.ignored names it.
# Empty lists and maps take what Kubernetes takes in that place.

image: {registry: docker.io, repository: library/traefik, tag: v3.7.23, digest: "", pullPolicy: IfNotPresent}
commonLabels: {}
deployment:
  enabled: true
  kind: Deployment # or DaemonSet
  replicas: 1 # 2 with two or more servers; see `cairnctl help ingress`
  revisionHistoryLimit: 3
  minReadySeconds: 0
  terminationGracePeriodSeconds: 30
  annotations: {}
  labels: {}
  podAnnotations: {}
  podLabels: {}
  initContainers: []
  additionalContainers: []
  additionalVolumes: []
  imagePullSecrets: []
  dnsPolicy: ""
  dnsConfig: {}
  hostAliases: []
  lifecycle: {}
updateStrategy: {}
podDisruptionBudget: {enabled: false, minAvailable: null, maxUnavailable: null} # with those 2: maxUnavailable 1
autoscaling: {enabled: false, minReplicas: 1, maxReplicas: 3, metrics: [], behavior: {}}
hostNetwork: false
env: []
envFrom: []
volumes: [] # {name, mountPath, type: secret or configMap}
additionalVolumeMounts: []
resources: {}
nodeSelector: {}
affinity: {}
topologySpreadConstraints: []
priorityClassName: system-cluster-critical
tolerations:
- {key: CriticalAddonsOnly, operator: Exists}
- {key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule}
- {key: node-role.kubernetes.io/master, operator: Exists, effect: NoSchedule}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
podSecurityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532}
readinessProbe: {periodSeconds: 5, timeoutSeconds: 5}
livenessProbe: {timeoutSeconds: 5, failureThreshold: 12}
rbac: {enabled: true}

# A volume for the certificates of ACME.
persistence:
  enabled: false
  name: data
  path: /data
  subPath: ""
  existingClaim: ""
  size: 128Mi
  storageClass: ""
  accessMode: ReadWriteOnce
  annotations: {}

service:
  enabled: true
  type: LoadBalancer
  labels: {}
  annotations: {}
  spec: {}
  ipFamilyPolicy: PreferDualStack
  ipFamilies: []
  externalIPs: []
  loadBalancerSourceRanges: []

# Add further entry points in the same form. An entry point also takes
# nodePort, hostPort, hostIP, appProtocol, and the options of Traefik's
# entryPoints.NAME: http.redirections, forwardedHeaders, transport, http3, ...
ports:
  web: {port: 8000, exposedPort: 80, protocol: TCP, expose: {default: true}}
  websecure: {port: 8443, exposedPort: 443, protocol: TCP, expose: {default: true}, http: {tls: {enabled: true}}}
  traefik: {port: 8080, protocol: TCP, expose: {default: false}}
  metrics: {port: 9100, protocol: TCP, expose: {default: false}}

ingressClass: {enabled: true, isDefaultClass: true, name: traefik}
ingressRoute:
  dashboard:
    enabled: false
    matchRule: PathPrefix(`/dashboard`) || PathPrefix(`/api`)
    entryPoints: [traefik]
    services: [{name: api@internal, kind: TraefikService}]
    middlewares: []
    tls: {}
    labels: {}
    annotations: {}
  healthcheck:
    enabled: false
    matchRule: PathPrefix(`/ping`)
    entryPoints: [traefik]
    services: [{name: ping@internal, kind: TraefikService}]
    middlewares: []
    tls: {}
    labels: {}
    annotations: {}
tlsOptions: {} # the spec of a TLSOption, by its name
tlsStore: {} # the same for TLSStores
extraObjects: []

# These two need providers.kubernetesGateway.enabled.
gatewayClass: {enabled: true, name: traefik}
gateway:
  enabled: true
  name: traefik-gateway
  namespace: ""
  annotations: {}
  # A listener also takes hostname, namespacePolicy, certificateRefs and mode.
  listeners:
    web: {port: 8000, protocol: HTTP}

# Each of the following takes all options that Traefik has under that name; see
# options.txt. So do certificatesResolvers, core, experimental, ocsp,
# serversTransport and tracing.
global: {checkNewVersion: false}
api: {dashboard: true}
log: {level: INFO}
accessLog: {enabled: false}
providers:
  kubernetesIngress:
    enabled: true
    allowEmptyServices: true
    publishedService: {enabled: true, pathOverride: ""}
  kubernetesCRD: {enabled: true, allowEmptyServices: true}
  kubernetesGateway: {enabled: false}
  file: {enabled: false, content: null}
metrics:
  prometheus:
    entryPoint: metrics
    service: {enabled: false, labels: {}, annotations: {}}
    serviceMonitor:
      enabled: false
      namespace: ""
      additionalLabels: {}
      jobLabel: ""
      interval: ""
      scrapeTimeout: ""
      honorLabels: false
      relabelings: []
      metricRelabelings: []
additionalArguments: []
