# All values that a HelmChartConfig named traefik may set. They have the names
# and meanings of Traefik's own chart. Any other value is an error.
image: {registry: docker.io, repository: library/traefik, tag: v3.7.13}
deployment: {kind: Deployment, replicas: 1} # or DaemonSet
additionalArguments: []
globalArguments: []
env: []
resources: {}
nodeSelector: {}
affinity: {}
tolerations: []
logs:
  general: {level: INFO}
  access: {enabled: false}
# Add further entry points in the same form.
ports:
  web: {port: 8000, exposedPort: 80, protocol: TCP, expose: {default: true}}
  websecure: {port: 8443, exposedPort: 443, protocol: TCP, expose: {default: true}}
service: {type: LoadBalancer, labels: {}, annotations: {}, spec: {}}
ingressClass: {isDefaultClass: true}
# A volume at /data, for the certificates of ACME.
persistence: {enabled: false, size: 128Mi, storageClass: ""}
providers:
  kubernetesIngress: {allowExternalNameServices: false}
  kubernetesCRD: {allowExternalNameServices: false, allowCrossNamespace: false}
  kubernetesGateway: {enabled: false}
