# The shapes of 32 public HelmChartConfigs for k3s's Traefik, from 2021 to 2026, with neutral values.
# want matches the objects that the release then has, as JSON: workload, Service, Gateway, IngressRoute.
# ignored is what the HelmChartConfig's status says.
- values: {additionalArguments: [--certificatesresolvers.default.acme.storage=/data/acme.json], ports: {web: {exposedPort: 80}, websecure: {exposedPort: 443}}}
  want: 'acme.storage=/data/acme.json'
- values: {providers: {kubernetesGateway: {enabled: true}}, gateway: {enabled: true, listeners: {web: {namespacePolicy: {from: All}}}}}
  want: '"kind":"Gateway".*"from":"All"'
- values: {additionalArguments: [--x], ports: {web: {exposedPort: 8080}, websecure: {exposedPort: 8443}}}
  want: '"port":8080,"protocol":"TCP","targetPort":"web"'
  ignored: '--x is not an option of this Traefik'
- values: {certificatesResolvers: {letsencrypt: {acme: {email: a@example.com, storage: /data/acme.json, httpChallenge: {entryPoint: web}}}}}
  want: 'letsencrypt.acme.httpChallenge.entryPoint=web'
- values: {ports: {salt: {port: 4505, expose: true, exposedPort: 4505, protocol: TCP}}}
  want: '"name":"salt","nodePort":\d+,"port":4505'
- values: {service: {spec: {type: NodePort}}, ports: {web: {nodePort: 30080}, websecure: {nodePort: 30443}}}
  want: '"nodePort":30080.*"type":"NodePort"'
- values: {additionalArguments: [--api], ports: {traefik: {expose: true}}, persistence: {enabled: true, storageClass: local-path, size: 128Mi}, providers: {kubernetesCRD: {allowCrossNamespace: true}}}
  want: 'allowCrossNamespace=true.*"claimName":"traefik".*"name":"traefik","nodePort":\d+,"port":8080'
- values: {externalTrafficPolicy: Local}
  want: '"externalTrafficPolicy":"Local"'
- values: {providers: {kubernetesGateway: {enabled: true}}, gateway: {enabled: false}, ports: {web: {port: 80, exposedPort: 80, expose: {default: true}}, websecure: {port: 443, exposedPort: 443, expose: {default: true}}}}
  want: 'entryPoints.web.address=:80/tcp'
- values: {service: {spec: {type: LoadBalancer}}, ports: {web: {nodePort: 30080, allowACMEByPass: true, http: {redirections: {entryPoint: {to: websecure, scheme: https, permanent: true}}}}, websecure: {nodePort: 30443}}}
  want: 'allowACMEByPass=true.*redirections.entryPoint.to=:443'
- values: {image: {repository: docker.io/library/traefik, tag: 3.3.5}, ports: {web: {forwardedHeaders: {trustedIPs: [10.0.0.0/8]}}}}
  want: 'web.forwardedHeaders.trustedIPs=10.0.0.0/8.*"docker.io/library/traefik:3.3.5"'
- values: {image: {name: traefik, tag: v2.8.5}, forwardedHeaders: {enabled: true, trustedIPs: [10.0.0.0/8]}, ssl: {enabled: true, permanentRedirect: false}}
  want: 'traefik:v3'
  ignored: 'image is older than Traefik 3; forwardedHeaders is unknown; ssl is unknown'
- values: {additionalArguments: ["--accesslog", "--api", "--api.dashboard=true", "--api.insecure=true", "--log.level=DEBUG"], ports: {traefik: {expose: true}}, providers: {kubernetesCRD: {allowCrossNamespace: true}}}
  want: '--accesslog=true.*--api.insecure=true'
- values: {service: {externalTrafficPolicy: Local}, ports: {web: {proxyProtocol: {trustedIPs: [10.0.0.0/8]}}}}
  want: 'proxyProtocol.trustedIPs.*"externalTrafficPolicy":"Local"'
- values: {providers: {kubernetesIngress: {}}, ports: {websecure: {tls: {enabled: true, certResolver: tailscale}}}, certificatesResolvers: {myresolver: {tailscale: {}}}, deployment: {additionalVolumes: [{name: socket, hostPath: {path: /var/run/example.sock}}], additionalVolumeMounts: [{name: socket, mountPath: /var/run/example.sock, readOnly: true}]}}
  want: 'myresolver.tailscale=true'
  ignored: 'deployment.additionalVolumeMounts is unknown'
- values: {image: {name: traefik, tag: v2.8.1}, dashboard: {enabled: true}, metrics: {influxdb: {address: "influxdb.example.com:8089", protocol: udp}}, env: [{name: CF_API_EMAIL_FILE, value: /dns/user}, {name: CF_API_KEY_FILE, value: /dns/key}], additionalArguments: ["--certificatesResolvers.le.acme.dnsChallenge.provider=cloudflare", "--certificatesResolvers.le.acme.email=a@example.com", "--certificatesResolvers.le.acme.storage=/data/acme.json"], providers: {kubernetesCRD: {allowCrossNamespace: true}}, ports: {transmissiontcp: {port: 51413, exposedPort: 51413, protocol: TCP}, influxdb: {port: 8086, exposedPort: 8086, protocol: TCP}, influxdbudp: {port: 8089, exposedPort: 8089, protocol: UDP}, websecure: {tls: {certResolver: le, domains: [{main: example.com, sans: ["*.example.com"]}]}}}, logs: {general: {level: DEBUG}}, volumes: [{name: dns-secret, mountPath: /dns, type: secret}], persistence: {enabled: true, name: traefik-data}}
  want: 'tls.domains\[0\].sans=\*.example.com.*"secretName":"dns-secret"'
  ignored: 'image is older than Traefik 3; metrics.influxdb.address is not an option of this Traefik; metrics.influxdb.protocol is not an option of this Traefik'
- values: {image: {name: traefik, tag: v2.9.6, pullPolicy: IfNotPresent}, hostNetwork: true, deployment: {dnsPolicy: ClusterFirstWithHostNet}, ports: {websecure: {tls: {enabled: true, certResolver: cloudflare, domains: [{main: example.com, sans: ["*.example.com"]}]}}, web: {redirectTo: websecure}}, additionalArguments: ["--certificatesresolvers.cloudflare.acme.email=a@example.com", "--certificatesresolvers.cloudflare.acme.storage=/data/acme.json", "--certificatesresolvers.cloudflare.acme.dnschallenge.provider=cloudflare", "--experimental.plugins.github-oauth.modulename=example.com/plugin", "--experimental.plugins.github-oauth.version=v0.3.0"], env: [{name: CF_DNS_API_TOKEN, valueFrom: {secretKeyRef: {name: dns, key: token}}}, {name: TZ, value: Etc/UTC}], persistence: {enabled: true, storageClass: local-path}, logs: {general: {level: DEBUG}}, experimental: {plugins: {enabled: true}}, ingressRoute: {dashboard: {enabled: false}}}
  want: 'entryPoint.to=:443.*"hostNetwork":true'
  ignored: 'image is older than Traefik 3'
- values: {logs: {level: INFO, access: {enabled: true}}}
  want: '--accessLog=true'
  ignored: 'logs is unknown'
- values: {ports: {traefik: {expose: true}, web: {redirectTo: websecure}}, logs: {access: {enabled: true}}}
  want: '--accessLog=true.*entryPoint.to=:443'
- values: {ports: {mqtt: {port: 1883, expose: true, exposedPort: 1883, protocol: TCP}}}
  want: '"name":"mqtt","nodePort":\d+,"port":1883'
- values: {ports: {web: {exposedPort: 80}, websecure: {exposedPort: 443}}, additionalArguments: ["--certificatesresolvers.letsencrypt.acme.email=a@example.com", "--certificatesresolvers.letsencrypt.acme.storage=/data/acme.json", "--certificatesresolvers.letsencrypt.acme.dnschallenge.provider=cloudflare", "--certificatesresolvers.letsencrypt.acme.dnschallenge.resolvers=10.0.0.1:53,10.0.0.2:53", "--entrypoints.websecure.http.tls.certResolver=letsencrypt", "--entrypoints.websecure.http.tls.domains[0].main=example.com", "--entrypoints.websecure.http.tls.domains[0].sans=*.example.com", "--entrypoints.web.http.redirections.entryPoint.to=:443", "--entrypoints.web.http.redirections.entrypoint.scheme=https", "--log.level=DEBUG"], env: [{name: CLOUDFLARE_EMAIL, valueFrom: {secretKeyRef: {name: dns, key: email, optional: false}}}, {name: CLOUDFLARE_API_KEY, valueFrom: {secretKeyRef: {name: dns, key: api-key, optional: false}}}], persistence: {enabled: true, storageClass: example}, podSecurityContext: {fsGroup: null}, service: {spec: {externalTrafficPolicy: Local}}, hostNetwork: true}
  want: '"hostNetwork":true.*"externalTrafficPolicy":"Local"'
- values: {ports: {websecure: {tls: {enabled: true}}, web: {redirectTo: {port: websecure}}}}
  want: 'entryPoint.to=:443'
- values: {persistence: {enabled: true, name: data, accessMode: ReadWriteOnce, size: 128Mi, path: /data}, certResolvers: {letsencrypt: {email: a@example.com, storage: /data/acme.json, httpChallenge: {entryPoint: web}}}}
  want: 'certificatesResolvers.letsencrypt.acme.email'
- values: {nodeSelector: {kubernetes.io/hostname: node-1}, ports: {web: {redirections: {entryPoint: {to: websecure, scheme: https, permanent: true}}}, websecure: {http3: {enabled: true, advertisedPort: 443}}}}
  want: 'websecure.http3=true.*"port":443,"protocol":"UDP"'
- values: {deployment: {podAnnotations: {prometheus.io/port: "8082", prometheus.io/scrape: "true"}}, entryPoints: {web: {address: ":8880"}, websecure: {address: ":8888"}, traefik: {address: ":9000"}}, ports: {web: {port: 8880, exposedPort: 8880}, websecure: {port: 8888, exposedPort: 8888}, traefik: {port: 9000, exposedPort: 9000}}, providers: {kubernetesIngress: {publishedService: {enabled: true}}}, priorityClassName: system-cluster-critical, image: {repository: rancher/mirrored-library-traefik, tag: "3.3.6"}, tolerations: [{key: CriticalAddonsOnly, operator: Exists}, {key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule}, {key: node-role.kubernetes.io/master, operator: Exists, effect: NoSchedule}], service: {ipFamilyPolicy: PreferDualStack, type: LoadBalancer, spec: {externalIPs: [10.0.0.49, 10.0.0.50]}}, api: {dashboard: true, insecure: true}}
  want: '"docker.io/rancher/mirrored-library-traefik:3.3.6".*"externalIPs"'
  ignored: 'entryPoints is unknown'
- values: {env: [{name: CF_DNS_API_TOKEN, valueFrom: {secretKeyRef: {name: dns, key: token}}}], additionalArguments: ["--certificatesresolvers.cloudflare.acme.email=a@example.com", "--certificatesresolvers.cloudflare.acme.storage=/data/acme.json", "--certificatesresolvers.cloudflare.acme.dnschallenge=true", "--certificatesresolvers.cloudflare.acme.dnschallenge.provider=cloudflare"], persistence: {enabled: true, path: /data, size: 1Gi}, api: {dashboard: true}, ingressRoute: {dashboard: {enabled: true, entryPoints: [websecure], matchRule: "Host(`traefik.example.com`)", tls: {certResolver: cloudflare, domains: [{main: example.com, sans: ["*.example.com"]}]}}}, providers: {file: {enabled: true, watch: true, content: "http:\n  routers:\n    a: {rule: 'Host(`a.example.com`)', entryPoints: [web], service: a}\n  services:\n    a: {loadBalancer: {servers: [{url: 'http://10.0.0.12'}]}}"}}}
  want: 'providers.file.directory.*"kind":"IngressRoute"'
- values: {additionalArguments: ["--api=true", "--api.dashboard=true", "--api.insecure=true", "--providers.kubernetesCRD"], ports: {traefik: {port: 9000, expose: {default: true}}, web: {port: 80, expose: {default: true}}, websecure: {port: 443, expose: {default: true}}}, providers: {kubernetesCRD: {allowCrossNamespace: true}}}
  want: 'websecure.address=:443/tcp'
- values: {metrics: {prometheus: {enabled: true, entryPoint: metrics}}, ports: {web: {hostPort: 80}, websecure: {hostPort: 443}, metrics: {port: 9100, expose: {default: true}, exposedPort: 9100, protocol: TCP}}, additionalArguments: ["--metrics.prometheus=true", "--metrics.prometheus.entryPoint=metrics"]}
  want: '"hostPort":80.*"name":"metrics","nodePort":\d+,"port":9100'
- values: {service: {spec: {externalTrafficPolicy: Local}}, additionalArguments: ["--entrypoints.web.forwardedHeaders.trustedIPs=10.0.0.1,10.0.0.2", "--entrypoints.websecure.forwardedHeaders.trustedIPs=10.0.0.1,10.0.0.2"]}
  want: 'websecure.forwardedHeaders.trustedIPs'
- values: {additionalArguments: ["--entryPoints.web.transport.respondingTimeouts.readTimeout=3600s", "--entryPoints.web.transport.respondingTimeouts.writeTimeout=3600s", "--entryPoints.web.transport.respondingTimeouts.idleTimeout=3600s", "--entryPoints.websecure.transport.respondingTimeouts.readTimeout=3600s", "--entryPoints.websecure.transport.respondingTimeouts.writeTimeout=3600s", "--entryPoints.websecure.transport.respondingTimeouts.idleTimeout=3600s"]}
  want: 'readTimeout=3600s'
- values: {additionalArguments: ["--entrypoints.kafka.address=:9095"]}
  want: 'entrypoints.kafka.address'
- values: {additionalArguments: ["--serverstransport.insecureskipverify=true"]}
  want: 'insecureskipverify=true'
